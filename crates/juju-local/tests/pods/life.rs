//! Eviction and return of pods.

use super::world::Pods;

/// The hooks after a pod has been recreated.
const BACK: [&str; 4] = [
    "upgrade-charm",
    "config-changed",
    "start",
    "work-pebble-ready",
];

#[test]
fn an_evicted_pod_stops_and_comes_back_elsewhere_with_its_data() {
    let pods = Pods::deployed("3.6", 2);
    let address = pods.address("app/0");
    pods.exec(
        "app/0",
        "echo kept >/srv/work/data; touch /var/lib/lost; touch lost; state-set a=b",
    );
    // The name of a pod resolves until the pod has ended.
    let note =
        "getent ahostsv4 app-0.app-endpoints | cut -d ' ' -f 1 | head -1 >$SHELL_CHARM/found";
    pods.on("app/0", "stop", note);
    let before = pods.trace("app/0").len();
    pods.ok(&["handle", "evict", "app/0"]);
    pods.until_again("app/0", before, "end work-pebble-ready");
    pods.settle();
    let events: Vec<_> = pods.trace("app/0").split_off(before);
    let began: Vec<_> = events
        .iter()
        .filter(|event| !event.starts_with("end "))
        .collect();
    assert_eq!(began[0], "stop", "{events:?}");
    assert_eq!(began[1..5], BACK, "{events:?}");
    let fresh = pods.address("app/0");
    assert_ne!(address, fresh);
    assert_eq!(
        pods.exec(
            "app/1",
            "getent ahostsv4 app-0.app-endpoints | cut -d ' ' -f 1 | head -1"
        )
        .trim(),
        fresh
    );
    let left = "cat /srv/work/data; ls /var/lib/lost lost 2>/dev/null; state-get a; hostname";
    assert_eq!(pods.exec("app/0", left), "kept\nb\napp-0\n");
}

#[test]
fn the_resolver_stays_where_it_is_while_pods_come_and_go() {
    let hardware = |name: &str| {
        let links = std::process::Command::new("ip")
            .args(["-br", "link"])
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&links.stdout).into_owned();
        text.lines()
            .filter_map(|line| {
                let mut words = line.split_whitespace();
                let device = words.next()?.split('@').next()?.to_owned();
                Some((device, words.nth(1)?.to_owned()))
            })
            .filter(|(device, _)| device.starts_with(name))
            .collect::<Vec<_>>()
    };
    let pods = Pods::deployed("3.6", 2);
    let all = hardware("jl");
    let (bridge, cables): (Vec<_>, Vec<_>) = all.iter().partition(|(name, _)| name.len() == 6);
    assert_eq!((bridge.len(), cables.len()), (1, 2), "{all:?}");
    // An address inherited from a cable would change with the cables.
    assert!(
        cables.iter().all(|(_, address)| *address != bridge[0].1),
        "{all:?}"
    );
    pods.ok(&["handle", "evict", "--now", "app/0", "app/1"]);
    assert_eq!(hardware(&bridge[0].0)[0].1, bridge[0].1);
}

#[test]
fn a_pod_that_does_not_end_in_time_is_ended() {
    let pods = Pods::deployed("3.6", 1);
    pods.ok(&["handle", "setting", "grace-seconds=1"]);
    pods.on("all", "stop", "sleep 600");
    let before = pods.trace("app/0").len();
    pods.ok(&["handle", "evict", "app/0"]);
    // The interrupted hook counts as failed and is retried first.
    pods.on("all", "stop", "");
    pods.until_again("app/0", before, "end start");
    pods.settle();
    assert_eq!(
        pods.trace("app/0")[before..][..3],
        ["stop", "stop", "end stop"]
    );
}

fn is_ready(pods: &Pods) -> bool {
    let described: serde_json::Value = serde_json::from_str(&pods.ok(&["handle", "pods"])).unwrap();
    described["app/0"]["ready"].as_bool().unwrap()
}

#[test]
fn a_new_pod_is_ready_before_its_charm_has_run() {
    let pods = Pods::deployed("3.6", 1);
    pods.ok(&["handle", "setting", "start-delay-seconds=3600"]);
    pods.ok(&["handle", "end-pod", "app/0"]);
    assert!(!is_ready(&pods));
    let before = pods.trace("app/0");
    pods.ok(&["handle", "reboot", "app/0"]);
    pods.until("the pod is ready", || is_ready(&pods));
    assert_eq!(pods.trace("app/0"), before);
}

#[test]
fn a_pod_is_not_ready_from_a_reconnect_of_its_agent_until_start_has_run() {
    let pods = Pods::deployed("3.6", 1);
    pods.ok(&[
        "handle",
        "setting",
        "retry-seconds=0.2",
        "retry-max-seconds=0.2",
    ]);
    pods.on("all", "start", "false");
    let before = pods.trace("app/0").len();
    pods.ok(&["handle", "agent-restart", "app/0"]);
    pods.until_again("app/0", before, "start");
    assert!(!is_ready(&pods));
    pods.on("all", "start", "");
    pods.until("the pod is ready", || is_ready(&pods));
}

#[test]
fn the_end_of_a_pod_interrupts_a_hook_and_stop_follows() {
    let pods = Pods::deployed("3.6", 1);
    let once = "[ -e $SHELL_CHARM/slept ] || { touch $SHELL_CHARM/slept; sleep 600; }";
    pods.on("all", "start", once);
    let before = pods.trace("app/0").len();
    pods.ok(&["handle", "agent-restart", "app/0"]);
    pods.until("the hook sleeps", || pods.notes().join("slept").exists());
    pods.ok(&["handle", "end-pod", "app/0"]);
    let mut events = pods.trace("app/0").split_off(before);
    events.retain(|event| !event.contains("pebble-ready") && !event.contains("leader"));
    assert_eq!(events, ["start", "start", "end start", "stop", "end stop"]);
}

#[test]
fn all_pods_can_be_evicted_at_once() {
    let pods = Pods::deployed("4.0", 3);
    let before: Vec<_> = (0..3)
        .map(|unit| pods.trace(&format!("app/{unit}")).len())
        .collect();
    let addresses: Vec<_> = (0..3)
        .map(|unit| pods.address(&format!("app/{unit}")))
        .collect();
    pods.ok(&["handle", "evict", "--now", "app/0", "app/1", "app/2"]);
    for (unit, before) in before.into_iter().enumerate() {
        let name = format!("app/{unit}");
        pods.until_again(&name, before, "end work-pebble-ready");
        let events = pods.since(&name, 0);
        assert!(!events.contains(&"stop".to_owned()), "{events:?}");
        assert!(!addresses.contains(&pods.address(&name)));
    }
    pods.settle();
}

#[test]
fn a_lost_node_keeps_its_pods_name_until_the_pod_comes_back() {
    let pods = Pods::deployed("3.6", 2);
    let address = pods.address("app/1");
    let ask = "getent ahostsv4 app-1.app-endpoints | cut -d ' ' -f 1 | head -1";
    let before = pods.trace("app/1").len();
    pods.ok(&["handle", "kill", "app/1"]);
    assert_eq!(pods.exec("app/0", ask).trim(), address);
    pods.ok(&["handle", "reboot", "app/1"]);
    pods.until_again("app/1", before, "end work-pebble-ready");
    pods.settle();
    assert_ne!(pods.exec("app/0", ask).trim(), address);
    assert_eq!(
        pods.since("app/1", 0)
            .iter()
            .filter(|event| *event == "stop")
            .count(),
        0
    );
}

#[test]
fn freezing_a_pod_freezes_all_its_containers() {
    let pods = Pods::deployed("3.6", 1);
    let tick = "while :; do date +%N >/srv/work/tick; sleep 0.05; done >/dev/null 2>&1 &";
    pods.exec("app/0", "chmod 777 /srv/work");
    pods.within("app/0", &format!("setsid sh -c \"{tick}\" >/dev/null 2>&1"));
    let file = pods.state().join("storage/data-0/tick");
    let look = || std::fs::read_to_string(&file).unwrap_or_default();
    pods.until("it ticks", || !look().is_empty());
    pods.ok(&["handle", "freeze", "app/0"]);
    let stood = look();
    // Twenty ticks would be in this time.
    std::thread::sleep(std::time::Duration::from_secs(1));
    assert_eq!(look(), stood);
    pods.ok(&["handle", "thaw", "app/0"]);
    pods.until("it ticks again", || look() != stood);
    assert_eq!(pods.exec("app/0", "echo well"), "well\n");
}

#[test]
fn pods_outlive_the_engine_and_are_removed_completely() {
    let pods = Pods::deployed("3.6", 2);
    let addresses = [pods.address("app/0"), pods.address("app/1")];
    let pid = pods.within("app/1", "pgrep sleep");
    pods.ok(&["handle", "crash-engine"]);
    pods.settle();
    assert_eq!([pods.address("app/0"), pods.address("app/1")], addresses);
    assert_eq!(pods.within("app/1", "pgrep sleep"), pid);
    let found = pods.exec("app/0", "getent ahostsv4 app-1.app-endpoints | wc -l");
    assert_ne!(found.trim(), "0");
    pods.ok(&["destroy", "--no-prompt"]);
    assert_eq!(pods.processes(), Vec::<String>::new());
    // The kernel removes the devices of a deleted network with a delay.
    pods.until("only the loopback device is left", || {
        let links = std::process::Command::new("ip")
            .args(["-br", "link"])
            .output()
            .unwrap();
        String::from_utf8_lossy(&links.stdout).lines().count() == 1
    });
}

#[test]
fn pods_end_when_their_state_directory_is_deleted() {
    let pods = Pods::deployed("3.6", 2);
    assert!(!pods.processes().is_empty());
    // The engine cannot answer any more, so the result of the command does not matter.
    pods.run(&["handle", "crash-engine"]);
    // Remove the whole directory without `destroy`.
    std::fs::remove_dir_all(pods.state()).unwrap();
    pods.until("all pods have ended", || pods.processes().is_empty());
}
