//! Clients can connect with TLS, and change to it and back while the application runs.

mod gateway;
mod issuers;
mod only;

use std::{
    collections::BTreeSet,
    fs,
    io::{self, Write as _},
    net::{IpAddr, SocketAddr, TcpStream},
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};
use serde_json::{Value, json};
use testkit::{
    drills::IN_FLIGHT,
    hooks::{agent, exec, hook, leader, says, server_processes},
    meanwhile::meanwhile,
    model::{A_UNIT, Model, Unit},
    programs::repository,
    python_charm,
    related::{deploy, given, wait_for_login},
    timing::{self, PLANNED_GAP},
    wire::{Reply, Wire, info_field},
    writers::Writers,
};
use tokio_rustls::rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
};

use crate::secrets;

/// Port for connections with TLS.
const TLS_PORT: u16 = 6380;

/// Time limit for a change of certificates. It takes a dozen hooks of the issuer, each of seconds on a busy machine.
const ISSUED: Duration = A_UNIT.saturating_mul(3);

/// Timeout of connections and replies.
const ANSWER: Duration = Duration::from_secs(2);

/// A connection with TLS.
pub type Secure = Wire<StreamOwned<ClientConnection, TcpStream>>;

/// Connects like a client that trusts only `authority`. It checks the certificate and the address in it.
pub fn connect(authority: &str, address: IpAddr, user: &str, password: &str) -> io::Result<Secure> {
    let stream = handshake(authority, address)?;
    Wire::log_in(stream, user, password)
}

fn handshake(
    authority: &str,
    address: IpAddr,
) -> io::Result<StreamOwned<ClientConnection, TcpStream>> {
    handshake_with(authority, address, address.into(), None)
}

/// Connects like a client that knows the server by `name`, and shows the key and certificate `own` if it is asked for one.
fn handshake_with(
    authority: &str,
    address: IpAddr,
    name: ServerName<'static>,
    own: Option<&str>,
) -> io::Result<StreamOwned<ClientConnection, TcpStream>> {
    handshake_at(authority, SocketAddr::new(address, TLS_PORT), name, own)
}

/// The same on any port.
fn handshake_at(
    authority: &str,
    address: SocketAddr,
    name: ServerName<'static>,
    own: Option<&str>,
) -> io::Result<StreamOwned<ClientConnection, TcpStream>> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(authority.as_bytes()) {
        let certificate = certificate.map_err(io::Error::other)?;
        roots.add(certificate).map_err(io::Error::other)?;
    }
    let settings = ClientConfig::builder().with_root_certificates(roots);
    let settings = match own.map(str::as_bytes) {
        Some(own) => {
            let certificate = CertificateDer::from_pem_slice(own).expect("a certificate");
            let key = PrivateKeyDer::from_pem_slice(own).expect("a key");
            let settings = settings.with_client_auth_cert(vec![certificate], key);
            settings.map_err(io::Error::other)?
        }
        None => settings.with_no_client_auth(),
    };
    let mut session = ClientConnection::new(Arc::new(settings), name).map_err(io::Error::other)?;
    let mut stream = TcpStream::connect_timeout(&address, ANSWER)?;
    stream.set_read_timeout(Some(ANSWER))?;
    while session.is_handshaking() {
        session.complete_io(&mut stream)?;
    }
    Ok(StreamOwned::new(session, stream))
}

/// Returns the certificate that a server shows.
fn shown(authority: &str, address: IpAddr) -> io::Result<Vec<u8>> {
    let stream = handshake(authority, address)?;
    let shown = stream.conn.peer_certificates().expect("a certificate");
    Ok(shown[0].to_vec())
}

/// Returns the certificate of the application's authority, as people get it.
fn authority(model: &Model) -> Result<String, String> {
    let ended = model.run("valkey/leader", "get-ca-certificate", &["format=json"]);
    if !ended.completed() {
        return Err(ended.all());
    }
    let result = ended.results["result"].as_str().expect("a result");
    let result: Value = serde_json::from_str(result).expect("JSON");
    Ok(result["ca-certificate"]
        .as_str()
        .expect("a text")
        .to_owned())
}

/// Returns the time in which all units have changed to TLS or back.
fn all_serve(model: &Model, authority: &str, units: usize, tls: bool) -> Duration {
    let begun = Instant::now();
    let password = &model.passwords().server;
    model.wait_until(&format!("all servers have TLS: {tls}"), A_UNIT, || {
        let found = model.units();
        for unit in &found {
            let connected = connect(authority, unit.address, "charmed-operator", password);
            match connected {
                Ok(_) if !tls => return Err(format!("{} accepts TLS", unit.name)),
                Err(error) if tls => return Err(format!("{}: {error}", unit.name)),
                _ => {}
            }
        }
        let complete = found.len() == units;
        complete
            .then_some(())
            .ok_or_else(|| "units are missing".to_owned())
    });
    begun.elapsed()
}

/// Replaces the certificate of a unit's server by one that expires within a day.
fn let_expire(model: &Model, unit: &Unit) {
    let label = "valkey-peers.valkey.app.tls_authority";
    let content = exec(
        model,
        &leader(model),
        &format!("secret-get --label {label} --format json"),
    );
    let content = content
        .lines()
        .find(|line| line.starts_with('{'))
        .expect("a secret");
    let secret: Value = serde_json::from_str(content).expect("JSON");
    let text = |key: &str| secret[key].as_str().expect("a text").to_owned();
    let certificate = text("certificate");
    let key = KeyPair::from_pem(&text("private-key")).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&certificate, key).unwrap();
    let mut soon = CertificateParams::new([unit.address.to_string()]).unwrap();
    let tomorrow = jiff::Zoned::now().tomorrow().unwrap().date();
    soon.not_before = date_time_ymd(2020, 1, 1);
    soon.not_after = date_time_ymd(
        tomorrow.year().into(),
        tomorrow.month().unsigned_abs(),
        tomorrow.day().unsigned_abs(),
    );
    let key = KeyPair::generate().unwrap();
    let soon = soon.signed_by(&key, &issuer).unwrap();
    let mut server = model.server(unit.address).unwrap();
    let path = server.call(&["CONFIG", "GET", "tls-cert-file"]).unwrap();
    let path = path.field("tls-cert-file").unwrap();
    let mode = fs::metadata(&path).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "{path}");
    fs::write(&path, key.serialize_pem() + &soon.pem() + &certificate).unwrap();
    let read = server
        .call(&[
            "CONFIG",
            "SET",
            "tls-key-file",
            &path,
            "tls-cert-file",
            &path,
        ])
        .unwrap();
    assert_eq!(read, Reply::Text("OK".to_owned()));
}

#[test]
fn clients_change_to_tls_and_back_without_a_restart_or_a_lost_write() {
    let model = Model::deployed(3);
    let processes = server_processes(&model);
    assert!(authority(&model).unwrap_err().contains("option `tls`"));
    let writers = Writers::start_usual(&model);
    let begun = Instant::now();
    model.configure(&[("tls", "true")]);
    let trusted = model.wait_until("the authority exists", A_UNIT, || authority(&model));
    all_serve(&model, &trusted, 3, true);
    println!(
        "all servers accept TLS {:?} after the change of the option",
        begun.elapsed()
    );
    let settled = model.settled(3, A_UNIT);
    let gap = writers.longest_gap(begun);
    timing::at_most("gap of writes", gap, PLANNED_GAP);
    assert_eq!(server_processes(&model), processes);

    // A client stays connected while the certificate is renewed.
    let password = model.passwords().server.clone();
    let log_in = |address| connect(&trusted, address, "charmed-operator", &password).unwrap();
    let mut client = log_in(settled.primary.address);
    let written = client.call(&["SET", "with-tls", "1"]).unwrap();
    assert_eq!(written.text().as_deref(), Some("OK"));
    let_expire(&model, &settled.primary);
    let old = shown(&trusted, settled.primary.address).unwrap();
    hook(&model, &settled.primary.name);
    let new = shown(&trusted, settled.primary.address).unwrap();
    assert_ne!(old, new, "the certificate is renewed");
    hook(&model, &settled.primary.name);
    assert_eq!(shown(&trusted, settled.primary.address).unwrap(), new);
    let read = client.call(&["GET", "with-tls"]).unwrap();
    assert_eq!(read.text().as_deref(), Some("1"));

    // The next primary and a new unit accept TLS, also after a restart without a hook.
    model.switch_over(None);
    let primary = model.settled(3, A_UNIT).primary;
    let written = log_in(primary.address)
        .call(&["SET", "with-tls", "2"])
        .unwrap();
    assert_eq!(written.text().as_deref(), Some("OK"));
    model.add_units(1);
    let settled = model.settled(4, A_UNIT * 3);
    all_serve(&model, &trusted, 4, true);

    // What people see, and what they do not.
    for unit in model.units() {
        assert_eq!(unit.workload, "active", "{unit:?}");
        assert!(!unit.message.contains("tls"), "{unit:?}");
        let state = agent(&model, &unit.name);
        assert!(state.exists());
    }
    let log = model.juju(&["debug-log", "-n", "10000"]);
    assert!(!log.contains("PRIVATE KEY"));

    model.configure(&[("tls", "false")]);
    all_serve(&model, &trusted, 4, false);
    writers.expect_nothing_lost(&model, &settled.primary);
}

#[test]
fn related_applications_change_to_tls_and_back() {
    let model = Model::deployed(3);
    deploy(&model, "web", &[]);
    deploy(&model, "old", &["flat=true"]);
    let before = ["web", "old"].map(|name| wait_for_login(&model, name));
    let change = |tls: bool, port: &str| {
        model.configure(&[("tls", &tls.to_string())]);
        ["web", "old"].map(|name| {
            model.wait_until(&format!("{name} has TLS: {tls}"), A_UNIT, || {
                let now = given(&model, name)?;
                let changed = now.endpoints.ends_with(port) && now.tls == tls.to_string();
                changed
                    .then_some(now.clone())
                    .ok_or_else(|| format!("{now:?}"))
            })
        })
    };
    for (old, now) in before.iter().zip(change(true, ":6380")) {
        assert_eq!((&now.user, &now.password), (&old.user, &old.password));
        let at: SocketAddr = now.endpoints.parse().unwrap();
        let mut client = connect(&now.authority, at.ip(), &now.user, &now.password).unwrap();
        let written = client.call(&["SET", "app:1", "x"]).unwrap();
        assert_eq!(written.text().as_deref(), Some("OK"));
    }
    // An application that comes later begins with TLS.
    deploy(&model, "late", &[]);
    let late = wait_for_login(&model, "late");
    assert_eq!(late.tls, "true");
    assert!(late.endpoints.ends_with(":6380"), "{late:?}");
    // Sentinels name the port for TLS only if the units use it among themselves, too.
    let answer = || {
        let relation = exec(&model, &leader(&model), "relation-ids valkey-client");
        let relation = relation
            .lines()
            .find(|line| line.starts_with("valkey-client:"));
        let relation = relation.expect("a relation");
        let command = format!("relation-get --app -r {relation} - valkey");
        exec(&model, &leader(&model), &command)
    };
    assert!(!answer().contains(":263"), "{}", answer());
    model.configure(&[("peer-tls", "true")]);
    model.wait_until(
        "applications learn the Sentinels' port for TLS",
        A_UNIT,
        || {
            let answer = answer();
            answer.contains(":26380").then_some(()).ok_or(answer)
        },
    );
    model.configure(&[("peer-tls", "false")]);
    for now in change(false, ":6379") {
        assert_eq!(now.authority, "");
    }
    // The port closes only when no application uses it any more.
    all_serve(&model, &late.authority, 3, false);
}

/// Returns the ports by which a unit's server and Sentinel know the others.
fn peer_ports(model: &Model, unit: &Unit) -> io::Result<BTreeSet<String>> {
    let replication = model.replication(unit.address)?;
    let mut ports: BTreeSet<String> = info_field(&replication, "master_port")
        .into_iter()
        .collect();
    let mut sentinel = model.sentinel(unit.address)?;
    ports.extend(
        sentinel
            .call(&["SENTINEL", "MASTER", "primary"])?
            .field("port"),
    );
    for others in ["REPLICAS", "SENTINELS"] {
        let others = sentinel.call(&["SENTINEL", others, "primary"])?;
        ports.extend(others.list().iter().filter_map(|other| other.field("port")));
    }
    Ok(ports)
}

/// Waits until all units use TLS among themselves, or none does, and everything is well.
fn all_peers_use_tls(model: &Model, units: usize, tls: bool) {
    let begun = Instant::now();
    let expected = if tls {
        ["26380", "6380"]
    } else {
        ["26379", "6379"]
    };
    model.wait_until(&format!("all units use TLS: {tls}"), A_UNIT * 2, || {
        for unit in model.units() {
            let ports = peer_ports(model, &unit).map_err(|error| error.to_string())?;
            if !ports.iter().eq(expected) {
                return Err(format!("{} knows others by {ports:?}", unit.name));
            }
        }
        Ok(())
    });
    println!(
        "all {units} units use TLS: {tls} after {:?}",
        begun.elapsed()
    );
    model.settled(units, A_UNIT * 2);
}

/// Asserts that everything that comes to a unit from the others uses TLS, also what the charm asks and does for
/// a switchover to it.
fn others_connect_with_tls(model: &Model) {
    let units = model.units();
    let settled = model.settled(units.len(), A_UNIT);
    let (asked, other) = (&settled.replicas[0], &settled.primary);
    // This test and its writers connect from no unit's address.
    let others = units.iter().filter(|unit| unit.address != asked.address);
    let others: Vec<String> = others
        .map(|unit| format!(" addr={}:", unit.address))
        .collect();
    let observe = |done: &AtomicBool| {
        let mut processes = [
            model.server(asked.address).unwrap(),
            model.sentinel(asked.address).unwrap(),
        ];
        let mut seen = BTreeSet::new();
        while !done.load(Ordering::Relaxed) {
            for process in &mut processes {
                let clients = process.call(&["CLIENT", "LIST"]).unwrap();
                let clients = clients.text().unwrap();
                let from_others = clients
                    .lines()
                    .filter(|line| others.iter().any(|other| line.contains(other)));
                seen.extend(from_others.filter_map(|line| {
                    let field = |name| line.split(' ').find_map(|word| word.strip_prefix(name));
                    // A replica has connected to its primary, not the other way round.
                    let to = if field("flags=")?.contains('M') {
                        "addr="
                    } else {
                        "laddr="
                    };
                    let (_, port) = field(to)?.rsplit_once(':')?;
                    Some((field("user=")?.to_owned(), port.to_owned()))
                }));
            }
        }
        seen
    };
    let ((), seen) = meanwhile(observe, || {
        for _ in 0..3 {
            assert!(model.run(&other.name, "status-detail", &[]).completed());
        }
        let ended = model.run(
            &other.name,
            "switchover",
            &[&format!("target={}", asked.name)],
        );
        assert!(ended.completed(), "{}", ended.all());
    });
    for (user, port) in [
        ("charmed-operator", "6380"),
        ("charmed-sentinel-operator", "26380"),
    ] {
        assert!(seen.contains(&(user.into(), port.into())), "{seen:?}");
    }
    let plain = seen
        .iter()
        .find(|(_, port)| port != "6380" && port != "26380");
    assert_eq!(plain, None, "{seen:?}");
}

#[test]
fn units_change_to_tls_among_themselves_and_back_under_writes() {
    let model = Model::new().awaiting_failover().with_units(3);
    let processes = server_processes(&model);
    let writers = Writers::start_usual(&model);
    let change = |units: usize, tls: bool| {
        let begun = Instant::now();
        model.configure(&[("peer-tls", &tls.to_string())]);
        all_peers_use_tls(&model, units, tls);
        let gap = writers.longest_gap(begun);
        timing::at_most("gap of writes", gap, PLANNED_GAP);
    };
    change(3, true);
    assert_eq!(server_processes(&model), processes);

    // Everything that changes the primary or the members works as without TLS.
    others_connect_with_tls(&model);
    all_peers_use_tls(&model, 3, true);
    let lost = model.settled(3, A_UNIT).primary;
    model.handle(&["kill", &lost.name]);
    model.promoted(&lost);
    writers.flowing(&model);
    model.handle(&["reboot", &lost.name]);
    model.settled(3, A_UNIT * 2);
    all_peers_use_tls(&model, 3, true);
    model.add_units(1);
    model.settled(4, A_UNIT * 3);
    all_peers_use_tls(&model, 4, true);

    change(4, false);
    model.wait_until("the ports for TLS are closed", A_UNIT, || {
        let open = model.units().into_iter().find(|unit| {
            [TLS_PORT, 26380]
                .iter()
                .any(|port| TcpStream::connect((unit.address, *port)).is_ok())
        });
        open.map_or(Ok(()), |unit| Err(unit.name))
    });
    let primary = model.settled(4, A_UNIT).primary;
    writers
        .verify(&model, primary.address)
        .expect_lost_at_most(IN_FLIGHT);
}

/// Libraries of the charm that issues certificates.
const LIBRARIES: [&str; 3] = [
    "ops==3.9.0",
    "charmlibs-interfaces-certificate-transfer==1.1.0",
    "charmlibs-interfaces-tls-certificates==1.12.0",
];

/// Waits until all servers show a certificate that `authority` has issued, or that it has not.
fn wait_for_issuer(model: &Model, what: &str, authority: &str, expected: bool) {
    model.wait_until(what, ISSUED, || {
        for unit in model.units() {
            let trusts = shown(authority, unit.address).is_ok();
            if trusts != expected {
                return Err(format!("{}: {}", unit.name, unit.message));
            }
        }
        Ok(())
    });
}

/// Deploys a charm that issues certificates, and relates it to Valkey.
fn relate_issuer(model: &Model, options: &[&str]) {
    let charm = python_charm::prepare(&repository().join("tests/charms/issuer"), &LIBRARIES);
    let python = format!("ISSUER_PYTHON={}", charm.interpreter);
    let place = charm.place.display().to_string();
    let mut deploy = vec!["deploy", &place, "issuer", "--env", &python];
    for option in options {
        deploy.extend(["--config", option]);
    }
    model.juju(&deploy);
    model.juju(&[
        "integrate",
        "issuer:certificates",
        "valkey:client-certificates",
    ]);
}

/// Asserts that clients can connect that trust what the charm tells them.
fn expect_trust(model: &Model) {
    let check = || {
        let trusted = authority(model)?;
        for unit in model.units() {
            let connected = handshake(&trusted, unit.address);
            connected.map_err(|error| format!("{}: {error}", unit.name))?;
        }
        Ok::<_, String>(())
    };
    // A server can get a certificate right after the question whom to trust.
    check()
        .or_else(|_| check())
        .expect("clients trust all servers");
}

/// Waits until clients that trust what the charm tells them can connect to all units by these names.
fn wait_for_name(model: &Model, name: &str) {
    model.wait_until(&format!("all units are {name}"), ISSUED, || {
        expect_trust(model);
        let trusted = authority(model)?;
        for unit in model.units() {
            let number = unit.name.rsplit('/').next().expect("a number");
            let name = name.replace("{unit}", number);
            let name = ServerName::try_from(name).expect("a name");
            handshake_with(&trusted, unit.address, name, None)
                .map_err(|error| format!("{}: {error}", unit.name))?;
        }
        Ok(())
    });
}

#[test]
fn clients_trust_every_certificate_while_names_and_authorities_change() {
    let model = Model::new();
    model.deploy(2, &[("tls", "true")]);
    model.settled(2, A_UNIT * 3);
    let own = model.wait_until("the authority exists", ISSUED, || authority(&model));
    all_serve(&model, &own, 2, true);
    let rename = |names| model.configure(&[("certificate-extra-sans", names)]);

    rename("valkey-{unit}.example.com, no/name");
    wait_for_name(&model, "valkey-{unit}.example.com");
    for unit in ["valkey/0", "valkey/1"] {
        says(&model, unit, &["certificate-extra-sans", "no/name"]);
    }
    rename("valkey-{unit}.example.com");
    relate_issuer(&model, &[]);
    wait_for_issuer(&model, "the issuer answers", &own, false);
    wait_for_name(&model, "valkey-{unit}.example.com");

    // The issuer forgets the certificates for the former names long before it issues others.
    model.juju(&["config", "issuer", "answers=false"]);
    rename("db-{unit}.example.com");
    let listed = || {
        let ask = "relation-get --app -r $(relation-ids client-certificates) certificates issuer";
        exec(&model, &leader(&model), ask)
    };
    model.wait_until("the issuer has forgotten the certificates", ISSUED, || {
        expect_trust(&model);
        let listed = listed();
        (!listed.contains("BEGIN")).then_some(()).ok_or(listed)
    });
    hook(&model, &leader(&model));
    expect_trust(&model);
    model.juju(&["config", "issuer", "answers=true"]);
    wait_for_name(&model, "db-{unit}.example.com");

    // An issuer with a new authority revokes the certificates of the old one, and replaces them later.
    let first = authority(&model).unwrap();
    model.juju(&["config", "issuer", "answers=false", "authority=second"]);
    model.wait_until("the certificates are revoked", ISSUED, || {
        let listed = listed();
        listed.contains("revoked").then_some(()).ok_or(listed)
    });
    let unit = model.unit("valkey/1");
    let before = shown(&first, unit.address).unwrap();
    hook(&model, "valkey/1");
    assert!(!model.unit("valkey/1").message.contains("revoked"));
    let mut server = model.server(unit.address).unwrap();
    let path = server.call(&["CONFIG", "GET", "tls-cert-file"]).unwrap();
    let path = PathBuf::from(path.field("tls-cert-file").unwrap());
    let path = path.with_file_name("certificate-request.json");
    let mut request: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    assert!(request["revoked_since"].as_u64().is_some());
    request["revoked_since"] = 1.into();
    fs::write(&path, request.to_string()).unwrap();
    hook(&model, "valkey/1");
    let message = model.unit("valkey/1").message;
    assert!(
        message.contains("issuer has revoked the certificate"),
        "{message}"
    );
    assert_eq!(shown(&first, unit.address).unwrap(), before);
    model.juju(&["config", "issuer", "answers=true"]);
    model.wait_until("all servers have replacements", ISSUED, || {
        expect_trust(&model);
        let old = model
            .units()
            .into_iter()
            .find(|unit| handshake(&first, unit.address).is_ok());
        old.map_or(Ok(()), |unit| Err(format!("{unit:?}")))
    });
    model.wait_until("nobody has to trust the old authority", ISSUED, || {
        hook(&model, &leader(&model));
        expect_trust(&model);
        let old = first.strip_prefix(&own).expect("both authorities");
        let now = authority(&model)?;
        (!now.contains(old.trim())).then_some(()).ok_or(now)
    });
    model.settled(2, A_UNIT);
}

/// Writes on one connection until `done`, and returns when each write was acknowledged.
fn write_on<S: io::Read + io::Write>(mut client: Wire<S>, done: &AtomicBool) -> Vec<Instant> {
    let mut acknowledged = Vec::new();
    while !done.load(Ordering::Relaxed) {
        let written = client.call(&["SET", "x", "1"]);
        let written = written.expect("the connection stays open");
        assert_eq!(written, Reply::Text("OK".to_owned()));
        acknowledged.push(Instant::now());
        thread::sleep(Duration::from_millis(1));
    }
    acknowledged
}

#[test]
fn connections_stay_open_and_writes_go_on_while_certificates_change() {
    let model = Model::deployed(3);
    let primary = model.settled(3, A_UNIT).primary.address;
    let password = model.passwords().server.clone();
    let phase = |what, change: &dyn Fn()| {
        let begun = Instant::now();
        change();
        (what, begun, Instant::now())
    };
    let switch_on = || {
        model.configure(&[("tls", "true")]);
        let own = model.wait_until("the authority exists", ISSUED, || authority(&model));
        all_serve(&model, &own, 3, true);
    };
    let rename = || {
        model.configure(&[("certificate-extra-sans", "db.example.com")]);
        wait_for_name(&model, "db.example.com");
    };
    let change_issuer = |option: &str| {
        let before = authority(&model).unwrap();
        model.juju(&["config", "issuer", option]);
        wait_for_issuer(
            &model,
            "the certificates have another issuer",
            &before,
            false,
        );
    };
    let client = model.server(primary).unwrap();
    let ((phases, secure), plain) = meanwhile(
        |done| write_on(client, done),
        || {
            let first = phase("TLS is switched on", &switch_on);
            let own = authority(&model).unwrap();
            let client = connect(&own, primary, "charmed-operator", &password).unwrap();
            let rest = || {
                let renewed = phase("the certificates are renewed", &rename);
                relate_issuer(&model, &["answers=false"]);
                let issued = phase("another application issues them", &|| {
                    change_issuer("answers=true");
                });
                let replaced = phase("its authority changes", &|| {
                    change_issuer("authority=second");
                });
                [first, renewed, issued, replaced]
            };
            meanwhile(|done| write_on(client, done), rest)
        },
    );
    for (what, begun, ended) in phases {
        for (connection, log) in [("without TLS", &plain), ("with TLS", &secure)] {
            let pairs = log.windows(2);
            let during = pairs.filter(|pair| pair[1] > begun && pair[0] < ended);
            // Nobody has a connection with TLS before it is switched on.
            if let Some(gap) = during.map(|pair| pair[1] - pair[0]).max() {
                timing::at_most(
                    &format!("{what}: gap of writes {connection}"),
                    gap,
                    PLANNED_GAP,
                );
            }
        }
    }
}

/// Runs `openssl` with an input.
fn openssl(arguments: &[&str], input: &[u8]) -> Vec<u8> {
    let mut child = Command::new("openssl")
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("this test needs openssl");
    let mut stdin = child.stdin.take().expect("an input");
    stdin.write_all(input).expect("openssl reads its input");
    drop(stdin);
    let output = child.wait_with_output().expect("an output");
    assert!(output.status.success(), "openssl {arguments:?}");
    output.stdout
}

#[test]
fn people_choose_the_private_key_and_a_wrong_one_changes_nothing() {
    let model = Model::new();
    let secret = |command, key: &[u8]| {
        let key = String::from_utf8_lossy(key);
        model.juju(&[command, "mine", &format!("private-key={key}")]);
    };
    let rsa = openssl(&["genrsa", "-traditional", "2048"], b"");
    assert!(rsa.starts_with(b"-----BEGIN RSA"));
    secret("add-secret", &rsa);
    let uri = secrets::id(&model, "mine");
    model.deploy(2, &[("tls", "true"), ("tls-client-private-key", &uri)]);
    let settled = model.settled(2, A_UNIT * 3);
    relate_issuer(&model, &[]);
    let wait_for = |key: &[u8], expected: bool| {
        let public = openssl(&["pkey", "-pubout", "-outform", "DER"], key);
        model.wait_until(
            &format!("the servers use the key: {expected}"),
            ISSUED,
            || {
                let trusted = authority(&model)?;
                for unit in model.units() {
                    let shown = shown(&trusted, unit.address).map_err(|error| error.to_string())?;
                    let has_key = shown.windows(public.len()).any(|part| part == public);
                    (has_key == expected)
                        .then_some(())
                        .ok_or_else(|| format!("{unit:?}"))?;
                }
                Ok(())
            },
        );
    };
    for unit in ["valkey/0", "valkey/1"] {
        says(&model, unit, &["tls-client-private-key", "grant-secret"]);
    }
    model.juju(&["grant-secret", "mine", "valkey"]);
    wait_for(&rsa, true);
    secret("update-secret", b"no-key-at-all");
    for unit in ["valkey/0", "valkey/1"] {
        let unit = says(&model, unit, &["tls-client-private-key", "PEM format"]);
        assert!(!unit.message.contains("no-key-at-all"));
    }
    wait_for(&rsa, true);
    // The same kind of key as from `openssl ecparam`, in the form that fits into one line.
    let curve = openssl(&["ecparam", "-name", "prime256v1", "-genkey"], b"");
    secret("update-secret", &openssl(&["base64", "-A"], &curve));
    wait_for(&curve, true);
    let after = model.settled(2, A_UNIT);
    assert_eq!(after.primary.name, settled.primary.name);
    let log = model.juju(&["debug-log", "-n", "10000"]);
    assert!(!log.contains("PRIVATE KEY") && !log.contains("no-key-at-all"));

    // Without the option, the charm chooses a key again.
    model.configure(&[("tls-client-private-key", "")]);
    wait_for(&curve, false);
}

/// Returns the certificate of a new authority, and the key and certificate of a client from it.
fn authority_with_client(name: &str) -> (String, String) {
    let [key, client_key] = [(); 2].map(|()| KeyPair::generate().unwrap());
    let mut authority = CertificateParams::default();
    authority.distinguished_name.push(DnType::CommonName, name);
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let certificate = authority.self_signed(&key).unwrap().pem();
    let client = CertificateParams::default().signed_by(&client_key, &Issuer::new(authority, key));
    (
        certificate,
        client_key.serialize_pem() + &client.unwrap().pem(),
    )
}

/// Sends authorities in each format that providers use, and checks whose clients the servers accept.
fn clients_are_checked_by_transferred_authorities(model: &Model, own: &str) {
    let made = ["a", "b", "c"].map(authority_with_client);
    let clients = made.clone().map(|(_, client)| client);
    let [a, b, c] = made.map(|(authority, _)| authority);
    let password = &model.passwords().server;
    let accept = |what: &str, expected: [bool; 3]| {
        model.wait_until(what, ISSUED, || {
            for unit in model.units() {
                let log_in = |client| {
                    let stream = handshake_with(own, unit.address, unit.address.into(), client)?;
                    Wire::log_in(stream, "charmed-operator", password)
                };
                log_in(None).expect("a client needs no certificate");
                let found = clients.each_ref().map(|it| log_in(Some(it)).is_ok());
                if found != expected {
                    return Err(format!("{unit:?} accepts {found:?}"));
                }
            }
            Ok(())
        });
    };
    let set = |arguments: &str| {
        let command = format!("relation-set -r $(relation-ids send-ca-cert) {arguments}");
        exec(model, "issuer/0", &command);
    };
    let relation = |command| [command, "issuer:send-ca-cert", "valkey"];
    let processes = server_processes(model);
    model.juju(&relation("integrate"));
    model.wait_until("the charm asks for version 1", ISSUED, || {
        let ask = "relation-get --app -r \"$(relation-ids send-ca-cert)\" - valkey || true";
        let asked = exec(model, "issuer/0", ask);
        asked.contains("version").then_some(()).ok_or(asked)
    });
    set(&format!("ca='{a}'"));
    accept("plain PEM counts", [true, false, false]);
    set(&format!("ca='{}' chain='{}'", json!(b), json!([a])));
    accept("JSON counts", [true, true, false]);
    model.juju(&["config", "issuer", &format!("sends={c}")]);
    accept("only the library's list counts", [false, false, true]);

    // Replicas and Sentinels pass the check, although the servers' certificates are not for clients.
    for unit in model.units() {
        let mut server = model.server(unit.address).unwrap();
        for kind in ["replica", "pubsub", "normal"] {
            server.call(&["CLIENT", "KILL", "TYPE", kind]).unwrap();
        }
    }
    model.settled(3, A_UNIT);

    set("--app certificates=[]");
    accept("an empty list ends the check", [true; 3]);
    set(&format!("--app certificates='{}'", json!([b])));
    accept("the check begins again", [false, true, false]);
    model.juju(&relation("remove-relation"));
    accept("the check ends with the relation", [true; 3]);
    assert_eq!(server_processes(model), processes);
}

#[test]
fn servers_get_their_certificates_from_a_related_application_while_it_answers() {
    let model = Model::new();
    // The units have to trust each other's certificates before these change.
    model.deploy(3, &[("tls", "true"), ("peer-tls", "true")]);
    model.settled(3, A_UNIT * 3);
    all_peers_use_tls(&model, 3, true);
    let own = model.wait_until("the authority exists", ISSUED, || authority(&model));
    all_serve(&model, &own, 3, true);

    // Servers keep their own certificates while nobody answers.
    relate_issuer(&model, &["answers=false", "names-only=true"]);
    let relation = |command| [command, "issuer:certificates", "valkey:client-certificates"];
    let says = |words: &str| {
        model.wait_until(&format!("all units say {words:?}"), ISSUED, || {
            let units = model.units();
            let silent = units.iter().find(|unit| !unit.message.contains(words));
            silent.map_or(Ok(()), |unit| Err(format!("{unit:?}")))
        });
    };
    says("waiting for a certificate from issuer");
    all_serve(&model, &own, 3, true);
    clients_are_checked_by_transferred_authorities(&model, &own);

    // An issuer that refuses addresses gets a request without them.
    model.juju(&["config", "issuer", "answers=true"]);
    says("contains no address");
    wait_for_issuer(&model, "the certificates have no address", &own, false);

    // With addresses, clients that trust what the action prints can connect.
    model.juju(&relation("remove-relation"));
    wait_for_issuer(
        &model,
        "the servers have their own certificates again",
        &own,
        true,
    );
    model.juju(&["config", "issuer", "names-only=false"]);
    model.wait_until("the former relation has ended", ISSUED, || {
        let related = model.try_juju(&relation("integrate"));
        related.status.success().then_some(()).ok_or(related.stderr)
    });
    wait_for_issuer(
        &model,
        "the servers have certificates from the issuer",
        &own,
        false,
    );
    let both = authority(&model).unwrap();
    assert!(both.starts_with(&own) && both.len() > own.len());
    all_serve(&model, &both, 3, true);
    all_peers_use_tls(&model, 3, true);

    model.juju(&relation("remove-relation"));
    wait_for_issuer(
        &model,
        "the servers have their own certificates at the end",
        &own,
        true,
    );
    all_peers_use_tls(&model, 3, true);
}
