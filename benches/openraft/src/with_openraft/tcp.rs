//! openraft's network over TCP.
//!
//! Each [`Peer`] keeps one connection open, on which every request gets one reply, in order. openraft makes
//! separate peers for replication, heartbeats, votes and snapshots, so a connection that has carried an append
//! carries only appends from then on. There are no timeouts, because loopback loses nothing.

use std::io;
use std::pin::pin;

use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendResult, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, RaftNetworkFactory, RaftNetworkV2};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::frames::{self, Reader, Writer};
use super::{Raft, RpcResult, Snapshot, SnapshotMeta, Types, Vote, no_answer};
use crate::options::Appends;

/// The maximum number of ready frames that are combined into one socket write.
const FRAMES_PER_WRITE: usize = 16;

#[derive(Serialize, Deserialize)]
enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    Snapshot(Vote, SnapshotMeta, Vec<u8>),
}

/// Accepts connections for `node` until the runtime ends.
pub async fn serve(listener: TcpListener, node: Raft) {
    while let Ok((socket, _)) = listener.accept().await {
        // The task's result is ignored: an error closes the connection, which is how the peer learns of it.
        tokio::spawn(answer(socket, node.clone()));
    }
}

async fn answer(socket: TcpStream, node: Raft) -> crate::Result<()> {
    let (mut reader, mut writer) = frames::split(socket)?;
    loop {
        match reader.receive().await? {
            Request::Append(first) => return answer_appends(first, reader, writer, node).await,
            Request::Vote(request) => writer.send([node.vote(request).await?]).await?,
            Request::Snapshot(vote, meta, snapshot) => {
                writer.send([node.install_full_snapshot(vote, Snapshot { meta, snapshot }).await?]).await?;
            }
        }
    }
}

/// Serves a connection that carries appends. Passes each append to the node as it arrives, without waiting for
/// the fsync of earlier appends.
async fn answer_appends(
    first: AppendEntriesRequest<Types>,
    reader: Reader,
    mut writer: Writer,
    node: Raft,
) -> crate::Result<()> {
    let later = stream::unfold(reader, |mut reader| async move {
        let Ok(Request::Append(request)) = reader.receive().await else { return None };
        Some((request, reader))
    });
    let results = node.stream_append(stream::iter([first]).chain(later));
    let replies = results.map_ok(|result| -> StreamAppendResult<Types> { result.map_err(Into::into) });
    let mut batches = pin!(replies.try_ready_chunks(FRAMES_PER_WRITE));
    while let Some(batch) = batches.try_next().await? {
        writer.send(batch).await?;
    }
    Ok(())
}

/// The factory that creates a TCP client (`Peer`) for each target node.
pub struct Network(pub Appends);

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, _: u64, node: &BasicNode) -> Peer {
        Peer { address: node.addr.clone(), appends: self.0, idle: None }
    }
}

/// The RPC client for one target node, over TCP.
pub struct Peer {
    address: String,
    appends: Appends,
    /// The open connection, present only while no reply is outstanding. A call takes the connection out and
    /// puts it back on success. A failed or cancelled call thus closes it, and no later call can read a stale
    /// reply.
    idle: Option<(Reader, Writer)>,
}

impl Peer {
    async fn take_connection(&mut self) -> io::Result<(Reader, Writer)> {
        match self.idle.take() {
            Some(connection) => Ok(connection),
            None => frames::split(TcpStream::connect(&self.address).await?),
        }
    }

    async fn call<T: DeserializeOwned>(&mut self, request: Request) -> io::Result<T> {
        let (mut reader, mut writer) = self.take_connection().await?;
        writer.send([request]).await?;
        let reply = reader.receive().await?;
        self.idle = Some((reader, writer));
        Ok(reply)
    }

    /// Sends `requests` from a separate task, without waiting for replies, and returns the stream of replies.
    async fn pipeline<S>(
        &mut self,
        requests: S,
    ) -> io::Result<impl Stream<Item = io::Result<AppendResult<Types>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        let (reader, mut writer) = self.take_connection().await?;
        // The sending task puts one item into the channel per request, so the reader knows how many replies to
        // expect. The task runs in a `JoinSet` so that dropping the stream aborts it.
        let ((expect_reply, due), mut sender) = (mpsc::unbounded_channel(), JoinSet::new());
        sender.spawn(async move {
            let mut batches = requests.ready_chunks(FRAMES_PER_WRITE);
            while let Some(batch) = batches.next().await {
                batch.iter().try_for_each(|_| expect_reply.send(())).map_err(io::Error::other)?;
                writer.send(batch.into_iter().map(Request::Append)).await?;
            }
            io::Result::Ok(writer)
        });
        Ok(stream::try_unfold(
            (self, reader, due, sender),
            |(peer, mut reader, mut due, mut sender)| async move {
                if due.recv().await.is_some() {
                    let reply: StreamAppendResult<Types> = reader.receive().await?;
                    return Ok(Some((reply.map_err(Into::into), (peer, reader, due, sender))));
                }
                if let Some(writer) = sender.join_next().await {
                    peer.idle = Some((reader, writer??));
                }
                Ok(None)
            },
        ))
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> RpcResult<AppendResult<Types>> {
        let reply: StreamAppendResult<Types> =
            self.call(Request::Append(request)).await.map_err(no_answer)?;
        if reply.is_err() {
            // Discard the connection, because the follower closes it after rejecting an append.
            self.idle = None;
        }
        Ok(reply.map_err(Into::into))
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
                let replies = self.pipeline(requests).await.map_err(no_answer)?;
                Ok(Box::pin(replies.map_err(no_answer)) as BoxStream<'s, _>)
            }),
        }
    }

    async fn vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> RpcResult<VoteResponse<Types>> {
        self.call(Request::Vote(request)).await.map_err(no_answer)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Ok(self.call(Request::Snapshot(vote, snapshot.meta, snapshot.snapshot)).await.map_err(no_answer)?)
    }
}
