//! Tests of Juju's behaviour with a small shell charm, `tests/charms/shell`.
//!
//! Each module covers one part of what charms may rely on.

// A test fails by a panic.
#![allow(clippy::unwrap_used, clippy::panic)]

mod actions;
mod command_line;
mod databags;
mod driver;
mod engine;
mod failures;
mod forced;
mod lifecycle;
mod local;
mod models;
mod other_models;
mod secrets;
mod spaces;
mod subordinates;
mod teardown;
mod terminal;
