//! The watcher's HTTP ports.
//!
//! Anybody can connect, so each port has a thread of its own: no number of requests delays the other parts of the
//! watcher, or the other port.

use std::{collections::VecDeque, convert::Infallible, io, thread};

use http_body_util::Full;
use hyper::{
    Method, Request, Response, StatusCode, Uri,
    body::Bytes,
    header::{ALLOW, CONTENT_TYPE, HeaderValue},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use tokio::{
    net::{TcpListener, TcpStream},
    runtime,
    sync::oneshot,
    task::JoinHandle,
    time::{sleep, timeout},
};
use tracing::{debug, info, warn};

use crate::unit::limits::{
    HTTP_ACCEPT_RETRY, HTTP_BLOCKING_THREADS_MAX, HTTP_CONNECTION_LIMIT, HTTP_CONNECTIONS_MAX,
    HTTP_HEAD_BYTES_MAX, WATCH_PERIOD,
};

/// The answer to a request.
pub(super) type Reply = Response<Full<Bytes>>;

/// What a port serves.
pub(super) trait Pages: Clone + Send + Sync + 'static {
    /// The option that sets the port.
    const OPTION: &str;

    /// Answers a request.
    fn get(self, uri: Uri) -> impl Future<Output = Reply> + Send;
}

/// Runs `work` in a new thread, until the result is dropped.
#[must_use]
pub(super) fn spawn(
    name: &'static str,
    work: impl AsyncFnOnce() + Send + 'static,
) -> oneshot::Sender<()> {
    let (guard, dropped) = oneshot::channel();
    let report =
        move |error: io::Error| warn!(name, error = %error, "Cannot start a thread for HTTP");
    let run = move || {
        let mut builder = runtime::Builder::new_current_thread();
        builder
            .thread_name(name)
            .max_blocking_threads(HTTP_BLOCKING_THREADS_MAX);
        match builder.enable_all().build() {
            Ok(runtime) => runtime.block_on(async {
                tokio::select! {
                    () = work() => {}
                    _ = dropped => {}
                }
            }),
            Err(error) => report(error),
        }
    };
    if let Err(error) = thread::Builder::new().name(name.to_owned()).spawn(run) {
        report(error);
    }
    guard
}

/// Serves `pages` for as long as this future is polled.
pub(super) async fn listen<P: Pages>(address: &str, port: u16, pages: P) {
    let listener = bind(address, port, P::OPTION).await;
    info!(address, port, option = P::OPTION, "Answering over HTTP");
    let mut connections: VecDeque<JoinHandle<()>> = VecDeque::new();
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                debug!(error = %error, "Cannot accept an HTTP connection");
                sleep(HTTP_ACCEPT_RETRY).await;
                continue;
            }
        };
        connections.retain(|connection| !connection.is_finished());
        if connections.len() >= HTTP_CONNECTIONS_MAX
            && let Some(oldest) = connections.pop_front()
        {
            oldest.abort();
        }
        connections.push_back(tokio::spawn(serve(stream, pages.clone())));
    }
}

/// Binds to the port, as soon as that is possible.
async fn bind(address: &str, port: u16, option: &str) -> TcpListener {
    let mut logged = None;
    loop {
        let error = match TcpListener::bind((address, port)).await {
            Ok(listener) => return listener,
            Err(error) => error,
        };
        if logged != Some(error.kind()) {
            let advice = if error.kind() == io::ErrorKind::AddrInUse {
                format!("; set {option} to a free port")
            } else {
                String::new()
            };
            warn!(address, port, error = %error, "Cannot answer over HTTP{advice}");
            logged = Some(error.kind());
        }
        sleep(WATCH_PERIOD).await;
    }
}

/// Answers the one request of a connection.
async fn serve(stream: TcpStream, pages: impl Pages) {
    let answer = service_fn(|request| {
        let pages = pages.clone();
        async move { Ok::<_, Infallible>(respond(request, pages).await) }
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .max_buf_size(HTTP_HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), answer);
    if let Ok(Err(error)) = timeout(HTTP_CONNECTION_LIMIT, connection).await {
        debug!(error = %error, "An HTTP request failed");
    }
}

async fn respond<B>(request: Request<B>, pages: impl Pages) -> Reply {
    if ![Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method()) {
        let mut refusal = refuse(StatusCode::METHOD_NOT_ALLOWED, "use GET, HEAD or OPTIONS");
        let allowed = HeaderValue::from_static("GET, HEAD, OPTIONS");
        refusal.headers_mut().insert(ALLOW, allowed);
        return refusal;
    }
    pages.get(request.uri().clone()).await
}

pub(super) fn refuse(status: StatusCode, why: &str) -> Reply {
    json(status, serde_json::json!({ "error": why }).to_string())
}

pub(super) fn json(status: StatusCode, body: String) -> Reply {
    reply(status, "application/json", (body + "\n").into())
}

pub(super) fn reply(status: StatusCode, kind: &'static str, body: Bytes) -> Reply {
    let mut response = Response::new(Full::from(body));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}
