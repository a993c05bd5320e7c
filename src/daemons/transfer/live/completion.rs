//! Completes a live import. Its action does that, and the backup service after an interruption.

use std::cell::Cell;

use tokio::time::sleep;
use tracing::info;

use crate::data::shut_out::{confirm, streaming_replicas};
use valkey::{
    ServerClient,
    import::{DataClient, InPlace, Move, Phase},
    limits::IMPORT_REPORT_PERIOD,
};

/// Makes the data ready for clients, and lets them in once the replicas have it. If that takes long, `show` gets the
/// percentage now and then.
pub(crate) async fn finish(
    claim: &InPlace<'_>,
    primary: &ServerClient,
    record: &Move,
    show: impl AsyncFn(u64),
) -> anyhow::Result<()> {
    let record = Move {
        phase: Phase::Completing,
        ..record.clone()
    };
    let target = DataClient::of_server(primary);
    let replicas = streaming_replicas(primary).await?;
    let (keys, done) = (target.content().await?.total(), Cell::new(0));
    let showing = async {
        loop {
            sleep(IMPORT_REPORT_PERIOD).await;
            show((done.get() * 100 / keys.max(1)).min(99)).await;
        }
    };
    tokio::select! {
        completed = claim.complete_move_counting(&record, &done) => completed?,
        () = showing => {}
    }
    confirm(&target, replicas).await?;
    claim.end_move(&record).await?;
    info!(source = %record.source, "Completed the import");
    Ok(())
}
