//! Pins what people, scripts and other charms rely on: options, actions, results, JSON fields, relation data, metrics,
//! commands, flags and the libraries' paths.
//!
//! The tests compare what they find with the files in `lists/`. What a release has offered stays, so an entry that is
//! gone or changed is a fault: keep the old name as an alias. A new entry fails too, until it is in its list:
//!
//! ```text
//! INTERFACE_ADD=1 cargo test --test interface
//! ```
//!
//! That adds entries and never removes one.
//!
//! | module | needs |
//! |---|---|
//! | `declared` | nothing |
//! | `running` | valkey-server |
//! | `backups` | valkey-server and `scripts/stores` |

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests panic on failure"
)]

mod backups;
mod declared;
mod list;
mod running;
