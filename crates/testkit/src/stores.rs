//! Real object stores, a way to them that can be interrupted, and the actions for backups.

use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicI64, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    model::{A_UNIT, Model},
    programs::repository,
    valkey_cluster::Process,
};

pub const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// Only digits, which some libraries turn into a number.
pub const ACCESS_KEY: &str = "0123456789";
pub const SECRET_KEY: &str = "c2VjcmV0LW9mLXRoZS1zdG9yZQ==";

const POLL: Duration = Duration::from_millis(20);

/// What an integrator publishes.
pub type Fields = BTreeMap<String, String>;

/// Returns `fields` with some of them changed.
pub fn with(fields: &Fields, changes: &[(&str, &str)]) -> Fields {
    let changes = changes
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    fields.clone().into_iter().chain(changes).collect()
}

fn output(command: &mut Command) -> String {
    let output = command
        .stdin(Stdio::null())
        .output()
        .expect("the program exists");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// Installs the stores if necessary, and returns their directory. A test calls this before it leaves the network.
pub fn programs() -> String {
    output(&mut Command::new(repository().join("scripts/stores")))
}

/// A running store.
pub struct Server {
    pub address: SocketAddr,
    pub fields: Fields,
    _process: Process,
    directory: TempDir,
}

impl Server {
    /// Starts versitygw, which checks signatures. It has no bucket yet.
    pub fn s3(host: IpAddr, tls: bool) -> Self {
        let mut server = Self::start(host, |address, directory| {
            output(Command::new("openssl").current_dir(directory).args(
                format!(
                    "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out certificate -subj /CN=store \
                     -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{host},DNS:backups.store.test"
                ).split(' '),
            ));
            let tls = if tls {
                r#"--cert "$PWD/certificate" --key "$PWD/key""#
            } else {
                ""
            };
            format!(
                r#"mkdir data meta; exec "$1/versitygw" --access {ACCESS_KEY} --secret {SECRET_KEY} --port {address} {tls} \
                   --quiet --keep-alive --virtual-domain store.test posix --sidecar "$PWD/meta" "$PWD/data""#
            )
        });
        let endpoint = format!("http{}://{}", if tls { "s" } else { "" }, server.address);
        let chain =
            json!([fs::read_to_string(server.directory.path().join("certificate")).unwrap()])
                .to_string();
        let own = [
            ("endpoint", endpoint.as_str()),
            ("bucket", "backups"),
            ("access-key", ACCESS_KEY),
            ("tls-ca-chain", &chain),
        ];
        server.fields = with(&server.fields, &own);
        server
    }

    /// Starts versitygw with TLS, at an address that the units of a model can reach.
    pub fn beside(model: &Model) -> Self {
        Self::s3(own_address(model), true)
    }

    /// Starts Azurite with one container.
    pub fn azure() -> Self {
        let mut server = Self::start(LOOPBACK, |address, _| {
            format!(
                r#"AZURITE_ACCOUNTS=account:{SECRET_KEY} exec "$1/node_modules/.bin/azurite-blob" --silent \
                   --disableTelemetry --inMemoryPersistence --blobPort {}"#,
                address.port()
            )
        });
        let endpoint = format!("http://{}/account", server.address);
        let container = repository().join("tests/stores/create-container.js");
        output(
            Command::new("node")
                .arg(container)
                .args([&format!("{endpoint}/backups"), SECRET_KEY]),
        );
        let own = [
            ("endpoint", endpoint.as_str()),
            ("container", "backups"),
            ("storage-account", "account"),
        ];
        server.fields = with(&server.fields, &own);
        server
    }

    /// Starts gofakes3 with one bucket. Google's XML API follows S3, and the emulator fake-gcs-server lacks its uploads.
    /// Nothing checks the login.
    pub fn like_google() -> Self {
        let mut server = Self::start(LOOPBACK, |address, _| {
            format!(r#"exec "$1/gofakes3" -backend memory -initialbucket backups -host {address}"#)
        });
        let key = output(Command::new("openssl").arg("genrsa"));
        let key =
            json!({"private_key": key, "private_key_id": "1", "client_email": "me@example.com"})
                .to_string();
        let endpoint = format!("http://{}", server.address);
        server.fields = with(
            &server.fields,
            &[
                ("endpoint", &endpoint),
                ("bucket", "backups"),
                ("secret-key", &key),
            ],
        );
        server
    }

    fn start(host: IpAddr, script: impl FnOnce(SocketAddr, &Path) -> String) -> Self {
        let (directory, programs) = (TempDir::new().unwrap(), programs());
        let address = TcpListener::bind((host, 0)).unwrap().local_addr().unwrap();
        let script = format!(r#"cd "$0"; {}"#, script(address, directory.path()));
        let log = directory.path().join("log");
        let process = Process::start(
            Path::new("sh"),
            &[
                "-ec",
                &script,
                directory.path().to_str().unwrap(),
                &programs,
            ],
            &log,
        );
        let begun = Instant::now();
        while TcpStream::connect(address).is_err() {
            assert!(
                begun.elapsed() < A_UNIT * 2,
                "no store: {:?}",
                fs::read_to_string(&log)
            );
            thread::sleep(POLL);
        }
        let fields = with(
            &Fields::new(),
            &[("path", "prod"), ("secret-key", SECRET_KEY)],
        );
        Self {
            address,
            fields,
            _process: process,
            directory,
        }
    }

    /// Returns the file in which versitygw keeps an object.
    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join("data/backups/prod").join(name)
    }

    /// Returns the number of multipart uploads that were neither completed nor aborted.
    pub fn uploads(&self) -> usize {
        let request = format!(
            "-sSkf --noproxy * -m 30 --aws-sigv4 aws:amz:us-east-1:s3 -u {ACCESS_KEY}:{SECRET_KEY} \
             -H x-amz-content-sha256:UNSIGNED-PAYLOAD {}/backups?uploads=",
            self.fields["endpoint"]
        );
        output(Command::new("curl").args(request.split(' ')))
            .matches("<UploadId>")
            .count()
    }
}

/// Forwards connections to a store, also as a proxy. It ends when it is dropped.
pub struct Relay {
    pub address: SocketAddr,
    /// Bytes that may still pass. Then all connections stall.
    allowed: AtomicI64,
    /// Whether stalled connections are closed.
    pub is_cut: AtomicBool,
}

impl Relay {
    pub fn to(server: &Server) -> Arc<Self> {
        let listener = TcpListener::bind((server.address.ip(), 0)).unwrap();
        listener.set_nonblocking(true).unwrap();
        let relay = Arc::new(Self {
            address: listener.local_addr().unwrap(),
            allowed: i64::MAX.into(),
            is_cut: false.into(),
        });
        let (weak, to) = (Arc::downgrade(&relay), server.address);
        thread::spawn(move || {
            while weak.strong_count() > 0 {
                let Ok((client, server)) = listener
                    .accept()
                    .and_then(|it| Ok((it.0, TcpStream::connect(to)?)))
                else {
                    thread::sleep(POLL);
                    continue;
                };
                for (from, to) in [(&client, &server), (&server, &client)] {
                    let (weak, from, to) = (
                        weak.clone(),
                        from.try_clone().unwrap(),
                        to.try_clone().unwrap(),
                    );
                    thread::spawn(move || {
                        Self::forward(&weak, &from, &to);
                        let _ = to.shutdown(Shutdown::Both);
                    });
                }
            }
        });
        relay
    }

    fn forward(relay: &Weak<Self>, mut from: &TcpStream, mut to: &TcpStream) -> Option<()> {
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let count = from.read(&mut buffer).ok().filter(|it| *it > 0)?;
            while relay.upgrade()?.is_stalled() {
                (!relay.upgrade()?.is_cut.load(Relaxed)).then(|| thread::sleep(POLL))?;
            }
            relay
                .upgrade()?
                .allowed
                .fetch_sub(count.try_into().ok()?, Relaxed);
            if buffer.starts_with(b"CONNECT ") {
                from.write_all(b"HTTP/1.1 200 OK\r\n\r\n").ok()?;
            } else {
                to.write_all(&buffer[..count]).ok()?;
            }
        }
    }

    /// Lets so many more bytes pass.
    pub fn allow(&self, bytes: i64) {
        self.allowed.store(bytes, Relaxed);
    }

    pub fn is_stalled(&self) -> bool {
        self.allowed.load(Relaxed) <= 0
    }
}

/// Stands in front of a store without TLS, to give it the manners of another one. It ends when it is dropped.
pub struct Front {
    /// The store's fields, with the front as the endpoint.
    pub fields: Fields,
    _alive: Arc<()>,
}

impl Front {
    /// `request` gets the head of each request, which it may change. It may return the status and the error code with which
    /// the request is refused. `response` changes the head of each answer.
    pub fn of(
        server: &Server,
        request: impl Fn(&mut String) -> Option<(u16, &'static str)> + Send + Sync + 'static,
        response: fn(&str) -> String,
    ) -> Self {
        let listener = TcpListener::bind((LOOPBACK, 0)).unwrap();
        listener.set_nonblocking(true).unwrap();
        let (own, to) = (listener.local_addr().unwrap(), server.address);
        let endpoint = server.fields["endpoint"].replace(&to.to_string(), &own.to_string());
        let (alive, request) = (Arc::new(()), Arc::new(request));
        let weak = Arc::downgrade(&alive);
        thread::spawn(move || {
            while weak.strong_count() > 0 {
                let Ok((client, _)) = listener.accept() else {
                    thread::sleep(POLL);
                    continue;
                };
                let request = Arc::clone(&request);
                thread::spawn(move || Self::serve(&client, to, &*request, response));
            }
        });
        Self {
            fields: with(&server.fields, &[("endpoint", &endpoint)]),
            _alive: alive,
        }
    }

    /// Serves one request, and closes the connection.
    fn serve(
        mut client: &TcpStream,
        to: SocketAddr,
        request: &impl Fn(&mut String) -> Option<(u16, &'static str)>,
        response: fn(&str) -> String,
    ) -> Option<()> {
        let head_of = |from: &mut BufReader<&TcpStream>| {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                from.read_line(&mut head).ok().filter(|it| *it > 0)?;
            }
            Some(head.replacen("\r\n", "\r\nconnection: close\r\n", 1))
        };
        let mut from = BufReader::new(client);
        let mut head = head_of(&mut from)?;
        let length = head
            .lines()
            .find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        from.read_exact(&mut body).ok()?;
        if let Some((status, code)) = request(&mut head) {
            let error = format!("<Error><Code>{code}</Code></Error>");
            return write!(
                client,
                "HTTP/1.1 {status} No\r\nconnection: close\r\n\r\n{error}"
            )
            .ok();
        }
        let mut server = TcpStream::connect(to).ok()?;
        server.write_all(&[head.as_bytes(), &body].concat()).ok()?;
        let mut from = BufReader::new(&server);
        client
            .write_all(response(&head_of(&mut from)?).as_bytes())
            .ok()?;
        std::io::copy(&mut from, &mut client).ok().map(drop)
    }
}

/// Gives the application a store with option `backup-store`, and waits until all units can use it.
pub fn configure(model: &Model, fields: &Fields, options: &[(&str, &str)]) {
    let file = model.state().join("store.yaml");
    fs::write(&file, json!(fields).to_string()).unwrap();
    let uri = model.juju(&["add-secret", "store", "--file", file.to_str().unwrap()]);
    model.juju(&["grant-secret", "store", "valkey"]);
    model.configure(&[&[("backup-store", uri.trim())], options].concat());
    for unit in model.units() {
        list_until(model, &unit.name, |_| true);
    }
}

/// Runs an action, and returns its result or why it failed.
pub fn act(model: &Model, unit: &str, words: &str) -> Result<Value, String> {
    let words: Vec<&str> = words.split(' ').chain(["format=json"]).collect();
    let ended = model.run(unit, words[0], &words[1..]);
    let result = ended.results["result"]
        .as_str()
        .filter(|_| ended.completed());
    result
        .map(|it| serde_json::from_str(it).unwrap())
        .ok_or_else(|| ended.all())
}

/// Runs an action of the backup service to its end, and returns the id of the backup that it made, if any.
pub fn finish(model: &Model, unit: &str, words: &str) -> Result<String, String> {
    let result = act(model, unit, &format!("{words} wait=90"))?;
    assert_eq!(result["status"], "finished", "{result}");
    Ok(result["backup-id"].as_str().unwrap_or_default().to_owned())
}

/// Waits until the result of `list-backups` meets a condition.
#[track_caller]
pub fn list_until(model: &Model, unit: &str, condition: impl Fn(&Value) -> bool) -> Value {
    let what = format!(
        "the backups are as {} expects",
        std::panic::Location::caller()
    );
    model.wait_until(&what, A_UNIT * 3, || {
        let list = act(model, unit, "list-backups");
        list.and_then(|it| {
            if condition(&it) {
                Ok(it)
            } else {
                Err(it.to_string())
            }
        })
        .inspect_err(|_| thread::sleep(POLL * 20))
    })
}

/// Returns the id of the process that does the work of a unit's backup service.
pub fn service_process(model: &Model, unit: &str) -> Option<i32> {
    let arguments = format!(
        "\0backup\0--file\0{}/",
        crate::hooks::agent(model, unit).display()
    );
    fs::read_dir("/proc").ok()?.flatten().find_map(|entry| {
        let has = |name, part: &str| {
            fs::read_to_string(entry.path().join(name)).is_ok_and(|it| it.contains(part))
        };
        let is_it = has("cmdline", &arguments) && has("environ", "VALKEY_OPERATOR_WATCH_PARENT");
        entry.file_name().to_str()?.parse().ok().filter(|_| is_it)
    })
}

/// Returns the time as the actions take it.
pub fn time_at(second: u64) -> String {
    output(Command::new("date").args(["-u", "+%FT%TZ", &format!("-d@{second}")]))
}

/// Returns the time since 1970.
pub fn now() -> Duration {
    std::time::UNIX_EPOCH.elapsed().unwrap()
}

/// Uses everything that depends on how a unit runs processes: the service, the server's files, the throw-away server.
pub fn recover_a_deleted_key(model: &Model) -> Server {
    let primary = model.settled(model.units().len(), A_UNIT * 3).primary;
    let call = |command: &[&str]| {
        model
            .server(primary.address)
            .unwrap()
            .call(command)
            .unwrap()
            .text()
    };
    let server = Server::beside(model);
    configure(model, &server.fields, &[("backup-log-seconds", "10")]);
    list_until(model, &primary.name, |it| {
        it["backups"][0]["verified"].is_string() && it["windows"][0].is_object()
    });
    call(&["SET", "precious", "yes"]);
    let time = time_at(now().as_secs());
    thread::sleep(Duration::from_millis(1200));
    call(&["DEL", "precious"]);
    list_until(model, &primary.name, |it| {
        it["windows"][0]["until"].as_str() > Some(&time)
    });
    finish(
        model,
        &primary.name,
        &format!("restore restore-to-time={time}"),
    )
    .unwrap();
    assert_eq!(call(&["GET", "precious"]).as_deref(), Some("yes"));
    server
}

/// Returns the peak memory of a unit's backup service.
pub fn peak_mib(model: &Model, unit: &crate::model::Unit) -> u64 {
    let process = service_process(model, &unit.name).expect("the service runs");
    let status = fs::read_to_string(format!("/proc/{process}/status")).expect("a process");
    let kib = status
        .split_whitespace()
        .skip_while(|it| *it != "VmHWM:")
        .nth(1);
    kib.and_then(|it| it.parse::<u64>().ok()).expect("a peak") / 1024
}

/// Returns the address at which the units of a model reach this process.
pub fn own_address(model: &Model) -> IpAddr {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
    socket.connect((model.units()[0].address, 9)).unwrap();
    socket.local_addr().unwrap().ip()
}
