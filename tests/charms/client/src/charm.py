"""An application that uses Valkey, for the tests of the relation `valkey-client`."""

import time

# The libraries take most of a hook's time.
BEGUN = time.time()

import json

import ops
from dpcharmlibs.interfaces import (
    RequirerCommonModel,
    ResourceRequirerEventHandler,
    ValkeyResponseModel,
)


class Client(ops.CharmBase):
    """Shows what the relation gives it, as JSON in its status."""

    stored = ops.StoredState()

    def __init__(self, framework: ops.Framework):
        super().__init__(framework)
        self.stored.set_default(logins={})
        framework.observe(self.on.start, self._begin)
        if self.config["flat"]:
            framework.observe(self.on["valkey"].relation_created, self._ask_flat)
            framework.observe(self.on["valkey"].relation_changed, self._hear_flat)
            return
        resources = str(self.config["resource"]).split(",")
        requests = [RequirerCommonModel(resource=resource) for resource in resources]
        self.valkey = ResourceRequirerEventHandler(
            self, "valkey", requests=requests, response_model=ValkeyResponseModel
        )
        for event in (
            "resource_created",
            "endpoints_changed",
            "read_only_endpoints_changed",
            "authentication_updated",
        ):
            framework.observe(getattr(self.valkey.on, event), self._hear)

    def _begin(self, _: ops.StartEvent):
        self.unit.status = ops.ActiveStatus("no store yet")

    def _show(self, user, password, endpoints, tls, authority):
        shown = {"user": user, "password": password, "endpoints": endpoints, "tls": tls}
        shown["authority"] = authority or ""
        shown["logins"] = dict(self.stored.logins)
        shown["begun"] = BEGUN
        self.unit.status = ops.ActiveStatus(json.dumps(shown))

    def _hear(self, event):
        got = event.response
        password = got.password
        if hasattr(password, "get_secret_value"):
            password = password.get_secret_value()
        authority = got.tls_ca
        if hasattr(authority, "get_secret_value"):
            authority = authority.get_secret_value()
        tls = str(got.tls).lower()
        self.stored.logins[got.resource] = f"{got.username} {password}"
        self._show(str(got.username), str(password), got.endpoints, tls, authority)

    def _ask_flat(self, event: ops.RelationCreatedEvent):
        if self.unit.is_leader():
            event.relation.data[self.app].update(
                {
                    "database": str(self.config["resource"]),
                    "requested-secrets": json.dumps(["username", "password", "tls", "tls-ca"]),
                }
            )

    def _hear_flat(self, event: ops.RelationChangedEvent):
        bag = event.relation.data[event.relation.app]
        if "secret-user" not in bag:
            return
        login = self.model.get_secret(id=bag["secret-user"]).get_content(refresh=True)
        tls = self.model.get_secret(id=bag["secret-tls"]).get_content(refresh=True)
        given = (login["username"], login["password"], bag["endpoints"])
        self._show(*given, tls["tls"], tls.get("tls-ca"))


if __name__ == "__main__":
    ops.main(Client)
