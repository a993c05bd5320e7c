//! Missing permissions, a rotated token, and an API server that does not answer.

use std::{fs, time::Instant};

use kubernetes::{
    ApiError, Report, keep,
    limits::{API_CALL_TIMEOUT, API_CONNECT_TIMEOUT},
};
use serde_json::json;

use crate::{
    cluster::Cluster,
    namespace::{Namespace, wanted},
    proxy::State,
};

async fn settle(namespace: &Namespace) -> Result<Report, ApiError> {
    let want = || wanted(0, true, "0 primary, 1 replica, 2 replica");
    keep(&namespace.access(), want(), async || want()).await
}

/// Expects an error whose text begins with `expected`.
async fn refused(namespace: &Namespace, expected: &str) {
    let error = settle(namespace).await.unwrap_err().to_string();
    assert!(error.starts_with(expected), "{error}, not {expected}");
}

const LABELLED: &str = "valkey-0 primary, valkey-1 replica, valkey-2 replica";

#[tokio::test]
async fn without_trust_pods_are_labelled_and_services_are_not_created() {
    let cluster = Cluster::shared();
    let namespace = cluster.namespace();
    let report = settle(&namespace).await.unwrap();
    assert!(report.needs_trust(), "{report:?}");
    assert_eq!(
        report.to_string(),
        "may not create the Service of role primary, create the Service of role replica"
    );
    assert_eq!(namespace.roles(), LABELLED);
    assert!(namespace.get("services/valkey-primary").is_none());

    namespace.trust(true);
    let report = settle(&namespace).await.unwrap();
    assert!(report.is_right(), "{report}");
    assert!(namespace.get("services/valkey-primary").is_some());

    // Without trust, existing Services can still be corrected.
    namespace.trust(false);
    namespace.patch(
        "services/valkey-primary",
        &json!({ "spec": { "selector": { "role": "x" } } }),
    );
    assert!(settle(&namespace).await.unwrap().is_right());
}

#[tokio::test]
async fn services_that_an_administrator_created_are_corrected_without_trust() {
    let cluster = Cluster::shared();
    let namespace = cluster.namespace();
    for (name, role) in [
        ("valkey-primary", "primary"),
        ("valkey-replicas", "replica"),
    ] {
        let service = json!({
            "metadata": { "name": name, "labels": { "app.kubernetes.io/managed-by": "valkey-operator" } },
            "spec": {
                "selector": { "application-name": "valkey", "role": role },
                "ports": [{ "name": "valkey", "protocol": "TCP", "port": 6379, "targetPort": 6379 }],
            },
        });
        namespace.post("services", &service);
    }
    namespace.patch(
        "services/valkey-replicas",
        &json!({ "spec": { "selector": { "role": "primary" } } }),
    );
    assert!(settle(&namespace).await.unwrap().is_right());
    let service = namespace.get("services/valkey-replicas").unwrap();
    assert_eq!(service["spec"]["selector"]["role"], "replica");
    assert_eq!(
        service["metadata"]["ownerReferences"][0]["uid"],
        namespace.owner.as_str()
    );
}

#[tokio::test]
async fn missing_permissions_are_reported() {
    let cluster = Cluster::shared();
    let namespace = cluster.namespace();
    namespace.revoke_all_rights();
    let deadline = Instant::now() + std::time::Duration::from_secs(30);
    let error = loop {
        match settle(&namespace).await {
            Err(error) => break error,
            Ok(report) => assert!(Instant::now() < deadline, "{report}"),
        }
    };
    assert!(error.is_forbidden(), "{error}");
    assert!(
        error.to_string().starts_with("cannot list the pods: "),
        "{error}"
    );
}

#[tokio::test]
async fn a_rotated_token_is_used() {
    let cluster = Cluster::shared();
    let namespace = cluster.namespace();
    namespace.trust(true);
    let secret = json!({ "metadata": { "name": "life" } });
    let secret = namespace.post("secrets", &secret);
    let token = namespace.token(Some(&secret));
    namespace.set_token(&token);
    assert!(settle(&namespace).await.unwrap().is_right());
    // From now on the API server rejects the token.
    namespace.delete("secrets/life");
    let deadline = Instant::now() + std::time::Duration::from_secs(60);
    let error = loop {
        match settle(&namespace).await {
            Err(error) => break error,
            // The API server caches for some seconds that it accepted a token.
            Ok(_) => assert!(Instant::now() < deadline, "the old token still works"),
        }
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    };
    assert!(error.to_string().contains("401"), "{error}");
    assert!(!format!("{error:?}").contains(&token), "the token is shown");
    namespace.set_token(&namespace.token(None));
    assert!(settle(&namespace).await.unwrap().is_right());
}

#[tokio::test]
async fn an_unreachable_api_server_blocks_nothing_and_is_used_once_it_is_back() {
    let cluster = Cluster::shared();
    let namespace = cluster.namespace();
    for state in [State::Closed, State::Silent] {
        namespace.proxy.set(state);
        let began = Instant::now();
        refused(&namespace, "cannot reach the Kubernetes API").await;
        testkit::timing::at_most(
            "giving up",
            began.elapsed(),
            API_CONNECT_TIMEOUT + API_CALL_TIMEOUT,
        );
    }
    namespace.proxy.set(State::Up);
    settle(&namespace).await.unwrap();
    assert_eq!(namespace.roles(), LABELLED);
}

#[tokio::test]
async fn an_unusable_service_account_is_reported() {
    let cluster = Cluster::shared();
    let namespace = cluster.namespace();
    let authorities = fs::read_to_string(namespace.account().join("ca.crt")).unwrap();
    for (file, text, expected) in [
        (
            "ca.crt",
            "",
            "cannot use the pod's service account: ca.crt contains no certificate",
        ),
        (
            "namespace",
            "a/../b",
            "cannot ask the Kubernetes API for `a/../b`",
        ),
        (
            "token",
            "a\nb",
            "cannot use the pod's service account: its token is invalid",
        ),
        (
            "token",
            "wrong",
            "cannot list the pods: the Kubernetes API answers 401",
        ),
    ] {
        let path = namespace.account().join(file);
        let before = fs::read_to_string(&path).unwrap();
        fs::write(&path, text).unwrap();
        refused(&namespace, expected).await;
        fs::write(&path, before).unwrap();
    }
    // The certificate of the API server is from another authority.
    let other = std::process::Command::new("openssl")
        .args([
            "req",
            "-x509",
            "-newkey",
            "rsa:2048",
            "-nodes",
            "-subj",
            "/CN=other",
        ])
        .args(["-keyout", "/dev/null"])
        .stderr(std::process::Stdio::null())
        .output()
        .unwrap();
    assert!(other.status.success());
    fs::write(namespace.account().join("ca.crt"), &other.stdout).unwrap();
    refused(&namespace, "cannot reach the Kubernetes API").await;
    fs::write(namespace.account().join("ca.crt"), authorities).unwrap();
    fs::remove_file(namespace.account().join("token")).unwrap();
    refused(&namespace, "cannot read ").await;
}
