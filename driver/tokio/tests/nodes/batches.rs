//! Calls that travel in one batch keep their own indexes, results and limits.

use std::collections::BTreeSet;
use std::task::Poll;

use quorate_tokio::{CallError, Config, Context, Model, Refused, Typed, memory, spawn};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

/// The index at which each number was written.
#[derive(Default, Clone, Serialize, Deserialize)]
struct Indexes(Vec<(u64, u64)>);

const CANCELLED: u64 = 10;
const OVERSIZED: u64 = 11;
const UNREADABLE_COMMAND: u64 = 12;
const UNREADABLE_REPLY: u64 = 13;

impl Model for Indexes {
    type Command = (u64, String, Option<()>);
    type Query = bool;
    type Reply = (u64, Option<()>);

    fn apply(&mut self, context: Context, (number, ..): Self::Command) -> Self::Reply {
        self.0.push((number, context.index));
        (context.index, (number == UNREADABLE_REPLY).then_some(()))
    }

    fn query(&self, context: Context, panics: bool) -> Self::Reply {
        assert!(!panics, "as asked");
        (context.index, None)
    }
}

#[tokio::test(start_paused = true)]
async fn cancelled_oversized_or_unreadable_call_fails_alone() {
    let network = memory::Network::default();
    let nodes = [1, 2, 3].map(|id: u64| {
        let mut config = Config::cluster("shop", id, [(1, 1), (2, 2), (3, 3)]);
        (config.node.raft.max_entry_bytes, config.node.segment_bytes) = (64 << 10, 1 << 20);
        spawn::<Typed<Indexes>>(config, memory::Disk::default(), network.bind(id)).unwrap()
    });
    for node in &nodes {
        let (first, _) = node.write((0, String::new(), None)).await.unwrap();
        let mut calls = JoinSet::new();
        for (number, node) in (1..=300).zip(std::iter::repeat(node.clone())) {
            calls.spawn(async move {
                let text = "x".repeat(if number == OVERSIZED { 64 << 10 } else { 5 * number as usize });
                let mut write =
                    Box::pin(node.write((number, text, (number == UNREADABLE_COMMAND).then_some(()))));
                if number == CANCELLED {
                    assert!(
                        std::future::poll_fn(|cx| Poll::Ready(write.as_mut().poll(cx))).await.is_pending()
                    );
                    return None;
                }
                let (written, read) = tokio::join!(write, node.read(number == 20));
                assert!(if number == 20 {
                    matches!(read, Err(CallError::Panicked(_)))
                } else {
                    read.is_ok()
                });
                match (number, written) {
                    (OVERSIZED, Err(CallError::Refused(Refused::TooLarge)))
                    | (UNREADABLE_COMMAND, Err(CallError::Encoding(_)))
                    | (UNREADABLE_REPLY, Err(CallError::UnreadableReply(_))) => None,
                    (_, written) => Some((number, written.unwrap().0)),
                }
            });
        }
        let answered = Vec::from_iter(calls.join_all().await.into_iter().flatten());
        let mut stored = node.inspect(|it| it.0.clone()).await.unwrap();
        stored.retain(|(_, index)| *index > first);
        let (numbers, indexes): (BTreeSet<_>, BTreeSet<_>) = stored.iter().copied().unzip();
        assert_eq!((answered.len(), stored.len(), numbers.len(), indexes.len()), (296, 298, 298, 298));
        assert!(answered.iter().all(|it| stored.contains(it)));
    }
}
