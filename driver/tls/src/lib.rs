//! The TLS that Quorate's server, `quorate-mio` and `quorate-tokio` share. Nothing here is part of the public
//! interface: use the feature `tls` of one of those crates.
//!
//! PEM files become rustls configurations, which open a `Wire` for each connection. A `Stream` joins a wire to
//! any socket. The wire is a trait, so that code with sockets is the same with and without the feature `rustls`.
//!
//! | file | purpose | needs rustls |
//! | --- | --- | --- |
//! | `pem` | reads the PEM files | no |
//! | `wire` | the traits that hide rustls | no |
//! | `stream` | a socket with optional TLS | no |
//! | `refusals` | marks the errors of TLS, and limits the log lines about them | no |
//! | `port` | opens a TCP port | no |
//! | `exposure` | what a port beyond loopback needs | no |
//! | `own` | what a node knows about its own certificate | no |
//! | `credentials` | checks certificates and keys, and builds the rustls configurations | yes |
//! | `secret` | builds the rustls configurations from a shared secret | yes |
//! | `members` | decides which certificates belong to members | yes |
//! | `ca_chain` | checks whether one CA has signed another | yes |
//! | `self_signed` | accepts self-signed certificates that are listed in the CA file | yes |
//! | `session` | adapts a rustls connection to `Wire`, and explains its errors | yes |
#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod internal;

#[cfg(feature = "rustls")]
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod ca_chain;
#[cfg(feature = "rustls")]
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod credentials;
mod exposure;
#[cfg(feature = "rustls")]
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod members;
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod own;
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod pem;
mod port;
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod refusals;
#[cfg(feature = "rustls")]
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod secret;
#[cfg(feature = "rustls")]
mod self_signed;
#[cfg(feature = "rustls")]
mod session;
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod stream;
#[allow(missing_docs, reason = "only `internal` exports this module")]
mod wire;

/// The cryptography provider: aws-lc, whose handshakes take a quarter of the time of ring's. It is passed to
/// rustls explicitly, because the user's program may have another default provider, or none.
#[cfg(feature = "rustls")]
static PROVIDER: std::sync::LazyLock<std::sync::Arc<rustls::crypto::CryptoProvider>> =
    std::sync::LazyLock::new(|| rustls::crypto::aws_lc_rs::default_provider().into());
