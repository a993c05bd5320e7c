//! Records of the server's last start, and of who has killed it.

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::unit::context::{PRIVATE, unix_now};
use planner::starting::{Cause, Killer};
use workload::{Backend as _, LogMark, Service, Workload};

/// The last start. Whoever starts the server writes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct LastStart {
    /// Where its log begins. The time tells its process from earlier ones.
    pub mark: LogMark,
    /// The machine's boot id at that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub boot: Option<String>,
    /// Digest of its settings and users.
    pub inputs: String,
    /// Number of starts in a row that failed, this one included.
    pub failures: u32,
    /// Why this one failed, once that is known.
    pub failure: Option<Failure>,
    /// Number of databases with which its files were written.
    pub databases_before: Option<u32>,
    /// The lower number of databases for which the server rewrote its files before it stopped.
    pub rewritten_for: Option<u32>,
    /// Such a number that was too low all the same, because a client used a higher database in between.
    pub too_few: Option<u32>,
}

/// Why a server did not start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("cannot start server: {cause}{}", .message.as_ref().map_or(String::new(), |it| format!(" ({it})")))]
pub struct Failure {
    pub cause: Cause,
    /// What the server said.
    pub message: Option<String>,
}

/// Who has killed the server. The watcher writes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Kills {
    /// The start whose process was killed last, and by whom.
    pub last: Option<(LogMark, Killer)>,
    /// How often the kernel did so.
    pub by_kernel: u64,
    /// When it last did, in seconds since 1970.
    pub by_kernel_at: u64,
}

async fn read<T: DeserializeOwned>(workload: &Workload, path: &std::path::Path) -> Option<T> {
    serde_json::from_slice(&workload.read(path).await.ok()??).ok()
}

impl LastStart {
    /// Reads the record; `None` if an earlier version of the charm started the server, or in a new pod.
    pub async fn read(workload: &Workload) -> Option<Self> {
        read(workload, &workload.layout().last_start()).await
    }

    /// Returns what tells the present process from earlier ones.
    pub async fn mark(workload: &Workload) -> Option<LogMark> {
        Self::read(workload).await.map(|it| it.mark)
    }

    pub async fn write(&self, workload: &Workload) -> anyhow::Result<()> {
        let (path, bytes) = (workload.layout().last_start(), serde_json::to_vec(self)?);
        Ok(workload.write(&path, &bytes, PRIVATE).await?)
    }
}

impl Kills {
    pub async fn read(workload: &Workload) -> Self {
        let found = read(workload, &workload.layout().kills()).await;
        found.unwrap_or_default()
    }

    /// Records that the process of the start at `mark` was killed.
    pub async fn add(workload: &Workload, mark: Option<LogMark>, by: Killer) -> anyhow::Result<()> {
        let mut kills = Self::read(workload).await;
        kills.last = mark.map(|mark| (mark, by));
        if by == Killer::Kernel {
            kills.by_kernel += 1;
            kills.by_kernel_at = unix_now();
        }
        let (path, bytes) = (workload.layout().kills(), serde_json::to_vec(&kills)?);
        Ok(workload.write(&path, &bytes, PRIVATE).await?)
    }

    /// Returns who killed the process of the start at `mark`.
    pub fn killer_of(&self, mark: LogMark) -> Option<Killer> {
        self.last.filter(|(of, _)| *of == mark).map(|(_, by)| by)
    }
}

/// Records what a service is about to be started with.
pub(crate) async fn record_start(
    workload: &Workload,
    service: Service,
    what: &str,
) -> anyhow::Result<()> {
    let path = workload.layout().started(service);
    Ok(workload.write(&path, what.as_bytes(), PRIVATE).await?)
}
