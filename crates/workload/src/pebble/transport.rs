//! Sends requests to Pebble: HTTP over a Unix socket, with one connection per call.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use reqwest::{Method, RequestBuilder, Response, header};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::net::UnixStream;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, crypto::ring};

use super::error::PebbleError;
use crate::limits::{PEBBLE_ANSWER_BYTES_MAX, PEBBLE_CALL_LIMIT};

/// A client of Pebble's API.
///
/// Each call has a time limit, and the size of an answer is bounded.
#[derive(Debug, Clone)]
pub struct Client {
    socket: PathBuf,
}

/// The answer to a call.
pub(super) struct Accepted {
    /// Pebble's result.
    pub result: Value,
    /// The id of the change that the call began, if any.
    pub change: Option<String>,
}

/// The form of all answers except files and log lines.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Envelope {
    #[serde(rename = "type")]
    kind: String,
    status_code: u16,
    #[serde(default)]
    result: Value,
    #[serde(default)]
    change: Option<String>,
}

/// The result of a refused request.
#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct Refusal {
    pub message: String,
    pub kind: String,
}

impl Refusal {
    pub(super) fn into_error(self, what: &'static str, status: u16) -> PebbleError {
        PebbleError::Refused {
            what,
            status,
            kind: self.kind,
            message: self.message,
        }
    }
}

/// Runs a future with a time limit.
pub(super) async fn limited<T>(
    what: &'static str,
    limit: Duration,
    work: impl Future<Output = Result<T, PebbleError>>,
) -> Result<T, PebbleError> {
    tokio::time::timeout(limit, work)
        .await
        .unwrap_or(Err(PebbleError::Timeout { what, limit }))
}

/// Appends a query to a path.
pub(super) fn with_query<'a>(
    path: &str,
    pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> String {
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(pairs)
        .finish();
    if query.is_empty() {
        path.to_owned()
    } else {
        format!("{path}?{query}")
    }
}

/// Parses an answer.
pub(super) fn open_envelope(what: &'static str, bytes: &[u8]) -> Result<Accepted, PebbleError> {
    let envelope: Envelope =
        serde_json::from_slice(bytes).map_err(|source| PebbleError::Shape { what, source })?;
    if envelope.kind == "error" {
        let refusal: Refusal = serde_json::from_value(envelope.result).unwrap_or_default();
        return Err(refusal.into_error(what, envelope.status_code));
    }
    Ok(Accepted {
        result: envelope.result,
        change: envelope.change,
    })
}

/// Converts a result into its type. Pebble sends `null` for an empty list.
pub(super) fn convert<T: DeserializeOwned>(
    what: &'static str,
    result: Value,
) -> Result<T, PebbleError> {
    serde_json::from_value(result).map_err(|source| PebbleError::Shape { what, source })
}

/// Reads a whole body up to the bound.
pub(super) async fn collect(
    what: &'static str,
    mut response: Response,
) -> Result<Vec<u8>, PebbleError> {
    let (mut body, limit_bytes) = (Vec::new(), PEBBLE_ANSWER_BYTES_MAX);
    while let Some(chunk) = response.chunk().await.map_err(PebbleError::broken(what))? {
        if body.len() + chunk.len() > limit_bytes {
            return Err(PebbleError::TooLarge { what, limit_bytes });
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

impl Client {
    /// Connects to the Pebble that listens on `socket`.
    pub fn new(socket: impl Into<PathBuf>) -> Self {
        Self {
            socket: socket.into(),
        }
    }

    /// Returns the path of the socket.
    #[must_use]
    pub fn socket(&self) -> &Path {
        &self.socket
    }

    /// Connects to the socket.
    pub(super) async fn connect(&self) -> Result<UnixStream, PebbleError> {
        UnixStream::connect(&self.socket)
            .await
            .map_err(|source| PebbleError::Unreachable {
                socket: self.socket.clone(),
                source,
            })
    }

    /// Begins a request, which gets a connection of its own.
    pub(super) fn request(
        &self,
        what: &'static str,
        method: Method,
        path: &str,
    ) -> Result<RequestBuilder, PebbleError> {
        // The socket has no TLS. Without a configuration, the library would load the machine's authorities.
        let unused = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(PebbleError::broken(what))?
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth();
        let client = reqwest::Client::builder()
            .unix_socket(self.socket.clone())
            .tls_backend_preconfigured(unused)
            .no_proxy()
            .build()
            .map_err(PebbleError::broken(what))?;
        Ok(client.request(method, format!("http://localhost{path}")))
    }

    /// Sends a request, and returns its answer before the body has come.
    pub(super) async fn send(
        &self,
        what: &'static str,
        request: RequestBuilder,
    ) -> Result<Response, PebbleError> {
        request.send().await.map_err(|error| {
            let kind = std::iter::successors(error.source(), |&it| it.source())
                .find_map(|it| Some(it.downcast_ref::<io::Error>()?.kind()));
            match kind.filter(|_| error.is_connect()) {
                Some(kind) => PebbleError::Unreachable {
                    socket: self.socket.clone(),
                    source: kind.into(),
                },
                None => PebbleError::broken(what)(error.without_url()),
            }
        })
    }

    /// Sends a request, and returns the body of its answer.
    pub(super) async fn exchange(
        &self,
        what: &'static str,
        request: RequestBuilder,
        limit: Duration,
    ) -> Result<Vec<u8>, PebbleError> {
        // Boxed, because the future is large and most callers hold several.
        let asked = Box::pin(async { collect(what, self.send(what, request).await?).await });
        limited(what, limit, asked).await
    }

    /// Sends a request with a JSON document, and parses the answer.
    pub(super) async fn call(
        &self,
        what: &'static str,
        method: Method,
        path: &str,
        document: Option<&Value>,
        limit: Duration,
    ) -> Result<Accepted, PebbleError> {
        let body = document.map(Value::to_string).unwrap_or_default();
        let request = self
            .request(what, method, path)?
            .header(header::CONTENT_TYPE, "application/json")
            .body(body);
        open_envelope(what, &self.exchange(what, request, limit).await?)
    }

    /// Sends a GET request.
    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        what: &'static str,
        path: &str,
    ) -> Result<T, PebbleError> {
        let answer = self
            .call(what, Method::GET, path, None, PEBBLE_CALL_LIMIT)
            .await?;
        convert(what, answer.result)
    }

    /// Sends a POST request.
    pub(super) async fn post(
        &self,
        what: &'static str,
        path: &str,
        document: &Value,
    ) -> Result<Accepted, PebbleError> {
        self.call(what, Method::POST, path, Some(document), PEBBLE_CALL_LIMIT)
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_parsed_and_errors_contain_pebbles_message() {
        let sync = br#"{"type":"sync","status-code":200,"status":"OK","result":true}"#;
        assert_eq!(open_envelope("x", sync).unwrap().result, Value::Bool(true));
        let later = br#"{"type":"async","status-code":202,"change":"7","result":null}"#;
        assert_eq!(
            open_envelope("x", later).unwrap().change.as_deref(),
            Some("7")
        );
        let refused = br#"{"type":"error","status-code":404,"result":{"message":"no such","kind":"not-found"}}"#;
        let error = open_envelope("do it", refused).err().unwrap();
        assert!(error.is_not_found());
        assert_eq!(
            error.to_string(),
            "cannot do it: Pebble refuses it: no such"
        );
        for damaged in ["", "[]", "{}", r#"{"type":"sync"}"#] {
            let error = open_envelope("do it", damaged.as_bytes()).err();
            assert!(
                matches!(error, Some(PebbleError::Shape { .. })),
                "{damaged}"
            );
        }
    }

    #[test]
    fn query_parameters_are_encoded() {
        assert_eq!(with_query("/v1/x", []), "/v1/x");
        assert_eq!(
            with_query("/v1/x", [("path", "/a b&c"), ("q", "ü")]),
            "/v1/x?path=%2Fa+b%26c&q=%C3%BC"
        );
    }
}
