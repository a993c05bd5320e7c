//! Checks the electors of durable writes. All three parts run the planner's own code in the same small world.
//!
//! With `DURABLE_MODEL=large`, the model checker gets bounds that take minutes in an optimised build:
//! `scripts/test durable`.

#![allow(clippy::panic, clippy::unwrap_used, reason = "tests panic on failure")]

mod every_order;
mod random_orders;
mod transcripts;
mod world;
