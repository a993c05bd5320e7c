"""Unpacks what a principal unit sends through `cos_agent`."""

import json
import os
import pathlib

import ops
from cosl import JujuTopology, LZMABase64


class Agent(ops.CharmBase):
    def __init__(self, framework):
        super().__init__(framework)
        framework.observe(self.on["cos-agent"].relation_changed, self.unpack)

    def unpack(self, event):
        if not event.unit or "config" not in event.relation.data[event.unit]:
            return
        config = json.loads(event.relation.data[event.unit]["config"])
        topology = JujuTopology(self.model.name, self.model.uuid, event.app.name, charm_name="valkey")
        for group in config["metrics_alert_rules"]["groups"]:
            assert group["name"].startswith(topology.identifier.replace("-", "_")), group["name"]
            for rule in group["rules"]:
                assert topology.label_matcher_dict.items() <= rule["labels"].items(), rule
        config["dashboards"] = [json.loads(LZMABase64.decompress(it)) for it in config["dashboards"]]
        pathlib.Path(os.environ["AGENT_OUTPUT"], event.unit.name.replace("/", "-")).write_text(json.dumps(config))
        self.unit.status = ops.ActiveStatus()


ops.main(Agent)
