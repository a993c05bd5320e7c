//! Where backups are kept, and the credentials for that place.

use std::{collections::BTreeMap, fmt};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use hyper::Uri;
use serde::{Deserialize, Serialize};

/// The kind of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Provider {
    /// Amazon S3, and the servers that speak its protocol.
    S3,
    /// Azure Blob Storage.
    Azure,
    /// Google Cloud Storage.
    Gcs,
}

impl Provider {
    /// Returns the keys that a secret with such a store can have.
    #[must_use]
    pub const fn keys(self) -> &'static [&'static str] {
        match self {
            Self::S3 => &[
                "endpoint",
                "bucket",
                "path",
                "region",
                "access-key",
                "secret-key",
                "session-token",
                "s3-uri-style",
                "storage-class",
                "tls-ca-chain",
                "provider",
            ],
            Self::Azure => &[
                "endpoint",
                "container",
                "path",
                "storage-account",
                "secret-key",
                "connection-protocol",
                "storage-class",
                "tls-ca-chain",
                "provider",
            ],
            Self::Gcs => &[
                "endpoint",
                "bucket",
                "path",
                "secret-key",
                "storage-class",
                "tls-ca-chain",
                "provider",
            ],
        }
    }
}

/// The proxies of a model.
#[derive(Clone, Copy, Default)]
pub struct Proxies<'a> {
    /// URL of the proxy for HTTP.
    pub http: Option<&'a str>,
    /// URL of the proxy for HTTPS.
    pub https: Option<&'a str>,
    /// Hosts and networks that are reached directly, separated by commas.
    pub except: Option<&'a str>,
}

/// A folder in a store. It contains a secret; [`fmt::Display`] shows only the address.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    pub(crate) provider: Provider,
    /// URL of the service. With `host_style`, its host includes the bucket.
    pub(crate) endpoint: String,
    pub(crate) host_style: bool,
    pub(crate) bucket: String,
    pub(crate) path: String,
    pub(crate) region: String,
    /// The access key of S3, or the storage account of Azure.
    pub(crate) account: String,
    pub(crate) secret: String,
    /// The token that belongs to a temporary key of S3.
    #[serde(default)]
    pub(crate) token: Option<String>,
    /// Certificates to trust in addition to the system's, in PEM format.
    pub(crate) authorities: String,
    pub(crate) storage_class: Option<String>,
    pub(crate) proxy: Option<String>,
    pub(crate) proxy_except: Option<String>,
}

/// The region that S3 assumes if none is named.
pub(crate) const REGION_DEFAULT: &str = "us-east-1";

impl Location {
    /// Reads the fields that the integrator charms publish, together with those of their secret.
    ///
    /// # Errors
    ///
    /// Which field is missing or invalid. The text contains no value.
    pub fn read(
        provider: Provider,
        fields: &BTreeMap<String, String>,
        default_path: &str,
        proxies: Proxies<'_>,
    ) -> Result<Self, String> {
        let given = |name: &str| {
            fields
                .get(name)
                .map(|it| it.trim())
                .filter(|it| !it.is_empty())
        };
        let needed = |name: &str| given(name).ok_or_else(|| format!("`{name}` is missing"));
        // These become parts of URLs.
        let word = |name: &str| {
            let word = needed(name)?.trim_matches('/');
            let fits = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
            if word.is_empty() || !word.chars().all(fits) {
                return Err(format!(
                    "`{name}` may contain only letters, digits and `._-`"
                ));
            }
            Ok(word)
        };
        let mut secret = needed("secret-key")?.to_owned();
        let region = given("region").map_or(Ok(REGION_DEFAULT), |_| word("region"))?;
        let mut endpoint = given("endpoint").map(|it| it.trim_end_matches('/').to_owned());
        let mut host_style = false;
        let (bucket, account, usual) = match provider {
            Provider::S3 => {
                let bucket = word("bucket")?;
                host_style = match given("s3-uri-style") {
                    // Amazon's certificates do not cover names with dots.
                    None => endpoint.is_none() && !bucket.contains('.'),
                    Some("path") => false,
                    Some("host" | "virtual") => true,
                    Some(_) => return Err("`s3-uri-style` must be path or host".to_owned()),
                };
                (
                    bucket,
                    needed("access-key")?,
                    format!("s3.{region}.amazonaws.com"),
                )
            }
            Provider::Azure => {
                let (account, container) = (word("storage-account")?, word("container")?);
                let is_plain = given("connection-protocol") == Some("http");
                endpoint = endpoint.map(|it| blob_service(&it, account, container, is_plain));
                (
                    container,
                    account,
                    format!("{account}.blob.core.windows.net"),
                )
            }
            Provider::Gcs => {
                secret = plain(&secret);
                (word("bucket")?, "", "storage.googleapis.com".to_owned())
            }
        };
        let token = given("session-token").filter(|_| provider == Provider::S3);
        // These become parts of headers.
        for (name, value) in [
            ("access-key", account),
            ("session-token", token.unwrap_or_default()),
        ] {
            if !value.chars().all(|it| it.is_ascii_graphic()) {
                return Err(format!(
                    "`{name}` may contain only printable ASCII characters"
                ));
            }
        }
        let endpoint = url(&endpoint.unwrap_or(usual), host_style.then_some(bucket))
            .ok_or("`endpoint` must be a URL such as https://s3.example.com")?;
        let proxy = if endpoint.starts_with("https:") {
            proxies.https
        } else {
            proxies.http
        };
        let chain = given("tls-ca-chain").unwrap_or_default();
        Ok(Self {
            provider,
            endpoint,
            host_style,
            bucket: bucket.to_owned(),
            path: given("path")
                .unwrap_or(default_path)
                .trim_matches('/')
                .to_owned(),
            region: region.to_owned(),
            account: account.to_owned(),
            secret,
            token: token.map(str::to_owned),
            authorities: serde_json::from_str::<Vec<String>>(chain)
                .map_or_else(|_| plain(chain), |list| list.join("\n")),
            storage_class: given("storage-class")
                .map(|_| word("storage-class").map(str::to_owned))
                .transpose()?,
            proxy: proxy.map(str::to_owned),
            proxy_except: proxies.except.map(str::to_owned),
        })
    }

    /// Returns another folder of the same bucket, or this one.
    #[must_use]
    pub fn with_path(&self, path: Option<&str>) -> Self {
        let path = path.unwrap_or(&self.path).trim_matches('/').to_owned();
        Self {
            path,
            ..self.clone()
        }
    }

    pub(crate) fn bucket_url(&self) -> String {
        if self.host_style {
            self.endpoint.clone()
        } else {
            format!("{}/{}", self.endpoint, self.bucket)
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.bucket_url(), self.path)
    }
}

/// Decodes a text if it is in base64, which neither JSON nor PEM is.
fn plain(text: &str) -> String {
    let decoded = STANDARD.decode(text.replace('\n', "")).ok();
    decoded
        .and_then(|it| String::from_utf8(it).ok())
        .unwrap_or_else(|| text.to_owned())
}

/// Reduces an address in Azure to that of the account's service for blobs, in whichever cloud that is.
///
/// The address may name the container in its path or, as for Hadoop, before the host. It may be that of the service for
/// data lakes, whose files are blobs as well.
fn blob_service(given: &str, account: &str, container: &str, is_plain: bool) -> String {
    let usual = if is_plain { "http" } else { "https" };
    let (scheme, rest) = given.split_once("://").unwrap_or((usual, given));
    let rest = rest.strip_prefix(&format!("{container}@")).unwrap_or(rest);
    let mut parts = rest.split('/').peekable();
    let host = parts
        .next()
        .unwrap_or_default()
        .replacen(".dfs.", ".blob.", 1);
    let scheme = match scheme.to_ascii_lowercase().as_str() {
        // Azure itself has TLS everywhere, and usually demands it. An emulator has a port of its own.
        "wasb" | "abfs" if host.contains(':') => "http".to_owned(),
        "wasb" | "abfs" | "wasbs" | "abfss" => "https".to_owned(),
        other => other.to_owned(),
    };
    // An emulator has the account in its path, and a container may have the same name.
    let in_path = parts.next_if(|it| *it == account && !host.starts_with(&format!("{account}.")));
    let path = in_path
        .into_iter()
        .chain(parts.take_while(|it| *it != container));
    path.fold(format!("{scheme}://{host}"), |url, part| url + "/" + part)
}

/// Completes and checks the URL of a service. The library panics at some that it cannot parse.
fn url(given: &str, subdomain: Option<&str>) -> Option<String> {
    let (scheme, rest) = given.split_once("://").unwrap_or(("https", given));
    let url = match subdomain {
        Some(name) => format!("{scheme}://{name}.{rest}"),
        None => format!("{scheme}://{rest}"),
    };
    let valid = matches!(scheme, "http" | "https")
        && !rest.contains(['@', '?', '#'])
        && url.parse::<Uri>().is_ok()
        && url.parse::<reqwest::Url>().is_ok();
    valid.then_some(url)
}

#[cfg(test)]
mod tests {
    use super::{Provider::*, *};

    #[test]
    fn fields_give_an_address_or_say_what_is_wrong() {
        for (provider, fields, expected) in [
            (S3, "", "https://b.s3.us-east-1.amazonaws.com/model/app"),
            (
                S3,
                "bucket=/a.b/ region=eu path=/x/y/",
                "https://s3.eu.amazonaws.com/a.b/x/y",
            ),
            (S3, "endpoint=http://h:9/", "http://h:9/b/model/app"),
            (S3, "endpoint=h s3-uri-style=host", "https://b.h/model/app"),
            (
                S3,
                "endpoint=10.0.0.1 s3-uri-style=host",
                "`endpoint` must be",
            ),
            (S3, "endpoint=https://me:secret@h", "`endpoint` must be"),
            (S3, "endpoint=file:///etc", "`endpoint` must be"),
            (S3, "bucket=a?b", "`bucket` may contain only"),
            (S3, "access-key=a\nb", "`access-key` may contain only"),
            (S3, "secret-key=", "`secret-key` is missing"),
            (Azure, "storage-account=a", "`container` is missing"),
            (
                Azure,
                "storage-account=a container=c endpoint=abfss://c@a.dfs.core.windows.net/",
                "https://a.blob.core.windows.net/c/model/app",
            ),
            (S3, "session-token=a\nb", "`session-token` may contain only"),
            (
                Azure,
                "storage-account=a container=c endpoint=https://a.blob.core.windows.net/c/",
                "https://a.blob.core.windows.net/c/model/app",
            ),
            (
                Azure,
                "storage-account=a container=c endpoint=wasb://c@a.blob.core.chinacloudapi.cn/",
                "https://a.blob.core.chinacloudapi.cn/c/model/app",
            ),
            (
                Azure,
                "storage-account=a container=a endpoint=https://a.dfs.core.usgovcloudapi.net/a/x",
                "https://a.blob.core.usgovcloudapi.net/a/model/app",
            ),
            (
                Azure,
                "storage-account=a container=a endpoint=h:1/a connection-protocol=http",
                "http://h:1/a/a/model/app",
            ),
            (
                Azure,
                "storage-account=a container=c endpoint=http://h:1/a/c",
                "http://h:1/a/c/model/app",
            ),
            (Gcs, "", "https://storage.googleapis.com/b/model/app"),
        ] {
            let all = format!("bucket=b access-key=1 secret-key=2 {fields}");
            let all = all.split(' ').filter_map(|it| it.split_once('='));
            let all = all.map(|(name, value)| (name.to_owned(), value.to_owned()));
            let found = Location::read(provider, &all.collect(), "model/app", Proxies::default());
            let found = found.map_or_else(|why| why, |it| it.to_string());
            assert!(found.starts_with(expected), "{fields}: {found}");
        }
    }
}
