//! Reports a node's health and metrics over HTTP and to systemd. The reporting runs on its own threads, so it
//! works even when the event loop is stuck.
//!
//! | file | purpose |
//! | --- | --- |
//! | `probe` | the liveness and readiness checks |
//! | `http` | the HTTP server and its routes |
//! | `metrics` | the Prometheus metrics |
//! | `page`, `page.html` | the status page for browsers, and its JSON data |
//! | `systemd` | notifications and the watchdog for systemd |

mod http;
mod metrics;
mod page;
mod probe;
mod systemd;

pub(crate) use http::Http;
pub(crate) use probe::Probe;
pub(crate) use systemd::Notifier;
