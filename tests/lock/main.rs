//! Model checks the two locks: the rolling-ops lock in the databags and the membership lease in Valkey.
//! `fence` checks a third exclusion: that of an old and a new primary.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::panic,
    reason = "tests panic on failure"
)]
#![allow(
    clippy::struct_excessive_bools,
    clippy::trivially_copy_pass_by_ref,
    reason = "the states of a model consist of many small facts"
)]

mod bootstrap;
mod cuts;
mod fence;
mod hook;
mod injected;
mod memo;
mod model;
mod observe;
mod progress;
mod scenarios;
mod world;
