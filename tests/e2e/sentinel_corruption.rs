//! Sentinels with corrupted state: forged messages on their channel, and clocks that were set back. Also Sentinels that
//! refuse the charm's messages.

use std::{
    collections::BTreeSet,
    fs,
    io::{Read as _, Write as _},
    net::{IpAddr, SocketAddr, TcpListener},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::{Child, Command, Stdio},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use tempfile::TempDir;
use testkit::{
    altered::AlteredServer,
    drills::IN_FLIGHT,
    logins,
    model::{A_UNIT, Model, SENTINEL_PORT, SERVER_PORT, Unit},
    valkey_cluster::version_of,
    wire::{Reply, Wire},
    writers::{Kind, Writers},
};
use valkey::vulnerabilities::Warning;

/// A server outside of the application that accepts any password from Sentinels and replicas.
struct ForeignServer {
    process: Child,
    address: IpAddr,
    _dir: TempDir,
}

impl Drop for ForeignServer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl ForeignServer {
    /// Starts the server in the network of the units.
    fn start(near: IpAddr) -> Self {
        let IpAddr::V4(near) = near else {
            panic!("units have IPv4 addresses");
        };
        let [a, b, c, _] = near.octets();
        let address = IpAddr::from([a, b, c, 250]);
        let dir = TempDir::new().expect("a directory");
        let users = dir.path().join("users.acl");
        let text = "user default on nopass ~* &* +@all\n\
                    user charmed-sentinel-valkey on nopass ~* &* +@all\n\
                    user charmed-replication on nopass ~* &* +@all\n";
        fs::write(&users, text).expect("the users are written");
        let process = Command::new("valkey-server")
            .args(["--bind", &address.to_string(), "--save", "", "--aclfile"])
            .arg(&users)
            .current_dir(dir.path())
            .stdout(Stdio::null())
            .spawn()
            .expect("valkey-server starts");
        Self {
            process,
            address,
            _dir: dir,
        }
    }

    fn ask(&self, command: &[&str]) -> Result<Reply, String> {
        let address = SocketAddr::new(self.address, SERVER_PORT);
        let wire = Wire::connect(address, "default", "", Duration::from_secs(2));
        wire.and_then(|mut wire| wire.call(command))
            .map_err(|error| error.to_string())
    }
}

/// Logins, as user and password.
type Logins = BTreeSet<(String, String)>;

/// A process outside of the application that accepts every login of a Sentinel and writes it down.
struct Eavesdropper {
    heard: Arc<Mutex<Logins>>,
    stopped: Arc<AtomicBool>,
}

impl Eavesdropper {
    fn start(address: IpAddr) -> Self {
        let listener = TcpListener::bind((address, SENTINEL_PORT)).expect("the port is free");
        listener.set_nonblocking(true).expect("a socket option");
        let this = Self {
            heard: Arc::default(),
            stopped: Arc::default(),
        };
        let (heard, stopped) = (Arc::clone(&this.heard), Arc::clone(&this.stopped));
        thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                let Ok((mut stream, _)) = listener.accept() else {
                    thread::sleep(Duration::from_millis(5));
                    continue;
                };
                let _ = stream.set_nonblocking(false);
                let _ = stream.set_read_timeout(Some(Duration::from_secs(1)));
                let mut bytes = [0; 4096];
                let read = stream.read(&mut bytes).unwrap_or(0);
                let text = String::from_utf8_lossy(&bytes[..read]).into_owned();
                // `*3`, `$4`, `AUTH`, a length, the user, a length, the password.
                let words: Vec<&str> = text.split("\r\n").collect();
                if let [_, _, "AUTH", _, user, _, password, ..] = words[..] {
                    let login = (user.to_owned(), password.to_owned());
                    heard.lock().expect("no panic").insert(login);
                }
                let _ = stream.write_all(b"+OK\r\n");
            }
        });
        this
    }

    fn heard(&self) -> Logins {
        self.heard.lock().expect("no panic").clone()
    }
}

impl Drop for Eavesdropper {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::Relaxed);
    }
}

/// Returns the password of an internal user.
fn password(model: &Model, user: &str) -> String {
    let label = "valkey-peers.valkey.app.internal_users_secret";
    let text = model.juju(&["show-secret", label, "--reveal", "--format", "json"]);
    let key = format!("\"{user}-password\":");
    let rest = text.split(&key).nth(1).expect("the secret has the user");
    rest.split('"').nth(1).expect("a password").to_owned()
}

/// Waits until no unit accepts a login any more.
fn refused_everywhere(model: &Model, port: u16, user: &str, password: &str) {
    logins::wait(model, A_UNIT * 3, &[port], &[[user, password]], false);
}

/// Publishes a forged hello of an unknown Sentinel at `sentinel`, as a client with the right to publish.
fn publish_hello(model: &Model, through: &Unit, sentinel: IpAddr, epoch: u64, primary: IpAddr) {
    let id = "ab".repeat(20);
    let hello =
        format!("{sentinel},{SENTINEL_PORT},{id},{epoch},primary,{primary},{SERVER_PORT},{epoch}");
    let mut wire = model.server(through.address).expect("the server answers");
    let receivers = wire.call(&["PUBLISH", "__sentinel__:hello", &hello]);
    assert_eq!(receivers.expect("an answer"), Reply::Number(3));
}

#[test]
fn forged_hellos_neither_empty_servers_nor_prevent_failover_nor_reveal_passwords() {
    let model = Model::new().detecting().with_units(3);
    // These clients keep their connections. One that asks a Sentinel at the wrong moment is sent to the foreign server,
    // and has to check that itself.
    let writers = Writers::start(&model, &[Kind::Stays; 4]);
    let primary = model.settled(3, A_UNIT).primary;
    let foreign = ForeignServer::start(primary.address);
    model.wait_until("the foreign server answers", A_UNIT, || {
        foreign.ask(&["PING"])
    });

    // A foreign Sentinel. All others log in there within a tenth of a second, so what they reveal has to become useless.
    let eavesdropper = Eavesdropper::start(foreign.address);
    let published = Instant::now();
    publish_hello(&model, &primary, foreign.address, 0, primary.address);
    let heard = model.wait_until("the Sentinels log in", A_UNIT, || {
        let heard = eavesdropper.heard();
        let sentinels = heard
            .iter()
            .find(|(user, _)| user == "charmed-sentinel-peers");
        sentinels.cloned().ok_or(format!("{heard:?}"))
    });
    refused_everywhere(&model, SENTINEL_PORT, &heard.0, &heard.1);
    model.settled(3, A_UNIT * 2);
    println!(
        "new passwords {:?} after a foreign Sentinel",
        published.elapsed()
    );
    let now = password(&model, &heard.0);
    assert!(
        eavesdropper.heard().iter().all(|login| login.1 != now),
        "the new password was revealed, too"
    );
    drop(eavesdropper);

    let before = password(&model, "charmed-sentinel-valkey");
    let published = Instant::now();
    publish_hello(&model, &primary, primary.address, 1000, foreign.address);
    let settled = model.settled(3, A_UNIT);
    println!("settled {:?} after a foreign primary", published.elapsed());
    assert_eq!(settled.primary.name, primary.name);
    let log = foreign.ask(&["ACL", "LOG"]).expect("it answers");
    assert_eq!(log.list(), [], "somebody tried to log in as the charm");
    let info = foreign.ask(&["INFO", "stats"]).expect("it answers").text();
    let copies = testkit::wire::info_field(&info.unwrap_or_default(), "sync_full");
    assert_eq!(copies.as_deref(), Some("0"), "a server copied from it");
    // A Sentinel may have logged in there before it was stopped.
    refused_everywhere(&model, SERVER_PORT, "charmed-sentinel-valkey", &before);
    model.settled(3, A_UNIT * 2);

    let published = Instant::now();
    publish_hello(&model, &primary, primary.address, u64::MAX, primary.address);
    model.wait_until("the damage is reported or repaired", A_UNIT, || {
        let found = model.run(&primary.name, "verify", &[]).all();
        if found.contains("epoch is damaged") || found.contains("\"OK") {
            Ok(())
        } else {
            Err(found)
        }
    });
    model.wait_until("no Sentinel has the forged epoch", A_UNIT * 2, || {
        let has = |unit: &Unit| {
            let storage = testkit::rescue::storage(&model, unit);
            let file = fs::read_to_string(storage.join("sentinel/sentinel.conf"));
            file.map_or(true, |text| text.contains(&u64::MAX.to_string()))
        };
        let wrong: Vec<String> = model
            .units()
            .into_iter()
            .filter(has)
            .map(|it| it.name)
            .collect();
        if wrong.is_empty() {
            Ok(())
        } else {
            Err(format!("{wrong:?}"))
        }
    });
    let settled = model.settled(3, A_UNIT * 2);
    println!("settled {:?} after a damaged epoch", published.elapsed());
    assert_eq!(settled.primary.name, primary.name);
    writers.expect_nothing_lost(&model, &settled.primary);

    testkit::hooks::signal(
        model.server_process(primary.address),
        rustix::process::Signal::STOP,
    );
    let promoted = model.promoted(&primary);
    println!("{} was promoted afterwards", promoted.name);
}

#[test]
fn a_primary_is_replaced_after_all_clocks_were_set_back() {
    let server = AlteredServer::new();
    let model = Model::with_server(Some(server.program())).detecting();
    model.deploy(3, &[]);
    let primary = model.settled(3, A_UNIT * 3).primary;
    // This server is from no package, so nothing else than its version tells its vulnerabilities.
    let version = version_of(Path::new("valkey-server"));
    let warning = Warning::of(version, "").map(|warning| warning.short());
    let verified = model.run(&primary.name, "verify", &[]).all();
    let leader = model.unit(&testkit::hooks::leader(&model));
    for text in [&leader.message, &verified] {
        let is_shown = text.contains("has known vulnerabilities");
        assert_eq!(is_shown, warning.is_some(), "{version}: {text}");
        assert!(
            text.contains(warning.as_deref().unwrap_or_default()),
            "{text}"
        );
    }
    server.shift_clock(-3600);
    let back = Instant::now();
    // The primary fails at the worst moment: the clocks have just been set back, and the Sentinels are blind.
    thread::sleep(Duration::from_secs(5));
    testkit::hooks::signal(
        model.server_process(primary.address),
        rustix::process::Signal::STOP,
    );
    model.promoted(&primary);
    println!(
        "replaced {:?} after the clocks were set back",
        back.elapsed()
    );
    let ages = |unit: &Unit| {
        let mut sentinel = model.sentinel(unit.address).ok()?;
        let view = sentinel.call(&["SENTINEL", "MASTER", "primary"]).ok()?;
        Some((
            view.field("last-ok-ping-reply")?,
            view.field("info-refresh")?,
        ))
    };
    model.wait_until("every Sentinel can act again", A_UNIT * 2, || {
        let shown: Vec<_> = model.units().iter().map(ages).collect();
        let acts = |ages: &Option<(String, String)>| {
            ages.as_ref()
                .is_some_and(|(ping, info)| !ping.starts_with('-') && !info.starts_with('-'))
        };
        if shown.iter().all(acts) {
            Ok(())
        } else {
            Err(format!("{shown:?}"))
        }
    });
    model.settled(3, A_UNIT * 2);
}

#[test]
fn units_join_switch_over_and_fail_over_with_sentinels_that_take_no_hello_from_the_charm() {
    // These Sentinels hear each other only through the servers.
    let place = TempDir::new().unwrap();
    let program = place.path().join("valkey-server");
    let text = r#"#!/bin/sh
case "$*" in *--sentinel*) set -- "$@" --rename-command publish unheard ;; esac
exec valkey-server "$@"
"#;
    fs::write(&program, text).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    let model = Model::with_server(Some(program)).detecting().with_units(3);
    let first = model.settled(3, A_UNIT);
    let mut sentinel = model.sentinel(first.primary.address).unwrap();
    let refused = sentinel
        .call(&["PUBLISH", "__sentinel__:hello", ""])
        .unwrap();
    assert!(refused.refusal().is_some_and(|it| it.contains("unknown")));

    let writers = Writers::start_usual(&model);
    let target = &first.replicas[0].name;
    model.switch_over(Some(target));
    let lost = model.settled(3, A_UNIT).primary;
    assert_eq!(&lost.name, target);
    writers.expect_nothing_lost(&model, &lost);

    // A watcher promotes its server, which accepts no writes until Sentinel has failed over itself.
    let writers = Writers::start_usual(&model);
    model.handle(&["kill", &lost.name]);
    model.wait_until("Sentinel has failed over", A_UNIT * 2, || {
        let mut sentinel = model.sentinel(first.primary.address).unwrap();
        let known = sentinel.call(&["SENTINEL", "MASTER", "primary"]).unwrap();
        let named = known.field("ip").unwrap();
        let has_changed = named != lost.address.to_string();
        has_changed.then_some(()).ok_or(named)
    });
    writers.flowing(&model);
    let has_tried = [&first.primary, &first.replicas[1]].iter().any(|unit| {
        let log = model.server_log(&unit.name).with_file_name("watch.log");
        let log = fs::read_to_string(log).unwrap();
        log.contains("only 0 of 2 Sentinels confirm the promotion")
    });
    assert!(has_tried);
    model.handle(&["reboot", &lost.name]);
    let primary = model.settled(3, A_UNIT * 2).primary;
    writers.expect_lost_at_most(IN_FLIGHT, &model, &primary);
}
