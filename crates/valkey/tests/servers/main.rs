//! Tests of this crate with real servers and Sentinels on loopback addresses.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests and their helpers panic on unexpected results"
)]

mod accepted;
mod clients;
mod connection_limit;
mod hanging;
mod hostile;
mod ignored_hellos;
mod membership;
mod names;
mod replay;
mod rights;
mod snapshots;
mod stopping;
mod switchover;
mod switchover_trouble;
mod timers;
