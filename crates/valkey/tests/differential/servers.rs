//! A source, its replica, and a server that follows it by a live import.

use std::cell::Cell;
use std::path::Path;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use redis::{Connection, Value};
use testkit::valkey_cluster::{Cluster, Process};
use tokio::sync::oneshot;
use valkey::{
    Endpoint,
    import::{ImportError, InPlace, MOVE, Move, Phase, Secret, Source},
};

use crate::content::Reading;

const PATIENCE: Duration = Duration::from_secs(30);

pub fn list(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) => items,
        _ => &[],
    }
}

pub fn text(value: &Value) -> String {
    match value {
        Value::BulkString(bytes) if bytes.is_ascii() => String::from_utf8_lossy(bytes).into_owned(),
        Value::SimpleString(text) => text.clone(),
        Value::Int(number) => number.to_string(),
        Value::Array(items) => {
            format!("({})", items.iter().map(text).collect::<Vec<_>>().join(" "))
        }
        other => format!("{other:?}"),
    }
}

/// Returns a value in a list of names and values.
pub fn field<'a>(value: &'a Value, name: &str) -> Option<&'a Value> {
    list(value)
        .chunks(2)
        .find(|it| text(&it[0]) == name)
        .map(|it| &it[1])
}

/// Runs commands that are separated by `; ` and must succeed. Returns the last reply.
pub fn run(server: &mut Connection, commands: &str) -> Value {
    let mut all = redis::pipe();
    for command in commands.split("; ") {
        all.add_command(redis::Cmd::new())
            .arg(command.split(' ').collect::<Vec<_>>());
    }
    let mut replies: Vec<Value> = all
        .query(server)
        .unwrap_or_else(|error| panic!("{commands}: {error}"));
    replies.pop().unwrap()
}

fn info(server: &mut Connection, name: &str) -> String {
    testkit::wire::info_field(&text(&run(server, "INFO replication")), name).unwrap_or_default()
}

/// Returns the first success, or the last failure.
fn patiently<T>(mut attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let begun = Instant::now();
    loop {
        match attempt() {
            Err(_) if begun.elapsed() < PATIENCE => thread::sleep(Duration::from_millis(3)),
            other => return other,
        }
    }
}

/// A server without the charm's configuration.
pub struct Server {
    _process: Process,
    endpoint: Endpoint,
    /// It has the address and the directory.
    _place: Cluster,
}

impl Server {
    pub fn start(program: &Path, settings: &[&str]) -> Self {
        let mut place = Cluster::empty();
        place.add_node();
        let (endpoint, directory) = (place.nodes[0].server.clone(), &place.nodes[0].dir);
        let port = endpoint.port().to_string();
        let mut arguments = vec![
            "--bind",
            endpoint.host(),
            "--port",
            &port,
            "--dir",
            directory.to_str().unwrap(),
        ];
        arguments.extend([
            "--save",
            "",
            "--protected-mode",
            "no",
            "--repl-diskless-sync-delay",
            "0",
        ]);
        arguments.extend(settings);
        Self {
            _process: Process::start(program, &arguments, &directory.join("log")),
            endpoint,
            _place: place,
        }
    }

    pub fn connect(&self) -> Connection {
        let client = redis::Client::open((self.endpoint.host(), self.endpoint.port())).unwrap();
        let connection =
            patiently(|| client.get_connection().map_err(|it| it.to_string())).unwrap();
        connection.set_read_timeout(Some(PATIENCE)).unwrap();
        connection
    }

    fn as_source(&self) -> Source {
        Source {
            hosts: vec![self.endpoint.host().to_owned()],
            port: self.endpoint.port(),
            ..Source::default()
        }
    }
}

/// What completes the move, and the thread that carries it out.
type Running = (oneshot::Sender<()>, JoinHandle<Result<(), ImportError>>);

pub struct Moving {
    pub source: Connection,
    replica: Connection,
    target: Connection,
    running: Option<Running>,
    reading: Reading,
    servers: [Server; 3],
}

impl Moving {
    pub fn prepare(source: &Path, target: &Path, settings: &[&str]) -> Self {
        // Keys expire soon, and a trim with `~` finds whole nodes.
        let settings = [settings, &["--hz", "500", "--stream-node-max-entries", "2"]].concat();
        let servers = [
            Server::start(source, &settings),
            Server::start(source, &settings),
            Server::start(target, &[]),
        ];
        let [mut source, mut replica, target] = servers.each_ref().map(Server::connect);
        let from = &servers[0].endpoint;
        run(
            &mut replica,
            &format!("REPLICAOF {} {}", from.host(), from.port()),
        );
        patiently(|| match info(&mut replica, "master_link_status").as_str() {
            "up" => Ok(()),
            other => Err(format!("the replica's link is {other}")),
        })
        .unwrap();
        Self {
            reading: Reading {
                is_moving: true,
                is_from_redis_6: text(&run(&mut source, "INFO server"))
                    .contains("redis_version:6."),
            },
            source,
            replica,
            target,
            running: None,
            servers,
        }
    }

    /// Begins the move, with `import-mode` if the target has it, and waits for the end of the copy.
    pub fn begin(&mut self) {
        let mut record = Move::new(self.servers[0].as_source(), None, 16, u64::MAX);
        record.phase = Phase::Copying;
        let mode = redis::cmd("CONFIG")
            .arg(&["SET", "import-mode", "yes"])
            .exec(&mut self.target);
        if mode.is_ok() {
            run(&mut self.target, "CLIENT IMPORT-SOURCE ON");
            record.import_mode = Some([].into());
        }
        let (target, (complete, completed)) = (self.servers[2].as_source(), oneshot::channel());
        let work = async move || {
            let source = record.source.reach(&Secret::new()).await?;
            let (following, progress) =
                (target.reach(&Secret::new()).await?.client, Cell::default());
            let claim = InPlace::claim(&following, false).await?;
            tokio::select! {
                Err(error) = Box::pin(claim.follow(&source, record, &progress)) => return Err(error),
                _ = completed => {}
            }
            let record = claim.current_move().await?.unwrap();
            claim.complete_move(&record).await
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        self.running = Some((complete, thread::spawn(move || runtime.block_on(work()))));
        self.compare().unwrap();
    }

    /// Waits for the error that ends the move.
    pub fn error(&mut self) -> ImportError {
        let (_complete, thread) = self.running.take().unwrap();
        patiently(|| {
            thread
                .is_finished()
                .then_some(())
                .ok_or("the move goes on".to_owned())
        })
        .unwrap();
        thread.join().unwrap().unwrap_err()
    }

    /// Returns the offset up to which the target has the source's writes.
    fn applied(&mut self) -> u64 {
        let record = text(&run(&mut self.target, &format!("SELECT 0; GET {MOVE}")));
        let record: Option<Move> = serde_json::from_str(&record).ok();
        record
            .and_then(|it| Some(it.position()?.offset + 1))
            .unwrap_or(0)
    }

    /// Compares the target with the replica, once both have all writes. Keys that expire are deleted a moment later.
    pub fn compare(&mut self) -> Result<(), String> {
        let written: u64 = info(&mut self.source, "master_repl_offset")
            .parse()
            .unwrap();
        let mut has_ended = false;
        let result = patiently(|| {
            has_ended = self.running.as_ref().is_some_and(|it| it.1.is_finished());
            let replicated: u64 = info(&mut self.replica, "slave_repl_offset")
                .parse()
                .unwrap();
            if has_ended {
                return Ok(());
            }
            if self.running.is_some() && (self.applied() <= written || replicated < written) {
                return Err("writes are missing".to_owned());
            }
            let expected = self.reading.content(&mut self.replica);
            self.reading
                .compare(&expected, &self.reading.content(&mut self.target))
        });
        if has_ended {
            return Err(format!("the move has ended: {}", self.error()));
        }
        result
    }

    /// Completes the move, and compares the true times.
    pub fn complete_and_compare(&mut self) -> Result<(), String> {
        let (complete, thread) = self.running.take().unwrap();
        complete.send(()).unwrap();
        thread.join().unwrap().unwrap();
        self.reading.is_moving = false;
        self.compare()
    }
}
