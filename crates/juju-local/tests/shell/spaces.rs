//! Endpoints have the addresses of the spaces that they are bound to.

use super::local::{Local, charm};

#[test]
fn hook_tools_and_databags_have_the_address_of_each_endpoint() {
    let local = Local::new("4.0");
    let (charm, env) = (
        charm("shell"),
        format!("SHELL_CHARM={}", local.notes().display()),
    );
    let deploy = [
        "deploy",
        charm.to_str().unwrap(),
        "app",
        "--env",
        &env,
        "--bind",
        "inner out=outer in=alpha",
    ];
    local.ok(&["add-space", "inner"]);
    assert!(local.refused(&deploy).contains("add-space outer"));
    assert!(local.refused(&["add-space", "inner"]).contains("exists"));
    local.ok(&["add-space", "outer"]);
    local.ok(&deploy);
    local.deploy("web", 1);
    local.ok(&["integrate", "app:out", "web:in", "--wait"]);

    let spaces = local.ok(&["spaces"]);
    let address =
        |endpoint: &str| local.exec("app/0", &format!("network-get {endpoint} --bind-address"));
    for (endpoint, space) in [("peers", "inner"), ("out", "outer"), ("in", "alpha")] {
        let row = format!(
            "{space}  {}.0/24",
            address(endpoint).rsplit_once('.').unwrap().0
        );
        assert!(spaces.contains(&row), "{row}: {spaces}");
        assert_eq!(
            local.status()["applications"]["app"]["endpoint-bindings"][endpoint],
            space
        );
    }
    let published = || {
        local.exec(
            "web/0",
            "relation-get -r $(relation-ids in) ingress-address app/0",
        )
    };
    assert_eq!(published(), address("out"));
    assert_eq!(
        published(),
        local.exec("app/0", "network-get out --ingress-address")
    );
    assert_ne!(published(), address("peers"));

    assert!(
        local
            .refused(&["bind", "app", "other=inner"])
            .contains("no such endpoint")
    );
    let before = local.events("app/0").len();
    local.ok(&["bind", "app", "out=inner"]);
    local.until("both sides know the new address", || {
        local.since("app/0", before) == ["config-changed"] && published() == address("peers")
    });
}
