//! Hook tools for storage, the unit's state in the controller, and resources.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::model::StorageInfo;
use super::{HookTools, ToolError};

impl HookTools {
    /// Lists the ids of attached storage instances, only those of the storage `name` if given.
    ///
    /// # Errors
    ///
    /// [`ToolError`] if the tool fails.
    pub async fn storage_list(&self, name: Option<&str>) -> Result<Vec<String>, ToolError> {
        let mut args = vec!["--format=json"];
        args.extend(name);
        let found: Option<Vec<String>> = self.json("storage-list", &args).await?;
        Ok(found.unwrap_or_default())
    }

    /// Returns the mount point or device of a storage instance such as `data/0`.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] if the instance does not exist.
    pub async fn storage_get(&self, id: &str) -> Result<StorageInfo, ToolError> {
        self.json("storage-get", &["--format=json", "-s", id]).await
    }

    /// Returns the state that this unit stores in the controller.
    ///
    /// # Errors
    ///
    /// [`ToolError`] if the tool fails.
    pub async fn state_get(&self) -> Result<BTreeMap<String, String>, ToolError> {
        let found: Option<BTreeMap<String, String>> =
            self.json("state-get", &["--format=json"]).await?;
        Ok(found.unwrap_or_default())
    }

    /// Stores values in the controller. A value has at most 64 KiB. Takes effect when the hook succeeds.
    ///
    /// Other keys stay as they are. Without values, no tool runs.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] for a key or value that is too long.
    pub async fn state_set(&self, values: &BTreeMap<String, String>) -> Result<(), ToolError> {
        const TOOL: &str = "state-set";
        if values.is_empty() {
            return Ok(());
        }
        let values = serde_json::to_vec(values).map_err(|error| ToolError::shape(TOOL, &error))?;
        self.run(TOOL, &["--file", "-"], Some(&values))
            .await
            .map(drop)
    }

    /// Deletes a value from the controller. A missing key is not an error. Takes effect when the hook succeeds.
    ///
    /// # Errors
    ///
    /// [`ToolError`] if the tool fails.
    pub async fn state_delete(&self, key: &str) -> Result<(), ToolError> {
        self.call("state-delete", &["--", key]).await
    }

    /// Returns the path of a resource's file. Juju downloads the file first, if necessary.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] if the resource does not exist or cannot be downloaded.
    pub async fn resource_get(&self, name: &str) -> Result<PathBuf, ToolError> {
        self.text("resource-get", &[name]).await.map(PathBuf::from)
    }
}
