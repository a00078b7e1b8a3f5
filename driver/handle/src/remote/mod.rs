//! Remote clients, and the doors at which nodes serve them. The machines of [`quorate_core::remote`] make all decisions.
//!
//! | file | job |
//! | --- | --- |
//! | `client.rs`, `config.rs` | the public interface of a client |
//! | `client_host.rs` | carries calls between that interface and its machine |
//! | `door_host.rs` | carries calls between a door and its node |
//! | `orders.rs` | carries out the orders of a door's administrators |

mod client;
pub(crate) mod client_host;
mod config;
pub(crate) mod door_host;
pub(crate) mod orders;

use std::io;

use quorate_core::raft::NodeId;
use quorate_core::remote::Action;

pub use self::client::Client;
pub(crate) use self::client::Route;
pub use self::client_host::ClientHost;
pub use self::config::ClientConfig;
pub use self::door_host::DoorHost;
use crate::driver::Sockets;

pub(crate) fn invalid(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, why.to_string())
}

/// Performs an action that doors and clients have in common. Returns `false` if the machine has ended.
pub(crate) fn perform<T>(action: Action<T>, sockets: &mut impl Sockets) -> bool {
    match action {
        Action::Connect { link, address } => sockets.connect(link, NodeId(0), address),
        Action::Write(link) => sockets.flush(link),
        Action::Close(link) => sockets.close(link),
        Action::Warn(text) => tracing::warn!("{text}"),
        Action::Ended => return false,
        _ => unreachable!("this crate pins the version of the core"),
    }
    true
}
