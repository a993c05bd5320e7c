//! The configuration of the watcher and the backup service, which a hook writes.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use kubernetes::Access;
use workload::Kind;

/// The watcher's configuration. The file contains passwords, so only the charm's user can read it.
#[derive(Serialize, Deserialize)]
pub struct WatchFile {
    /// Unit that the watcher wakes.
    pub unit: String,
    /// Directory of the charm.
    pub charm_dir: PathBuf,
    /// Address of the local server and Sentinel.
    pub address: String,
    /// Mount point of the storage.
    pub storage: PathBuf,
    /// Directory of the pid files.
    pub run: PathBuf,
    /// The workload backend.
    #[serde(default)]
    pub workload: Kind,
    /// How to reach the API server of Kubernetes, if this unit is a pod.
    #[serde(default)]
    pub kubernetes: Option<Access>,
    /// Shortest silence after which the primary's machine counts as lost. Older versions wrote none.
    #[serde(default)]
    pub detection: Option<std::time::Duration>,
    /// Port on which the watcher reports the role of the local server over HTTP, if it does.
    #[serde(default)]
    pub health_port: Option<u16>,
    /// Host and port on which the watcher serves metrics, if it does.
    #[serde(default)]
    pub metrics: Option<(String, u16)>,
    /// Passwords of the internal users.
    pub credentials: BTreeMap<String, String>,
}

impl WatchFile {
    /// Reads the file.
    ///
    /// # Errors
    ///
    /// When it is missing or damaged.
    pub async fn read(path: &Path) -> anyhow::Result<Self> {
        let bytes = workload::read(path).await?;
        let bytes = bytes.with_context(|| format!("{} does not exist", path.display()))?;
        serde_json::from_slice(&bytes).context("cannot parse the watcher's configuration")
    }
}
