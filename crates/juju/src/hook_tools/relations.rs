//! Hook tools for relations and their databags.

use std::sync::PoisonError;

use super::{HookTools, ToolError};
use crate::databag::Databag;
use crate::names::UnitName;

impl HookTools {
    /// Lists the relation ids of an endpoint, for instance `valkey-peers:0`. An unknown endpoint has none.
    ///
    /// # Errors
    ///
    /// [`ToolError`] if the tool fails.
    pub async fn relation_ids(&self, endpoint: &str) -> Result<Vec<String>, ToolError> {
        if let Some(ids) = self.pinned_relation_ids(endpoint) {
            return Ok(ids);
        }
        self.json("relation-ids", &["--format=json", endpoint])
            .await
    }

    /// Makes [`HookTools::relation_ids`] answer with `ids` from now on, without a call.
    ///
    /// Juju also lists relations that have ended. A charm that has sorted them out once need not expect them anywhere else.
    pub fn pin_relation_ids(&self, endpoint: &str, ids: Vec<String>) {
        let mut pinned = self
            .inner
            .pinned
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        pinned.insert(endpoint.to_owned(), ids);
    }

    fn pinned_relation_ids(&self, endpoint: &str) -> Option<Vec<String>> {
        let pinned = self
            .inner
            .pinned
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        pinned.get(endpoint).cloned()
    }

    /// Lists the remote units that have joined a relation.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] if the relation does not exist any more.
    pub async fn relation_list(&self, relation: &str) -> Result<Vec<UnitName>, ToolError> {
        self.json("relation-list", &["--format=json", "-r", relation])
            .await
    }

    /// Returns the remote application of a relation; in a peer relation, the charm's own.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] if the relation does not exist any more.
    pub async fn relation_list_app(&self, relation: &str) -> Result<String, ToolError> {
        self.json("relation-list", &["--format=json", "-r", relation, "--app"])
            .await
    }

    /// Reads the databag of `unit` on a relation. This also works for a unit that has departed.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] if the relation does not exist any more or `unit` was never part of it.
    pub async fn relation_get(
        &self,
        relation: &str,
        unit: &UnitName,
    ) -> Result<Databag, ToolError> {
        let unit = unit.to_string();
        let found: Option<Databag> = self
            .json(
                "relation-get",
                &["--format=json", "-r", relation, "-", &unit],
            )
            .await?;
        Ok(found.unwrap_or_default())
    }

    /// Reads the databag of an application on a relation.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] if the relation does not exist any more. Also if this unit is not
    /// the leader and reads the databag of its own application, except on a peer relation.
    pub async fn relation_get_app(
        &self,
        relation: &str,
        application: &str,
    ) -> Result<Databag, ToolError> {
        let found: Option<Databag> = self
            .json(
                "relation-get",
                &["--format=json", "-r", relation, "--app", "-", application],
            )
            .await?;
        Ok(found.unwrap_or_default())
    }

    /// Writes to this unit's databag on a relation. An empty value deletes the key.
    ///
    /// Other keys stay as they are. Without changes, no tool runs.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] if the relation does not exist any more.
    pub async fn relation_set(&self, relation: &str, changes: &Databag) -> Result<(), ToolError> {
        self.write_databag(&["-r", relation, "--file", "-"], changes)
            .await
    }

    /// Writes to the databag of this unit's application on a relation. An empty value deletes the key.
    ///
    /// Other keys stay as they are. Without changes, no tool runs.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] if the relation does not exist any more, or this unit is not the leader
    /// ([`ToolError::leadership_lost`]). Juju checks the leadership again when the hook ends.
    pub async fn relation_set_app(
        &self,
        relation: &str,
        changes: &Databag,
    ) -> Result<(), ToolError> {
        self.write_databag(&["-r", relation, "--app", "--file", "-"], changes)
            .await
    }

    async fn write_databag(&self, args: &[&str], changes: &Databag) -> Result<(), ToolError> {
        const TOOL: &str = "relation-set";
        if changes.is_empty() {
            return Ok(());
        }
        // By stdin, because a value can be longer than an argument, and other users can read arguments.
        let values = serde_json::to_vec(changes).map_err(|error| ToolError::shape(TOOL, &error))?;
        self.run(TOOL, args, Some(&values)).await.map(drop)
    }
}
