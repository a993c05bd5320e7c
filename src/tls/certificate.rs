//! Certificates for TLS: the charm's own authority, and the certificates that units issue to themselves with it.
//!
//! Nothing here reads a clock or a file.

use std::{collections::BTreeSet, fmt, net::IpAddr};

use anyhow::Context as _;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use jiff::{Timestamp, tz::TimeZone};
use pem::{EncodeConfig, LineEnding};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm,
    SigningKey, SubjectPublicKeyInfo,
};
use rsa::pkcs8::EncodePrivateKey as _;
use tokio_rustls::rustls::{
    SignatureScheme,
    crypto::ring::sign::any_supported_type,
    pki_types::{DnsName, PrivateKeyDer, pem::PemObject as _},
    sign::Signer,
};
use x509_parser::{extensions::GeneralName, pem::Pem};

use crate::unit::limits::EXTRA_NAMES_MAX;
use crate::unit::limits::{AUTHORITY_DAYS, CERTIFICATE_DAYS, CERTIFICATE_RENEWAL_DAYS};

/// Seconds of a day.
const DAY: i64 = 24 * 60 * 60;

/// How the charm writes PEM.
const NOTATION: EncodeConfig = EncodeConfig::new().set_line_ending(LineEnding::LF);

/// The charm's own certificate authority.
#[derive(Clone)]
pub struct Authority {
    /// Its certificate in PEM format, which clients trust.
    pub certificate: String,
    /// Its key in PEM format.
    pub key: String,
}

impl fmt::Debug for Authority {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.certificate)
    }
}

impl Authority {
    /// Creates an authority. With the `key` of an older one, both certificates are valid for everything that either of
    /// them has issued, so clients can change to the new one at any time.
    ///
    /// # Errors
    ///
    /// When the system has no random numbers, or the key is damaged.
    pub fn create(name: &str, key: Option<&str>, now: Timestamp) -> anyhow::Result<Self> {
        let key = match key {
            Some(key) => KeyPair::from_pem(key).context("cannot read the authority's key")?,
            None => new_key()?,
        };
        let mut wanted = parameters(name, now, AUTHORITY_DAYS)?;
        // Two certificates of one authority need different numbers.
        wanted.serial_number = Some(now.as_second().unsigned_abs().into());
        wanted.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        wanted.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(Self {
            certificate: wanted.self_signed(&key)?.pem(),
            key: key.serialize_pem(),
        })
    }

    /// Issues a certificate for a server that clients reach by `hosts`. Returns the server's new key, its certificate
    /// and that of the authority in one text.
    ///
    /// # Errors
    ///
    /// When the authority is damaged, or a host cannot stand in a certificate.
    pub fn issue(
        &self,
        name: &str,
        hosts: &BTreeSet<String>,
        now: Timestamp,
    ) -> anyhow::Result<String> {
        let mut wanted = parameters(name, now, CERTIFICATE_DAYS)?;
        let hosts: Vec<String> = hosts.iter().cloned().collect();
        wanted.subject_alt_names = CertificateParams::new(hosts)?.subject_alt_names;
        self.sign(wanted, ExtendedKeyUsagePurpose::ServerAuth)
    }

    /// Issues a certificate for a client, in the same form as [`Authority::issue`].
    ///
    /// It lasts as long as the authority: it grants nothing without a password, and each renewal restarts Sentinel.
    ///
    /// # Errors
    ///
    /// When the authority is damaged.
    pub fn issue_to_client(&self, name: &str, now: Timestamp) -> anyhow::Result<String> {
        let wanted = parameters(name, now, AUTHORITY_DAYS)?;
        self.sign(wanted, ExtendedKeyUsagePurpose::ClientAuth)
    }

    fn sign(
        &self,
        mut wanted: CertificateParams,
        usage: ExtendedKeyUsagePurpose,
    ) -> anyhow::Result<String> {
        let authority_key =
            KeyPair::from_pem(&self.key).context("cannot read the authority's key")?;
        let authority = Issuer::from_ca_cert_pem(&self.certificate, authority_key)
            .context("cannot read the authority's certificate")?;
        let key = new_key()?;
        wanted.is_ca = IsCa::ExplicitNoCa;
        wanted.use_authority_key_identifier_extension = true;
        wanted.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        wanted.extended_key_usages = vec![usage];
        let certificate = wanted.signed_by(&key, &authority)?;
        Ok(key.serialize_pem() + &certificate.pem() + &self.certificate)
    }
}

/// Creates a key. A server signs with it in each handshake, which is many times faster with this curve than with larger
/// ones.
fn new_key() -> anyhow::Result<KeyPair> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).context("cannot create a key")
}

/// The kinds of keys that the charm creates for certificates from another authority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeyKind {
    /// RSA with 2048 bits. Issuers accept it unless they are told otherwise, and some refuse all else without a word.
    Rsa,
    /// The curve P-256.
    P256,
}

impl KeyKind {
    /// Creates a key in PEM format.
    ///
    /// # Errors
    ///
    /// When the system has no random numbers.
    pub fn create(self) -> anyhow::Result<String> {
        match self {
            Self::P256 => Ok(new_key()?.serialize_pem()),
            Self::Rsa => {
                let key = rsa::PrivateKey::new(&mut getrandom::SysRng, 2048);
                let key = key.context("cannot create a key")?.to_pkcs8_der()?;
                let block = pem::Pem::new("PRIVATE KEY", key.as_bytes());
                Ok(pem::encode_config(&block, NOTATION))
            }
        }
    }
}

/// Creates a request for a certificate that another authority issues. Key and request are in PEM format.
///
/// # Errors
///
/// When the key is damaged, or a host cannot stand in a certificate.
pub fn request(
    common_name: Option<&str>,
    hosts: &BTreeSet<String>,
    key: &str,
    now: Timestamp,
) -> anyhow::Result<String> {
    let hosts: Vec<String> = hosts.iter().cloned().collect();
    let mut wanted = CertificateParams::new(hosts)?;
    wanted.distinguished_name = DistinguishedName::new();
    if let Some(name) = common_name {
        wanted.distinguished_name.push(DnType::CommonName, name);
    }
    // With the same key and names, the next request would be the same, and issuers answer none twice.
    let unique = DnType::CustomDnType(UNIQUE_IDENTIFIER.to_vec());
    wanted.distinguished_name.push(unique, now.to_string());
    Ok(wanted.serialize_request(&ChosenKey::read(key)?)?.pem()?)
}

/// The attribute `x500UniqueIdentifier` of a name.
const UNIQUE_IDENTIFIER: [u64; 4] = [2, 5, 4, 45];

/// Returns the private key in a text in PEM format, or in the base64 of one; `None` if there is none that can sign.
#[must_use]
pub fn private_key_in(text: &str) -> Option<String> {
    let decoded = BASE64_STANDARD.decode(text.split_whitespace().collect::<String>());
    let text = decoded.as_deref().unwrap_or(text.as_bytes());
    let blocks = pem::parse_many(text).ok()?;
    let key = blocks
        .iter()
        .find(|block| block.tag().ends_with("PRIVATE KEY"))?;
    let key = pem::encode_config(key, NOTATION);
    ChosenKey::read(&key).is_ok().then_some(key)
}

/// Returns the certificates in a text in PEM format, each in the same notation. Everything else is left out.
#[must_use]
pub fn certificates_in(text: &str) -> Vec<String> {
    let blocks = pem::parse_many(text).unwrap_or_default();

    blocks
        .into_iter()
        .map(|block| pem::Pem::new("CERTIFICATE", block.into_contents()))
        .map(|block| pem::encode_config(&block, NOTATION))
        .filter(|text| Link::read(text).is_some())
        .collect()
}

/// Returns the certificate of an authority in the form in which OpenSSL trusts it, followed by the usual one.
///
/// OpenSSL follows a chain up to a certificate that has signed itself, unless one on the way is marked as trusted. Vault
/// and ACME name an intermediate authority, and need not send the one above it.
#[must_use]
pub fn as_anchor(authority: &str) -> String {
    /// OpenSSL's `X509_CERT_AUX` in DER, with the purposes `serverAuth` and `clientAuth`.
    const TRUST: &[u8] =
        b"\x30\x16\x30\x14\x06\x08\x2b\x06\x01\x05\x05\x07\x03\x01\x06\x08\x2b\x06\x01\x05\x05\x07\x03\x02";
    let is_intermediate = Link::read(authority).is_some_and(|it| it.issuer != it.subject);
    let block = pem::parse(authority).ok().filter(|_| is_intermediate);
    let marked = block.map(|block| {
        let marked = pem::Pem::new("TRUSTED CERTIFICATE", [block.contents(), TRUST].concat());
        pem::encode_config(&marked, NOTATION)
    });
    marked.unwrap_or_default() + authority
}

/// A key that may come from a person, in any of the common formats.
struct ChosenKey {
    public: SubjectPublicKeyInfo,
    signer: Box<dyn Signer>,
}

impl ChosenKey {
    fn read(text: &str) -> anyhow::Result<Self> {
        let key = any_supported_type(&PrivateKeyDer::from_pem_slice(text.as_bytes())?)?;
        let public = key.public_key().context("the key has no public part")?;
        // One for each kind of key.
        let signer = key.choose_scheme(&[
            SignatureScheme::RSA_PKCS1_SHA256,
            SignatureScheme::ECDSA_NISTP256_SHA256,
            SignatureScheme::ECDSA_NISTP384_SHA384,
            SignatureScheme::ED25519,
        ]);
        Ok(Self {
            public: SubjectPublicKeyInfo::from_der(&public)?,
            signer: signer.context("the key cannot sign a request")?,
        })
    }
}

impl PublicKeyData for ChosenKey {
    fn der_bytes(&self) -> &[u8] {
        self.public.der_bytes()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.public.algorithm()
    }
}

impl SigningKey for ChosenKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signed = self.signer.sign(message);
        signed.map_err(|_| rcgen::Error::RingUnspecified)
    }
}

/// Returns a certificate and those that issued it, in the order in which clients need them. `None` if it is damaged.
///
/// `others` can be in any order, and can contain the certificate itself.
#[must_use]
pub fn chain(certificate: &str, others: &[&str]) -> Option<String> {
    let mut found = Link::read(certificate)?;
    let mut text = found.text.clone();
    for _ in others {
        let mut links = others.iter().filter_map(|other| Link::read(other));
        let next = links.find(|next| next.subject == found.issuer && next.text != found.text);
        let Some(next) = next else { break };
        text += &next.text;
        found = next;
    }
    Some(text)
}

/// A certificate in a chain.
struct Link {
    text: String,
    subject: Vec<u8>,
    issuer: Vec<u8>,
}

impl Link {
    fn read(text: &str) -> Option<Self> {
        let block = Pem::iter_from_buffer(text.as_bytes()).next()?.ok()?;
        let certificate = block.parse_x509().ok()?;
        Some(Self {
            text: format!("{}\n", text.trim()),
            subject: certificate.subject().as_raw().to_vec(),
            issuer: certificate.issuer().as_raw().to_vec(),
        })
    }
}

/// Returns what all certificates have: a name, and a validity in whole days that began a day ago, because the clocks of
/// clients can be slow.
fn parameters(name: &str, now: Timestamp, days: i64) -> anyhow::Result<CertificateParams> {
    let day = |offset: i64| {
        let second = now.as_second().saturating_add(offset.saturating_mul(DAY));
        let date = Timestamp::from_second(second)?
            .to_zoned(TimeZone::UTC)
            .date();
        let (month, day) = (date.month().unsigned_abs(), date.day().unsigned_abs());
        anyhow::Ok(rcgen::date_time_ymd(date.year().into(), month, day))
    };
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, name);
    let mut wanted = CertificateParams::default();
    wanted.distinguished_name = subject;
    wanted.not_before = day(-1)?;
    wanted.not_after = day(days)?;
    Ok(wanted)
}

/// Returns the names and addresses at the beginning of a list, and the parts that are neither. `{unit}` stands for the number
/// of the `unit`.
#[must_use]
pub fn hosts_in<'a>(list: &'a str, unit: &str) -> (BTreeSet<String>, Vec<&'a str>) {
    let number = unit.rsplit('/').next().unwrap_or_default();
    let (mut hosts, mut invalid) = (BTreeSet::new(), Vec::new());
    for part in input::list(list).take(EXTRA_NAMES_MAX) {
        match host(&part.replace("{unit}", number)) {
            Some(host) => _ = hosts.insert(host),
            None => invalid.push(part),
        }
    }
    (hosts, invalid)
}

/// Returns an address or a name in the form in which a certificate contains it; `None` if it is neither.
fn host(text: &str) -> Option<String> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Some(address.to_string());
    }
    let text = text.strip_suffix('.').unwrap_or(text);
    DnsName::try_from(text.strip_prefix("*.").unwrap_or(text)).ok()?;
    Some(text.to_lowercase())
}

/// What a certificate says.
#[derive(Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Certificate {
    /// Addresses and DNS names of the server.
    pub hosts: BTreeSet<String>,
    /// Start of the validity in seconds since 1970.
    pub begins: i64,
    /// End of the validity in seconds since 1970.
    pub ends: i64,
}

impl Certificate {
    /// Reads the first certificate in a text in PEM format; `None` if there is none.
    #[must_use]
    pub fn read(text: &str) -> Option<Self> {
        let mut blocks = Pem::iter_from_buffer(text.as_bytes()).map_while(Result::ok);
        let first = blocks.find(|block| block.label == "CERTIFICATE")?;
        let certificate = first.parse_x509().ok()?;
        let names = certificate.subject_alternative_name().ok()?;
        let names = names.map(|names| &names.value.general_names);
        let hosts = names.into_iter().flatten().filter_map(|name| match name {
            GeneralName::DNSName(name) => Some((*name).to_owned()),
            GeneralName::IPAddress(bytes) => address(bytes).map(|address| address.to_string()),
            _ => None,
        });
        Some(Self {
            hosts: hosts.collect(),
            begins: certificate.validity().not_before.timestamp(),
            ends: certificate.validity().not_after.timestamp(),
        })
    }

    /// Returns whether a server needs a new certificate: a third of the validity is left, but at most some weeks.
    #[must_use]
    pub fn is_due(&self, now: Timestamp) -> bool {
        self.due_at() <= now.as_second()
    }

    /// Returns from when the certificate [is due](Self::is_due), in seconds since 1970.
    #[must_use]
    pub fn due_at(&self) -> i64 {
        let third = self.ends.saturating_sub(self.begins) / 3;
        let ahead = third.min(CERTIFICATE_RENEWAL_DAYS * DAY);
        self.ends.saturating_sub(ahead)
    }

    /// Returns whether clients refuse the certificate because of its age.
    #[must_use]
    pub fn has_ended(&self, now: Timestamp) -> bool {
        self.ends <= now.as_second()
    }

    /// Returns whether an authority needs a new certificate. Half of the validity is left then, because some clients
    /// have a copy that a person has to replace.
    #[must_use]
    pub fn is_authority_due(&self, now: Timestamp) -> bool {
        self.authority_due_at() <= now.as_second()
    }

    /// Returns from when an authority [is due](Self::is_authority_due), in seconds since 1970.
    #[must_use]
    pub const fn authority_due_at(&self) -> i64 {
        self.begins.midpoint(self.ends)
    }
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let four = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    four.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

#[cfg(test)]
mod tests {
    use rcgen::PKCS_ED25519;
    use x509_parser::{certification_request::X509CertificationRequest, prelude::FromDer as _};

    use super::*;

    fn at(day: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + day * DAY).unwrap()
    }

    #[test]
    fn certificates_name_their_hosts_and_are_renewed_in_time() {
        let authority = Authority::create("Valkey x", None, at(0)).unwrap();
        let hosts = BTreeSet::from(["10.0.0.1", "fd00::1", "valkey-0.m"].map(str::to_owned));
        let text = authority.issue("valkey/0", &hosts, at(0)).unwrap();
        assert!(text.starts_with("-----BEGIN PRIVATE KEY-----"));
        assert!(text.ends_with(&authority.certificate));
        let found = Certificate::read(&text).unwrap();
        assert_eq!(found.hosts, hosts);
        for (day, due) in [(0, false), (334, false), (336, true), (400, true)] {
            assert_eq!(found.is_due(at(day)), due, "day {day}");
        }
        let own = Certificate::read(&authority.certificate).unwrap();
        for (day, due) in [(0, false), (1_800, false), (1_900, true)] {
            assert_eq!(own.is_authority_due(at(day)), due, "day {day}");
        }
        assert!(!format!("{authority:?}").contains("PRIVATE"));
        for damaged in [
            "",
            "x",
            "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
        ] {
            assert_eq!(Certificate::read(damaged), None, "{damaged}");
        }
    }

    #[test]
    fn invalid_hosts_are_named_and_the_others_are_used() {
        let list = " DB-{unit}.Example.com., *.example.com,,10.0.0.{unit} FD00:0::1, a/b, 10.0.0.256, *, x..y, -a,{unit}";
        let (hosts, invalid) = hosts_in(list, "valkey/12");
        let expected = ["*.example.com", "10.0.0.12", "db-12.example.com", "fd00::1"];
        assert_eq!(hosts, expected.map(str::to_owned).into());
        assert_eq!(invalid, ["a/b", "10.0.0.256", "*", "x..y", "-a", "{unit}"]);
        let authority = Authority::create("Valkey x", None, at(0)).unwrap();
        let text = authority.issue("valkey/12", &hosts, at(0)).unwrap();
        assert_eq!(Certificate::read(&text).unwrap().hosts, hosts);
    }

    #[test]
    fn people_can_choose_a_key_in_any_format() {
        let common = new_key().unwrap();
        // The format in which older programs write the same key is part of the common one.
        let older = common.serialized_der().get(29..).unwrap();
        let older = pem::encode(&pem::Pem::new("EC PRIVATE KEY", older));
        let parameters = pem::encode(&pem::Pem::new("EC PARAMETERS", "x"));
        let other = KeyPair::generate_for(&PKCS_ED25519).unwrap();
        for text in [
            common.serialize_pem(),
            BASE64_STANDARD.encode(common.serialize_pem()),
            parameters + &older,
            other.serialize_pem(),
            KeyKind::Rsa.create().unwrap(),
        ] {
            let key = private_key_in(&text).unwrap();
            let hosts = BTreeSet::from(["a.example.com".to_owned()]);
            let ask = |day| request(None, &hosts, &key, at(day)).unwrap();
            let first = ask(0);
            assert_ne!(first, ask(1), "the next request is another one");
            let first = pem::parse(first).unwrap();
            let (_, read) = X509CertificationRequest::from_der(first.contents()).unwrap();
            read.verify_signature().unwrap();
        }
        let authority = Authority::create("x", None, at(0)).unwrap();
        let cut = common.serialize_pem().replacen('M', "", 1);
        for wrong in ["", "secret", "c2VjcmV0", &authority.certificate, &cut] {
            assert_eq!(private_key_in(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_chain_is_put_in_order() {
        let root = Authority::create("root", None, at(0)).unwrap();
        let text = root.issue("valkey/0", &BTreeSet::new(), at(0)).unwrap();
        let leaf = text
            .split_inclusive("-----END PRIVATE KEY-----\n")
            .nth(1)
            .unwrap();
        let leaf = leaf.strip_suffix(&root.certificate).unwrap();
        let other = Authority::create("other", None, at(0)).unwrap();
        let others = [other.certificate.as_str(), &root.certificate, leaf.trim()];
        assert_eq!(
            chain(leaf, &others),
            Some(leaf.to_owned() + &root.certificate)
        );
        assert_eq!(chain(leaf.trim(), &[]), Some(leaf.to_owned()));
        assert_eq!(chain("damaged", &others), None);
    }

    #[test]
    fn a_renewed_authority_keeps_its_key() {
        let old = Authority::create("Valkey x", None, at(0)).unwrap();
        let new = Authority::create("Valkey x", Some(&old.key), at(9)).unwrap();
        assert_eq!(old.key, new.key);
        assert_ne!(old.certificate, new.certificate);
        assert!(Authority::create("Valkey x", Some("damaged"), at(0)).is_err());
    }
}
