//! Methods under the names that earlier releases gave them. New code uses the methods that they call.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Serialize, de::DeserializeOwned};

use crate::pebble::ServiceSpec;
use crate::systemd::Said;
use crate::{
    Backend as _, Launch, Layout, Pin, PreservedSet, SystemdWorkload, Workload, WorkloadError,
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

    pub async fn said_outside_hooks(&self) -> Result<Vec<Said>, WorkloadError> {
        self.new_service_logs().await
    }

    pub async fn logged_outside_hooks(&self) -> Result<Vec<Said>, WorkloadError> {
        self.new_service_logs().await
    }
}

#[doc(hidden)]
impl Workload {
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
