//! Metrics of the gateway. A unit has them while option `gateway-port` is set.

use crate::data::gateway_files::GatewayState;

use super::page::Page;

/// Returns how many more voters may fail, while electors choose the primary. A unit whose gateway does not work, or whose
/// elector cannot count, knows at least that it is missing itself.
pub(crate) fn spare_voters(state: &GatewayState, works: bool) -> Option<usize> {
    let all = state.voters.units.len();
    let available = state
        .available_voters
        .filter(|_| works)
        .unwrap_or(all.saturating_sub(1));
    (state.wants_durable && state.voters.settled)
        .then(|| available.saturating_sub(state.voters.majority()))
}

/// Returns the lines that are added to the page.
pub(crate) fn render(state: &GatewayState, works: bool) -> String {
    let mut page = Page::default();
    let up = works && state.trouble.is_none();
    page.flag(
        "valkey_gateway_up",
        "Whether the gateway listens and does not hang.",
        up,
    );
    page.flag(
        "valkey_gateway_has_primary",
        "Whether it has a primary to lead clients to, which has served within the detection time.",
        up && state.has_primary,
    );
    page.flag(
        "valkey_gateway_durable",
        "Whether writes through the gateways are durable.",
        state.holds && state.durable,
    );
    page.flag(
        "valkey_gateway_durable_expected",
        "Whether option durable-writes is on.",
        state.wants_durable,
    );
    if state.wants_durable {
        page.known(
            "valkey_gateway_term",
            "The latest term. It rises with each election.",
            state.term,
        );
        page.value(
            "valkey_gateway_voters",
            "Units that count for durable writes.",
            state.voters.units.len(),
        );
        page.known(
            "valkey_gateway_available_voters",
            "Those of them that could vote and take over now.",
            state.available_voters.filter(|_| works),
        );
    }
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
