//! What earlier runs of the server have left: their log, and their unfinished files.

use std::path::{Path, PathBuf};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::files::{self, blocking};
use crate::limits::{START_LOG_BYTES_MAX, START_LOG_LINES_MAX};
use crate::{
    Backend as _, Layout, Service, Workload, WorkloadError, beneath, data, loading, logs, machine,
};

/// The end of the server's log at some moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogMark {
    /// The moment.
    pub at: Timestamp,
    /// The size of the log, if it is a file.
    bytes: u64,
}

impl Workload {
    /// Returns the present end of the server's log.
    #[must_use]
    pub fn log_mark(&self) -> LogMark {
        let log = self.real().map(|layout| layout.log(Service::Server));
        let found = log.and_then(|log| beneath::metadata(log).ok());
        LogMark {
            at: machine::now(),
            bytes: found.map_or(0, |it| it.len()),
        }
    }

    /// Returns what the server has logged since `mark`, with its lines joined by ` | `.
    pub async fn log_since(&self, mark: LogMark) -> String {
        match self {
            Self::Process(_) => {
                let log = self.layout().log(Service::Server);
                // The log may have been rotated since.
                let start = if self.log_mark().bytes < mark.bytes {
                    0
                } else {
                    mark.bytes
                };
                logs::end(&log, start, START_LOG_BYTES_MAX)
            }
            Self::Systemd(systemd) => systemd.log(Service::Server, mark.at).await,
            Self::Pebble(pebble) => {
                pebble
                    .log(Service::Server, mark.at, START_LOG_LINES_MAX)
                    .await
            }
            #[cfg(feature = "simulation")]
            Self::Simulated(_) => String::new(),
        }
    }

    /// Returns the last lines of a service's log, joined by ` | `.
    pub async fn recent_log(&self, service: Service) -> String {
        let ever = Timestamp::UNIX_EPOCH;
        match self {
            Self::Systemd(systemd) => systemd.log(service, ever).await,
            Self::Pebble(pebble) if !service.is_charm() => {
                pebble.log(service, ever, START_LOG_LINES_MAX).await
            }
            _ => logs::end(&self.layout().log(service), 0, START_LOG_BYTES_MAX),
        }
    }

    /// Returns whether a server was started with the present files and has not loaded them.
    ///
    /// # Errors
    ///
    /// When the files cannot be listed.
    pub async fn is_loading_unfinished(&self) -> Result<bool, WorkloadError> {
        match self.real() {
            Some(layout) => blocking(move || loading::is_unfinished(&layout)).await,
            None => Ok(false),
        }
    }

    /// Returns whether the append-only file was written after the snapshot, or there is no snapshot.
    ///
    /// # Errors
    ///
    /// When the files cannot be listed.
    pub async fn is_log_newer(&self) -> Result<bool, WorkloadError> {
        let Some(layout) = self.real() else {
            return Ok(false);
        };
        blocking(move || {
            let modified = |path: &Path| beneath::metadata(path).and_then(|it| it.modified()).ok();
            let parts = data::append_only_parts(&layout)?;
            let loaded = parts
                .iter()
                .filter(|(path, _)| !name(path).starts_with("temp-"));
            let newest = loaded.filter_map(|(path, _)| modified(path)).max();
            Ok(newest.is_some() && newest >= modified(&layout.snapshot()))
        })
        .await
    }

    /// Deletes the unfinished files of a service that does not run. Returns their size in bytes.
    ///
    /// # Errors
    ///
    /// When one cannot be deleted.
    pub async fn delete_leftovers(&self, service: Service) -> Result<u64, WorkloadError> {
        let Some(layout) = self.real() else {
            return Ok(0);
        };
        blocking(move || {
            let mut bytes = 0;
            for path in leftovers(&layout, service) {
                bytes += beneath::metadata(&path).map_or(0, |it| it.len());
                files::remove(&path)?;
            }
            Ok(bytes)
        })
        .await
    }

    /// Returns the paths, unless the files are only simulated.
    #[allow(clippy::unnecessary_wraps, reason = "depends on a feature")]
    fn real(&self) -> Option<Layout> {
        match self {
            Self::Process(_) | Self::Systemd(_) | Self::Pebble(_) => Some(self.layout().clone()),
            #[cfg(feature = "simulation")]
            Self::Simulated(_) => None,
        }
    }
}

fn name(path: &Path) -> &str {
    path.file_name()
        .and_then(|it| it.to_str())
        .unwrap_or_default()
}

/// Lists the files that a service was writing when it was killed. It gives each a new name, and never looks at it again.
fn leftovers(layout: &Layout, service: Service) -> Vec<PathBuf> {
    let (directories, configuration) = match service {
        Service::Server => (
            vec![layout.data(), layout.append_only_dir(), layout.config()],
            layout.server_config(),
        ),
        Service::Sentinel => (vec![layout.sentinel()], layout.sentinel_config()),
        Service::Watch | Service::Backup | Service::Gateway => return Vec::new(),
    };
    let is_leftover = |path: &PathBuf| {
        let file = name(path);
        // This one shows that the append-only file is outdated. The server uses it again.
        let temporary = file.starts_with("temp-") && file != "temp-appendonly.aof.incr";
        // A process that rewrites its configuration adds six random letters and digits to the name.
        let ending = file
            .strip_prefix(name(&configuration))
            .and_then(|it| it.strip_prefix('.'));
        let rewritten =
            ending.is_some_and(|it| it.len() == 6 && it.chars().any(char::is_uppercase));
        (temporary || rewritten) && beneath::metadata(path).is_ok_and(|it| it.is_file())
    };
    let listed = directories.iter().flat_map(|directory| {
        let names = beneath::names(directory).unwrap_or_default();
        names.into_iter().map(|name| directory.join(name))
    });
    listed.filter(is_leftover).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_that_no_process_reads_again_are_leftovers() {
        let place = tempfile::tempdir().unwrap();
        let layout = Layout::new(place.path(), place.path().join("run"));
        for (file, of) in [
            ("data/temp-77.rdb", Some(Service::Server)),
            ("data/temp-rewriteaof-bg-77.aof", Some(Service::Server)),
            (
                "data/appendonlydir/temp-appendonly.aof.manifest",
                Some(Service::Server),
            ),
            ("conf/valkey.conf.a3Xk9Q", Some(Service::Server)),
            ("sentinel/sentinel.conf.a3Xk9Q", Some(Service::Sentinel)),
            ("data/appendonlydir/temp-appendonly.aof.incr", None),
            ("data/dump.rdb", None),
            ("conf/valkey.conf", None),
            ("conf/valkey.conf.backup", None),
        ] {
            let path = place.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, "x").unwrap();
            for service in Service::ALL {
                assert_eq!(
                    leftovers(&layout, service).contains(&path),
                    of == Some(service),
                    "{file} {service}"
                );
            }
        }
    }
}
