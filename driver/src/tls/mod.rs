//! TLS for clients, peers and tools. The manual's page "Security" explains how to operate it.
//!
//! The settings name certificate files, from which a `Policy` is built and rebuilt whenever they change.
//! Handshakes run on their own threads. The event loop sees only finished connections, as `Stream`s that read
//! and write like plain sockets.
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
//! | `credentials` | builds the rustls configurations, and decides which certificates belong to members |
//! | `ca_chain` | checks whether one CA has signed another |
//! | `self_signed` | accepts self-signed certificates that are listed in the CA file |
//! | `reload` | watches the files, and publishes each new `Policy` |
//! | `handshakes` | the handshake threads |
//! | `refusals` | rate-limits the log lines about refused connections |
//! | `session` | adapts a rustls connection to the `Wire` trait, and explains its errors |
//! | `stream` | a socket with optional TLS |
//!
//! Only `credentials`, `ca_chain`, `self_signed` and `session` use rustls, and only they need the feature
//! `tls`.
#![cfg_attr(not(feature = "tls"), allow(dead_code))]

#[cfg(feature = "tls")]
mod ca_chain;
#[cfg(feature = "tls")]
mod credentials;
mod files;
mod handshakes;
mod refusals;
mod reload;
#[cfg(feature = "tls")]
mod self_signed;
#[cfg(feature = "tls")]
mod session;
mod settings;
mod stream;

use std::fmt::Debug;
use std::io::{self, IoSlice, Write};
use std::sync::Arc;

pub(crate) use credentials::dialler;
pub(crate) use files::Files;
pub(crate) use handshakes::{Finished, Handshakes};
pub(crate) use reload::{Loaded, TlsReloader};
pub use settings::{AuthClients, PeerTlsMode, TlsFiles, TlsMode, TlsSettings};
pub(crate) use stream::Stream;

/// Identifies one of a node's two ports: the client port or the peer port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Clients,
    Peers,
}

/// A TLS configuration that creates connections, either as a server or as a client.
pub(crate) trait Tls: Debug + Send + Sync + std::panic::RefUnwindSafe {
    /// Creates the TLS state for a new connection. As a client, it requires the server's certificate to be
    /// valid for `host`. As a server, it ignores `host`.
    fn open(&self, host: &str) -> io::Result<Box<dyn Wire>>;
}

/// The TLS state of one connection, which converts between plaintext and TLS records. TLS errors are reported
/// as [refusals](is_refusal), to distinguish them from network errors.
pub(crate) trait Wire:
    Debug + Send + Sync + std::panic::UnwindSafe + std::panic::RefUnwindSafe
{
    /// Decrypts bytes from the front of `received` into `plain`, until `received` is empty or `plain` is full.
    /// Returns the number of plaintext bytes produced.
    fn read(&mut self, received: &mut &[u8], plain: &mut [u8]) -> io::Result<usize>;

    /// Encrypts a prefix of `plain`, and queues the records for `flush`. Returns the number of bytes accepted.
    fn write(&mut self, plain: &[IoSlice<'_>]) -> io::Result<usize>;

    /// Writes all queued TLS records to `socket`.
    fn flush(&mut self, socket: &mut dyn Write) -> io::Result<()>;

    /// Queues the `close_notify` alert, which tells the other side that no more data follows.
    fn close(&mut self);

    fn is_handshaking(&self) -> bool;

    /// Returns whether the other side's `close_notify` alert has been received.
    fn has_ended(&self) -> bool;

    /// Returns whether the other side has presented a certificate, which the handshake has verified.
    fn has_certificate(&self) -> bool;
}

/// Creates an error that marks a TLS failure, as opposed to a network failure.
pub(crate) fn refusal(text: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text.into())
}

/// Returns whether `error` is a TLS failure created by [`refusal`]. Such errors are worth logging as warnings.
pub(crate) fn is_refusal(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData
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

/// The result of checking one of this node's own certificates.
#[derive(Debug, Clone)]
struct OwnCertificate {
    /// The name of the setting that gives the certificate's file.
    flag: &'static str,
    /// The Unix time in milliseconds at which the certificate expires.
    not_after: Option<u64>,
    /// The reason why other nodes or clients will reject the certificate, if there is one.
    flaw: Option<String>,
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
