//! The simple calls of the Pebble API: one request, one answer.

use std::collections::BTreeMap;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::answers::{Change, CheckInfo, LogLine, Notice, ServiceInfo, SystemInfo};
use super::error::PebbleError;
use super::layer::{Layer, Level, go_text};
use super::transport::{Accepted, Client, convert, with_query};
use crate::limits::{PEBBLE_CALL_LIMIT, PEBBLE_WAIT_STEP};

/// An operation on services.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServicesAction {
    /// Start them, and the services that they require.
    Start,
    /// Stop them.
    Stop,
    /// Stop and start them.
    Restart,
}

impl ServicesAction {
    fn name(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Stop => "stop",
            Self::Restart => "restart",
        }
    }
}

/// Selects the changes to list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Changes {
    /// Unfinished changes.
    InProgress,
    /// Finished changes.
    Ready,
    /// All changes.
    All,
}

impl Changes {
    fn name(self) -> &'static str {
        match self {
            Self::InProgress => "in-progress",
            Self::Ready => "ready",
            Self::All => "all",
        }
    }
}

/// Selects the notices to list. An empty list means all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NoticesQuery {
    /// Types, for instance `custom`.
    pub types: Vec<String>,
    /// Keys.
    pub keys: Vec<String>,
    /// Only notices that were repeated after this time.
    pub after: Option<jiff::Timestamp>,
    /// Include the notices of all users, not only those of this one.
    pub of_all_users: bool,
    /// How long to wait for a matching notice, at most [`PEBBLE_WAIT_STEP`].
    pub wait: Duration,
}

fn names_query<'a>(path: &str, names: &'a [&'a str]) -> String {
    with_query(path, names.iter().map(|name| ("names", *name)))
}

/// Returns the id of the change that Pebble began.
fn change_id(what: &'static str, answer: Accepted) -> Result<String, PebbleError> {
    answer.change.ok_or(PebbleError::Failed {
        what,
        reason: "Pebble began no change".to_owned(),
    })
}

impl Client {
    /// Returns information about Pebble itself.
    ///
    /// # Errors
    ///
    /// [`PebbleError`] if Pebble does not answer.
    pub async fn system_info(&self) -> Result<SystemInfo, PebbleError> {
        self.get("ask Pebble for its version", "/v1/system-info")
            .await
    }

    /// Returns whether the checks of `level` and `names` are up. Without a level or names, all checks count.
    ///
    /// # Errors
    ///
    /// [`PebbleError`] if Pebble does not answer.
    pub async fn health(&self, level: Option<Level>, names: &[&str]) -> Result<bool, PebbleError> {
        const WHAT: &str = "ask for the health of a container";
        #[derive(serde::Deserialize)]
        struct Health {
            healthy: bool,
        }
        let level = level.map(|level| ("level", level.name()));
        let pairs = level
            .into_iter()
            .chain(names.iter().map(|name| ("names", *name)));
        let health: Health = self.get(WHAT, &with_query("/v1/health", pairs)).await?;
        Ok(health.healthy)
    }

    /// Adds a layer to the plan, or merges it into the layer with the same label. This starts and stops no service.
    ///
    /// # Errors
    ///
    /// [`PebbleError::Refused`] if the layer or the combined plan is invalid.
    pub async fn add_layer(&self, label: &str, layer: &Layer) -> Result<(), PebbleError> {
        self.add_to_plan(label, layer).await
    }

    /// As [`Self::add_layer`], for a layer with any sections.
    pub(super) async fn add_to_plan(
        &self,
        label: &str,
        layer: &impl serde::Serialize,
    ) -> Result<(), PebbleError> {
        const WHAT: &str = "add a layer to Pebble's plan";
        let text = serde_json::to_string(layer)
            .map_err(|source| PebbleError::Shape { what: WHAT, source })?;
        let document = json!({
            "action": "add", "combine": true, "label": label, "format": "yaml", "layer": text,
        });
        self.post(WHAT, "/v1/layers", &document).await.map(drop)
    }

    /// Returns the combined plan of all layers as YAML.
    ///
    /// # Errors
    ///
    /// [`PebbleError`] if Pebble does not answer.
    pub async fn plan(&self) -> Result<String, PebbleError> {
        self.get("read Pebble's plan", "/v1/plan?format=yaml").await
    }

    /// Lists services, sorted by name. Without names, lists all. Unknown names are ignored.
    ///
    /// # Errors
    ///
    /// [`PebbleError`] if Pebble does not answer.
    pub async fn services(&self, names: &[&str]) -> Result<Vec<ServiceInfo>, PebbleError> {
        let found: Option<Vec<ServiceInfo>> = self
            .get("list services", &names_query("/v1/services", names))
            .await?;
        Ok(found.unwrap_or_default())
    }

    /// Begins to start, stop or restart services, and returns the id of the change.
    ///
    /// # Errors
    ///
    /// [`PebbleError::Refused`] if one of the services is unknown.
    pub async fn change_services(
        &self,
        action: ServicesAction,
        names: &[&str],
    ) -> Result<String, PebbleError> {
        const WHAT: &str = "start or stop services";
        let document = json!({"action": action.name(), "services": names});
        change_id(WHAT, self.post(WHAT, "/v1/services", &document).await?)
    }

    /// Begins to apply the current plan to the running services, and returns the id of the change.
    ///
    /// # Errors
    ///
    /// [`PebbleError`] if Pebble does not answer.
    pub async fn replan(&self) -> Result<String, PebbleError> {
        const WHAT: &str = "replan services";
        let document = json!({"action": "replan", "services": []});
        change_id(WHAT, self.post(WHAT, "/v1/services", &document).await?)
    }

    /// Lists changes, only those of `service` if given.
    ///
    /// # Errors
    ///
    /// [`PebbleError`] if Pebble does not answer.
    pub async fn changes(
        &self,
        select: Changes,
        service: Option<&str>,
    ) -> Result<Vec<Change>, PebbleError> {
        let service = service.map(|name| ("for", name));
        let pairs = [("select", select.name())].into_iter().chain(service);
        let found: Option<Vec<Change>> = self
            .get("list changes", &with_query("/v1/changes", pairs))
            .await?;
        Ok(found.unwrap_or_default())
    }

    /// Returns a change.
    ///
    /// # Errors
    ///
    /// [`PebbleError::Refused`] if there is no change with this id.
    pub async fn change(&self, id: &str) -> Result<Change, PebbleError> {
        self.get("read a change", &format!("/v1/changes/{id}"))
            .await
    }

    /// Aborts a change.
    ///
    /// # Errors
    ///
    /// [`PebbleError::Refused`] if the change has already finished.
    pub async fn abort(&self, id: &str) -> Result<Change, PebbleError> {
        const WHAT: &str = "abort a change";
        let document = json!({"action": "abort"});
        let answer = self
            .post(WHAT, &format!("/v1/changes/{id}"), &document)
            .await?;
        convert(WHAT, answer.result)
    }

    /// Waits until a change has finished, successfully or not; `None` if that takes longer than `limit`.
    ///
    /// # Errors
    ///
    /// [`PebbleError::Refused`] if there is no change with this id.
    pub async fn settled(&self, id: &str, limit: Duration) -> Result<Option<Change>, PebbleError> {
        const WHAT: &str = "wait for a change";
        const NOT_YET: u16 = 504;
        let deadline = Instant::now() + limit;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            // Pebble treats a timeout of zero as no timeout.
            let step = left.clamp(Duration::from_millis(1), PEBBLE_WAIT_STEP);
            let text = go_text(step);
            let path = with_query(
                &format!("/v1/changes/{id}/wait"),
                [("timeout", text.as_str())],
            );
            match self
                .call(WHAT, Method::GET, &path, None, step + PEBBLE_CALL_LIMIT)
                .await
            {
                Ok(answer) => return convert(WHAT, answer.result).map(Some),
                Err(PebbleError::Refused {
                    status: NOT_YET, ..
                }) => {}
                Err(error) => return Err(error),
            }
            if Instant::now() >= deadline {
                return Ok(None);
            }
        }
    }

    /// Waits until a change has succeeded.
    ///
    /// # Errors
    ///
    /// [`PebbleError::Failed`] if it failed, [`PebbleError::Timeout`] if it takes longer than `limit`.
    pub async fn succeeded(&self, id: &str, limit: Duration) -> Result<Change, PebbleError> {
        const WHAT: &str = "finish a change";
        match self.settled(id, limit).await? {
            None => Err(PebbleError::Timeout { what: WHAT, limit }),
            Some(Change {
                err: Some(reason), ..
            }) => Err(PebbleError::Failed { what: WHAT, reason }),
            Some(change) => Ok(change),
        }
    }

    /// Sends a signal, given by its name (`SIGHUP`), to the processes of services.
    ///
    /// # Errors
    ///
    /// [`PebbleError::Refused`] if one of the services does not run or the signal is unknown.
    pub async fn signal(&self, signal: &str, services: &[&str]) -> Result<(), PebbleError> {
        let document = json!({"signal": signal, "services": services});
        self.post("send a signal to services", "/v1/signals", &document)
            .await
            .map(drop)
    }

    /// Lists checks. Without names, lists all.
    ///
    /// # Errors
    ///
    /// [`PebbleError`] if Pebble does not answer.
    pub async fn checks(&self, names: &[&str]) -> Result<Vec<CheckInfo>, PebbleError> {
        let found: Option<Vec<CheckInfo>> = self
            .get("list checks", &names_query("/v1/checks", names))
            .await?;
        Ok(found.unwrap_or_default())
    }

    /// Starts or stops checks, and returns those whose state changed.
    ///
    /// # Errors
    ///
    /// [`PebbleError::Refused`] if there is no check of one of these names.
    pub async fn run_checks(&self, run: bool, names: &[&str]) -> Result<Vec<String>, PebbleError> {
        const WHAT: &str = "start or stop checks";
        #[derive(serde::Deserialize)]
        struct Changed {
            changed: Option<Vec<String>>,
        }
        let action = if run { "start" } else { "stop" };
        let document = json!({"action": action, "checks": names});
        let answer = self.post(WHAT, "/v1/checks", &document).await?;
        let changed: Changed = convert(WHAT, answer.result)?;
        Ok(changed.changed.unwrap_or_default())
    }

    /// Records a custom notice, and returns its id.
    ///
    /// # Errors
    ///
    /// [`PebbleError::Refused`] if the key does not have the form `example.com/path`, or the data is too large.
    pub async fn notify(
        &self,
        key: &str,
        repeat_after: Duration,
        data: &BTreeMap<String, String>,
    ) -> Result<String, PebbleError> {
        const WHAT: &str = "record a notice";
        #[derive(serde::Deserialize)]
        struct Added {
            id: String,
        }
        let document = json!({
            "action": "add", "type": "custom", "key": key,
            "repeat-after": go_text(repeat_after), "data": data,
        });
        let answer = self.post(WHAT, "/v1/notices", &document).await?;
        let added: Added = convert(WHAT, answer.result)?;
        Ok(added.id)
    }

    /// Lists notices, the most recently repeated last. Waits for up to [`NoticesQuery::wait`] if there is none.
    ///
    /// # Errors
    ///
    /// [`PebbleError`] if Pebble does not answer.
    pub async fn notices(&self, query: &NoticesQuery) -> Result<Vec<Notice>, PebbleError> {
        const WHAT: &str = "list notices";
        let wait = query.wait.min(PEBBLE_WAIT_STEP);
        let (wait_text, after) = (go_text(wait), query.after.map(|after| after.to_string()));
        let mut pairs: Vec<(&str, &str)> = Vec::new();
        pairs.extend(query.types.iter().map(|kind| ("types", kind.as_str())));
        pairs.extend(query.keys.iter().map(|key| ("keys", key.as_str())));
        pairs.extend(after.as_deref().map(|after| ("after", after)));
        pairs.extend(query.of_all_users.then_some(("users", "all")));
        pairs.extend((!wait.is_zero()).then_some(("timeout", wait_text.as_str())));
        let path = with_query("/v1/notices", pairs);
        let answer = self
            .call(WHAT, Method::GET, &path, None, wait + PEBBLE_CALL_LIMIT)
            .await?;
        let found: Option<Vec<Notice>> = convert(WHAT, answer.result)?;
        Ok(found.unwrap_or_default())
    }

    /// Returns a notice.
    ///
    /// # Errors
    ///
    /// [`PebbleError::Refused`] if there is no notice with this id.
    pub async fn notice(&self, id: &str) -> Result<Notice, PebbleError> {
        self.get("read a notice", &format!("/v1/notices/{id}"))
            .await
    }

    /// Returns the last lines of a service's log, oldest first.
    ///
    /// # Errors
    ///
    /// [`PebbleError`] if Pebble does not answer.
    pub async fn logs(&self, service: &str, lines: u32) -> Result<Vec<LogLine>, PebbleError> {
        const WHAT: &str = "read the log of a service";
        let lines = lines.to_string();
        let path = with_query("/v1/logs", [("services", service), ("n", &lines)]);
        let request = self.request(WHAT, Method::GET, &path)?;
        let bytes = self.exchange(WHAT, request, PEBBLE_CALL_LIMIT).await?;
        // An error comes as a single JSON document of another form than a log line.
        if let Ok(Value::Object(document)) = serde_json::from_slice::<Value>(&bytes)
            && document.contains_key("type")
        {
            super::transport::open_envelope(WHAT, &bytes)?;
        }
        String::from_utf8_lossy(&bytes)
            .lines()
            .map(|line| {
                serde_json::from_str(line)
                    .map_err(|source| PebbleError::Shape { what: WHAT, source })
            })
            .collect()
    }
}
