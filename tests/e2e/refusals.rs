//! People find out what was refused to a program, allow it, and pass a problem on without secrets.

use std::{fs, net::SocketAddr, time::Duration};

use testkit::{
    declared::{declare, everywhere},
    hooks::notes,
    model::{A_UNIT, Model, SENTINEL_PORT, SERVER_PORT},
    related::{deploy, wait_for_login},
    stores::act,
    valkey_cluster::server_version,
    wire::Wire,
};
use valkey::{Password, Version};

const PASSWORD: &str = "0123456789abcdef-0123";

#[test]
fn refusals_are_shown_with_a_remedy_and_a_support_bundle_has_no_secrets() {
    let model = Model::deployed(1);
    let unit = model.settled(1, A_UNIT).primary;
    let line = format!("password={PASSWORD} keys=cart: keys=shop:*");
    let secret = declare(&model, "add-secret", &[("shop", &line)]);
    model.juju(&["grant-secret", "app-users", "valkey"]);
    model.configure(&[("users", &secret)]);
    everywhere(&model, "shop", PASSWORD, true);
    notes(
        &model,
        &unit.name,
        "user shop: its pattern matches only one key",
    );
    deploy(&model, "blog", &["resource=blog:*"]);
    let blog = wait_for_login(&model, "blog");

    let log_in = |port, user: &str, password: &str| {
        Wire::connect(
            SocketAddr::new(unit.address, port),
            user,
            password,
            Duration::from_secs(10),
        )
    };
    let subscribes = |user: &str, password: &str, pattern: &str| {
        let reply = log_in(SERVER_PORT, user, password)
            .unwrap()
            .call(&["PSUBSCRIBE", pattern])
            .unwrap();
        reply.refusal().map_or(Ok(()), |why| Err(why.to_owned()))
    };
    assert!(subscribes("shop", PASSWORD, "shop:room:*").is_err());
    assert!(subscribes(&blog.user, &blog.password, "blog:news:*").is_err());
    assert!(log_in(SERVER_PORT, PASSWORD, "shop").is_err());
    let detail = act(&model, &unit.name, "status-detail recompute=true")
        .unwrap()
        .to_string();
    for expected in [
        "shop: channel shop:room:* (1 times",
        "`channels=shop:room:*` to user shop",
        "`blog=blog:news:*`",
        "another user: login",
    ] {
        assert!(detail.contains(expected), "{expected}: {detail}");
    }
    assert!(!detail.contains(PASSWORD));

    declare(
        &model,
        "update-secret",
        &[("shop", &format!("{line} channels=shop:room:*"))],
    );
    model.configure(&[("client-channels", "blog=blog:news:*")]);
    model.wait_until("both may subscribe", A_UNIT, || {
        subscribes("shop", PASSWORD, "shop:room:*")?;
        subscribes(&blog.user, &blog.password, "blog:news:*")
    });
    assert!(subscribes(&blog.user, &blog.password, "shop:room:*").is_err());
    let mut sentinel = log_in(SENTINEL_PORT, "shop", PASSWORD).unwrap();
    let reply = sentinel
        .call(&["SENTINEL", "GET-PRIMARY-ADDR-BY-NAME", "primary"])
        .unwrap();
    assert_eq!(
        reply.refusal().is_none(),
        server_version() >= Version::new(8, 0, 0),
        "{reply}"
    );

    let written = act(&model, &unit.name, "create-support-bundle").unwrap();
    let bundle = fs::read_to_string(written["path"].as_str().unwrap()).unwrap();
    for expected in [
        "masterauth <hidden>",
        "role:master",
        "Ready to accept connections",
        "+monitor",
        "Watching",
    ] {
        assert!(bundle.contains(expected), "{expected}: {bundle}");
    }
    let replication = testkit::oracles::setting(&model, &unit, "masterauth").unwrap();
    let own = model.passwords();
    for secret in [
        PASSWORD,
        &blog.password,
        &own.server,
        &own.sentinel,
        &replication,
    ] {
        let hash = Password::new(secret).unwrap().sha256_hex();
        assert!(
            !bundle.contains(secret)
                && !bundle.contains(&hash)
                && !bundle.contains("not available")
        );
    }
}
