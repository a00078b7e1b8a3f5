//! What a runtime says about the port at which it accepts streams.

use std::net::SocketAddr;

use crate::connection::Security;
use crate::exposure::Exposure;

/// Says who can reach a node or a door, which decides what [`start`](super::start) and [`serve`](super::serve) demand.
///
/// For TCP, UDP and whatever runs on them, pass the `SocketAddr` to which your socket is bound. Beyond loopback, a node then
/// needs a credential and a disk, and founds no cluster unasked. For any other network between machines, pass the
/// unspecified address, `0.0.0.0:0`. If that network encrypts and authenticates by itself, say so with
/// [`Config::insecure`](crate::Config::insecure).
#[derive(Debug, Clone)]
pub struct Port {
    /// `None` if only this machine can reach the port.
    address: Option<SocketAddr>,
    pub(super) security: Security,
}

impl Port {
    /// Returns a port that only this machine can reach, such as a Unix socket or a channel, and which so needs no credential.
    ///
    /// Unless the addresses of all its peers are on loopback, a node with files still needs a disk and a call of `found`.
    pub const fn local() -> Self {
        Self { address: None, security: Security::Plain }
    }

    /// Lets the host use TLS on all streams, and refuse those without it. Other nodes must show a certificate, and clients need
    /// none.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn with_tls(self, tls: crate::Tls) -> Self {
        Self { security: Security::Peers(tls), ..self }
    }

    pub(super) fn exposure(&self) -> Exposure {
        match self.address {
            Some(address) => Exposure::Tcp { address, has_tls: !self.security.is_plain() },
            // A sidecar or a thread of the program may carry the streams further.
            None => Exposure::Unknown,
        }
    }
}

impl From<SocketAddr> for Port {
    fn from(address: SocketAddr) -> Self {
        Self { address: Some(address), security: Security::Plain }
    }
}
