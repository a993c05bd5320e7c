//! Ends a script that would otherwise get a healthy primary replaced.
//!
//! The server reports a script some seconds before Sentinel considers it down. Sentinel would end the script too, but
//! only together with a failover. A script that has written cannot be ended.

use tokio::time::sleep;
use tracing::{debug, warn};

use crate::unit::limits::FROZEN_PERIOD;
use valkey::Role;

use super::local_server::{Heard, News};

/// Listens to the news from the local server for as long as this future is polled.
pub(super) async fn guard(mut news: News) {
    // The last answer, if it came from a primary that other units could replace.
    let mut replaceable = None;
    loop {
        match news.next().await {
            Heard::Answer(answer) => {
                replaceable =
                    Some(answer).filter(|it| it.info.role == Role::Primary && it.fence > 0);
            }
            Heard::Busy(_) => {
                let Some(answer) = &replaceable else { continue };
                match answer.client.kill_script().await {
                    Ok(()) => warn!("Ended a script that had not written, to prevent a failover"),
                    Err(error) => debug!(error = %error, "Cannot end a script"),
                }
                sleep(FROZEN_PERIOD).await;
            }
            Heard::Silence(_) => {}
            Heard::Ended => replaceable = None,
        }
    }
}
