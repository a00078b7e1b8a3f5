//! TLS for clients, peers and tools. The manual's page "Security" explains how to operate it.
//!
//! The settings name certificate files, from which a `Policy` is built and rebuilt whenever they change.
//! Handshakes run on their own threads. The event loop sees only finished connections, as `Stream`s that read
//! and write like plain sockets.
//!
//! One port serves both TLS and plain text, so the addresses in the membership and in `MOVED` stay valid
//! while a cluster changes over. Kernel TLS is not used, because it needs a module that containers rarely
//! have.
//!
//! ```text
//! settings ─► files ─► credentials ─► Policy ─► handshakes ─► Stream ─► event loop
//!     ▲         ▲       (rustls)                (a thread)    (a socket, and a Wire)
//!     └ reload ─┘
//! ```
//!
//! | file | purpose |
//! | --- | --- |
//! | `settings` | the public TLS settings, and their validation |
//! | `files` | reads the PEM files |
//! | `credentials` | chooses the TLS configuration of each port |
//! | `reload` | watches the files, and publishes each new `Policy` |
//! | `handshakes` | the handshake threads |
//! | `refusals` | rate-limits the log lines about refused connections |
//!
//! The crate `quorate-tls` checks the certificates and has the streams. Only `credentials` needs the feature
//! `tls`.
#![cfg_attr(not(feature = "tls"), allow(dead_code))]

#[cfg(feature = "tls")]
mod credentials;
mod files;
mod handshakes;
mod refusals;
mod reload;
mod settings;
#[cfg(all(test, feature = "tls"))]
mod tests;

use std::sync::Arc;

pub(crate) use credentials::dialler;
pub(crate) use files::Files;
pub(crate) use handshakes::{Finished, Handshakes};
use quorate_tls::internal::own::OwnCertificate;
pub(crate) use quorate_tls::internal::refusals::{is_refusal, refusal};
pub(crate) use quorate_tls::internal::wire::Tls;
pub(crate) use reload::{Loaded, TlsReloader};
pub use settings::{AuthClients, PeerTlsMode, TlsFiles, TlsMode, TlsSettings};

/// A socket with optional TLS.
pub(crate) type Stream<S = mio::net::TcpStream> = quorate_tls::internal::stream::Stream<S>;

/// Identifies one of a node's two ports: the client port or the peer port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Clients,
    Peers,
}

/// The TLS configuration of one of a node's two ports. The default is plaintext only.
#[derive(Debug, Clone, Default)]
pub(crate) struct Port {
    /// The configuration for incoming connections. `None` if the port does not offer TLS.
    pub(crate) accept: Option<Arc<dyn Tls>>,
    /// The configuration for outgoing connections to the corresponding port of other nodes.
    pub(crate) dial: Option<Arc<dyn Tls>>,
    /// The configuration for the HTTP server, which does not ask for client certificates.
    for_probes: Option<Arc<dyn Tls>>,
    /// Whether plaintext connections are refused.
    pub(crate) requires_tls: bool,
    /// The expiry time and validity of this node's certificate for the port.
    certificate: Option<OwnCertificate>,
    /// A warning about the port's CAs, if their configuration may be unsafe.
    warning: Option<String>,
}

/// The complete TLS configuration that the event loop uses. A reload replaces the whole policy at once.
#[derive(Debug, Clone, Default)]
pub(crate) struct Policy {
    pub(crate) clients: Port,
    pub(crate) peers: Port,
    /// Whether clients on other machines need a certificate as long as the default user has no password.
    pub(crate) is_protected: bool,
    pub(crate) settings: TlsSettings,
}

#[cfg(not(feature = "tls"))]
mod credentials {
    use super::{Arc, Files, Port, Tls, TlsSettings};
    use crate::flags::Usage;

    fn absent() -> Usage {
        Usage("this program has no TLS: build it with the feature 'tls' of quorate-driver".into())
    }

    pub(crate) fn dialler(_: &Files) -> Result<Arc<dyn Tls>, Usage> {
        Err(absent())
    }

    pub(super) fn ports(tls: &TlsSettings, _: &[Files; 2], _: Option<&str>) -> Result<[Port; 2], Usage> {
        if *tls == TlsSettings::default() { Ok(Default::default()) } else { Err(absent()) }
    }
}
