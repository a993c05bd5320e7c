//! Issuers with rules and limits: what they are asked for, and when their certificates begin and cease to serve.

use std::{
    collections::BTreeSet,
    fs,
    path::PathBuf,
    time::{Duration, Instant},
};

use serde_json::Value;
use testkit::{
    hooks::{hook, rests},
    model::{A_UNIT, Model, call},
    related::{deploy, given, wait_for_login},
};
use tokio_rustls::rustls::pki_types::ServerName;

use super::{
    ISSUED, all_peers_use_tls, all_serve, authority, handshake, handshake_with, relate_issuer,
    shown, wait_for_issuer,
};

/// Waits until the statuses of all units contain `words`.
fn all_say(model: &Model, words: &str) {
    model.wait_until(&format!("all units say {words:?}"), ISSUED, || {
        let units = model.units();
        let silent = units.iter().find(|unit| !unit.message.contains(words));
        silent.map_or(Ok(()), |unit| Err(format!("{unit:?}")))
    });
}

/// Waits until all servers have a certificate from the issuer for `name`, which stands before their number.
fn all_are_issued(model: &Model, own: &str, name: &str) {
    model.wait_until(&format!("all units are {name}"), ISSUED, || {
        let trusted = authority(model)?.replace(own, "");
        for unit in model.units() {
            let host = unit.name.replace("valkey/", name) + ".example.com";
            let host = ServerName::try_from(host).expect("a name");
            handshake_with(&trusted, unit.address, host, None)
                .map_err(|error| format!("{unit:?}: {error}"))?;
        }
        Ok(())
    });
}

/// Deploys one unit with TLS, and returns the certificate of its own authority.
fn one_unit(model: &Model) -> String {
    model.deploy(1, &[("tls", "true")]);
    model.settled(1, A_UNIT * 2);
    let own = model.wait_until("the authority exists", ISSUED, || authority(model));
    all_serve(model, &own, 1, true);
    own
}

#[test]
fn an_issuer_with_the_rules_of_vault_and_acme_gets_a_request_that_it_accepts() {
    let model = Model::deployed(2);
    relate_issuer(&model, &["domain=example.com"]);
    all_say(
        &model,
        "issuer is related: run `juju config valkey tls=true`",
    );

    model.configure(&[("tls", "true"), ("peer-tls", "true")]);
    all_say(&model, "is outside of example.com");
    let own = authority(&model).unwrap();
    all_serve(&model, &own, 2, true);
    model.configure(&[("certificate-extra-sans-only", "true")]);
    all_say(&model, "needs a name in option `certificate-extra-sans`");
    let rename = |names| model.configure(&[("certificate-extra-sans", names)]);
    rename("192.0.2.1, valkey-{unit}.example.com");
    all_are_issued(&model, &own, "valkey-");

    // The units accept each other, although none knows the authority above the issuer's.
    all_peers_use_tls(&model, 2, true);
    let primary = model.settled(2, A_UNIT).primary;
    call(&model, &primary, &["CLIENT", "KILL", "TYPE", "replica"]);
    model.settled(2, A_UNIT);

    model.juju(&["config", "issuer", "key-type=ec"]);
    rename("db-{unit}.example.com");
    all_are_issued(&model, &own, "db-");
    let log = model.juju(&["debug-log", "-n", "10000"]);
    for warning in ["Cannot update TLS", "starts without TLS"] {
        assert_eq!(log.lines().find(|line| line.contains(warning)), None);
    }
}

#[test]
fn certificates_change_before_they_expire_without_an_event() {
    let model = Model::new();
    let own = one_unit(&model);
    let address = model.units()[0].address;
    relate_issuer(&model, &["seconds=40"]);
    wait_for_issuer(&model, "the issuer answers", &own, false);
    let trusted = authority(&model).unwrap();
    let valid = || shown(&trusted, address).expect("the certificate is valid");
    let mut seen = BTreeSet::new();
    model.wait_until("the issuer renews the certificate", ISSUED, || {
        seen.insert(valid());
        (seen.len() > 1).then_some(()).ok_or_else(String::new)
    });
    assert!(handshake(&own, address).is_err(), "it is the issuer's");

    model.juju(&["config", "issuer", "answers=false"]);
    model.wait_until("the charm's own certificate takes over", ISSUED, || {
        valid();
        handshake(&own, address).map_err(|error| error.to_string())
    });
    all_say(&model, "waiting for a certificate from issuer");
}

#[test]
fn related_applications_get_time_for_a_new_authority_and_older_requests_stay() {
    let model = Model::new();
    let own = one_unit(&model);
    let unit = model.units().remove(0);
    deploy(&model, "web", &[]);
    assert_eq!(wait_for_login(&model, "web").tls, "true");
    let related = Instant::now();
    relate_issuer(&model, &[]);
    wait_for_issuer(&model, "the server changes", &own, false);
    assert!(related.elapsed() >= Duration::from_secs(60));
    let trusted = given(&model, "web").unwrap().authority;
    let before = shown(&trusted, unit.address).unwrap();

    // The files as a release left them that recorded neither times nor the kind of key.
    rests(&model, &unit.name);
    let path = call(&model, &unit, &["CONFIG", "GET", "tls-cert-file"]);
    let path = PathBuf::from(path.field("tls-cert-file").unwrap());
    let served = fs::read_to_string(&path).unwrap();
    let served = &served[served.find("-----BEGIN").unwrap()..];
    let request_path = path.with_file_name("certificate-request.json");
    let mut request: Value = serde_json::from_slice(&fs::read(&request_path).unwrap()).unwrap();
    for key in ["announced_since", "asked_at", "key_kind"] {
        request.as_object_mut().unwrap().remove(key).unwrap();
    }
    fs::write(&request_path, request.to_string()).unwrap();
    fs::write(&path, served).unwrap();
    hook(&model, &unit.name);
    assert_eq!(fs::read_to_string(&path).unwrap(), served);
    let after = fs::read_to_string(&request_path).unwrap();
    assert_eq!(after, request.to_string());
    assert_eq!(shown(&trusted, unit.address).unwrap(), before);
}
