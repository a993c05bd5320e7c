//! Methods under the names that earlier releases gave them. New code uses the methods that they call.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Serialize, de::DeserializeOwned};

use crate::pebble::ServiceSpec;
use crate::systemd::LogEntry;
use crate::{
    DataPresence, Keep, Launch, Layout, PebbleWorkload, Pin, PreservedSet, ProcessWorkload,
    SystemdWorkload, Workload, WorkloadError,
};

#[doc(hidden)]
impl Layout {
    #[must_use]
    pub fn gate_file(&self) -> PathBuf {
        self.offline_state_file()
    }
}

#[doc(hidden)]
impl ServiceSpec {
    #[must_use]
    pub fn when_told(summary: &str, command: String, kill_delay: Duration) -> Self {
        Self::on_request(summary, command, kill_delay)
    }
}

#[doc(hidden)]
impl SystemdWorkload {
    #[must_use]
    pub fn with_gate(self, gate: Launch) -> Self {
        self.with_pre_start(gate)
    }

    #[must_use]
    pub fn with_farewell(self, farewell: Launch) -> Self {
        self.with_graceful_shutdown(farewell)
    }

    pub async fn said_outside_hooks(&self) -> Result<Vec<LogEntry>, WorkloadError> {
        self.new_service_logs().await
    }

    pub async fn logged_outside_hooks(&self) -> Result<Vec<LogEntry>, WorkloadError> {
        self.new_service_logs().await
    }
}

#[doc(hidden)]
impl Workload {
    pub async fn keep_aside(
        &self,
        label: &str,
        keep: Keep,
    ) -> Result<Option<PathBuf>, WorkloadError> {
        self.preserve_data(label, keep).await
    }

    pub async fn note_unreadable(&self, message: &str) -> Result<(), WorkloadError> {
        self.record_unreadable(message).await
    }

    pub async fn hold(&self) -> Result<Pin, WorkloadError> {
        self.pin().await
    }

    pub async fn confirm_hold(&self) -> Result<(), WorkloadError> {
        self.confirm_pin().await
    }

    pub async fn describe_hold<T: Serialize>(&self, about: &T) -> Result<(), WorkloadError> {
        self.describe_pinned(about).await
    }

    pub async fn held<T: DeserializeOwned>(&self) -> Result<Option<T>, WorkloadError> {
        self.pinned().await
    }

    pub async fn release_hold(&self) -> Result<(), WorkloadError> {
        self.unpin().await
    }

    pub async fn seal_hold<T: Serialize>(
        &self,
        label: &str,
        about: &T,
    ) -> Result<Option<PathBuf>, WorkloadError> {
        self.preserve_pinned(label, about).await
    }

    pub async fn kept_sets(&self) -> Result<Vec<PreservedSet>, WorkloadError> {
        self.preserved_sets().await
    }
}

/// Gives a backend the methods of the data directory, which were part of [`crate::Backend`].
macro_rules! data_directory {
    ($backend:ident as $variant:ident) => {
        data_directory! { $backend as $variant:
            keep_aside(label: &str, keep: Keep) -> Option<PathBuf>;
            preserve_data(label: &str, keep: Keep) -> Option<PathBuf>;
            discard_log() -> ();
            free_space_bytes() -> u64;
            data_presence() -> DataPresence;
            check_data_dir() -> ();
            begin_loading() -> ();
            end_loading() -> ();
            note_unreadable(said: &str) -> ();
            unreadable() -> Option<String>;
            pin() -> Pin;
            confirm_pin() -> ();
            saved_position() -> Option<(String, u64)>;
            write_about_pinned(about: &[u8]) -> ();
            read_about_pinned() -> Option<Vec<u8>>;
            unpin() -> ();
            preserve_pinned_as(label: &str, about: &[u8]) -> Option<PathBuf>;
            preserved_sets() -> Vec<PreservedSet>;
        }
    };
    ($backend:ident as $variant:ident: $($name:ident($($argument:ident: $kind:ty),*) -> $result:ty;)+) => {
        #[doc(hidden)]
        impl $backend {
            $(pub async fn $name(&self, $($argument: $kind),*) -> Result<$result, WorkloadError> {
                Workload::$variant(self.clone()).$name($($argument),*).await
            })+
        }
    };
}

data_directory!(ProcessWorkload as Process);
data_directory!(SystemdWorkload as Systemd);
data_directory!(PebbleWorkload as Pebble);
