//! Work that runs only at the leader.

use std::fmt::Display;

use quorate_core::raft::Term;
use quorate_core::replica::StateMachine;

use crate::Handle;

/// Runs `work` whenever `node` becomes the leader, and drops its future as soon as the node stops leading. Returns when the
/// node has stopped. Spawn it at every node, as in `tokio::spawn(while_leading(node.clone(), deliver))`.
///
/// `work` gets a handle and the term. After an error or a panic, which is logged, it begins again a second later. After
/// `Ok`, it runs again only in a later term. A second passes between two runs even if a new term has begun.
///
/// A leader that is cut off or paused learns late that it has been replaced, so the work of two terms can overlap. Pass the term
/// in your commands, which compare it with [`Context::term`](crate::Context::term), and to other systems as a fencing token.
pub async fn while_leading<S: StateMachine, E: Display, W: Future<Output = Result<(), E>>>(
    node: Handle<S>,
    mut work: impl FnMut(Handle<S>, Term) -> W,
) {
    let pause = tokio::time::sleep;
    quorate_handle::internal::while_leading(&node, |role| work(node.clone(), role.term), pause).await;
}
