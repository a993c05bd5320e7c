"""The rules of Vault's roles and of ACME, and certificates from an intermediate authority, as both issue them."""

import re
from datetime import datetime, timedelta

from charmlibs.interfaces.tls_certificates import (
    Certificate,
    CertificateError,
    CertificateRequestErrorCode,
    CertificateSigningRequest,
    PrivateKey,
)
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

HOST_NAME = re.compile(r"([a-z0-9]([a-z0-9-]*[a-z0-9])?\.)*[a-z0-9-]+")


def objection(request: CertificateSigningRequest, domain: str, key_type: str) -> CertificateError | None:
    """Returns why a request is refused. The message says little, and the reason has the cause."""

    def refusal(code: CertificateRequestErrorCode, reason: str) -> CertificateError:
        return CertificateError(code=code, name=code.name, message="The request was rejected.", reason=reason)

    key = x509.load_pem_x509_csr(str(request).encode()).public_key()
    is_rsa = isinstance(key, rsa.RSAPublicKey) and key.key_size >= 2048
    if is_rsa != (key_type == "rsa"):
        return refusal(CertificateRequestErrorCode.OTHER, f"role requires keys of type {key_type}")
    for name in [request.common_name, *sorted(request.sans_dns or [])]:
        if not HOST_NAME.fullmatch(name) or not name.endswith(f".{domain}"):
            return refusal(CertificateRequestErrorCode.DOMAIN_NOT_ALLOWED, f"{name} is outside of {domain}")
    if request.sans_ip:
        return refusal(CertificateRequestErrorCode.IP_NOT_ALLOWED, "addresses are not allowed")
    return None


def _name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, text)])


def _builder(subject: x509.Name, issuer: x509.Name, left: timedelta) -> x509.CertificateBuilder:
    now = datetime.now().astimezone()
    return x509.CertificateBuilder(
        issuer_name=issuer,
        subject_name=subject,
        serial_number=x509.random_serial_number(),
        not_valid_before=now - timedelta(days=1),
        not_valid_after=now + left,
    )


def intermediate(key: PrivateKey) -> Certificate:
    """Returns the certificate of an authority below one that nobody gets to see."""
    public = serialization.load_pem_private_key(str(key).encode(), None).public_key()
    builder = _builder(_name("intermediate"), _name("root"), timedelta(days=365)).public_key(public)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
    return Certificate(x509_object=builder.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256()))


def sign(request: CertificateSigningRequest, authority: Certificate, key: PrivateKey, left: timedelta) -> Certificate:
    """Returns a certificate that is only for servers."""
    asked = x509.load_pem_x509_csr(str(request).encode())
    issuer = x509.load_pem_x509_certificate(str(authority).encode()).subject
    names = asked.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    builder = _builder(asked.subject, issuer, left).public_key(asked.public_key())
    builder = builder.add_extension(names, critical=False)
    builder = builder.add_extension(x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
    private = serialization.load_pem_private_key(str(key).encode(), None)
    assert isinstance(private, rsa.RSAPrivateKey)
    return Certificate(x509_object=builder.sign(private, hashes.SHA256()))
