//! TLS for clients, peers and tools. The manual's page "Security" explains how to operate it.
//!
//! ```text
//! settings ─► files ─► credentials ─► Policy ─► handshakes ─► Stream ─► event loop
//!     ▲         ▲       (rustls)                (a thread)    (a socket, and a Wire)
//!     └ reload ─┘
//! ```
//!
//! Only `credentials`, `ca_chain` and `session` know rustls, and only they need the feature `tls`.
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

/// One of the two ports of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Clients,
    Peers,
}

/// Begins one side of TLS connections.
pub(crate) trait Tls: Debug + Send + Sync + std::panic::RefUnwindSafe {
    /// A new connection. The certificate of a server must be valid for `host`; a server ignores it.
    fn open(&self, host: &str) -> io::Result<Box<dyn Wire>>;
}

/// The TLS of one connection: bytes to bytes. Its own errors are [refusals](is_refusal).
pub(crate) trait Wire:
    Debug + Send + Sync + std::panic::UnwindSafe + std::panic::RefUnwindSafe
{
    /// Decrypts from the front of `received` until that is empty or `plain` is full. Returns the number of
    /// bytes in `plain`.
    fn read(&mut self, received: &mut &[u8], plain: &mut [u8]) -> io::Result<usize>;

    /// Encrypts the beginning of `plain`. Returns how many bytes it accepted.
    fn write(&mut self, plain: &[IoSlice<'_>]) -> io::Result<usize>;

    /// Writes all records that wait.
    fn flush(&mut self, socket: &mut dyn Write) -> io::Result<()>;

    /// Queues the notice that nothing more is written.
    fn close(&mut self);

    fn is_handshaking(&self) -> bool;

    /// Whether the other side's notice of the end was read.
    fn has_ended(&self) -> bool;

    /// Whether the other side showed a certificate, which was verified.
    fn has_certificate(&self) -> bool;
}

/// An error of TLS, as opposed to one of the network.
pub(crate) fn refusal(text: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text.into())
}

/// Whether `error` is a [`refusal`], which is worth a warning.
pub(crate) fn is_refusal(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData
}

/// What a node speaks at one of its two ports. By default, plain text.
#[derive(Debug, Clone, Default)]
pub(crate) struct Port {
    /// For connections that it accepts.
    pub(crate) accept: Option<Arc<dyn Tls>>,
    /// For connections that it opens to the same port of other nodes.
    pub(crate) dial: Option<Arc<dyn Tls>>,
    /// For HTTP, where no certificate is asked for.
    for_probes: Option<Arc<dyn Tls>>,
    /// Whether plain text is refused.
    pub(crate) requires_tls: bool,
    /// This node's certificate there.
    certificate: Option<OwnCertificate>,
    /// What may be unsafe about its CAs.
    warning: Option<String>,
}

/// What a node knows about a certificate of its own.
#[derive(Debug, Clone)]
struct OwnCertificate {
    /// The setting that names its file.
    flag: &'static str,
    /// When it expires, in milliseconds of Unix time.
    not_after: Option<u64>,
    /// Why others will refuse it.
    flaw: Option<String>,
}

/// All that the event loop needs to know of TLS. A reload replaces it as a whole.
#[derive(Debug, Clone, Default)]
pub(crate) struct Policy {
    pub(crate) clients: Port,
    pub(crate) peers: Port,
    /// Whether clients of other machines need a certificate while the default user needs no password.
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
