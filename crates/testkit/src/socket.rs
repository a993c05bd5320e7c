//! A connection to a server or Sentinel, with TLS if its plain port is closed.

use std::{
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    sync::Arc,
    time::Duration,
};

use tokio_rustls::rustls::{
    ClientConfig, ClientConnection, DigitallySignedStruct, Error, SignatureScheme, StreamOwned,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::ring,
    pki_types::{CertificateDer, ServerName, UnixTime},
};

use crate::model::{SENTINEL_PORT, SERVER_PORT};

const PLAIN_PORTS: [u16; 2] = [SERVER_PORT, SENTINEL_PORT];

/// A connection.
#[derive(Debug)]
pub enum Socket {
    /// Without TLS.
    Plain(TcpStream),
    /// With TLS. Any certificate is accepted; the tests of certificates have their own client.
    Encrypted(Box<StreamOwned<ClientConnection, TcpStream>>),
}

/// Connects to `address`, or to the port for TLS next to it if nothing listens there.
pub fn connect(mut address: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    match TcpStream::connect_timeout(&address, timeout) {
        Err(error)
            if error.kind() == io::ErrorKind::ConnectionRefused
                && PLAIN_PORTS.contains(&address.port()) =>
        {
            address.set_port(address.port() + 1);
            TcpStream::connect_timeout(&address, timeout)
        }
        other => other,
    }
}

impl Socket {
    /// Encrypts `stream` if it leads to a port for TLS.
    pub fn new(stream: TcpStream) -> io::Result<Self> {
        let address = stream.peer_addr()?;
        if !PLAIN_PORTS.contains(&(address.port() - 1)) {
            return Ok(Self::Plain(stream));
        }
        let config = ClientConfig::builder()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Any))
            .with_no_client_auth();
        let session = ClientConnection::new(Arc::new(config), address.ip().into())
            .map_err(io::Error::other)?;
        Ok(Self::Encrypted(Box::new(StreamOwned::new(session, stream))))
    }

    /// Returns the connection below TLS.
    pub fn tcp(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Encrypted(stream) => &stream.sock,
        }
    }
}

impl Read for Socket {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.read(bytes),
            Self::Encrypted(stream) => stream.read(bytes),
        }
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.write(bytes),
            Self::Encrypted(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(stream) => stream.flush(),
            Self::Encrypted(stream) => stream.flush(),
        }
    }
}

#[derive(Debug)]
struct Any;

impl ServerCertVerifier for Any {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ring::default_provider()
            .signature_verification_algorithms
            .supported_schemes()
    }
}
