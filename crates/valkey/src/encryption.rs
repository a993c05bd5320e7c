//! TLS for the charm's own connections to other units, and to the source of an import.
//!
//! Certificates of units are checked as the servers do among themselves: they have to come from an authority that the units
//! trust. Their names are not compared, because some authorities issue certificates without addresses.

use std::io;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{
    WantsClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name,
};
use tokio_rustls::rustls::crypto::{
    CryptoProvider, ring, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

/// Encrypts a connection to `host`, its address or its name.
pub(super) async fn encrypted(
    stream: TcpStream,
    host: &str,
    config: Arc<ClientConfig>,
) -> io::Result<TlsStream<TcpStream>> {
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    TlsConnector::from(config).connect(name, stream).await
}

/// Returns a configuration that trusts `authorities`, in PEM format.
pub(super) fn configuration(authorities: &str) -> io::Result<Arc<ClientConfig>> {
    trusting(Some(roots_in(authorities)?))
}

fn roots_in(authorities: &str) -> io::Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates_in(authorities)? {
        roots.add(certificate).map_err(io::Error::other)?;
    }
    if roots.is_empty() {
        return Err(io::Error::other("there is no certificate of an authority"));
    }
    Ok(roots)
}

fn certificates_in(text: &str) -> io::Result<Vec<CertificateDer<'static>>> {
    let certificates = CertificateDer::pem_slice_iter(text.as_bytes());
    certificates
        .map(|it| it.map_err(io::Error::other))
        .collect()
}

/// Returns a configuration for a server outside of the application. Without `authorities`, those of the system count.
/// `own` is a certificate and its key, for a server that asks for them.
pub(super) fn foreign(
    authorities: Option<&str>,
    any_name: bool,
    own: Option<(&str, &str)>,
) -> io::Result<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    match authorities {
        Some(authorities) => roots = roots_in(authorities)?,
        None => _ = roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs),
    }
    let builder = checking(Some(roots), !any_name)?;
    let Some((certificate, key)) = own else {
        return Ok(Arc::new(builder.with_no_client_auth()));
    };
    // The library's message could repeat a part of the key.
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
        .map_err(|_| io::Error::other("the private key is not in PEM format"))?;
    let config = builder.with_client_auth_cert(certificates_in(certificate)?, key);
    config.map(Arc::new).map_err(io::Error::other)
}

/// Returns a configuration that accepts any certificate, for the unit's own server and Sentinel.
pub(super) fn unchecked() -> io::Result<Arc<ClientConfig>> {
    trusting(None)
}

fn trusting(roots: Option<RootCertStore>) -> io::Result<Arc<ClientConfig>> {
    Ok(Arc::new(checking(roots, false)?.with_no_client_auth()))
}

fn checking(
    roots: Option<RootCertStore>,
    compares_name: bool,
) -> io::Result<ConfigBuilder<ClientConfig, WantsClientCert>> {
    let provider = Arc::new(ring::default_provider());
    let verifier = FromAuthority {
        roots,
        compares_name,
        provider: Arc::clone(&provider),
    };
    Ok(ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier)))
}

/// Accepts every valid certificate that comes from one of the authorities.
#[derive(Debug)]
struct FromAuthority {
    /// `None` accepts all.
    roots: Option<RootCertStore>,
    compares_name: bool,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for FromAuthority {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(roots) = &self.roots else {
            return Ok(ServerCertVerified::assertion());
        };
        let certificate = ParsedCertificate::try_from(end_entity)?;
        verify_server_cert_signed_by_trust_anchor(
            &certificate,
            roots,
            intermediates,
            now,
            self.provider.signature_verification_algorithms.all,
        )?;
        if self.compares_name {
            verify_server_name(&certificate, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = &self.provider.signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}
