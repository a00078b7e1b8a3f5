//! The public TLS settings, and the checks that they are consistent with each other.

use std::net::SocketAddr;
use std::path::PathBuf;

use super::Side;
use crate::flags::{Choice, Usage};

/// The TLS settings of a server. TLS is off by default. All settings can be changed while the server is
/// running.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsSettings {
    /// The files for the client port: the server's certificate and key, and the CA if clients present
    /// certificates.
    pub clients: TlsFiles,
    /// Whether clients must present a certificate. By default they must if `clients.ca` is set.
    pub auth_clients: Option<AuthClients>,
    /// Whether the client port also accepts plaintext. By default it accepts only TLS if a certificate is
    /// configured.
    pub mode: Option<TlsMode>,
    /// The files for connections between nodes. Set all three or none. The certificate needs the extended key
    /// usages `serverAuth` and `clientAuth`, and must be valid for the host in this node's peer address.
    pub peers: TlsFiles,
    /// Whether connections between nodes may also use plaintext. By default they use only TLS if a certificate
    /// is configured.
    pub peer_mode: Option<PeerTlsMode>,
    /// The names that identify members: a connecting node's certificate must be valid for one of them. `*.`
    /// matches exactly one label. If the list is empty, any certificate from the peer CA is accepted.
    pub peer_names: Vec<String>,
}

/// The paths of the PEM files for one end of a TLS connection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// This end's own certificate, followed by any intermediate certificates.
    pub certificate: Option<PathBuf>,
    /// The unencrypted private key for `certificate`.
    pub key: Option<PathBuf>,
    /// The CA certificates against which the other end's certificate is verified.
    pub ca: Option<PathBuf>,
}

/// Whether clients must present a TLS certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum AuthClients {
    /// Clients must present a valid certificate, or the handshake fails.
    Yes,
    /// Clients may connect without a certificate, but a certificate that they present must be valid.
    Optional,
    /// Clients are not asked for a certificate.
    No,
}

/// Whether the client port accepts plaintext connections as well as TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TlsMode {
    /// Accept both TLS and plaintext connections.
    Accept,
    /// Accept only TLS connections.
    Require,
}

/// Whether connections between nodes use TLS or plaintext. To enable TLS on a running cluster, go through the
/// modes in order, and apply each mode on all nodes before the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerTlsMode {
    /// Accept both TLS and plaintext connections, and open outgoing connections in plaintext.
    Accept,
    /// Accept both TLS and plaintext connections, and open outgoing connections with TLS.
    Dial,
    /// Use only TLS, for both incoming and outgoing connections.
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
    /// Fails if `address` is reachable from other machines and accepts plaintext, unless `insecure` is set.
    /// `flag` is the setting to name in the error.
    pub(crate) fn check_exposure(
        &self,
        insecure: bool,
        flag: &str,
        address: SocketAddr,
        side: Side,
    ) -> Result<(), Usage> {
        let (who, cure) = match side {
            Side::Clients if self.mode().is_some() => ("clients", "--tls-mode require"),
            Side::Clients => ("clients", "--tls-cert-file and --tls-key-file"),
            Side::Peers if self.peer_mode().is_some() => ("nodes", "--peer-tls-mode require"),
            Side::Peers => ("nodes", "--peer-tls-cert-file, --peer-tls-key-file and --peer-tls-ca-file"),
        };
        let (is_allowed, cure) = (insecure || self.requires(side), format!("{cure}, or --insecure"));
        quorate_tls::internal::exposure::check_plain_text(address, is_allowed, who, &cure)
            .map_err(|what| Usage::flag(flag, what))
    }

    /// Returns the effective mode of the client port, or `None` if the port has no certificate.
    pub(crate) fn mode(&self) -> Option<TlsMode> {
        self.clients.certificate.as_ref().map(|_| self.mode.unwrap_or(TlsMode::Require))
    }

    /// Returns the effective mode of the peer port, or `None` if the port has no certificate.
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

    /// Returns whether the port for `side` refuses plaintext connections.
    pub(crate) fn requires(&self, side: Side) -> bool {
        match side {
            Side::Clients => self.mode() == Some(TlsMode::Require),
            Side::Peers => self.peer_mode() == Some(PeerTlsMode::Require),
        }
    }

    /// Checks that every TLS setting has the other settings that it depends on. Otherwise the setting would
    /// silently have no effect.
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
