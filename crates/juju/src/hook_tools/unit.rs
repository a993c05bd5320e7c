//! Hook tools for the unit and its application: leadership, configuration, status, network and goal state.

use std::sync::PoisonError;

use serde::Deserialize;
use serde_json::{Map, Value};
use tracing::debug;

use super::model::{GoalState, LogLevel, NetworkInfo, PortRange, Status, StatusInfo};
use super::{HookTools, Statuses, ToolError, message};

/// The form in which `status-get` returns an application's status.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct ApplicationStatus {
    application_status: StatusInfo,
}

impl HookTools {
    /// Returns whether this unit is the leader. If so, it remains the leader for at least 30 s.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] if the unit agent cannot determine it.
    pub async fn is_leader(&self) -> Result<bool, ToolError> {
        if self.was_deposed() {
            return Ok(false);
        }
        self.json("is-leader", &["--format=json"]).await
    }

    /// Returns all configuration options that have a value.
    ///
    /// # Errors
    ///
    /// [`ToolError`] if the tool fails.
    pub async fn config_get(&self) -> Result<Map<String, Value>, ToolError> {
        let found: Option<Map<String, Value>> = self.json("config-get", &["--format=json"]).await?;
        Ok(found.unwrap_or_default())
    }

    /// Sets this unit's status. Takes effect immediately, even if the hook fails later.
    ///
    /// Juju adds every call to the status history. A status that Juju already
    /// shows, as far as this value knows, is therefore not set again.
    ///
    /// # Errors
    ///
    /// [`ToolError`] if the tool fails.
    pub async fn status_set(&self, status: &Status) -> Result<(), ToolError> {
        self.show("--application=false", status, |shown| &mut shown.unit)
            .await
    }

    /// Sets the application's status, like [`HookTools::status_set`] does for the unit's.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] if this unit is not the leader ([`ToolError::leadership_lost`]).
    pub async fn status_set_app(&self, status: &Status) -> Result<(), ToolError> {
        self.show("--application=true", status, |shown| &mut shown.application)
            .await
    }

    async fn show(
        &self,
        whose: &str,
        status: &Status,
        place: fn(&mut Statuses) -> &mut Option<StatusInfo>,
    ) -> Result<(), ToolError> {
        let wanted = StatusInfo {
            status: status.kind.as_str().to_owned(),
            message: message(&status.message).into_owned(),
        };
        if self.remembered(place).as_ref() == Some(&wanted) {
            return Ok(());
        }
        let args = [whose, "--", &wanted.status, &wanted.message];
        self.call("status-set", &args).await?;
        self.remember(place, &wanted);
        Ok(())
    }

    fn remembered(
        &self,
        place: fn(&mut Statuses) -> &mut Option<StatusInfo>,
    ) -> Option<StatusInfo> {
        let mut shown = self
            .inner
            .shown
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        place(&mut shown).clone()
    }

    fn remember(&self, place: fn(&mut Statuses) -> &mut Option<StatusInfo>, status: &StatusInfo) {
        let mut shown = self
            .inner
            .shown
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        *place(&mut shown) = Some(status.clone());
    }

    /// Returns this unit's status.
    ///
    /// # Errors
    ///
    /// [`ToolError`] if the tool fails.
    pub async fn status_get(&self) -> Result<StatusInfo, ToolError> {
        let args = ["--format=json", "--include-data", "--application=false"];
        let found: StatusInfo = self.json("status-get", &args).await?;
        self.remember(|shown| &mut shown.unit, &found);
        Ok(found)
    }

    /// Returns the application's status.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] if this unit is not the leader ([`ToolError::leadership_lost`]).
    pub async fn status_get_app(&self) -> Result<StatusInfo, ToolError> {
        let args = ["--format=json", "--include-data", "--application=true"];
        let found: ApplicationStatus = self.json("status-get", &args).await?;
        self.remember(|shown| &mut shown.application, &found.application_status);
        Ok(found.application_status)
    }

    /// Writes a line to Juju's log. Each call starts a process, so collect lines if there are many.
    ///
    /// # Errors
    ///
    /// [`ToolError`] if the tool fails.
    pub async fn juju_log(&self, level: LogLevel, message: &str) -> Result<(), ToolError> {
        let text = self::message(message);
        self.call("juju-log", &["--log-level", level.as_str(), "--", &text])
            .await
    }

    /// Sets the version of the workload that `juju status` shows. Takes effect immediately.
    ///
    /// # Errors
    ///
    /// [`ToolError`] if the tool fails.
    pub async fn application_version_set(&self, version: &str) -> Result<(), ToolError> {
        self.call("application-version-set", &["--", version]).await
    }

    /// Returns the addresses of a binding, or of one of its relations if `relation` is given.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] for an unknown binding, or if there is no address yet.
    pub async fn network_get(
        &self,
        binding: &str,
        relation: Option<&str>,
    ) -> Result<NetworkInfo, ToolError> {
        let mut args = vec!["--format=json", binding];
        if let Some(relation) = relation {
            args.extend(["-r", relation]);
        }
        self.json("network-get", &args).await
    }

    /// Returns the unit's address in the default space. Unlike `network-get`, this depends on no relation.
    ///
    /// # Errors
    ///
    /// [`ToolError`] if the tool fails.
    pub async fn private_address(&self) -> Result<String, ToolError> {
        self.json("unit-get", &["--format=json", "private-address"])
            .await
    }

    /// Opens ports in the cloud's firewall. Takes effect when the hook succeeds.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] if another unit on the machine uses the ports, or for a range of ports on Kubernetes.
    pub async fn open_port(&self, ports: PortRange) -> Result<(), ToolError> {
        self.call("open-port", &[&ports.to_string()]).await
    }

    /// Closes ports in the cloud's firewall. Takes effect when the hook succeeds.
    ///
    /// # Errors
    ///
    /// [`ToolError`] if the tool fails.
    pub async fn close_port(&self, ports: PortRange) -> Result<(), ToolError> {
        self.call("close-port", &[&ports.to_string()]).await
    }

    /// Lists the ports that this unit has opened.
    ///
    /// # Errors
    ///
    /// [`ToolError`] if the tool fails.
    pub async fn opened_ports(&self) -> Result<Vec<PortRange>, ToolError> {
        let found: Option<Vec<PortRange>> = self.json("opened-ports", &["--format=json"]).await?;
        Ok(found.unwrap_or_default())
    }

    /// Returns the units of the application and which of them are being removed.
    ///
    /// Juju 4.0 can fail with "not found" if a unit disappears during the call. The tool then runs once more.
    ///
    /// # Errors
    ///
    /// [`ToolError`] if the tool fails.
    pub async fn goal_state(&self) -> Result<GoalState, ToolError> {
        const ARGS: [&str; 1] = ["--format=json"];
        match self.json("goal-state", &ARGS).await {
            Err(error) if error.not_found() => {
                debug!(error = format!("{error:#}"), "Retrying goal-state");
                self.json("goal-state", &ARGS).await
            }
            answer => answer,
        }
    }

    /// Reboots the machine: immediately (Juju kills the hook and runs it again), or after the hook.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] in an action.
    pub async fn juju_reboot(&self, now: bool) -> Result<(), ToolError> {
        self.call("juju-reboot", if now { &["--now"] } else { &[] })
            .await
    }
}
