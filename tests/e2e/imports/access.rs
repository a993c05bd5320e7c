//! How an import gets in, and what it says if it does not.

use std::{fs, io::Write as _, net::TcpListener, thread};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use serde_json::json;
use testkit::{
    foreign::{Foreign, expect_same, run, secret},
    model::{A_UNIT, Model},
    programs::repository,
    valkey_cluster::server_program,
};

use super::{done, in_sync, refused};

#[test]
fn a_source_with_only_tls_is_checked_and_can_ask_for_a_certificate() {
    let model = Model::deployed(1);
    model.settled(1, A_UNIT);
    let [key, own_key] = [(); 2].map(|()| KeyPair::generate().unwrap());
    let mut authority = CertificateParams::default();
    authority
        .distinguished_name
        .push(DnType::CommonName, "authority");
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let chain = authority.self_signed(&key).unwrap().pem();
    let own = CertificateParams::new(["old.example".to_owned()]).unwrap();
    let (own, own_key) = (
        own.signed_by(&own_key, &Issuer::new(authority, key))
            .unwrap()
            .pem(),
        own_key.serialize_pem(),
    );
    let settings = [("ca-cert", &chain), ("cert", &own), ("key", &own_key)].map(|(name, text)| {
        let file = model.state().join(name);
        fs::write(&file, text).unwrap();
        format!("tls-{name}-file {}\n", file.display())
    });
    let source = Foreign::start(
        &model,
        &server_program(),
        6390,
        &format!("tls-port 6391\n{}", settings.concat()),
    );
    let old = &mut source.wire(&model);
    run(old, "SET key 1");
    let import = |more: &str| format!("import-data host={} port=6391 {more}", source.address.ip());
    let trusting = secret(&model, "trusting", &json!({ "tls-ca-chain": chain }));
    let complete = secret(
        &model,
        "complete",
        &json!({ "tls-ca-chain": chain, "tls-certificate": own, "tls-key": own_key }),
    );
    for (more, why) in [
        ("replace=true".to_owned(), "add tls=true"),
        (
            trusting.clone(),
            "the secret has certificates: add tls=true",
        ),
        ("tls=true".to_owned(), "as `tls-ca-chain`"),
        ("tls-any-name=true".to_owned(), "needs `tls-ca-chain`"),
        (format!("tls=true {complete}"), "add tls-any-name=true"),
        (
            format!("tls-any-name=true {trusting}"),
            "`tls-certificate` and `tls-key`",
        ),
    ] {
        refused(&model, &import(&more), why);
    }
    done(&model, &import(&format!("tls-any-name=true {complete}")));
    expect_same(&model, old);
    done(
        &model,
        &import(&format!(
            "tls-any-name=true follow=true replace=true {complete}"
        )),
    );
    in_sync(&model, old);
    done(&model, "complete-import");
    expect_same(&model, old);
}

#[test]
fn the_documented_permissions_suffice_and_each_obstacle_is_named() {
    let model = Model::deployed(1);
    let unit = model.settled(1, A_UNIT).primary;
    let source = Foreign::start(&model, &server_program(), 6390, "requirepass other");
    let old = &mut source.wire(&model);
    run(old, "SET key 1; RPUSH list 1");
    refused(
        &model,
        &source.import(""),
        "give parameter `secret` with `password`",
    );
    refused(
        &model,
        &format!("import-data host={}", unit.address),
        "is a unit of this application",
    );

    let page = fs::read_to_string(repository().join("docs/how-to/migrate.md")).unwrap();
    let rules = page
        .lines()
        .filter_map(|line| line.strip_prefix("ACL SETUSER "));
    let rules: Vec<String> = rules
        .map(|it| format!("ACL SETUSER {}", it.replace("<password>", "secret")))
        .collect();
    let login = secret(
        &model,
        "old",
        &json!({ "username": "mover", "password": "secret" }),
    );
    let (copy, follow) = (
        source.import(&login),
        source.import(&format!("{login} follow=true replace=true")),
    );
    run(old, &format!("{}; ACL SETUSER mover -dump", rules[0]));
    refused(&model, &copy, "no permissions to run the 'dump' command");
    run(old, &rules[0]);
    assert!(done(&model, &copy)["functions"].is_null());
    refused(
        &model,
        &follow,
        "stop its writers and import without follow=true",
    );
    run(old, &rules[1]);
    done(&model, &follow);
    in_sync(&model, old);
    done(&model, "complete-import");
    expect_same(&model, old);

    // A real server is in protected mode only for clients beyond the loopback network.
    let listener = TcpListener::bind((source.address.ip(), 6392)).unwrap();
    let protected = thread::spawn(move || {
        let answer = b"-DENIED Running in protected mode because protected mode is enabled\r\n";
        listener.accept().unwrap().0.write_all(answer).unwrap();
    });
    refused(
        &model,
        &copy.replace("6390", "6392"),
        "is in protected mode",
    );
    protected.join().unwrap();
}
