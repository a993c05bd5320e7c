//! A real Prometheus, and single scrapes.

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    fs::{self, File},
    io::{self, Read as _, Write as _},
    net::{IpAddr, SocketAddr, TcpListener, TcpStream},
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use serde_json::{Value, json};
use tempfile::TempDir;

/// The usual port of the metrics.
pub const PORT: u16 = 9121;

/// Timeout of connections and answers.
const ANSWER: Duration = Duration::from_secs(20);

/// Returns the body of a successful answer to `GET`.
fn get(address: SocketAddr, path: &str) -> Result<String, String> {
    let ask = || -> io::Result<String> {
        let mut stream = TcpStream::connect_timeout(&address, ANSWER)?;
        stream.set_read_timeout(Some(ANSWER))?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer)
    };
    let answer = ask().map_err(|error| format!("{address}: {error}"))?;
    match answer.split_once("\r\n\r\n") {
        Some((head, body)) if head.starts_with("HTTP/1.0 200") => Ok(body.to_owned()),
        _ => Err(answer),
    }
}

/// Returns the metrics of a unit.
pub fn scrape(address: IpAddr) -> Result<String, String> {
    get(SocketAddr::new(address, PORT), "/metrics")
}

/// Runs `promtool` on a file, and panics if it fails.
pub fn promtool(arguments: [&str; 2], file: &Path) {
    let ran = Command::new("promtool").args(arguments).arg(file).output();
    let ran = ran.expect("cannot run promtool: run `scripts/setup --clients`");
    let said = [ran.stdout, ran.stderr].concat();
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&said));
}

/// A Prometheus that scrapes and evaluates often, until it is dropped.
pub struct Prometheus {
    process: Child,
    address: SocketAddr,
    directory: TempDir,
}

impl Prometheus {
    /// Starts one with alert rules in YAML or JSON, and without targets.
    pub fn start(rules: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        let config = json!({
            // A scrape may take as long as the interval, and takes two seconds if the server is frozen.
            "global": {"scrape_interval": "3s", "evaluation_interval": "1s"},
            "rule_files": ["rules"],
            "scrape_configs": [{"job_name": "valkey", "file_sd_configs": [{"files": ["targets.json"], "refresh_interval": "1s"}]}],
        });
        fs::write(path("prometheus.yml"), config.to_string()).unwrap();
        fs::write(path("rules"), rules).unwrap();
        promtool(["check", "rules"], &path("rules"));
        let address = TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap();
        let process = Command::new("prometheus")
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"])
            .arg(format!("--web.listen-address={address}"))
            .current_dir(directory.path())
            .stdin(Stdio::null())
            .stderr(File::create(path("log")).unwrap())
            .spawn()
            .expect("cannot run prometheus: run `scripts/setup --clients`");
        Self {
            process,
            address,
            directory,
        }
    }

    /// Replaces the targets: names of units, each with its host and port.
    pub fn watch(&self, targets: impl IntoIterator<Item = (String, String)>) {
        let group = |(unit, target)| json!({"targets": [target], "labels": {"juju_application": "valkey", "juju_unit": unit}});
        let groups: Value = targets.into_iter().map(group).collect();
        fs::write(
            self.directory.path().join("targets.json"),
            groups.to_string(),
        )
        .unwrap();
    }

    /// Returns the series that a query yields now.
    pub fn query(&self, query: &str) -> Result<Vec<Value>, String> {
        let mut path = "/api/v1/query?query=".to_owned();
        for byte in query.bytes() {
            write!(path, "%{byte:02x}").unwrap();
        }
        let log = || fs::read_to_string(self.directory.path().join("log")).unwrap();
        let body =
            get(self.address, &path).map_err(|error| format!("{query}: {error}\n{}", log()))?;
        let body: Value = serde_json::from_str(&body).unwrap();
        Ok(body["data"]["result"].as_array().unwrap().clone())
    }

    /// Fails if a query yields nothing.
    pub fn has(&self, query: &str) -> Result<(), String> {
        let found = self.query(query)?;
        found
            .first()
            .map(drop)
            .ok_or_else(|| format!("no data: {query}"))
    }

    /// Returns the names of the alerts that a query of `ALERTS` yields.
    pub fn alerts(&self, query: &str) -> Result<BTreeSet<String>, String> {
        let name = |series: &Value| series["metric"]["alertname"].as_str().unwrap().to_owned();
        Ok(self.query(query)?.iter().map(name).collect())
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
