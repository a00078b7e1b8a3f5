//! Runs a program's work while its node leads. Each driver supplies the pause after an error.

use std::fmt::Display;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use quorate_core::raft::{Role, RoleChange, Term};
use quorate_core::replica::StateMachine;

use crate::Handle;
use crate::driver::Driver;

/// The time after which work that has failed begins again.
const PAUSE: Duration = Duration::from_secs(1);

/// Calls `work` with the role of each term in which `node` leads, and drops its future when that role ends. Returns when the node
/// has stopped.
pub async fn while_leading<S: StateMachine, D: Driver, E: Display, W, P>(
    node: &Handle<S, D>,
    mut work: impl FnMut(RoleChange) -> W,
    mut pause: impl FnMut(RoleChange, Duration) -> P,
) where
    W: Future<Output = Result<(), E>>,
    P: Future,
{
    let mut role = Handle::shared(node).board.role();
    loop {
        let (seen, work, pause) = (role, &mut work, &mut pause);
        let mut end = pin!(node.next_role(seen));
        let mut working = pin!(async move {
            while seen.role == Role::Leader
                && work(seen).await.map_err(|error| warn(seen.term, &error)).is_err()
            {
                pause(seen, PAUSE).await;
                // A blocking driver has waited within this poll, so the role must be looked at again.
                D::yield_now().await;
            }
            std::future::pending::<()>().await;
        });
        let next = poll_fn(|cx| match end.as_mut().poll(cx) {
            Poll::Ready(next) => Poll::Ready(next),
            Poll::Pending => working.as_mut().poll(cx).map(|()| None),
        });
        let Some(next) = next.await else { return };
        role = next;
    }
}

fn warn(term: Term, error: &dyn Display) {
    tracing::warn!(
        "the leader's work of term {term} has failed, and begins again while this node leads: {error}"
    );
}
