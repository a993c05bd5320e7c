//! Addresses of servers and Sentinels.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::limits::{
    HOST_NAME_MAX_BYTES, SENTINEL_PORT, SENTINEL_TLS_PORT, SERVER_PORT, SERVER_TLS_PORT,
};

/// The port without TLS and the one with it, of servers and of Sentinels.
const PORTS: [(u16, u16); 2] = [
    (SERVER_PORT, SERVER_TLS_PORT),
    (SENTINEL_PORT, SENTINEL_TLS_PORT),
];

/// Host (an address or a name) and port of a server or Sentinel.
///
/// The host is written to configuration files and to Sentinel's comma-separated hello messages. It therefore consists
/// only of letters, digits and `.-_:%`. IPv6 addresses are stored without brackets.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Endpoint {
    host: String,
    port: u16,
}

/// Error for a text that is not a host and a port.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot use {text:?} as an endpoint: {reason}")]
pub struct InvalidEndpoint {
    /// The text, shortened.
    pub text: String,
    /// Why it is invalid.
    pub reason: &'static str,
}

impl Endpoint {
    /// Creates an endpoint from a host and a port.
    ///
    /// # Errors
    ///
    /// [`InvalidEndpoint`] if the host is empty, too long or has invalid characters, or if the port is 0.
    pub fn new(host: impl Into<String>, port: u16) -> Result<Self, InvalidEndpoint> {
        let host = host.into();
        match host_problem(&host) {
            Some(reason) => Err(invalid(&host, reason)),
            None if port == 0 => Err(invalid(&host, "the port is 0")),
            None => Ok(Self { host, port }),
        }
    }

    /// Creates an endpoint from what a server or Sentinel reports about another one.
    ///
    /// A process that connects to the others with TLS knows their ports for TLS. The charm always names a process by its
    /// port without TLS, so that it recognizes the process whoever reports it.
    ///
    /// # Errors
    ///
    /// As [`Endpoint::new`].
    pub(crate) fn reported(host: impl Into<String>, port: u16) -> Result<Self, InvalidEndpoint> {
        let known = PORTS.into_iter().find(|(_, tls)| *tls == port);
        Self::new(host, known.map_or(port, |(plain, _)| plain))
    }

    /// Returns the endpoint that a process has to know which connects to the others with TLS, or without.
    #[must_use]
    pub fn for_peer(&self, tls: bool) -> Self {
        let known = PORTS.into_iter().find(|(plain, _)| *plain == self.port);
        self.with_port(known.filter(|_| tls).map_or(self.port, |(_, tls)| tls))
    }

    /// Returns the endpoint at which the server `replica` looks for this primary, if it replicates with TLS or without.
    ///
    /// A server that follows itself always gets the port without TLS. After a handshake with itself, it would wait for its
    /// own reply, and serve nobody for five seconds of every six.
    #[must_use]
    pub(crate) fn as_primary_of(&self, replica: &Self, tls: bool) -> Self {
        self.for_peer(tls && self != replica)
    }

    /// Returns the host, without brackets.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the port.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Returns the host as an IP address, or `None` if it is a name.
    #[must_use]
    pub fn address(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    /// Returns the same host with another port. For port 0, returns `self` unchanged.
    #[must_use]
    pub fn with_port(&self, port: u16) -> Self {
        let port = if port == 0 { self.port } else { port };
        Self {
            host: self.host.clone(),
            port,
        }
    }
}

/// Returns why `host` is invalid, or `None` if it is valid.
#[must_use]
pub(crate) fn host_problem(host: &str) -> Option<&'static str> {
    if host.is_empty() {
        Some("the host is empty")
    } else if host.len() > HOST_NAME_MAX_BYTES {
        Some("the host is too long")
    } else if !host
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || ".-_:%".contains(c))
    {
        Some("the host has invalid characters")
    } else if host.starts_with('-') {
        // `bind` reads a leading hyphen as "optional address", and programs read it as an option.
        Some("the host starts with a hyphen")
    } else if host.contains(':') && host.split('%').next().is_none_or(is_not_ipv6) {
        Some("the host has a colon but is not an IPv6 address")
    } else {
        None
    }
}

fn is_not_ipv6(text: &str) -> bool {
    text.parse::<std::net::Ipv6Addr>().is_err()
}

fn invalid(text: &str, reason: &'static str) -> InvalidEndpoint {
    InvalidEndpoint {
        text: text.chars().take(80).collect(),
        reason,
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl FromStr for Endpoint {
    type Err = InvalidEndpoint;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (host, port) = text
            .rsplit_once(':')
            .ok_or_else(|| invalid(text, "it has no port"))?;
        let port = port
            .parse()
            .map_err(|_| invalid(text, "the port is not a number"))?;
        match host.strip_prefix('[').map(|rest| rest.strip_suffix(']')) {
            Some(Some(inner)) if inner.contains(':') => Self::new(inner, port),
            Some(_) => Err(invalid(text, "the brackets do not enclose an IPv6 address")),
            None if host.contains(':') => Err(invalid(
                text,
                "an IPv6 address needs brackets before its port",
            )),
            None => Self::new(host, port),
        }
    }
}

impl From<SocketAddr> for Endpoint {
    /// Keeps address and port. Port 0 is possible here; connections to it are refused.
    fn from(address: SocketAddr) -> Self {
        Self {
            host: address.ip().to_string(),
            port: address.port(),
        }
    }
}

impl Serialize for Endpoint {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Endpoint {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_process_is_the_same_whether_others_use_tls_or_not() {
        for (plain, tls) in PORTS {
            let process = Endpoint::new("h", plain).unwrap();
            for port in [plain, tls] {
                assert_eq!(Endpoint::reported("h", port).unwrap(), process);
            }
            assert_eq!(process.for_peer(true).port(), tls);
            assert_eq!(process.for_peer(false), process);
        }
        // The ports of somebody else's servers stay.
        assert_eq!(
            Endpoint::new("h", 7000).unwrap().for_peer(true).port(),
            7000
        );
    }

    #[test]
    fn valid_endpoints_round_trip_and_invalid_ones_are_refused() {
        for (text, host, port) in [
            ("10.1.2.3:6379", "10.1.2.3", 6379),
            (
                "valkey-0.valkey-endpoints.m.svc:26379",
                "valkey-0.valkey-endpoints.m.svc",
                26379,
            ),
            ("[fd00::1]:6379", "fd00::1", 6379),
            ("[fe80::1%eth0]:6379", "fe80::1%eth0", 6379),
        ] {
            let read: Endpoint = text.parse().unwrap();
            assert_eq!((read.host(), read.port()), (host, port), "{text}");
            assert_eq!(read.to_string(), text);
            assert_eq!(serde_json::to_string(&read).unwrap(), format!("{text:?}"));
        }
        for text in [
            "",
            ":",
            "host",
            "host:",
            ":6379",
            "host:0",
            "host:70000",
            "fd00::1:6379",
            "[host]:1",
            "[fd00::1:6379",
            "-a:1",
            "a b:1",
            "a,b:1",
            "a\nb:1",
            "a\"b:1",
            "x:y:1",
            "[]:1",
        ] {
            assert!(text.parse::<Endpoint>().is_err(), "{text:?} was accepted");
        }
    }

    proptest! {
        #[test]
        fn any_text_is_read_or_refused(text in ".{0,300}") {
            if let Ok(read) = text.parse::<Endpoint>() {
                prop_assert_eq!(read.to_string().parse::<Endpoint>().unwrap(), read);
            }
        }
    }
}
