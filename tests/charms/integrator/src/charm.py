import json

import ops
from object_storage import AzureStorageProvider, GCSProvider, S3Provider


class Integrator(ops.CharmBase):
    def __init__(self, framework):
        super().__init__(framework)
        kinds = {"s3": S3Provider, "azure": AzureStorageProvider, "gcs": GCSProvider}
        self.providers = {name: kind(self, name) for name, kind in kinds.items()}
        for provider in self.providers.values():
            framework.observe(provider.on.storage_connection_info_requested, self.answer)
        framework.observe(self.on.config_changed, self.answer)
        framework.observe(self.on["old-s3"].relation_changed, self.answer)

    def answer(self, _):
        fields = json.loads(self.config["fields"])
        chain = json.loads(fields.get("tls-ca-chain", "null"))
        for name, provider in self.providers.items():
            for relation in self.model.relations[name]:
                assert "bucket" not in relation.data[relation.app], "this would create a bucket"
                if fields and provider.is_protocol_ready(relation):
                    provider.set_storage_connection_info(relation.id, {**fields, "tls-ca-chain": chain})
        for relation in self.model.relations["old-s3"]:
            request = dict(relation.data[relation.app])
            relation.data[self.app]["data"] = json.dumps(request)
            if "bucket" in request:
                relation.data[self.app].update(fields)
        self.unit.status = ops.ActiveStatus()


ops.main(Integrator)
