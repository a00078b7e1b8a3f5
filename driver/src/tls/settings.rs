//! The settings of TLS, and which of them fit together.

use std::net::SocketAddr;
use std::path::PathBuf;

use super::Side;
use crate::flags::{Choice, Usage};

/// The TLS of a server. By default there is none. All of it can change while the server runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsSettings {
    /// For the client port: certificate and key, and the CA if clients show certificates.
    pub clients: TlsFiles,
    /// Whether clients need a certificate. By default they do if there is a CA for them.
    pub auth_clients: Option<AuthClients>,
    /// What the client port accepts. By default only TLS, if there is a certificate.
    pub mode: Option<TlsMode>,
    /// For connections between nodes: all three files, or none. The certificate needs the usages
    /// `serverAuth` and `clientAuth`, and must be valid for the host of this node's peer address.
    pub peers: TlsFiles,
    /// What nodes speak to each other. By default only TLS, if there is a certificate.
    pub peer_mode: Option<PeerTlsMode>,
    /// A node that connects needs a certificate for one of these names, in which `*.` stands for one
    /// label. If there are none, every certificate of the peer CA is a member's.
    pub peer_names: Vec<String>,
}

/// The PEM files of one side of a connection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// Its own certificate, followed by intermediate ones.
    pub certificate: Option<PathBuf>,
    /// The private key of that certificate, not encrypted.
    pub key: Option<PathBuf>,
    /// The CAs whose certificates the other side may show.
    pub ca: Option<PathBuf>,
}

/// Whether clients need a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum AuthClients {
    /// A handshake without one fails.
    Yes,
    /// One that is shown must be valid.
    Optional,
    /// None is asked for.
    No,
}

/// What the client port accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TlsMode {
    /// TLS and plain text.
    Accept,
    /// TLS only.
    Require,
}

/// What nodes speak to each other. A running cluster takes each step on all nodes before the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerTlsMode {
    /// Accept both, and dial in plain text.
    Accept,
    /// Accept both, and dial with TLS.
    Dial,
    /// TLS only.
    Require,
}

impl Choice for AuthClients {
    const WORDS: &[(&str, Self)] = &[("yes", Self::Yes), ("optional", Self::Optional), ("no", Self::No)];
}

impl Choice for TlsMode {
    const WORDS: &[(&str, Self)] = &[("accept", Self::Accept), ("require", Self::Require)];
}

impl Choice for PeerTlsMode {
    const WORDS: &[(&str, Self)] =
        &[("accept", Self::Accept), ("dial", Self::Dial), ("require", Self::Require)];
}

impl TlsSettings {
    /// Checks that other machines reach `address`, which `flag` names, only with TLS or by consent.
    pub(crate) fn check_exposure(
        &self,
        insecure: bool,
        flag: &str,
        address: SocketAddr,
        side: Side,
    ) -> Result<(), Usage> {
        if insecure || address.ip().is_loopback() || self.requires(side) {
            return Ok(());
        }
        let (who, cure) = match side {
            Side::Clients if self.mode().is_some() => ("clients", "--tls-mode require"),
            Side::Clients => ("clients", "--tls-cert-file and --tls-key-file"),
            Side::Peers if self.peer_mode().is_some() => ("nodes", "--peer-tls-mode require"),
            Side::Peers => ("nodes", "--peer-tls-cert-file, --peer-tls-key-file and --peer-tls-ca-file"),
        };
        let what = format!(
            "{address} can be reached from other machines, and {who} may speak plain text there: give {cure}, \
             or --insecure if you trust the network"
        );
        Err(Usage::flag(flag, what))
    }

    /// The mode of the client port that is in force; `None` without TLS.
    pub(crate) fn mode(&self) -> Option<TlsMode> {
        self.clients.certificate.as_ref().map(|_| self.mode.unwrap_or(TlsMode::Require))
    }

    /// The same for peers.
    pub(crate) fn peer_mode(&self) -> Option<PeerTlsMode> {
        self.peers.certificate.as_ref().map(|_| self.peer_mode.unwrap_or(PeerTlsMode::Require))
    }

    pub(crate) fn auth_clients(&self) -> AuthClients {
        self.auth_clients.unwrap_or(if self.clients.ca.is_some() {
            AuthClients::Yes
        } else {
            AuthClients::No
        })
    }

    /// Whether plain text is refused on that side.
    pub(crate) fn requires(&self, side: Side) -> bool {
        match side {
            Side::Clients => self.mode() == Some(TlsMode::Require),
            Side::Peers => self.peer_mode() == Some(PeerTlsMode::Require),
        }
    }

    /// Checks that no setting lacks another one. It would be without effect, and nobody would notice.
    pub(crate) fn check(&self) -> Result<(), Usage> {
        let certificate = ("tls-cert-file", self.clients.certificate.is_some());
        let ca = ("tls-ca-cert-file", self.clients.ca.is_some());
        let peer_certificate = ("peer-tls-cert-file", self.peers.certificate.is_some());
        let peer_ca = ("peer-tls-ca-file", self.peers.ca.is_some());
        for ((flag, is_given), (needed, is_there)) in [
            (ca, certificate),
            (("tls-mode", self.mode.is_some()), certificate),
            (("tls-auth-clients", self.auth_clients() != AuthClients::No), ca),
            (peer_certificate, peer_ca),
            (peer_ca, peer_certificate),
            (("peer-tls-mode", self.peer_mode.is_some()), peer_certificate),
            (("peer-tls-names", !self.peer_names.is_empty()), peer_certificate),
        ] {
            if is_given && !is_there {
                return Err(Usage::flag(flag, format_args!("needs --{needed}, too")));
            }
        }
        Ok(())
    }
}
