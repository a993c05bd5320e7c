//! Manages role labels of pods and the Services that select them, so that clients find the primary without Sentinel.
//!
//! Each call compares the desired state with the actual one and does not depend on events. It patches only the fields
//! that differ, and only if the object has not changed since it was read, so it does not overwrite concurrent
//! changes. Every unit that knows the primary removes the primary's label from all other pods before it labels the
//! right one.
//!
//! A [`Session`] also reads and changes what protects the majority: the partition of the [`StatefulSet`], and the
//! disruption [`Budget`].
//!
//! This crate does not depend on Juju or Valkey.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod access;
mod budget;
mod difference;
mod error;
mod former_names;
pub mod limits;
mod names;
mod objects;
mod own_pod;
mod session;
mod stateful_set;

use std::fmt;

use tokio::time::timeout;
use tracing::info;

pub use access::Access;
pub use budget::{Budget, Budgets};
pub use difference::{Change, Wanted};
pub use error::ApiError;
pub use names::{application_of_unit, pod_of_host, pod_of_unit};
pub use objects::PodRole;
pub use own_pod::OwnPod;
pub use session::Session;
pub use stateful_set::{SetPod, StatefulSet};

// Earlier releases used this name.
#[doc(hidden)]
pub use objects::PodRole as Role;

use crate::limits::{API_KEEP_LIMIT, API_ROUNDS_MAX};
use difference::{Difference, difference};

/// What could not be corrected.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// Changes for which the pod's service account lacks the permission.
    pub forbidden: Vec<Change>,
    /// Services that are managed by somebody else: their name and the manager.
    pub foreign: Vec<(String, String)>,
    /// Changes that were still required at the end.
    pub left: Vec<Change>,
}

impl Report {
    /// Returns whether all labels and Services are correct.
    #[must_use]
    pub fn is_right(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether permissions are missing, which `juju trust` grants.
    #[must_use]
    pub fn needs_trust(&self) -> bool {
        !self.forbidden.is_empty()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |changes: &[Change]| {
            let texts: Vec<String> = changes.iter().map(ToString::to_string).collect();
            texts.join(", ")
        };
        let mut parts = Vec::new();
        if !self.forbidden.is_empty() {
            parts.push(format!("may not {}", list(&self.forbidden)));
        }
        for (name, manager) in &self.foreign {
            parts.push(format!(
                "Service {name} belongs to somebody else ({manager})"
            ));
        }
        if !self.left.is_empty() {
            parts.push(format!("still to do: {}", list(&self.left)));
        }
        formatter.write_str(&parts.join("; "))
    }
}

/// Corrects labels and Services.
///
/// Reads the actual state first and then calls `again` for the desired state, so that changes are based on newer
/// information than the labels. If somebody else changes an object in the meantime, the API server refuses the patch
/// and the object is read again.
///
/// # Errors
///
/// [`ApiError`] if a request fails.
pub async fn keep(
    access: &Access,
    first: Wanted,
    again: impl AsyncFnMut() -> Wanted,
) -> Result<Report, ApiError> {
    timeout(API_KEEP_LIMIT, rounds(access, first, again))
        .await
        .unwrap_or(Err(ApiError::Late))
}

/// Compares labels and Services without changing them.
///
/// # Errors
///
/// [`ApiError`] if a request fails.
pub async fn compare(access: &Access, wanted: &Wanted) -> Result<Report, ApiError> {
    let look = async {
        let actual = Session::open(access).await?.read(wanted).await?;
        let Difference { changes, foreign } = difference(wanted, &actual);
        Ok(Report {
            foreign,
            left: changes,
            ..Report::default()
        })
    };
    timeout(API_KEEP_LIMIT, look)
        .await
        .unwrap_or(Err(ApiError::Late))
}

async fn rounds(
    access: &Access,
    first: Wanted,
    mut again: impl AsyncFnMut() -> Wanted,
) -> Result<Report, ApiError> {
    let mut session = Session::open(access).await?;
    let mut wanted = first;
    let mut report = Report::default();
    for _ in 0..API_ROUNDS_MAX {
        let actual = session.read(&wanted).await?;
        if pending(&wanted, &actual, &mut report).is_empty() {
            return Ok(report);
        }
        wanted = again().await;
        for change in pending(&wanted, &actual, &mut report) {
            match session.apply(&wanted, &actual, &change).await {
                Ok(()) => info!(%change, "Kubernetes object changed"),
                Err(error) if error.is_forbidden() => report.forbidden.push(change),
                // Somebody else changed the object. The next round reads it again.
                Err(error) if error.is_conflict() => break,
                Err(error) => return Err(error),
            }
        }
    }
    let actual = session.read(&wanted).await?;
    report.left = pending(&wanted, &actual, &mut report);
    Ok(report)
}

/// Returns the required changes that are not known to be forbidden.
fn pending(wanted: &Wanted, actual: &difference::Actual, report: &mut Report) -> Vec<Change> {
    let Difference { changes, foreign } = difference(wanted, actual);
    report.foreign = foreign;
    changes
        .into_iter()
        .filter(|change| {
            !report
                .forbidden
                .iter()
                .any(|known| known.is_equivalent(change))
        })
        .collect()
}
