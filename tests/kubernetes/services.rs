//! The Services of an application are created, kept correct, and restored when somebody edits or deletes them.

use kubernetes::{Report, compare, keep};
use serde_json::{Value, json};

use crate::{
    cluster::Cluster,
    namespace::{APP, Namespace, wanted},
};

async fn settle(namespace: &Namespace) -> Report {
    let roles = "0 primary, 1 replica, 2 replica";
    let want = || wanted(0, true, roles);
    keep(&namespace.access(), want(), async || want())
        .await
        .unwrap()
}

fn check(namespace: &Namespace) -> [Value; 2] {
    ["primary", "replicas"].map(|kind| {
        let service = namespace.get(&format!("services/valkey-{kind}")).unwrap();
        let spec = &service["spec"];
        let role = kind.trim_end_matches('s');
        assert_eq!(
            spec["selector"],
            json!({ "application-name": APP, "role": role })
        );
        assert_eq!(spec["publishNotReadyAddresses"], true);
        assert_eq!(spec["ports"].as_array().unwrap().len(), 2, "{spec}");
        for (index, name, port) in [(0, "valkey", 6379), (1, "valkey-tls", 6380)] {
            let found = &spec["ports"][index];
            for (key, value) in [
                ("name", json!(name)),
                ("port", json!(port)),
                ("targetPort", json!(port)),
                ("protocol", json!("TCP")),
            ] {
                assert_eq!(found[key], value, "{spec}");
            }
        }
        assert!(
            spec["clusterIP"].as_str().unwrap().starts_with("10.0."),
            "{spec}"
        );
        let owners = service["metadata"]["ownerReferences"].as_array().unwrap();
        assert!(
            owners
                .iter()
                .any(|it| it["uid"] == namespace.owner.as_str()),
            "{owners:?}"
        );
        service
    })
}

#[tokio::test]
async fn services_are_created_once_and_deleted_with_the_application() {
    let cluster = Cluster::shared();
    let namespace = cluster.namespace();
    namespace.trust(true);
    assert!(settle(&namespace).await.is_right());
    let made = check(&namespace);
    for service in &made {
        let manager = &service["metadata"]["managedFields"][0]["manager"];
        assert_eq!(manager, "valkey-operator", "{service}");
    }
    // Nothing is written if nothing differs.
    let began = std::time::Instant::now();
    assert!(settle(&namespace).await.is_right());
    println!("compared, and nothing to do: {:?}", began.elapsed());
    assert_eq!(check(&namespace), made);
}

#[tokio::test]
async fn edited_or_deleted_services_are_restored() {
    let cluster = Cluster::shared();
    let namespace = cluster.namespace();
    namespace.trust(true);
    assert!(settle(&namespace).await.is_right());
    for (what, edit) in [
        (
            "a selector",
            json!({ "spec": { "selector": { "role": "replica" } } }),
        ),
        (
            "one more selector",
            json!({ "spec": { "selector": { "canary": "yes" } } }),
        ),
        ("no selector", json!({ "spec": { "selector": null } })),
        (
            "another port",
            json!({ "spec": { "ports": [{ "name": "valkey", "port": 6380, "targetPort": 6379 }] } }),
        ),
        (
            "two ports",
            json!({ "spec": { "ports": [{ "name": "a", "port": 1 }, { "name": "b", "port": 2 }] } }),
        ),
        (
            "no owner",
            json!({ "metadata": { "ownerReferences": null } }),
        ),
        ("no labels", json!({ "metadata": { "labels": null } })),
    ] {
        namespace.patch("services/valkey-primary", &edit);
        let want = wanted(0, true, "0 primary, 1 replica, 2 replica");
        let seen = compare(&namespace.access(), &want).await.unwrap();
        assert_eq!(seen.left.len(), 1, "{what}: {seen:?}");
        assert!(settle(&namespace).await.is_right(), "{what}");
        check(&namespace);
        let seen = compare(&namespace.access(), &want).await.unwrap();
        assert!(seen.is_right(), "{what}: {seen:?}");
    }
    namespace.delete("services/valkey-primary");
    namespace.delete("services/valkey-replicas");
    assert!(settle(&namespace).await.is_right());
    check(&namespace);
}

#[tokio::test]
async fn additions_by_an_administrator_are_kept() {
    let cluster = Cluster::shared();
    let namespace = cluster.namespace();
    namespace.trust(true);
    assert!(settle(&namespace).await.is_right());
    let added = json!({
        "metadata": { "annotations": { "pool": "internal" }, "labels": { "team": "cache" } },
        "spec": { "type": "NodePort", "sessionAffinity": "ClientIP", "selector": { "role": "replica" } },
    });
    namespace.patch("services/valkey-primary", &added);
    assert!(settle(&namespace).await.is_right());
    let [primary, _] = check(&namespace);
    assert_eq!(primary["metadata"]["annotations"]["pool"], "internal");
    assert_eq!(primary["metadata"]["labels"]["team"], "cache");
    assert_eq!(primary["spec"]["type"], "NodePort");
    assert_eq!(primary["spec"]["sessionAffinity"], "ClientIP");
}

#[tokio::test]
async fn a_service_of_another_owner_is_left_unchanged() {
    let cluster = Cluster::shared();
    let namespace = cluster.namespace();
    namespace.trust(true);
    // Juju creates this Service for an application that is named `valkey-primary`.
    let others = json!({
        "metadata": { "name": "valkey-primary", "labels": { "app.kubernetes.io/managed-by": "juju" } },
        "spec": { "ports": [{ "port": 65535 }] },
    });
    let before = namespace.post("services", &others);
    let report = settle(&namespace).await;
    let foreign = [("valkey-primary".to_owned(), "juju".to_owned())];
    assert_eq!(report.foreign, foreign);
    assert_eq!(namespace.get("services/valkey-primary").unwrap(), before);
    assert!(namespace.get("services/valkey-replicas").is_some());
}

#[tokio::test]
async fn services_stay_ours_if_juju_puts_its_name_on_them() {
    let cluster = Cluster::shared();
    let namespace = cluster.namespace();
    namespace.trust(true);
    assert!(settle(&namespace).await.is_right());
    let labels = json!({ "labels": { "app.kubernetes.io/managed-by": "juju" } });
    namespace.patch("services/valkey-replicas", &json!({ "metadata": labels }));
    // As an earlier release has left it.
    let spec = json!({ "publishNotReadyAddresses": false });
    namespace.patch(
        "services/valkey-primary",
        &json!({ "metadata": labels, "spec": spec }),
    );
    let report = settle(&namespace).await;
    assert!(report.is_right(), "{report}");
    check(&namespace);
}

#[tokio::test]
async fn the_primarys_service_has_the_ports_of_the_gateway_while_there_is_one() {
    let cluster = Cluster::shared();
    let namespace = cluster.namespace();
    namespace.trust(true);
    assert!(settle(&namespace).await.is_right());
    let want = || kubernetes::Wanted {
        gateway: Some(6400),
        ..wanted(0, true, "0 primary")
    };
    assert!(
        keep(&namespace.access(), want(), async || want())
            .await
            .unwrap()
            .is_right()
    );
    let ports = |kind: &str| -> Vec<Value> {
        let service = namespace.get(&format!("services/valkey-{kind}")).unwrap();
        service["spec"]["ports"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| it["targetPort"].clone())
            .collect()
    };
    assert_eq!(ports("primary"), [6379, 6380, 6400, 6401]);
    assert_eq!(ports("replicas"), [6379, 6380]);
    assert!(settle(&namespace).await.is_right());
    check(&namespace);
}
