//! An in-memory network and in-memory disks, for testing a program that embeds nodes.
//!
//! Neither uses threads, sockets or files. Both therefore work with tokio's `start_paused` clock, under which
//! an election takes no real time, and all code of the state runs in the node's task.
//!
//! ```
//! use quorate_core::{clerk::Call, replica::testing::Tape};
//! use quorate_tokio::{Config, memory, spawn};
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let (network, founders) = (memory::Network::default(), [(1, "a"), (2, "b"), (3, "c")]);
//! let mut nodes = Vec::new();
//! for (id, address) in founders {
//!     nodes.push(spawn::<Tape>(Config::cluster("tape", id, founders), memory::Disk::default(), network.bind(address))?);
//! }
//! nodes[0].call(Call::Write("hello".into())).await?;
//! assert_eq!(nodes[2].inspect(|tape| tape.items().len()).await?, 1);
//! # Ok(())
//! # }
//! ```

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use quorate_core::raft::NodeId;
pub use quorate_handle::MemoryDisk as Disk;
use tokio::io::{DuplexStream, duplex};
use tokio::sync::{self, mpsc};

use crate::Transport;

/// The capacity of an in-memory stream in each direction, in bytes. A writer waits while the buffer is full.
const BUFFER: usize = 1 << 20;

/// An in-memory network. Clones refer to the same network.
#[derive(Debug, Clone, Default)]
pub struct Network(Arc<Mutex<BTreeMap<String, mpsc::UnboundedSender<DuplexStream>>>>);

impl Network {
    /// Returns the transport for a node that listens at `address`, which may be any string. Replaces any
    /// earlier listener at that address.
    pub fn bind(&self, address: impl ToString) -> Endpoint {
        let (sender, incoming) = mpsc::unbounded_channel();
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(address.to_string(), sender);
        Endpoint { network: self.clone(), incoming: sync::Mutex::new(incoming) }
    }
}

/// The [`Transport`] of one node in a [`Network`].
#[derive(Debug)]
pub struct Endpoint {
    network: Network,
    incoming: sync::Mutex<mpsc::UnboundedReceiver<DuplexStream>>,
}

impl Transport for Endpoint {
    type Stream = DuplexStream;
    type Incoming = DuplexStream;

    async fn dial(&self, _: NodeId, address: &str) -> io::Result<DuplexStream> {
        let (ours, theirs) = duplex(BUFFER);
        let listeners = self.network.0.lock().unwrap_or_else(PoisonError::into_inner);
        let accepted = listeners.get(address).and_then(|listener| listener.send(theirs).ok());
        accepted.map(|()| ours).ok_or_else(|| io::ErrorKind::ConnectionRefused.into())
    }

    async fn accept(&self) -> io::Result<DuplexStream> {
        self.incoming
            .lock()
            .await
            .recv()
            .await
            .ok_or_else(|| io::Error::other("another node has bound this address"))
    }

    async fn handshake(&self, stream: DuplexStream) -> io::Result<DuplexStream> {
        Ok(stream)
    }

    fn exposure(&self) -> quorate_handle::internal::Exposure {
        quorate_handle::internal::Exposure::None
    }
}
