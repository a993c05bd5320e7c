//! Metrics of a live import. Only the primary has them, and only meanwhile.

use crate::data::import_files::ImportState;

use super::page::Page;

/// Returns the lines that are added to the page.
pub(crate) fn render(state: &ImportState) -> String {
    let mut page = Page::default();
    page.flag(
        "valkey_import_failing",
        "Whether the import does not advance.",
        state.trouble.is_some(),
    );
    page.known(
        "valkey_import_source_keys",
        "Keys that the source had when the import connected.",
        state.source_keys,
    );
    page.known(
        "valkey_import_copied_keys",
        "Keys so far, during the copy.",
        state.copied_keys,
    );
    page.known(
        "valkey_import_lag_bytes",
        "Size of the source's writes that are not applied yet.",
        state.lag_bytes,
    );
    page.known(
        "valkey_import_lag_seconds",
        "Age of the oldest of them.",
        state.lag_s,
    );
    page.into_text()
}
