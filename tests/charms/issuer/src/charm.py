"""An application that issues certificates, for the tests of `client-certificates` and `certificate-transfer`."""

from datetime import timedelta

import ops
import strict
from charmlibs.interfaces.certificate_transfer import CertificateTransferProvides
from charmlibs.interfaces.tls_certificates import (
    Certificate,
    CertificateError,
    CertificateRequestAttributes,
    CertificateRequestErrorCode,
    PrivateKey,
    ProviderCertificate,
    ProviderCertificateError,
    TLSCertificatesProvidesV4,
)


class Issuer(ops.CharmBase):
    """Signs every request with an authority of its own."""

    def __init__(self, framework: ops.Framework):
        super().__init__(framework)
        self.tls = TLSCertificatesProvidesV4(self, "certificates")
        framework.observe(self.on.start, self._sign)
        framework.observe(self.on.config_changed, self._sign)
        framework.observe(self.on["certificates"].relation_changed, self._sign)
        self.transfer = CertificateTransferProvides(self, "send-ca-cert")
        framework.observe(self.on.config_changed, self._send)
        framework.observe(self.on["send-ca-cert"].relation_changed, self._send)

    def _send(self, _: ops.EventBase):
        if self.config["sends"]:
            self.transfer.add_certificates({str(self.config["sends"])})

    def _authority(self):
        label = str(self.config["authority"])
        try:
            kept = self.model.get_secret(label=label).get_content()
        except ops.SecretNotFoundError:
            self.tls.revoke_all_certificates()
            key = PrivateKey.generate()
            names = CertificateRequestAttributes(common_name="test authority")
            certificate = Certificate.generate_self_signed_ca(names, key, timedelta(days=365))
            if self.config["domain"]:
                certificate = strict.intermediate(key)
            kept = {"key": str(key), "certificate": str(certificate)}
            self.app.add_secret(kept, label=label)
        key = PrivateKey.from_string(kept["key"])
        return key, Certificate.from_string(kept["certificate"])

    def _sign(self, _: ops.EventBase):
        self.unit.status = ops.ActiveStatus()
        key, authority = self._authority()
        if not self.config["answers"]:
            return
        for asked in self.tls.get_outstanding_certificate_requests():
            request = asked.certificate_signing_request
            if self.config["names-only"] and request.sans_ip:
                self._refuse(asked)
                continue
            domain, seconds = str(self.config["domain"]), int(self.config["seconds"])
            if domain and (error := strict.objection(request, domain, str(self.config["key-type"]))):
                self.tls.set_relation_error(ProviderCertificateError(asked.relation_id, request, error))
                continue
            left = timedelta(seconds=seconds) or timedelta(days=int(self.config["days"]))
            if domain or seconds:
                made = strict.sign(request, authority, key, left)
            else:
                made = request.sign(authority, key, left)
            self.tls.set_relation_certificate(
                ProviderCertificate(
                    relation_id=asked.relation_id,
                    certificate=made,
                    certificate_signing_request=request,
                    ca=authority,
                    chain=[made, authority],
                )
            )

    def _refuse(self, asked):
        code = CertificateRequestErrorCode.IP_NOT_ALLOWED
        error = CertificateError(code=code, name=code.name, message="addresses are not allowed")
        self.tls.set_relation_error(
            ProviderCertificateError(
                relation_id=asked.relation_id,
                certificate_signing_request=asked.certificate_signing_request,
                error=error,
            )
        )


if __name__ == "__main__":
    ops.main(Issuer)
