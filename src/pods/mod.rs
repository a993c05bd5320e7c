//! What the charm keeps in Kubernetes, and asks of it.

pub mod disruption_budget;
pub mod name_service;
pub mod place;
pub mod rolling_update;
pub mod services;
pub(crate) mod standing;
