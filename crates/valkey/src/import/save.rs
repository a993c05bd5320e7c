//! Saves a snapshot that certainly has everything that the server has now.

use std::time::Duration;

use redis::cmd;
use tokio::time::{Instant, sleep};

use super::{DataClient, ImportError};
use crate::fields::Fields;
use crate::limits::IMPORT_RETRY;

impl DataClient {
    /// Saves a snapshot in the background, and waits for it.
    ///
    /// # Errors
    ///
    /// [`ImportError::Access`] if it fails or takes longer than `limit`, and [`ImportError::Target`].
    pub async fn save(&self, limit: Duration) -> Result<(), ImportError> {
        let (begun, mut saves_before) = (Instant::now(), None);
        while begun.elapsed() < limit {
            let text = self.info().await?;
            let fields = Fields::of_lines(&text);
            let saves = fields.get("rdb_saves").map(str::to_owned);
            // One that is running may have begun too early, or only goes to a replica.
            let is_new = *saves_before.get_or_insert_with(|| saves.clone()) != saves;
            let is_idle = fields.get("rdb_bgsave_in_progress") == Some("0");
            if is_idle && is_new {
                return match fields.get("rdb_last_bgsave_status") {
                    Some("ok") => Ok(()),
                    _ => Err(ImportError::Access(
                        "cannot save the data; see the server's log and the free space".to_owned(),
                    )),
                };
            }
            if is_idle {
                // During a rewrite of the log, the server only notes the request.
                let request = cmd("BGSAVE").arg("SCHEDULE").to_owned();
                match self.connection.ask("BGSAVE", &request).await {
                    Err(error) if error.refusal().is_some_and(|it| it.contains("in progress")) => {}
                    other => _ = other?,
                }
            }
            sleep(IMPORT_RETRY).await;
        }
        Err(ImportError::Access(
            "the data was not saved in time".to_owned(),
        ))
    }
}
