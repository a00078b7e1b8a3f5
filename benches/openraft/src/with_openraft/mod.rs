//! A cluster of openraft, with the parts that its user has to write.
//!
//! | files | purpose |
//! | --- | --- |
//! | `machine` | the store as a state machine, and its snapshots |
//! | `log`, `log_file` | the entries in memory; the thread that syncs them to a file |
//! | `direct` | the network of the mode `memory` |
//! | `tcp`, `frames` | the network of the mode `files`; the encoding of its messages and of the log's records |

mod direct;
mod frames;
mod log;
mod log_file;
mod machine;
mod tcp;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use openraft::errors::{RPCError, Unreachable};
use openraft::{BasicNode, Config, SnapshotPolicy};
use tokio::net::TcpListener;

use self::log::Log;
use self::log_file::LogFile;
use self::machine::Machine;
use crate::Result;
use crate::measure::{Cluster, KEY_BYTES, LOOPBACK, NODES, VALUE_BYTES};
use crate::options::{Appends, Mode, Options};
use crate::store::Command;

openraft::declare_raft_types!(
    /// The types of commands and replies. All other types are openraft's defaults.
    pub Types: D = Command, R = u64
);

type Raft = openraft::Raft<Types, Machine>;
type Entry = openraft::type_config::alias::EntryOf<Types>;
type LogId = openraft::type_config::alias::LogIdOf<Types>;
type Vote = openraft::type_config::alias::VoteOf<Types>;
type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<Types>;
type Snapshot = openraft::type_config::alias::SnapshotOf<Types, Vec<u8>>;
type RpcResult<T> = std::result::Result<T, RPCError<Types>>;

/// The nodes, and the members' addresses.
type Started = (Vec<Raft>, BTreeMap<u64, BasicNode>);

/// The three nodes. The first is the leader.
pub struct Nodes(Vec<Raft>);

impl Cluster for Nodes {
    async fn start(options: &Options, mode: Mode, directory: &Path) -> Result<Self> {
        let (nodes, members) = match mode {
            Mode::Memory => start_in_memory(options.appends).await?,
            Mode::Files => start_with_files(options.appends, directory).await?,
        };
        nodes[0].initialize(members).await?;
        for node in &nodes {
            // Entry 0 is the membership, and entry 1 is the first of the leader's term.
            node.wait(None).applied_index_at_least(Some(1), "the first election").await?;
        }
        Ok(Self(nodes))
    }

    async fn write(&self, command: Command) -> Result<u64> {
        Ok(self.0[0].client_write(command).await?.data)
    }

    async fn applied(&self) -> Result<u64> {
        Ok(self.0[0].with_state_machine(|machine| Box::pin(std::future::ready(machine.applied()))).await?)
    }

    async fn stop(&self) -> Result<()> {
        for node in &self.0 {
            node.shutdown().await?;
        }
        Ok(())
    }
}

/// openraft's settings. Its defaults already batch concurrent writes, up to 4,096 in one append to the log.
fn config() -> Result<Arc<Config>> {
    let config = Config {
        // openraft does not forward writes, so an election on a busy machine would end the benchmark.
        election_timeout_min: 1_000,
        election_timeout_max: 2_000,
        // About the 256 KiB that Quorate puts into one message.
        max_payload_entries: 2_048,
        snapshot_policy: SnapshotPolicy::LogsSinceLast((64 << 20) / (KEY_BYTES + VALUE_BYTES) as u64),
        // A follower that lags a little at the time of a snapshot should get entries, not the snapshot.
        max_in_snapshot_log_to_keep: 50_000,
        install_snapshot_timeout: 10_000,
        ..Config::default()
    };
    Ok(Arc::new(config.validate()?))
}

async fn start_in_memory(appends: Appends) -> Result<Started> {
    let network = direct::Network::new(appends);
    let mut nodes = Vec::new();
    for id in NODES {
        let node = Raft::new(id, config()?, network.clone(), Log::new(None), Machine::new(None)).await?;
        network.add(id, node.clone());
        nodes.push(node);
    }
    Ok((nodes, NODES.map(|id| (id, BasicNode::default())).into()))
}

async fn start_with_files(appends: Appends, directory: &Path) -> Result<Started> {
    let (mut nodes, mut members) = (Vec::new(), BTreeMap::new());
    for id in NODES {
        let log = Log::new(Some(LogFile::create(&directory.join(format!("{id}.log")))?));
        let machine = Machine::new(Some(directory.join(format!("{id}.snapshot"))));
        let node = Raft::new(id, config()?, tcp::Network(appends), log, machine).await?;
        let listener = TcpListener::bind(LOOPBACK).await?;
        members.insert(id, BasicNode::new(listener.local_addr()?));
        tokio::spawn(tcp::serve(listener, node.clone()));
        nodes.push(node);
    }
    Ok((nodes, members))
}

/// Tells openraft that a peer did not answer.
fn no_answer(error: impl std::error::Error + 'static) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(&error))
}
