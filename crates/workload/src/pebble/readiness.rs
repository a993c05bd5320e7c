//! Tells Kubernetes through Pebble's checks whether the pod is ready.
//!
//! A check counts as up until it has failed, and a changed check begins anew. There are two. `server` fails from the
//! start of a container with the charm's image, and connects to the server once the charm has started that. `member`
//! fails until the unit could take over. Every release of the charm replaces `server`, so the image holds none of them.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::backend::LABEL;
use super::{CheckSpec, Layer, Level, Override, PebbleError, PebbleWorkload, Probe, Startup};
use crate::Service;
use crate::limits::{PEBBLE_CALL_LIMIT, PEBBLE_CHECK_LIMIT, PEBBLE_POLL};

const MEMBER: &str = "member";

/// Time after which a check that fails has run. Pebble logs each run.
const FAILING_PERIOD: Duration = Duration::from_secs(1);

/// Time between two runs of a check that cannot fail.
const PASSING_PERIOD: Duration = Duration::from_secs(86_400);

/// Returns a check with a fixed result.
fn check(passes: bool) -> CheckSpec {
    let (period, command) = if passes {
        (PASSING_PERIOD, "/bin/sh -c true")
    } else {
        (FAILING_PERIOD, "/bin/sh -c false")
    };
    CheckSpec {
        r#override: Override::Replace,
        level: Some(Level::Ready),
        startup: Startup::Enabled,
        period,
        timeout: PEBBLE_CHECK_LIMIT.min(period),
        threshold: 1,
        probe: Probe::Exec {
            command: command.to_owned(),
        },
    }
}

#[allow(
    clippy::missing_errors_doc,
    reason = "each request can fail with any `PebbleError`"
)]
impl PebbleWorkload {
    /// Makes the pod ready if its server accepts connections, or not ready.
    pub async fn set_member(&self, is_member: bool) -> Result<(), PebbleError> {
        self.set_checks(&[MEMBER], is_member).await
    }

    /// Makes the pod ready whatever its server does.
    pub async fn pretend_ready(&self) -> Result<(), PebbleError> {
        self.set_checks(&[MEMBER, Service::Server.name()], true)
            .await
    }

    /// Leaves the readiness to the check `member` until the server's next start, for a server without a plain port. It
    /// would log every connection of Pebble to its port for TLS as an error.
    pub async fn stop_probing_server(&self) -> Result<(), PebbleError> {
        self.set_checks(&[Service::Server.name()], true).await
    }

    /// Makes the pod not ready before the start of a server replaces the check `server`.
    pub(super) async fn hold_readiness(&self) -> Result<(), PebbleError> {
        let was_ready = self.client().health(Some(Level::Ready), &[]).await?;
        self.set_member(false).await?;
        // A moment in which both checks count as up would let a rolling update go on.
        let deadline = Instant::now() + PEBBLE_CALL_LIMIT;
        while !was_ready
            && Instant::now() < deadline
            && self.client().health(None, &[MEMBER]).await?
        {
            sleep(PEBBLE_POLL).await;
        }
        Ok(())
    }

    async fn set_checks(&self, names: &[&str], passes: bool) -> Result<(), PebbleError> {
        let checks = names.iter().map(|name| ((*name).to_owned(), check(passes)));
        let layer = Layer {
            summary: "services of the charm".to_owned(),
            services: BTreeMap::new(),
            checks: checks.collect(),
        };
        self.client().add_layer(LABEL, &layer).await
    }
}
