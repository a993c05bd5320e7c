//! The scheduler and the nodes of a cluster with real controllers: each pod of the API server is a pod of `juju-local`.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Deref,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use serde_json::{Value, json};
use testkit::{
    meanwhile::meanwhile,
    model::{A_UNIT, Model},
    oracles::Settled,
    pods::{Net, Pods},
};

use crate::{cluster::Cluster, namespace::Namespace};

/// Time between two looks at the pods. A real node probes every 5 s.
const PERIOD: Duration = Duration::from_millis(500);

pub const BUDGET: &str = "poddisruptionbudgets/valkey-members";

/// A trusted application under writes.
pub struct Application<'a> {
    pods: &'a Pods,
    pub api: &'a Namespace,
}

impl Deref for Application<'_> {
    type Target = Pods;

    fn deref(&self) -> &Pods {
        self.pods
    }
}

/// Deploys pods on nodes in the `zones`, one each, and runs `test`. Expects that no write is lost, unless `test` returns
/// no primary to look at.
///
/// The image has no layers, so that a new pod is ready at once.
pub fn with_application(
    zones: &[&str],
    test: impl FnOnce(&Application<'_>, Settled) -> Option<Settled>,
) {
    let net = Net::enter();
    let cluster = Cluster::with_controllers();
    let api = cluster.namespace();
    api.trust(true);
    let binding = json!({
        "metadata": { "name": "trust" },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin" },
        "subjects": [{ "kind": "ServiceAccount", "name": "valkey", "namespace": api.name }],
    });
    cluster.request_ok(
        "POST",
        "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings",
        Some(&binding),
    );
    for (number, zone) in zones.iter().enumerate() {
        let labels = json!({ "topology.kubernetes.io/zone": zone });
        let node = json!({ "metadata": { "name": format!("node-{number}"), "labels": labels } });
        cluster.request_ok("POST", "/api/v1/nodes", Some(&node));
    }
    api.patch(
        "statefulsets/valkey",
        &json!({ "spec": { "replicas": zones.len() } }),
    );
    let model = Model::in_pods().awaiting_failover();
    model.handle(&[
        "setting",
        "rolling-update=false",
        "pebble-layers=null",
        &format!("api-server={}:{}", cluster.host, cluster.port),
        &format!("service-account={}", api.account().display()),
    ]);
    model.wait_until("the controller has made the pods", A_UNIT, || {
        let pods = pods_of(&api);
        for pod in &pods {
            bind(&api, pod);
        }
        (pods.len() == zones.len())
            .then_some(())
            .ok_or_else(|| format!("{pods:?}"))
    });
    let (pods, settled) = Pods::of(net, model, zones.len());
    let application = Application {
        pods: &pods,
        api: &api,
    };
    let model: &Model = &pods;
    let (settled, ()) = meanwhile(
        |done| run(&api, model, done),
        || {
            application.await_budget(zones.len() - 1);
            test(&application, settled)
        },
    );
    if let Some(settled) = settled {
        pods.expect_lost_at_most(0, &settled);
    }
}

fn pods_of(api: &Namespace) -> Vec<Value> {
    api.get("pods").unwrap()["items"]
        .as_array()
        .unwrap()
        .clone()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn bind(api: &Namespace, pod: &Value) {
    let name = text(&pod["metadata"]["name"]);
    if pod["spec"]["nodeName"].is_null() {
        let target = json!({ "kind": "Node", "name": name.replace("valkey", "node") });
        let binding = json!({ "metadata": { "name": name }, "target": target });
        api.cluster.request(
            "POST",
            &api.path(&format!("pods/{name}/binding")),
            Some(&binding),
        );
    }
}

/// Ends the pods that are deleted, starts new ones, and reports addresses and readiness.
fn run(api: &Namespace, model: &Model, done: &AtomicBool) {
    let mut running: BTreeMap<String, String> = BTreeMap::new();
    let mut ending = BTreeSet::new();
    thread::scope(|scope| {
        while !done.load(Ordering::Relaxed) {
            let pods = pods_of(api);
            let found: Value = serde_json::from_str(&model.juju(&["handle", "pods"])).unwrap();
            for pod in pods {
                let (name, id) = (
                    text(&pod["metadata"]["name"]),
                    text(&pod["metadata"]["uid"]),
                );
                let unit = name.replace('-', "/");
                if running
                    .insert(name.clone(), id.clone())
                    .is_some_and(|before| before != id)
                {
                    bind(api, &pod);
                    model.handle(&["reboot", &unit]);
                } else if pod["metadata"]["deletionTimestamp"].is_null() {
                    report(api, &pod, &found[&unit]);
                } else if ending.insert(id) {
                    scope.spawn(move || {
                        model.handle(&["end-pod", &unit]);
                        api.delete(&format!("pods/{name}"));
                    });
                }
            }
            thread::sleep(PERIOD);
        }
    });
}

fn report(api: &Namespace, pod: &Value, found: &Value) {
    let ready = if found["ready"] == true {
        "True"
    } else {
        "False"
    };
    let status = &pod["status"];
    let conditions = status["conditions"].as_array().into_iter().flatten();
    let is_known = conditions
        .into_iter()
        .any(|it| it["type"] == "Ready" && it["status"] == ready);
    if found["address"].is_null() || (is_known && status["podIP"] == found["address"]) {
        return;
    }
    let change = json!({
        "metadata": { "uid": pod["metadata"]["uid"] },
        "status": {
            "phase": "Running",
            "podIP": found["address"],
            "podIPs": [{ "ip": found["address"] }],
            "conditions": [{ "type": "Ready", "status": ready }],
        },
    });
    // The pod may be gone by now.
    let path = api.path(&format!("pods/{}/status", text(&pod["metadata"]["name"])));
    api.cluster.request("PATCH", &path, Some(&change));
}

impl Application<'_> {
    /// Changes the template of the pods, as Juju does for a refresh, another image or other constraints.
    pub fn set_image(&self, image: &str) {
        let containers = json!([{ "name": "valkey", "image": image }]);
        let spec =
            json!({ "updateStrategy": {}, "template": { "spec": { "containers": containers } } });
        self.api
            .patch("statefulsets/valkey", &json!({ "spec": spec }));
    }

    /// Returns the tags of the pods' images, in the order of their numbers.
    pub fn images(&self) -> String {
        let image =
            |pod: &Value| text(&pod["spec"]["containers"][0]["image"]).replace("valkey:", "");
        let images: Vec<String> = pods_of(self.api).iter().map(image).collect();
        images.join(" ")
    }

    /// Asks for the eviction of a pod as a drain does, and returns whether it was allowed.
    pub fn evicts(&self, unit: &str, options: &str) -> bool {
        let name = unit.replace('/', "-");
        let eviction =
            json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": name } });
        let path = self.api.path(&format!("pods/{name}/eviction{options}"));
        let (code, answer) = self.api.cluster.request("POST", &path, Some(&eviction));
        assert!(code == 201 || code == 429, "{code} {answer}");
        code == 201
    }

    /// Waits until so many pods have to stay, and one may go.
    pub fn await_budget(&self, min_available: usize) {
        self.wait_until("the budget allows one eviction", A_UNIT, || {
            let budget = self.api.get(BUDGET).unwrap_or_default();
            let is_right = budget["spec"]["minAvailable"] == min_available
                && budget["status"]["disruptionsAllowed"] == 1;
            is_right.then_some(()).ok_or_else(|| budget.to_string())
        });
    }

    /// Returns the units to which a Service sends clients.
    pub fn behind(&self, service: &str) -> Vec<String> {
        let selected =
            format!("endpointslices?labelSelector=kubernetes.io/service-name%3D{service}");
        let slices = self.api.get(&selected).unwrap();
        let slices = slices["items"].as_array().unwrap().iter();
        let endpoints = slices.flat_map(|it| it["endpoints"].as_array().into_iter().flatten());
        let ready = endpoints.filter(|it| it["conditions"]["ready"] == true);
        let mut units: Vec<String> = ready
            .map(|it| text(&it["targetRef"]["name"]).replace('-', "/"))
            .collect();
        units.sort();
        units
    }
}
