//! Reports a node's health and metrics: over HTTP, and to systemd.

mod http;
mod metrics;
mod page;
mod probe;
mod systemd;

pub(crate) use http::Http;
pub(crate) use probe::Probe;
pub(crate) use systemd::Notifier;
