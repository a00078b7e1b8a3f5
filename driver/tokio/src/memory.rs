//! A network and disks in memory, for testing a program that embeds nodes.
//!
//! They use no thread, socket or file. So they also work with tokio's paused time, in which an election takes
//! no time at all.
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
//!     nodes.push(spawn::<Tape>(Config::new(id, founders), memory::Disk::default(), network.bind(address))?);
//! }
//! nodes[0].call(Call::Write("hello".into())).await?;
//! assert_eq!(nodes[2].inspect(|tape| tape.items().len()).await?, 1);
//! # Ok(())
//! # }
//! ```

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::raft::NodeId;
use quorate_core::storage::testing::MemoryDisk;
use tokio::io::{DuplexStream, duplex};
use tokio::sync::{self, mpsc};

use crate::Transport;

/// The bytes that a stream holds in each direction before its writer waits.
const BUFFER: usize = 1 << 20;

/// A disk in memory. Its clones are the same disk: keep one to start the node again with its data.
///
/// Each write is complete at once, and never lost. To test torn writes, use the
/// [test cluster](quorate_core::node::testing).
#[derive(Debug, Clone)]
pub struct Disk(Arc<Mutex<MemoryDisk>>);

impl Default for Disk {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(MemoryDisk::unbreakable())))
    }
}

impl Disk {
    pub(crate) fn lock(&self) -> MutexGuard<'_, MemoryDisk> {
        // A panic of a state machine ends its job between two operations, which leaves the disk whole.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A network in memory. Its clones are the same network.
#[derive(Debug, Clone, Default)]
pub struct Network(Arc<Mutex<BTreeMap<String, mpsc::UnboundedSender<DuplexStream>>>>);

impl Network {
    /// The transport of the node at `address`, which may be any text. It replaces an earlier one there.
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
}
