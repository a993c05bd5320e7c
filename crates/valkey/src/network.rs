//! How a process reaches the units of its application, and that its internal passwords go nowhere else.
//!
//! Sentinels believe every client that can publish on their channel. A Sentinel that was told of a foreign primary
//! reports it to the charm, and logging in there would reveal the passwords. Therefore each internal password carries
//! a [`Network`], which every connection asks first.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tokio_rustls::rustls::ClientConfig;

use crate::stream::Bounded;
use crate::{Endpoint, encryption, limits::CONNECT_TIMEOUT};

/// The settings of a process's connections. Clones share them, so a long-lived connection's owner sees units come and go.
#[derive(Clone, Default)]
pub struct Network(Arc<RwLock<Settings>>);

#[derive(Default)]
pub(crate) struct Settings {
    /// The address from which connections are made, if the system must not select it.
    pub source: Option<IpAddr>,
    /// The host of this process's unit.
    own: Option<String>,
    /// Hosts of the application's units; `None` for a program that is no unit and may log in anywhere.
    units: Option<BTreeSet<String>>,
    /// Those to which connections are encrypted.
    encrypted: BTreeSet<String>,
    /// The authorities of their certificates, and the configuration that trusts them.
    tls: Option<(String, Arc<ClientConfig>)>,
}

impl Network {
    /// Returns the network of the unit at `address`, which knows no other unit yet.
    ///
    /// Units that share a machine have loopback addresses. They connect from their own one, so that whoever is cut off
    /// from the others still reaches its own processes, and only those.
    #[must_use]
    pub fn of_unit(address: &str) -> Self {
        let network = Self::default();
        network.change().source = address.parse().ok().filter(IpAddr::is_loopback);
        network.change().own = Some(address.to_owned());
        network.trust_only([address.to_owned()]);
        network
    }

    fn read(&self) -> RwLockReadGuard<'_, Settings> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn change(&self) -> RwLockWriteGuard<'_, Settings> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the hosts of the application's units.
    pub fn trust_only(&self, hosts: impl IntoIterator<Item = String>) {
        self.change().units = Some(hosts.into_iter().collect());
    }

    /// Returns whether a host belongs to a unit.
    #[must_use]
    pub fn is_trusted(&self, host: &str) -> bool {
        (self.read().units.as_ref()).is_none_or(|units| units.contains(host))
    }

    /// Encrypts later connections to `hosts`. They need a certificate from one of the `authorities`, in PEM format.
    ///
    /// # Errors
    ///
    /// When `authorities` has no usable certificate. What was set before stays then.
    pub fn encrypt(&self, hosts: BTreeSet<String>, authorities: &str) -> io::Result<()> {
        let mut settings = self.change();
        // The watcher asks for the same every second. A configuration also keeps the sessions that can be resumed.
        let is_known = settings.tls.as_ref().is_some_and(|it| it.0 == authorities);
        if !hosts.is_empty() && !is_known {
            settings.tls = Some((
                authorities.to_owned(),
                encryption::configuration(authorities)?,
            ));
        }
        settings.encrypted = hosts;
        Ok(())
    }

    /// Returns how to encrypt connections to `host`, or `None` if they are not encrypted.
    fn encryption_to(&self, host: &str) -> Option<Arc<ClientConfig>> {
        let settings = self.read();
        let (_, config) = settings.tls.as_ref()?;
        settings
            .encrypted
            .contains(host)
            .then(|| Arc::clone(config))
    }

    /// Connects to `endpoint` at `host`, its own or one that its name stands for, encrypted if that is needed.
    pub(crate) async fn open(&self, endpoint: &Endpoint, host: &str) -> io::Result<Bounded> {
        let is_own = self.read().own.as_deref() == Some(endpoint.host());
        let tls = match self.encryption_to(endpoint.host()) {
            Some(tls) => tls,
            None => match self.connect(host, endpoint.port()).await {
                // The port without TLS may be closed. This stays on the machine, so any certificate will do: the charm
                // must be able to replace one that has expired.
                Err(error) if is_own && error.kind() == io::ErrorKind::ConnectionRefused => {
                    encryption::unchecked()?
                }
                plain => return plain.map(Bounded::new),
            },
        };
        let port = endpoint.for_peer(true).port();
        // Errors name an endpoint by its port without TLS, which may be closed on purpose.
        let refused = |error: io::Error| {
            io::Error::new(error.kind(), format!("no TLS on port {port}: {error}"))
        };
        let connected = self.connect(host, port).await.map_err(refused)?;
        let encrypted = encryption::encrypted(connected, host, tls).await;
        Ok(Bounded::new(encrypted.map_err(refused)?))
    }

    /// As [`Self::open`], for a server outside of the application that has TLS on this port.
    pub(crate) async fn open_foreign(
        &self,
        endpoint: &Endpoint,
        host: &str,
        tls: &Arc<ClientConfig>,
    ) -> io::Result<Bounded> {
        let stream = self.connect(host, endpoint.port()).await?;
        let encrypted = encryption::encrypted(stream, endpoint.host(), Arc::clone(tls)).await;
        encrypted.map(Bounded::new)
    }

    /// Connects without a login, to notice the end of the process. The caller has to set a time limit.
    ///
    /// # Errors
    ///
    /// When nothing listens there.
    pub async fn idle_connection(
        &self,
        endpoint: &Endpoint,
    ) -> io::Result<impl AsyncRead + Unpin + use<>> {
        self.open(endpoint, endpoint.host()).await
    }

    /// Connects to a port of a unit for somebody else, whose bytes pass as they are. The caller has to set a time limit.
    ///
    /// # Errors
    ///
    /// When `host` is not a unit's, or nothing listens there.
    pub async fn relay_to(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        if !self.is_trusted(host) {
            return Err(io::Error::other("no unit is known to have this address"));
        }
        let found = crate::names::resolve(host)
            .await
            .map_err(io::Error::other)?;
        let address = found.first().ok_or(io::ErrorKind::NotFound)?;
        self.connect(address, port).await
    }

    /// Sends a request through a port of a unit, and waits for a byte or for the end of the connection. Both show that a
    /// process there works, with TLS or without. The caller has to set a time limit.
    ///
    /// # Errors
    ///
    /// As [`Self::relay_to`].
    pub async fn await_reply(&self, host: &str, port: u16) -> io::Result<Option<u8>> {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        #[cfg(feature = "simulation")]
        if crate::simulation::is_on() {
            // A simulated gateway has no ports.
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let mut stream = self.relay_to(host, port).await?;
        stream.write_all(b"PING\r\n").await?;
        Ok(stream.read_u8().await.ok())
    }

    /// Connects to a host, usually an address. This has no time limit of its own; the caller has to set one.
    async fn connect(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let source = self.read().source;
        let stream = match (source, host.parse()) {
            (Some(IpAddr::V4(source)), Ok(IpAddr::V4(to))) if to.is_loopback() => {
                let socket = TcpSocket::new_v4()?;
                socket.bind(SocketAddr::new(IpAddr::V4(source), 0))?;
                socket
                    .connect(SocketAddr::new(IpAddr::V4(to), port))
                    .await?
            }
            _ => TcpStream::connect((host, port)).await?,
        };
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    /// Returns whether the process at `endpoint` takes commands without a login; `false` if it does not answer.
    pub async fn needs_no_password(&self, endpoint: &Endpoint) -> bool {
        #[cfg(feature = "simulation")]
        if crate::simulation::is_on() {
            return false;
        }
        let asked = async {
            let mut stream = self.connect(endpoint.host(), endpoint.port()).await?;
            stream.write_all(b"PING\r\n").await?;
            let mut answer = [0; 5];
            stream.read_exact(&mut answer).await?;
            io::Result::Ok(answer == *b"+PONG")
        };
        matches!(timeout(CONNECT_TIMEOUT, asked).await, Ok(Ok(true)))
    }
}

#[cfg(test)]
mod tests {
    use crate::{Credentials, InternalUser, ServerClient};

    use super::*;

    #[tokio::test]
    async fn a_password_goes_only_to_the_units_of_its_network() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let at = Endpoint::new("127.0.0.1", listener.local_addr().unwrap().port()).unwrap();
        let (network, user) = (Network::of_unit("10.0.0.1"), InternalUser::CharmedOperator);
        let credentials = Credentials::generate().unwrap().within(&network);
        let connect = || ServerClient::connect(&at, user, credentials.password(user));

        assert!(connect().await.is_err());
        assert!(listener.accept().is_err(), "it connected to a foreign host");
        network.trust_only(["127.0.0.1".to_owned()]);
        assert!(connect().await.is_err(), "nobody answers");
        assert!(listener.accept().is_ok());
    }
}
