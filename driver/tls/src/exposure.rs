//! The rule that a port beyond loopback means production, which the server and both drivers follow.
//!
//! A node whose ports are all on loopback is a test or a demo, and needs nothing. Any other node needs a credential and a
//! disk, and founds a cluster only when it is asked to. A proxy in front of a loopback port escapes this rule.

use std::net::SocketAddr;
use std::path::Path;

/// Returns whether only this machine can reach a port that is bound to `address`.
pub fn is_loopback(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

/// Fails if other machines can reach `address`, unless the port `is_allowed`: it has TLS, or the user has waived that.
/// `who` connects there, and `cure` names the settings.
pub fn check_plain_text(address: SocketAddr, is_allowed: bool, who: &str, cure: &str) -> Result<(), String> {
    if is_allowed || is_loopback(address) {
        return Ok(());
    }
    Err(format!(
        "{address} can be reached from other machines, and {who} may speak plain text there: give {cure} if you trust \
         the network"
    ))
}

/// Says why a node that other machines can reach refuses `directory`, which is on `home`. `waiver` names the setting.
pub fn explain_fleeting(directory: &Path, home: &str, waiver: &str) -> String {
    format!(
        "{} is on {home}, and other machines can reach this node: use a directory on a disk or a volume, or give {waiver} \
         if acknowledged writes may be lost",
        directory.display()
    )
}
