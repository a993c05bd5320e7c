//! Metrics of the gateway. A unit has them while option `gateway-port` is set.

use crate::data::gateway_files::GatewayState;

use super::page::Page;

/// Returns the lines that are added to the page.
pub(crate) fn render(state: &GatewayState, runs: bool) -> String {
    let mut page = Page::default();
    let up = runs && state.trouble.is_none();
    page.flag(
        "valkey_gateway_up",
        "Whether the gateway runs and listens.",
        up,
    );
    page.flag(
        "valkey_gateway_has_primary",
        "Whether it has a primary to lead clients to.",
        up && state.has_primary,
    );
    page.flag(
        "valkey_gateway_durable",
        "Whether the promise of durable writes holds.",
        state.holds && state.durable,
    );
    let counted = &state.counters;
    for (name, help, value) in [
        (
            "valkey_gateway_connections",
            "Open connections of clients.",
            counted.connections,
        ),
        (
            "valkey_gateway_waiting_connections",
            "Those of them that wait for a primary.",
            counted.waiting,
        ),
        (
            "valkey_gateway_connections_total",
            "Connections of clients so far.",
            counted.accepted,
        ),
        (
            "valkey_gateway_refused_connections_total",
            "Connections that were over the limit, or reached no primary.",
            counted.refused,
        ),
        (
            "valkey_gateway_cut_connections_total",
            "Connections that it closed because it lost its primary.",
            counted.cut,
        ),
        (
            "valkey_gateway_received_bytes_total",
            "Bytes from clients.",
            counted.received_bytes,
        ),
        (
            "valkey_gateway_replied_bytes_total",
            "Bytes from primaries.",
            counted.replied_bytes,
        ),
        (
            "valkey_gateway_buffered_bytes",
            "Bytes that wait for a majority or for their receiver.",
            counted.buffered_bytes,
        ),
        (
            "valkey_gateway_barriers_total",
            "How often it has waited for a majority.",
            counted.barriers,
        ),
    ] {
        page.value(name, help, value);
    }
    let waited = std::time::Duration::from_micros(counted.barrier_us);
    page.value(
        "valkey_gateway_barrier_seconds_total",
        "How long that has taken.",
        waited.as_secs_f64(),
    );
    page.into_text()
}
