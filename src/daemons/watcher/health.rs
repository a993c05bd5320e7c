//! Reports over HTTP whether the local server is the primary or a replica, for load balancers and for clients without
//! Sentinel support. Paths and status codes are those of Patroni, where they mean the same.
//!
//! The thread that answers knows the local server only from the watcher's questions, and can do no more than ask for
//! the next one earlier.

use std::{future::pending, sync::Arc, time::Duration};

use hyper::{StatusCode, Uri};
use serde::Serialize;
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};

use crate::unit::{
    limits::{HEALTH_AGE_MAX, HEALTH_FRESH, HEALTH_LAG_MAX, HEALTH_WAIT},
    watch_file::WatchFile,
};
use valkey::{Role, ServerInfo, Version};
use workload::machine::running_time;

use super::{
    http::{self, Pages, Reply, json, refuse},
    local_server::{Heard, LocalServer},
};

/// Answers HTTP requests for as long as this future is polled, if the option `health-port` is set.
pub(super) async fn report(file: &WatchFile, server: &LocalServer<'_>) {
    let Some(port) = file.health_port else {
        return pending().await;
    };
    let (latest, seen) = watch::channel(LastAnswer::default());
    let local = Local {
        seen,
        wanted: server.wanted(),
    };
    let address = file.address.clone();
    let _thread = http::spawn("health", async move || {
        http::listen(&address, port, local).await;
    });
    let mut news = server.news();
    loop {
        let heard = news.next().await;
        latest.send_modify(|seen| {
            seen.heard_at = running_time();
            match heard {
                Heard::Answer(answer) => {
                    let before = seen.server.take();
                    let rejects_writes = answer.rejects_writes();
                    let server = Server::new(&answer.info, rejects_writes, before.as_ref());
                    seen.server = Some(server);
                    seen.answered_at = seen.heard_at;
                }
                // The last answer counts until it is too old.
                Heard::Silence(_) | Heard::Busy(_) => {}
                Heard::Ended => seen.server = None,
            }
        });
    }
}

impl Pages for Local {
    const OPTION: &str = "health-port";

    async fn get(self, uri: Uri) -> Reply {
        match Check::parse(uri.path(), uri.query()) {
            Ok(check) => check.answer(self.server().await.as_ref(), running_time()),
            Err((status, why)) => refuse(status, why),
        }
    }
}

/// What the thread knows of the local server.
#[derive(Clone)]
struct Local {
    seen: watch::Receiver<LastAnswer>,
    /// Ends the watcher's pause before its next question.
    wanted: Arc<Notify>,
}

impl Local {
    /// Returns the state of the server, or `None` if it is not running or has not answered for too long.
    async fn server(mut self) -> Option<Server> {
        let is_fresh =
            |seen: &LastAnswer| running_time().saturating_sub(seen.heard_at) <= HEALTH_FRESH;
        if !is_fresh(&self.seen.borrow()) {
            self.wanted.notify_one();
            // A server that is busy or frozen does not answer in time.
            let _ = timeout(HEALTH_WAIT, self.seen.wait_for(is_fresh)).await;
        }
        let seen = self.seen.borrow();
        let age = running_time().saturating_sub(seen.answered_at);
        seen.server.clone().filter(|_| age <= HEALTH_AGE_MAX)
    }
}

/// The last answer of the local server.
#[derive(Debug, Clone, Default)]
struct LastAnswer {
    /// When the watcher last heard from the server, or found that it is silent, busy or not running.
    heard_at: Duration,
    answered_at: Duration,
    /// `None` if the server is not running.
    server: Option<Server>,
}

/// The local server, as far as it matters to clients.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Server {
    role: Role,
    state: State,
    version: Option<Version>,
    /// When a replica last heard from its primary, if that is known.
    primary_heard_at: Option<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum State {
    /// The server has all data, and a primary accepts writes.
    Running,
    /// The server reads its data from disk.
    Loading,
    /// The replica copies the data of its primary.
    Syncing,
    /// The primary rejects writes: too few replicas are connected, or another server may be the primary.
    Fenced,
}

impl Server {
    /// `before` is the state of the same server at the previous answer.
    fn new(info: &ServerInfo, rejects_writes: bool, before: Option<&Self>) -> Self {
        let link = info.link.as_ref();
        let state = if info.loading.is_some() {
            State::Loading
        } else if link.is_some_and(|link| link.sync.is_some()) {
            State::Syncing
        } else if info.role == Role::Primary && rejects_writes {
            State::Fenced
        } else {
            State::Running
        };
        let ago = |seconds| running_time().saturating_sub(Duration::from_secs(seconds));
        // A link that was silent for long counts as down only from its end.
        let known = before.and_then(|before| before.primary_heard_at);
        let primary_heard_at = link.and_then(|link| match link.last_io_s.filter(|_| link.up) {
            Some(seconds) => Some(ago(seconds)),
            None => known.or(link.down_s.map(ago)),
        });
        Self {
            role: info.role,
            state,
            version: info.version,
            primary_heard_at,
        }
    }

    fn lag(&self, now: Duration) -> Option<Duration> {
        Some(now.saturating_sub(self.primary_heard_at?))
    }
}

/// What a client asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Check {
    /// `/primary`: the server is the primary and accepts writes.
    Primary,
    /// `/replica`: the server is a replica with all data, and heard from its primary within this time.
    Replica(Duration),
    /// `/read-only`: either of the two.
    ReadOnly(Duration),
    /// `/health`: the server answers and is not loading its data.
    Health,
}

impl Check {
    /// Returns the status and the reason for a request that makes no sense.
    fn parse(path: &str, query: Option<&str>) -> Result<Self, (StatusCode, &'static str)> {
        let lag_max = match query {
            None => Some(HEALTH_LAG_MAX),
            Some(query) => query
                .strip_prefix("lag=")
                .and_then(|lag| lag.strip_suffix('s')?.parse().ok())
                .map(Duration::from_secs),
        };
        let check = match path {
            "/primary" => Some(Self::Primary).filter(|_| query.is_none()),
            "/health" => Some(Self::Health).filter(|_| query.is_none()),
            "/replica" => lag_max.map(Self::Replica),
            "/read-only" => lag_max.map(Self::ReadOnly),
            _ => {
                let known = "use /primary, /replica, /read-only or /health";
                return Err((StatusCode::NOT_FOUND, known));
            }
        };
        let known = "the only parameter is the lag in seconds, as in /replica?lag=10s";
        check.ok_or((StatusCode::BAD_REQUEST, known))
    }

    fn passes(self, server: &Server, now: Duration) -> bool {
        let is_running = server.state == State::Running;
        let is_current = |max| server.lag(now).is_some_and(|lag| lag <= max);
        match self {
            Self::Primary => is_running && server.role == Role::Primary,
            Self::Replica(lag_max) => {
                is_running && server.role == Role::Replica && is_current(lag_max)
            }
            Self::ReadOnly(lag_max) => {
                Self::Primary.passes(server, now) || Self::Replica(lag_max).passes(server, now)
            }
            Self::Health => server.state != State::Loading,
        }
    }

    fn answer(self, server: Option<&Server>, now: Duration) -> Reply {
        let Some(server) = server else {
            let text = r#"{"state":"unavailable"}"#.to_owned();
            return json(StatusCode::SERVICE_UNAVAILABLE, text);
        };
        let status = if self.passes(server, now) {
            StatusCode::OK
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        };
        let body = serde_json::json!({
            "role": server.role,
            "state": server.state,
            "lag_seconds": server.lag(now).map(|lag| lag.as_secs()),
            "version": server.version.map(|version| version.to_string()),
        });
        json(status, body.to_string())
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::{TcpListener, TcpStream},
        time::sleep,
    };

    use super::*;
    use crate::unit::limits::{HTTP_CONNECTIONS_MAX, HTTP_HEAD_BYTES_MAX};

    const REPLICA: &str = "role:slave\r\nvalkey_version:8.0.1\r\nmaster_link_status:up\r\n\
        master_last_io_seconds_ago:1\r\n";

    fn server(text: &str) -> Server {
        let info = match text {
            "primary" | "fenced" => "role:master\r\n".to_owned(),
            "loading" => "role:master\r\nloading:1\r\n".to_owned(),
            "replica" => REPLICA.to_owned(),
            "syncing" => {
                "role:slave\r\nmaster_link_status:down\r\nmaster_sync_in_progress:1\r\n".to_owned()
            }
            // The number of seconds since its link ended.
            lag => format!(
                "role:slave\r\nmaster_link_status:down\r\nmaster_link_down_since_seconds:{lag}\r\n"
            ),
        };
        Server::new(&ServerInfo::parse(&info).unwrap(), text == "fenced", None)
    }

    #[test]
    fn each_path_leads_to_the_servers_that_it_promises() {
        let all = [
            "primary", "fenced", "loading", "replica", "syncing", "8", "70",
        ];
        for (uri, expected) in [
            ("/primary", "primary"),
            ("/replica", "replica 8"),
            ("/replica?lag=5s", "replica"),
            ("/replica?lag=90s", "replica 8 70"),
            ("/read-only", "primary replica 8"),
            ("/read-only?lag=5s", "primary replica"),
            ("/health", "primary fenced replica syncing 8 70"),
        ] {
            let (path, query) = uri
                .split_once('?')
                .map_or((uri, None), |it| (it.0, Some(it.1)));
            let check = Check::parse(path, query).unwrap();
            let passes = |name: &&str| {
                let answer = check.answer(Some(&server(name)), running_time());
                answer.status() == StatusCode::OK
            };
            let found: Vec<&str> = all.into_iter().filter(passes).collect();
            assert_eq!(found.join(" "), expected, "{uri}");
            let silent = check.answer(None, running_time());
            assert_eq!(silent.status(), StatusCode::SERVICE_UNAVAILABLE, "{uri}");
        }
    }

    #[test]
    fn other_paths_and_parameters_are_refused() {
        for (path, query, status) in [
            ("/", None, 404),
            ("/metrics", None, 404),
            // Patroni's unit, which a replica cannot know.
            ("/replica", Some("lag=10MB"), 400),
            ("/replica", Some("lag=10"), 400),
            ("/replica", Some("lag=-1s"), 400),
            ("/primary", Some("lag=1s"), 400),
        ] {
            let (refused, _) = Check::parse(path, query).unwrap_err();
            assert_eq!(refused, status, "{path} {query:?}");
        }
    }

    #[test]
    fn the_lag_grows_when_a_silent_link_ends() {
        let info = REPLICA.replace("ago:1", "ago:30");
        let before = Server::new(&ServerInfo::parse(&info).unwrap(), false, None);
        let info = "role:slave\r\nmaster_link_status:down\r\nmaster_link_down_since_seconds:0\r\n";
        let after = Server::new(&ServerInfo::parse(info).unwrap(), false, Some(&before));
        assert!(after.lag(running_time()).unwrap() >= Duration::from_secs(30));
    }

    /// Listens on a free port with a primary that answered at `heard_at`.
    async fn listening(heard_at: Duration) -> (u16, watch::Sender<LastAnswer>, Arc<Notify>) {
        let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = port.local_addr().unwrap().port();
        let server = Some(server("primary"));
        let (latest, seen) = watch::channel(LastAnswer {
            heard_at,
            answered_at: heard_at,
            server,
        });
        let wanted = Arc::<Notify>::default();
        let local = Local {
            seen,
            wanted: Arc::clone(&wanted),
        };
        tokio::spawn(async move { http::listen("127.0.0.1", port, local).await });
        (port, latest, wanted)
    }

    /// Sends a request and returns the first line of the answer.
    async fn send(port: u16, request: &str) -> String {
        let connect = || TcpStream::connect(("127.0.0.1", port));
        let mut stream = loop {
            match connect().await {
                Ok(stream) => break stream,
                Err(_) => sleep(Duration::from_millis(10)).await,
            }
        };
        let _ = stream.write_all(request.as_bytes()).await;
        let mut answer = [0; 100];
        let length = stream.read(&mut answer).await.unwrap_or(0);
        let answer = String::from_utf8_lossy(&answer[..length]);
        answer.lines().next().unwrap_or_default().to_owned()
    }

    const REQUEST: &str = "GET /primary HTTP/1.0\r\n\r\n";

    #[tokio::test]
    async fn an_old_answer_is_renewed_or_does_not_count() {
        let (port, latest, wanted) = listening(Duration::ZERO).await;
        assert_eq!(
            send(port, REQUEST).await,
            "HTTP/1.0 503 Service Unavailable"
        );
        wanted.notified().await;
        let renew = async {
            wanted.notified().await;
            latest.send_modify(|seen| {
                seen.heard_at = Duration::MAX;
                seen.answered_at = Duration::MAX;
            });
        };
        let ((), answer) = tokio::join!(renew, send(port, REQUEST));
        assert_eq!(answer, "HTTP/1.0 200 OK");
    }

    #[tokio::test]
    async fn hostile_clients_get_no_more_than_their_share() {
        let (port, _latest, _) = listening(Duration::MAX).await;
        send(port, REQUEST).await;
        let mut slow = Vec::new();
        for _ in 0..HTTP_CONNECTIONS_MAX * 3 {
            let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            stream
                .write_all(b"GET /primary HTTP/1.1\r\nx: ")
                .await
                .unwrap();
            slow.push(stream);
        }
        assert_eq!(send(port, REQUEST).await, "HTTP/1.0 200 OK");
        // The oldest connections have been closed.
        assert_eq!(slow[0].read(&mut [0]).await.unwrap_or(0), 0);
        let large = format!("GET / HTTP/1.1\r\nx: {}", "x".repeat(HTTP_HEAD_BYTES_MAX));
        assert!(send(port, &large).await.contains(" 431 "));
        let upload = "POST /primary HTTP/1.1\r\ncontent-length: 9999999\r\n\r\n";
        assert!(send(port, upload).await.contains(" 405 "));
    }
}
