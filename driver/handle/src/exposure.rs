//! Applies [the rule for ports beyond loopback](quorate_tls::internal::exposure) to the ports of an embedded node.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use quorate_core::internal::address::names_loopback;
use quorate_core::node;
use quorate_tls::internal::exposure::{check_plain_text, explain_fleeting, is_loopback};
use quorate_tls::internal::port::hidden_by_name;

use crate::Storage;

/// The advice that a build without TLS needs first.
const WITH_FEATURE: &str =
    if cfg!(feature = "tls") { "" } else { "a build with Quorate's feature `tls` and " };

/// What a driver knows about a port.
#[derive(Debug, Clone, Copy)]
pub enum Exposure {
    /// The port exists only within this process.
    None,
    /// A port with an IP address.
    Tcp {
        /// The address that the port is bound to.
        address: SocketAddr,
        /// Whether its connections have TLS.
        has_tls: bool,
    },
    /// A transport of the user's, which is responsible for its own security.
    Unknown,
}

impl Exposure {
    /// Returns the same port with TLS around it.
    pub const fn with_tls(self) -> Self {
        match self {
            Self::Tcp { address, .. } => Self::Tcp { address, has_tls: true },
            Self::None | Self::Unknown => self,
        }
    }
}

/// What a node's settings and its storage allow its ports.
#[derive(Debug)]
pub(crate) struct Permit {
    is_insecure: bool,
    /// Why a directory of the node can lose acknowledged writes, unless the program allows that.
    risk: Option<String>,
    /// A warning that the other nodes cannot reach the port, because its name has led to a loopback address.
    hidden_port: Option<String>,
}

impl Permit {
    /// `directories` are those of the log and of a state on disk.
    pub(crate) fn new(
        is_insecure: bool,
        directories: impl Iterator<Item = PathBuf>,
        may_lose_data: bool,
    ) -> Self {
        Self {
            is_insecure,
            hidden_port: None,
            risk: directories.filter(|_| !may_lose_data).find_map(|it| risk_of(&it, cfg!(windows))),
        }
    }

    pub(crate) fn hidden_port(&self) -> Option<&str> {
        self.hidden_port.as_deref()
    }

    /// Checks the port for other nodes. Returns whether the whole cluster is on this machine.
    pub(crate) fn check_peers(
        &mut self,
        port: Exposure,
        node: &node::Config,
        storage: &Storage,
    ) -> Result<bool, String> {
        let are_peers_local = node.founders.values().all(|it| names_loopback(&it.peer));
        match port {
            Exposure::None => Ok(true),
            Exposure::Tcp { address, has_tls } => {
                let cure = format!(
                    "every node {WITH_FEATURE}the same Config::secret, or Config::tls, or Config::insecure"
                );
                check_plain_text(address, has_tls || self.is_insecure, "nodes", &cure)?;
                let members = node.founders.values().map(|it| &it.peer[..]);
                let cure = format!("Config::listen_at with 0.0.0.0:{}", address.port());
                if let Some(own) = node.founders.get(&node.raft.id)
                    && let Some(warning) = hidden_by_name(&own.peer, address, members, &cure)
                {
                    tracing::warn!("{warning}");
                    self.hidden_port = Some(warning);
                }
                self.check_disk(is_loopback(address)).map(|is_local| is_local && are_peers_local)
            }
            // A disk in memory and a transport of the user's make a simulation, such as turmoil.
            Exposure::Unknown => self.check_disk(are_peers_local || matches!(storage, Storage::Memory(_))),
        }
    }

    /// Checks a port for clients. Returns whether it is known to reach beyond this machine.
    pub(crate) fn check_door(&self, port: Exposure, takes_tokens: bool) -> Result<bool, String> {
        let Exposure::Tcp { address, has_tls } = port else { return Ok(false) };
        if address.ip() == Ipv4Addr::new(127, 0, 1, 1) {
            tracing::warn!(
                "clients are served at {address}, where no other machine can reach them; Debian gives that address to a \
                 machine's own name, so listen at 0.0.0.0:{}, or correct /etc/hosts",
                address.port()
            );
        }
        let cure = format!(
            "that port {WITH_FEATURE}a certificate by its method with_tls, or the node Config::insecure"
        );
        check_plain_text(
            address,
            has_tls || self.is_insecure || !takes_tokens,
            "clients with tokens",
            &cure,
        )?;
        self.check_disk(is_loopback(address)).map(|is_local| !is_local)
    }

    /// Fails if a port that is not local needs a disk. Otherwise returns `is_local`.
    fn check_disk(&self, is_local: bool) -> Result<bool, String> {
        match &self.risk {
            Some(risk) if !is_local => Err(risk.clone()),
            _ => Ok(is_local),
        }
    }
}

/// Returns why a node that other machines can reach refuses `directory`, if it does.
fn risk_of(directory: &Path, is_on_windows: bool) -> Option<String> {
    const WAIVER: &str = "Config::may_lose_data";
    if is_on_windows {
        return Some(format!(
            "a power loss can undo writes to {} on Windows, and other machines can reach this node: run it on Linux, or \
             give {WAIVER} if acknowledged writes may be lost",
            directory.display()
        ));
    }
    quorate_files::internal::fleeting_home(directory).map(|home| explain_fleeting(directory, home, WAIVER))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_on_windows_are_refused_only_beyond_loopback() {
        let permit = Permit { is_insecure: true, risk: risk_of("data".as_ref(), true), hidden_port: None };
        let open = |ip: [u8; 4]| {
            permit.check_door(Exposure::Tcp { address: (ip, 7301).into(), has_tls: false }, false)
        };
        assert_eq!(open([127, 0, 0, 1]), Ok(false));
        assert!(open([0; 4]).unwrap_err().contains("writes to data on Windows"));
    }
}
