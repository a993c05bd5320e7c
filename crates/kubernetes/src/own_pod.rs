//! Where a pod runs, and from which images.

use std::collections::BTreeMap;

use crate::{ApiError, Session, objects::Pod};

/// The label of a node with its zone. Newer clusters copy it to the pods.
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// What Kubernetes knows about a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OwnPod {
    /// Name of its node.
    pub node: Option<String>,
    /// Zone of its node, if it has one and the pod's account may know it.
    pub zone: Option<String>,
    /// Images by the names of their containers.
    pub images: BTreeMap<String, String>,
}

impl Session {
    /// Describes the pod with this name.
    ///
    /// # Errors
    ///
    /// Any [`ApiError`].
    pub async fn own_pod(&mut self, name: &str) -> Result<OwnPod, ApiError> {
        let Pod { mut metadata, spec } = self.find("pods", name).await?.unwrap_or_default();
        let mut zone = metadata.labels.remove(ZONE_LABEL);
        if let (None, Some(node)) = (&zone, &spec.node_name) {
            // Only the metadata matters, which all objects have.
            zone = match self.find::<Pod>("nodes", node).await {
                Ok(node) => node.and_then(|mut it| it.metadata.labels.remove(ZONE_LABEL)),
                Err(error) if error.is_forbidden() => None,
                Err(error) => return Err(error),
            };
        }
        let images = spec.containers.into_iter().map(|it| (it.name, it.image));
        Ok(OwnPod {
            node: spec.node_name,
            zone,
            images: images.collect(),
        })
    }
}
