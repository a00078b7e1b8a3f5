//! An in-memory network for openraft. Each RPC is a direct method call on the target node, so nothing is
//! serialized.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use futures_util::{Stream, TryStreamExt};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, stream_append_sequential};
use openraft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{BasicNode, RaftNetworkFactory, RaftNetworkV2};

use super::{Raft, RpcResult, Snapshot, Types, Vote, no_answer};
use crate::options::Appends;

/// The registry of all nodes by id. Clones share the same registry.
#[derive(Clone)]
pub struct Network {
    nodes: Arc<Mutex<BTreeMap<u64, Raft>>>,
    appends: Appends,
}

impl Network {
    /// Creates an empty network.
    pub fn new(appends: Appends) -> Self {
        Self { nodes: Arc::default(), appends }
    }

    /// Makes a node reachable. All nodes must be added before the cluster is initialized.
    pub fn add(&self, id: u64, node: Raft) {
        self.nodes.lock().unwrap().insert(id, node);
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _: &BasicNode) -> Peer {
        Peer { node: self.nodes.lock().unwrap()[&target].clone(), appends: self.appends }
    }
}

/// The RPC client for one target node, which calls that node's methods directly.
pub struct Peer {
    node: Raft,
    appends: Appends,
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> RpcResult<AppendResult<Types>> {
        self.node.append_entries(request).await.map_err(no_answer)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<AppendResult<Types>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        match self.appends {
            Appends::Sequential => stream_append_sequential(self, requests, option),
            Appends::Pipelined => Box::pin(async move {
                Ok(Box::pin(self.node.stream_append(requests).map_err(no_answer)) as BoxStream<'s, _>)
            }),
        }
    }

    async fn vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> RpcResult<VoteResponse<Types>> {
        self.node.vote(request).await.map_err(no_answer)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Ok(self.node.install_full_snapshot(vote, snapshot).await.map_err(no_answer)?)
    }
}
