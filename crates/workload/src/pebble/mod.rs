//! Runs server and Sentinel through Pebble, in another container of the same pod.
//!
//! [`PebbleWorkload`] is the backend. [`Client`] talks to any Pebble over its
//! socket: services, changes, checks, notices, files and commands.

mod answers;
mod backend;
mod client;
mod error;
mod exec;
mod files;
mod grace;
mod layer;
mod log_targets;
mod plan;
mod readiness;
mod transport;
mod words;

pub use answers::{
    Change, CheckInfo, Current, FileInfo, LogLine, Notice, ServiceInfo, SystemInfo, Task,
};
pub use backend::{CONTAINER, IMAGE_USER, PebbleWorkload};
pub use client::{Changes, NoticesQuery, ServicesAction};
pub use error::PebbleError;
pub use exec::{Exec, ExecOutput};
pub use files::NewFile;
pub use layer::{CheckSpec, Layer, Level, OnExit, Override, Probe, ServiceSpec, Startup};
pub use transport::Client;
