//! Finds the source server of an import and logs in to it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;

use redis::cmd;
use serde::{Deserialize, Serialize};

use super::{DataClient, ImportError, Position, Standing};
use crate::connection::{Connection, Login, list_of, text_of};
use crate::{Endpoint, ValkeyError, encryption};

/// The keys that the secret of an import can have.
pub const SECRET_KEYS: [&str; 7] = [
    "username",
    "password",
    "sentinel-username",
    "sentinel-password",
    "tls-ca-chain",
    "tls-certificate",
    "tls-key",
];

/// The content of that secret.
pub type Secret = BTreeMap<String, String>;

/// Where the source server is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The server, or its Sentinels.
    pub hosts: Vec<String>,
    /// Their port.
    pub port: u16,
    /// The name under which the Sentinels know the server, if the hosts are Sentinels.
    pub sentinel: Option<String>,
    /// Whether connections are encrypted.
    pub tls: bool,
    /// Whether a certificate may be made out to another name than the host's.
    pub any_name: bool,
}

/// The source server, logged in.
pub struct Reached {
    /// Its address.
    pub endpoint: Endpoint,
    /// A connection to it.
    pub client: DataClient,
    pub(super) login: Login,
    /// Where it stood, and when.
    sighting: RefCell<Option<(Standing, i64)>>,
}

impl Reached {
    /// Notes that the server had come no further than this at this time, in milliseconds since 1970.
    pub fn was_at(&self, standing: Standing, at_ms: i64) {
        self.sighting.replace(Some((standing, at_ms)));
    }

    /// Returns a time up to which data at this position has all writes, if one is known.
    pub(super) fn time_at(&self, position: &Position) -> Option<i64> {
        let sighting = self.sighting.borrow();
        let (seen, at_ms) = sighting.as_ref()?;
        (position.history == seen.history && position.offset >= seen.offset).then_some(*at_ms)
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.sentinel, self.endpoints().next()) {
            (Some(name), Some(first)) => write!(f, "{name} at {first}"),
            (None, Some(first)) => write!(f, "{first}"),
            (_, None) => f.write_str("an unknown server"),
        }
    }
}

impl Source {
    fn endpoints(&self) -> impl Iterator<Item = Endpoint> {
        self.hosts
            .iter()
            .filter_map(|host| Endpoint::new(host, self.port).ok())
    }

    /// Connects to the server.
    ///
    /// # Errors
    ///
    /// [`ImportError::Access`], with what to do.
    pub async fn reach(&self, secret: &Secret) -> Result<Reached, ImportError> {
        let (endpoint, login) = (self.find(secret).await?, self.login(secret, "")?);
        match DataClient::connect(&endpoint, &login).await {
            Ok(client) => Ok(Reached {
                endpoint,
                client,
                login,
                sighting: RefCell::default(),
            }),
            Err(error) => Err(self.with_advice(&error, "")),
        }
    }

    /// Returns the present address of the server. The first Sentinel that knows it decides.
    ///
    /// # Errors
    ///
    /// [`ImportError::Access`], with what to do.
    pub async fn find(&self, secret: &Secret) -> Result<Endpoint, ImportError> {
        let mut found = Err(ImportError::Access("there is no host".to_owned()));
        for endpoint in self.endpoints() {
            found = match &self.sentinel {
                Some(name) => self.ask_sentinel(&endpoint, name, secret).await,
                None => Ok(endpoint),
            };
            if found.is_ok() {
                break;
            }
        }
        found
    }

    async fn ask_sentinel(
        &self,
        sentinel: &Endpoint,
        name: &str,
        secret: &Secret,
    ) -> Result<Endpoint, ImportError> {
        let ask = async |login: Login| {
            let connection = Connection::open_as(sentinel, &login).await?;
            connection
                .ask(
                    "SENTINEL",
                    cmd("SENTINEL").arg("GET-MASTER-ADDR-BY-NAME").arg(name),
                )
                .await
        };
        let reply = match ask(self.login(secret, "sentinel-")?).await {
            // Many Sentinels have the login of their servers.
            Err(ValkeyError::Auth { .. }) if !secret.contains_key("sentinel-password") => {
                ask(self.login(secret, "")?).await
            }
            other => other,
        };
        let reply = reply.map_err(|error| self.with_advice(&error, "sentinel-"))?;
        let address = || {
            let [host, port] = list_of(&reply) else {
                return None;
            };
            Endpoint::new(text_of(host)?, text_of(port)?.parse().ok()?).ok()
        };
        address().ok_or_else(|| ImportError::Access(format!(
            "the Sentinel {sentinel} knows no primary `{name}`: `SENTINEL MASTERS` lists its names")))
    }

    fn login(&self, secret: &Secret, prefix: &str) -> Result<Login, ImportError> {
        let get = |key: &str| secret.get(key).map(String::as_str);
        let user = get(&format!("{prefix}username")).map(str::to_owned);
        let mut login = match get(&format!("{prefix}password")) {
            Some(password) => Login::new(user, password.to_owned()),
            None if user.is_none() => Login::default(),
            None => {
                return Err(ImportError::Access(format!(
                    "the secret has no key `{prefix}password`"
                )));
            }
        };
        let (authorities, certificate, key) =
            (get("tls-ca-chain"), get("tls-certificate"), get("tls-key"));
        let problem = match (self.tls, certificate.is_some() == key.is_some()) {
            (false, _) if authorities.or(certificate).is_none() => return Ok(login),
            (false, _) => "the secret has certificates: add tls=true".to_owned(),
            (true, false) => "the secret needs both `tls-certificate` and `tls-key`, or neither".to_owned(),
            (true, true) if self.any_name && authorities.is_none() => {
                "anybody can get a certificate for some name: tls-any-name=true needs `tls-ca-chain` in the secret".to_owned()
            }
            (true, true) => match encryption::foreign(authorities, self.any_name, certificate.zip(key)) {
                Ok(tls) => {
                    login.tls = Some(tls);
                    return Ok(login);
                }
                Err(error) => format!("cannot use the certificates of the secret: {error}"),
            },
        };
        Err(ImportError::Access(problem))
    }

    fn with_advice(&self, error: &ValkeyError, prefix: &str) -> ImportError {
        let text = error.to_string();
        let has = |parts: &[&str]| parts.iter().any(|it| text.contains(it));
        ImportError::Access(match error {
            ValkeyError::Auth { .. } => format!(
                "{text}; give parameter `secret` with `{prefix}password` and, for a named user, `{prefix}username`"
            ),
            ValkeyError::Refused { endpoint, .. } if has(&["protected mode"]) => format!(
                "{endpoint} is in protected mode and serves only its own machine: give it a password, or run `CONFIG SET protected-mode no` there"
            ),
            _ if has(&["UnknownIssuer"]) => {
                format!("{text}; put its authority into the secret as `tls-ca-chain`")
            }
            _ if has(&["not valid for name"]) => {
                format!("{text}; use one of these names, or add tls-any-name=true")
            }
            _ if has(&["CertificateRequired", "HandshakeFailure"]) => format!(
                "{text}; put a client's certificate into the secret as `tls-certificate` and `tls-key`"
            ),
            ValkeyError::Unreachable { .. } | ValkeyError::Shape { .. }
                if !has(&["refused", "resolved"]) =>
            {
                let advice = if self.tls {
                    "check that this is its port with TLS"
                } else {
                    "if this port has TLS, add tls=true to import-data"
                };
                format!("{text}; {advice}")
            }
            _ => text,
        })
    }
}
