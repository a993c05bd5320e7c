//! Keeps the data that an import replaces on the primary's storage.

use crate::daemons::transfer::preserve;
use valkey::import::Import;
use workload::Workload;

/// Saves the data that the copy has replaced, and deletes it from the server. Returns where it is preserved.
pub(super) async fn preserve_replaced<Source>(
    workload: &Workload,
    import: &Import<'_, Source>,
) -> anyhow::Result<Option<String>> {
    let replaced = import.replaced().await?;
    let kept = if replaced.is_empty() {
        None
    } else {
        let path = preserve::before_import(workload, import.target()).await?;
        let moved = replaced
            .iter()
            .map(|(was, is)| format!("{was} as database {is}"));
        let moved = moved.collect::<Vec<_>>().join(", ");
        Some(format!("{path} (database {moved})"))
    };
    import.forget_replaced().await?;
    Ok(kept)
}
