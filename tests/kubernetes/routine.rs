//! The routine of a cluster under continuous writes: refreshes, drains and a restart of Juju's controller.

use serde_json::json;
use testkit::{
    hooks,
    model::{A_UNIT, Unit},
    oracles::{self, Settled},
    pods::Cost,
    timing::PLANNED_GAP,
};

use crate::nodes::{Application, BUDGET, with_application};

const DRY: &str = "?dryRun=All";

/// Makes pods as slow as on a busy cluster.
fn slow_down(application: &Application<'_>) {
    application.handle(&["setting", "start-delay-seconds=60", "stop-delay-seconds=17"]);
}

/// Expects that each pod was replaced once, alone, and without a full copy.
fn expect_gentle(cost: Cost, units: usize) -> Settled {
    cost.expect_gap(PLANNED_GAP).story.expect_partial(units);
    assert_eq!(
        (cost.story.restarts.len(), cost.story.most_down),
        (units, 1),
        "{:?}",
        cost.story
    );
    cost.settled
}

fn refresh(zones: &[&str]) {
    with_application(zones, |application, _| {
        slow_down(application);
        let what = format!("a refresh of {} units, 60 s for each start", zones.len());
        let cost = application.cost(&what, zones.len(), || {
            let before = application.units();
            application.refresh();
            application.set_image("valkey:second");
            let first = format!(
                "refresh waits until valkey/{} can take over",
                zones.len() - 1
            );
            hooks::notes(application, "valkey/0", &first);
            application.await_new(&before);
        });
        assert!(
            cost.story.restarts.iter().all(|it| it.role == "slave"),
            "{:?}",
            cost.story
        );
        let set = application.api.get("statefulsets/valkey").unwrap();
        assert_eq!(
            set["spec"]["updateStrategy"]["rollingUpdate"]["partition"],
            0
        );
        Some(expect_gentle(cost, zones.len()))
    });
}

#[test]
fn a_refresh_of_three_slow_pods_replaces_one_at_a_time() {
    refresh(&["a", "b", "c"]);
}

#[test]
fn a_refresh_of_five_slow_pods_replaces_one_at_a_time() {
    refresh(&["a", "b", "c", "a", "b"]);
}

#[test]
fn a_drain_of_slow_pods_evicts_one_at_a_time() {
    with_application(&["a", "b", "c"], |application, settled| {
        slow_down(application);
        let cost = application.cost("a drain of 3 units, 60 s for each start", 3, || {
            let before = application.units();
            let mut left = vec![&settled.primary];
            left.extend(&settled.replicas);
            application.wait_until("all pods are evicted", A_UNIT * 9, || {
                left.retain(|unit| !application.evicts(&unit.name, ""));
                left.is_empty()
                    .then_some(())
                    .ok_or_else(|| format!("{left:?}"))
            });
            application.await_new(&before);
        });
        application.await_budget(2);
        Some(expect_gentle(cost, 3))
    });
}

fn await_images(application: &Application<'_>, expected: &str) {
    application.wait_until(expected, A_UNIT * 4, || {
        let images = application.images();
        if images == expected {
            Ok(())
        } else {
            Err(images)
        }
    });
}

#[test]
fn a_refresh_pauses_goes_back_and_is_resumed_or_forced() {
    with_application(&["a", "a", "b"], |application, _| {
        let run = |action: &str, parameters: &[&str]| {
            application.run("valkey/leader", action, parameters)
        };
        let check = run("pre-refresh-check", &[]).all();
        assert!(
            check.contains("--resource valkey-image=valkey:first"),
            "{check}"
        );
        assert!(
            run("resume-refresh", &[])
                .all()
                .contains("no refresh is in progress")
        );
        application.configure(&[("pause-after-unit-refresh", "all")]);
        application
            .units()
            .iter()
            .for_each(|unit| hooks::hook(application, &unit.name));
        let crowded = "losing zone a would take the majority";
        hooks::notes(application, &hooks::leader(application), crowded);
        assert!(run("verify", &[]).all().contains(crowded));

        let paused = |unit: &str| {
            let command = format!("juju run {unit} resume-refresh");
            assert_eq!(
                hooks::says(application, unit, &[&command]).workload,
                "blocked"
            );
        };
        application.set_image("valkey:second");
        paused("valkey/1");
        assert_eq!(application.images(), "first first second");

        let cost = application.cost("the way back after the first unit", 3, || {
            let before = application.unit("valkey/2");
            application.set_image("valkey:first");
            application.await_new(&[before]);
        });
        assert_eq!(cost.story.order(), ["valkey/2"]);
        assert_eq!(application.images(), "first first first");

        // The next pod never starts its server, as with a charm that cannot run.
        application.set_image("valkey:second");
        paused("valkey/1");
        application.handle(&["setting", "start-delay-seconds=3600"]);
        let before = application.unit("valkey/1");
        let resumed = run("resume-refresh", &[]);
        assert!(
            resumed.completed(),
            "{}{}",
            resumed.all(),
            application.describe()
        );
        application.await_new(&[before]);
        application.handle(&["setting", "start-delay-seconds=0"]);
        let force =
            |parameters: &[&str]| application.run("valkey/2", "force-refresh-start", parameters);
        let refused = force(&[]);
        assert!(
            !refused.completed() && refused.message.contains("until valkey/1 can take over"),
            "{}",
            refused.all()
        );
        assert_eq!(application.images(), "first second second");
        assert!(force(&["run-pre-refresh-checks=false"]).completed());
        await_images(application, "second second second");
        application.handle(&["reboot", "valkey/1"]);
        Some(application.settled(3, A_UNIT * 4))
    });
}

fn await_behind(application: &Application<'_>, service: &str, units: &[&Unit]) {
    let mut expected: Vec<&str> = units.iter().map(|unit| unit.name.as_str()).collect();
    expected.sort_unstable();
    application.wait_until(&format!("{service} leads to {expected:?}"), A_UNIT, || {
        let found = application.behind(service);
        if found == expected {
            Ok(())
        } else {
            Err(format!("{found:?}"))
        }
    });
}

#[test]
fn services_and_budget_work_while_every_agent_is_unready_and_every_hook_fails() {
    with_application(&["a", "b", "c"], |application, settled| {
        let (primary, replicas) = (
            &settled.primary,
            [&settled.replicas[0], &settled.replicas[1]],
        );
        for unit in application.units() {
            hooks::exec(application, &unit.name, "sed -i '2i exit 1' dispatch");
            application.handle(&["agent-restart", &unit.name]);
        }
        application.wait_until("no pod is ready", A_UNIT, || {
            let budget = application.api.get(BUDGET).unwrap();
            (budget["status"]["currentHealthy"] == 0)
                .then_some(())
                .ok_or_else(|| budget.to_string())
        });
        assert!(!application.evicts(&primary.name, DRY));

        // Only endpoints that were made from the unready pods can show the change.
        application.handle(&["kill", &replicas[0].name]);
        await_behind(application, "valkey-replicas", &[replicas[1]]);
        assert_eq!(
            application.behind("valkey-primary"),
            [primary.name.as_str()]
        );
        assert!(matches!(&oracles::primaries(application)[..], [one] if one.name == primary.name));

        // As if the drain had waited for hours.
        let mut budget = application.api.get(BUDGET).unwrap();
        budget["status"]["conditions"][0]["lastTransitionTime"] = json!("2020-01-01T00:00:00Z");
        let status = json!({ "status": { "conditions": budget["status"]["conditions"] } });
        application.api.patch(&format!("{BUDGET}/status"), &status);
        application.wait_until("the drain goes on", A_UNIT, || {
            application
                .evicts(&replicas[1].name, DRY)
                .then_some(())
                .ok_or_else(String::new)
        });

        // Kubernetes never evicts a pod that has two budgets.
        let selector = json!({ "matchLabels": { "app.kubernetes.io/name": "valkey" } });
        let own = json!({ "metadata": { "name": "own" }, "spec": { "maxUnavailable": 1, "selector": selector } });
        application.api.post("poddisruptionbudgets", &own);
        application.wait_until("the charm's budget is gone", A_UNIT, || {
            application
                .api
                .get(BUDGET)
                .map_or(Ok(()), |it| Err(it.to_string()))
        });
        None
    });
}
