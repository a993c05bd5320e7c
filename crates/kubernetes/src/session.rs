//! A connection to the Kubernetes API server and the requests that the charm needs.

use std::{error::Error, io, sync::Arc};

use reqwest::{Client, Method, RequestBuilder, header, redirect::Policy};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::timeout;
use tokio_rustls::rustls::{
    ClientConfig, RootCertStore,
    crypto::ring,
    pki_types::{CertificateDer, pem::PemObject as _},
};

use super::{
    access::Access,
    difference::{Actual, Change, Wanted},
    error::ApiError,
    objects::{self, APPLICATION_LABEL, List, MANAGER, Pod, PodRole, Service},
};
use crate::limits::{
    API_ANSWER_BYTES_MAX, API_CALL_TIMEOUT, API_CONNECT_TIMEOUT, API_REASON_LETTERS_MAX,
};

/// A connection to the API server.
pub struct Session {
    client: Client,
    host: String,
    port: u16,
    token: String,
    namespace: String,
}

/// Content type of a merge patch, which changes only the fields that it contains.
const MERGE_PATCH: &str = "application/merge-patch+json";

impl Session {
    /// Prepares requests as the pod's service account.
    ///
    /// # Errors
    ///
    /// [`ApiError`] if the account is invalid.
    pub async fn open(access: &Access) -> Result<Self, ApiError> {
        let (token, authorities, namespace) =
            tokio::try_join!(access.token(), access.authorities(), access.namespace())?;
        let client = Client::builder()
            .tls_backend_preconfigured(tls(&authorities)?)
            .connect_timeout(API_CONNECT_TIMEOUT)
            // The token is for the API server alone, whatever proxy the model has.
            .no_proxy()
            .redirect(Policy::none())
            .user_agent(MANAGER)
            .build()
            .map_err(|error| ApiError::Unusable(error.to_string()))?;
        Ok(Self {
            client,
            host: access.host().to_owned(),
            port: access.port(),
            token,
            namespace,
        })
    }

    /// Reads all objects that `wanted` concerns.
    ///
    /// # Errors
    ///
    /// [`ApiError`] if an object cannot be read, unless it does not exist.
    pub(super) async fn read(&mut self, wanted: &Wanted) -> Result<Actual, ApiError> {
        let application = segment(&wanted.application)?;
        let selected = format!("pods?labelSelector={APPLICATION_LABEL}%3D{application}");
        let labelled: List<Pod> = self.get("list the pods", &selected).await?;
        let mut pods = labelled.items;
        let named = wanted.roles.keys().map(String::as_str);
        for name in named.chain([wanted.me.as_str()]) {
            if pods.iter().all(|pod| pod.metadata.name != name)
                && let Some(pod) = self.find::<Pod>("pods", name).await?
            {
                pods.push(pod);
            }
        }
        let mut actual = Actual {
            pods,
            ..Actual::default()
        };
        if wanted.services {
            for role in PodRole::ALL {
                let name = role.service(&wanted.application);
                if let Some(service) = self.find::<Service>("services", &name).await? {
                    actual.services.insert(role, service);
                }
            }
        }
        Ok(actual)
    }

    /// Applies a change that was determined from `actual`.
    ///
    /// # Errors
    ///
    /// [`ApiError`] if the API server does not apply it.
    pub(super) async fn apply(
        &mut self,
        wanted: &Wanted,
        actual: &Actual,
        change: &Change,
    ) -> Result<(), ApiError> {
        let application = &wanted.application;
        let me = actual
            .pods
            .iter()
            .find(|pod| pod.metadata.name == wanted.me);
        let owner = me.and_then(Pod::stateful_set);
        match change {
            Change::Label {
                pod,
                resource_version,
                role,
            } => {
                let patch = objects::role_patch(application, *role, resource_version);
                self.patch("pods", pod, &patch).await
            }
            Change::Create(role) => {
                let service = objects::service(wanted, *role, owner);
                let path = format!("services?fieldManager={MANAGER}");
                let what = format!("create Service {}", role.service(application));
                let body = Some(("application/json", &service));
                self.call(what, Method::POST, &path, body).await.map(drop)
            }
            Change::Repair(role) => {
                let Some(found) = actual.services.get(role) else {
                    return Ok(());
                };
                let patch = objects::service_patch(wanted, *role, owner, found);
                let name = role.service(application);
                self.patch("services", &name, &patch).await
            }
        }
    }

    pub(super) async fn get<T: DeserializeOwned>(
        &mut self,
        what: &str,
        path: &str,
    ) -> Result<T, ApiError> {
        let body = self.call(what.to_owned(), Method::GET, path, None).await?;
        serde_json::from_slice(&body).map_err(|source| ApiError::Shape {
            what: what.to_owned(),
            source,
        })
    }

    pub(super) async fn find<T: DeserializeOwned>(
        &mut self,
        kind: &str,
        name: &str,
    ) -> Result<Option<T>, ApiError> {
        let path = format!("{kind}/{}", segment(name)?);
        match self.get(&format!("read {path}"), &path).await {
            Ok(found) => Ok(Some(found)),
            Err(error) if error.is_missing() => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(super) async fn patch(
        &mut self,
        kind: &str,
        name: &str,
        fields: &Value,
    ) -> Result<(), ApiError> {
        let what = format!("change {kind}/{name}");
        let path = format!("{kind}/{}?fieldManager={MANAGER}", segment(name)?);
        let body = Some((MERGE_PATCH, fields));
        self.call(what, Method::PATCH, &path, body).await.map(drop)
    }

    /// Sends a request. `path` begins with the kind of the objects.
    pub(super) async fn call(
        &mut self,
        what: String,
        method: Method,
        path: &str,
        body: Option<(&str, &Value)>,
    ) -> Result<Vec<u8>, ApiError> {
        let request = self.request(method, path, body)?;
        let Ok(answer) = timeout(API_CALL_TIMEOUT, self.exchange(what.clone(), request)).await
        else {
            return Err(ApiError::Timeout { what });
        };
        answer
    }

    /// Returns with the first change of the objects that `path` watches, or when the API server ends the request.
    pub(super) async fn watch(&mut self, path: &str) -> Result<(), ApiError> {
        let request = self.request(Method::GET, path, None)?;
        let mut answer = request
            .send()
            .await
            .map_err(|error| self.failed("watch for changes", error))?;
        // Whatever comes, the caller reads the objects again.
        let _ = answer.chunk().await;
        Ok(())
    }

    fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<(&str, &Value)>,
    ) -> Result<RequestBuilder, ApiError> {
        let namespace = segment(&self.namespace)?;
        let path = match path.split(['/', '?']).next() {
            Some("nodes") => format!("/api/v1/{path}"),
            Some("statefulsets") => format!("/apis/apps/v1/namespaces/{namespace}/{path}"),
            Some("poddisruptionbudgets") => {
                format!("/apis/policy/v1/namespaces/{namespace}/{path}")
            }
            _ => format!("/api/v1/namespaces/{namespace}/{path}"),
        };
        let url = match (&self.host, self.port) {
            (host, port) if host.contains(':') => format!("https://[{host}]:{port}{path}"),
            (host, port) => format!("https://{host}:{port}{path}"),
        };
        let request = self
            .client
            .request(method, url)
            .bearer_auth(&self.token)
            .header(header::ACCEPT, "application/json");
        Ok(match body {
            Some((kind, value)) => request
                .header(header::CONTENT_TYPE, kind)
                .body(value.to_string()),
            None => request,
        })
    }

    fn failed(&self, what: &str, error: reqwest::Error) -> ApiError {
        let (host, port) = (self.host.clone(), self.port);
        if error.is_builder() {
            ApiError::Unusable("its token is invalid".to_owned())
        } else if error.is_timeout() {
            ApiError::ConnectTimeout { host, port }
        } else if error.is_connect() {
            let cause = std::iter::successors(error.source(), |&it| it.source()).last();
            let source = io::Error::other(cause.map(ToString::to_string).unwrap_or_default());
            ApiError::Connect { host, port, source }
        } else {
            ApiError::Broken {
                what: what.to_owned(),
                source: error.without_url(),
            }
        }
    }

    async fn exchange(&self, what: String, request: RequestBuilder) -> Result<Vec<u8>, ApiError> {
        let failed = |error| self.failed(&what, error);
        let mut answer = request.send().await.map_err(failed)?;
        let (status, mut body) = (answer.status(), Vec::new());
        while let Some(chunk) = answer.chunk().await.map_err(failed)? {
            if body.len() + chunk.len() > API_ANSWER_BYTES_MAX {
                return Err(ApiError::Unread { what });
            }
            body.extend_from_slice(&chunk);
        }
        if status.is_success() {
            return Ok(body);
        }
        Err(ApiError::Refused {
            what,
            code: status.as_u16(),
            reason: reason(&body),
        })
    }
}

/// Creates a TLS configuration that trusts only the cluster's own certificate authorities.
fn tls(authorities: &str) -> Result<ClientConfig, ApiError> {
    let unusable = |error: &dyn std::fmt::Display| ApiError::Unusable(error.to_string());
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(authorities.as_bytes()) {
        let certificate = certificate.map_err(|error| unusable(&error))?;
        roots.add(certificate).map_err(|error| unusable(&error))?;
    }
    if roots.is_empty() {
        return Err(unusable(&"ca.crt contains no certificate"));
    }
    let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| unusable(&error))?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(config)
}

/// Validates an object name that becomes part of a URL path.
pub(super) fn segment(name: &str) -> Result<&str, ApiError> {
    let allowed = |letter: u8| {
        letter.is_ascii_lowercase() || letter.is_ascii_digit() || matches!(letter, b'-' | b'.')
    };
    let begins = name.bytes().next().is_some_and(|first| first != b'.');
    if begins && name.bytes().all(allowed) {
        Ok(name)
    } else {
        Err(ApiError::Name(name.to_owned()))
    }
}

/// Returns the reason of a refusal as one short line.
fn reason(body: &[u8]) -> String {
    let status: Option<Value> = serde_json::from_slice(body).ok();
    let message = status.as_ref().and_then(|it| it["message"].as_str());
    let text = message.map_or_else(|| String::from_utf8_lossy(body), Into::into);
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    line.chars().take(API_REASON_LETTERS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_object_names_become_part_of_a_path() {
        for (name, allowed) in [
            ("valkey-0", true),
            ("a.b", true),
            ("", false),
            ("..", false),
            ("a/b", false),
            ("a?b", false),
            ("Valkey", false),
            ("a b", false),
            ("ä", false),
        ] {
            assert_eq!(segment(name).is_ok(), allowed, "{name:?}");
        }
    }

    #[test]
    fn reasons_are_shortened_to_one_line() {
        assert_eq!(
            reason(br#"{"kind":"Status","message":"no\n such pod"}"#),
            "no such pod"
        );
        assert_eq!(reason(b"<html>\nbad gateway"), "<html> bad gateway");
        assert_eq!(reason(&[b'x'; 5000]).len(), API_REASON_LETTERS_MAX);
        assert_eq!(reason(&[0xff, b'a']), "\u{fffd}a");
    }

    #[test]
    fn invalid_ca_certificates_are_refused() {
        for text in [
            "",
            "nonsense",
            "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
        ] {
            assert!(tls(text).is_err(), "{text}");
        }
    }
}
