//! Hook tools for actions: parameters, progress and results.

use serde_json::{Map, Value};

use super::{HookTools, ToolError, message};

impl HookTools {
    /// Returns the parameters of the running action, including defaults.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] outside of an action.
    pub async fn action_get(&self) -> Result<Map<String, Value>, ToolError> {
        let found: Option<Map<String, Value>> = self.json("action-get", &["--format=json"]).await?;
        Ok(found.unwrap_or_default())
    }

    /// Adds results to the running action. Dots in a key create nested maps.
    ///
    /// Keys consist of lower-case letters, digits and hyphens. Without results, no tool runs.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] for an invalid key or outside of an action,
    /// [`ToolError::ArgumentTooLong`] for a result that is too large.
    pub async fn action_set(&self, results: &[(&str, &str)]) -> Result<(), ToolError> {
        if results.is_empty() {
            return Ok(());
        }
        let pairs: Vec<String> = results
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        let mut args = vec!["--"];
        args.extend(pairs.iter().map(String::as_str));
        self.call("action-set", &args).await
    }

    /// Marks the running action as failed.
    ///
    /// The process continues, and Juju still commits its changes if it exits with status 0.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] outside of an action.
    pub async fn action_fail(&self, message: &str) -> Result<(), ToolError> {
        self.call("action-fail", &["--", &self::message(message)])
            .await
    }

    /// Shows a progress message to the user who runs the action. Takes effect immediately.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] outside of an action.
    pub async fn action_log(&self, message: &str) -> Result<(), ToolError> {
        self.call("action-log", &["--", &self::message(message)])
            .await
    }
}
