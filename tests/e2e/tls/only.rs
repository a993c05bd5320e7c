//! Nothing is sent as clear text, on request, and a certificate can stand for a password.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    net::TcpStream,
    process::{Child, Command, Stdio},
};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustix::process::Signal;
use testkit::{
    declared::{declare, everywhere},
    hooks::{kill, says, signal},
    model::{A_UNIT, Model},
    related::{deploy, given, wait_for_login},
    valkey_cluster::server_version,
    wire::Wire,
    writers::Writers,
};
use valkey::Version;

use super::{ISSUED, authority, connect, handshake_with, relate_issuer};

/// Waits until the ports without TLS of all units are open or closed, and the units say no more about it.
fn plain_ports(model: &Model, units: usize, open: bool) {
    model.wait_until(
        &format!("the plain ports are open: {open}"),
        A_UNIT * 3,
        || {
            let status = model.status();
            for unit in model.units() {
                let accepts =
                    [6379, 26379].map(|port| TcpStream::connect((unit.address, port)).is_ok());
                let shown =
                    status["applications"]["valkey"]["units"][&unit.name]["open-ports"].to_string();
                if accepts != [open; 2]
                    || shown.contains("6379") != open
                    || unit.message.contains("TLS")
                {
                    return Err(format!("{unit:?} accepts {accepts:?} and shows {shown}"));
                }
            }
            Ok(())
        },
    );
    model.settled(units, A_UNIT * 2);
}

struct Capture(Child);

impl Drop for Capture {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns how many bytes pass the ports of the model's servers and Sentinels meanwhile, and which clear texts.
fn captured(model: &Model, meanwhile: impl FnOnce()) -> (usize, Vec<&'static str>) {
    let (address, file) = (
        model.units()[0].address.to_string(),
        model.state().join("capture"),
    );
    let network = address.rsplit_once('.').unwrap().0;
    let filter = format!("net {network}.0/24 and (portrange 6379-6380 or portrange 26379-26380)");
    let mut tcpdump = Command::new("tcpdump");
    tcpdump
        .args(["-i", "lo", "-Z", "root", "--immediate-mode", "-w"])
        .arg(&file)
        .arg(filter);
    let mut capture = Capture(tcpdump.stderr(Stdio::piped()).spawn().unwrap());
    let mut said = BufReader::new(capture.0.stderr.take().unwrap()).lines();
    assert!(said.any(|line| line.unwrap().contains("listening on")));
    meanwhile();
    signal(capture.0.id().try_into().unwrap(), Signal::TERM);
    assert!(capture.0.wait().unwrap().success());
    let bytes = fs::read(&file).unwrap();
    let text = String::from_utf8_lossy(&bytes);
    let signs = [
        "\r\nAUTH\r\n",
        "PING\r\n",
        "__sentinel__:hello",
        "REPLCONF",
        "charmed-",
        "# Replication",
    ];
    (
        bytes.len(),
        signs.into_iter().filter(|it| text.contains(it)).collect(),
    )
}

#[test]
fn plain_ports_close_and_open_under_writes_and_nothing_passes_as_clear_text() {
    let model = Model::new().awaiting_failover().with_units(3);
    deploy(&model, "blog", &[]);
    wait_for_login(&model, "blog");
    let writers = Writers::start_usual(&model);
    let (_, clear) = captured(&model, || drop(model.switch_over(None)));
    assert!(clear.len() > 3, "the capture misses clear text: {clear:?}");

    model.configure(&[("tls-only", "true")]);
    plain_ports(&model, 3, false);
    let (bytes, clear) = captured(&model, || {
        writers.flowing(&model);
        model.switch_over(None);
        model.add_units(1);
        plain_ports(&model, 4, false);
        writers.flowing(&model);
    });
    assert!(
        bytes > 100_000 && clear.is_empty(),
        "{bytes} bytes with {clear:?}"
    );

    // The server of a replica starts again without the port, and related applications and people get in with TLS.
    let settled = model.settled(4, A_UNIT);
    kill(model.server_process(settled.replicas[0].address));
    plain_ports(&model, 4, false);
    model.wait_until("the application writes with TLS", A_UNIT, || {
        let blog = given(&model, "blog")?;
        let at: std::net::SocketAddr =
            blog.endpoints.parse().map_err(|_| blog.endpoints.clone())?;
        let mut wire = connect(&blog.authority, at.ip(), &blog.user, &blog.password)
            .map_err(|it| it.to_string())?;
        (at.port() == 6380 && wire.is_primary().unwrap_or(false))
            .then_some(())
            .ok_or(blog.endpoints)
    });
    assert!(model.juju(&["connect", "ROLE"]).starts_with("master"));

    model.configure(&[("tls-only", "false")]);
    plain_ports(&model, 4, true);
    super::all_peers_use_tls(&model, 4, false);
    writers.flowing(&model);
    let primary = model.settled(4, A_UNIT).primary;
    writers.expect_nothing_lost(&model, &primary);
}

#[test]
fn a_new_application_closes_its_plain_ports_and_survives_a_failover_and_an_outage() {
    let model = Model::new().awaiting_failover();
    model.deploy(3, &[("tls-only", "true")]);
    model.settled(3, A_UNIT * 3);
    plain_ports(&model, 3, false);
    let lost = model.settled(3, A_UNIT).primary;
    model.handle(&["kill", &lost.name]);
    let next = model.promoted(&lost);
    model.handle(&["reboot", &lost.name]);
    plain_ports(&model, 3, false);
    testkit::model::call(&model, &next, &["SET", "precious", "yes"]);
    for verb in ["kill", "reboot"] {
        for unit in model.units() {
            model.handle(&[verb, &unit.name]);
        }
    }
    plain_ports(&model, 3, false);
    assert_eq!(model.juju(&["connect", "GET", "precious"]).trim(), "yes");
}

#[test]
fn a_certificate_logs_its_user_in_with_the_newest_valkey() {
    const SETTING: (&str, &str) = ("server-settings", "tls-auth-clients-user CN");
    const PASSWORD: &str = "0123456789abcdef-0123";
    if server_version() < Version::new(9, 0, 0) {
        let older = Model::deployed(1);
        older.configure(&[SETTING]);
        says(&older, "valkey/0", &["it needs Valkey 9.0.0"]);
    }
    let model = Model::with_newest();
    model.deploy(1, &[("tls", "true"), SETTING]);
    let unit = model.settled(1, A_UNIT * 2).primary;
    let secret = declare(
        &model,
        "add-secret",
        &[("shop", &format!("password={PASSWORD} keys=shop:*"))],
    );
    model.juju(&["grant-secret", "app-users", "valkey"]);
    model.configure(&[("users", &secret)]);
    everywhere(&model, "shop", PASSWORD, true);

    let [(theirs, shop), (_, forged)] = ["theirs", "other"].map(|name| {
        let [key, client_key] = [(); 2].map(|()| KeyPair::generate().unwrap());
        let [mut authority, mut client] = [(); 2].map(|()| CertificateParams::default());
        authority.distinguished_name.push(DnType::CommonName, name);
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        client.distinguished_name.push(DnType::CommonName, "shop");
        let certificate = authority.self_signed(&key).unwrap().pem();
        let client = client
            .signed_by(&client_key, &Issuer::new(authority, key))
            .unwrap();
        (certificate, client_key.serialize_pem() + &client.pem())
    });
    relate_issuer(&model, &["answers=false", &format!("sends={theirs}")]);
    model.juju(&["integrate", "issuer:send-ca-cert", "valkey"]);
    let own = model.wait_until("the authority exists", ISSUED, || authority(&model));
    let name_of = |client: Option<&str>| {
        let stream = handshake_with(&own, unit.address, unit.address.into(), client)?;
        Wire::unnamed(stream)
            .call(&["ACL", "WHOAMI"])
            .map(|it| it.text())
    };
    model.wait_until("the certificate logs in", ISSUED, || {
        match name_of(Some(&shop)) {
            Ok(Some(name)) if name == "shop" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    assert_eq!(name_of(None).unwrap(), None);
    assert!(name_of(Some(&forged)).is_err());
}
