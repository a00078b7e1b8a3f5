//! Runs a program's work while its node leads. Each driver supplies the pause between two runs.
//!
//! A pause follows every run, and only the end of the node cuts it short. The work itself can end a term, for example
//! with a command that panics. If a new term began the work at once, such work would cause an endless series of
//! elections.

use std::fmt::Display;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use quorate_core::raft::{Role, RoleChange};
use quorate_core::replica::StateMachine;
use quorate_files::internal::panic_message;

use crate::Handle;
use crate::driver::Driver;

/// The time between the end of one run and the beginning of the next.
const PAUSE: Duration = Duration::from_secs(1);

/// Calls `work` with the role of each term in which `node` leads, and drops its future when that role ends. Returns when the node
/// has stopped.
pub async fn while_leading<S: StateMachine, D: Driver, E: Display, W, P>(
    node: &Handle<S, D>,
    mut work: impl FnMut(RoleChange) -> W,
    mut pause: impl FnMut(Duration) -> P,
) where
    W: Future<Output = Result<(), E>>,
    P: Future,
{
    // The role in which the work has last succeeded.
    let mut finished = None;
    while let Some(role) = leadership_after(node, finished).await {
        let attempt = async { work(role).await.map_err(|error| error.to_string()) };
        match run_until(node.next_role(role), attempt).await {
            Some(Ok(())) => finished = Some(role),
            Some(Err(error)) => tracing::warn!(
                "the leader's work of term {} has failed, and begins again in a second if this node leads: {error}",
                role.term
            ),
            None => {}
        }
        unless(stop_of(node), async { pause(PAUSE).await }).await;
        // A blocking driver has waited within this poll.
        D::yield_now().await;
    }
}

/// Waits until `node` leads in another role than `finished`. Returns `None` if the node has stopped.
async fn leadership_after<S: StateMachine, D: Driver>(
    node: &Handle<S, D>,
    finished: Option<RoleChange>,
) -> Option<RoleChange> {
    let shared = Handle::shared(node);
    let leadership = shared.board.wait_for(|it| match it.end {
        Some(_) => Some(None),
        None => (it.role.role == Role::Leader && Some(it.role) != finished).then_some(Some(it.role)),
    });
    leadership.await
}

/// Waits until `node` has stopped.
pub(crate) async fn stop_of<S: StateMachine, D: Driver>(node: &Handle<S, D>) {
    Handle::shared(node).board.wait_for(|it| it.end.as_ref().map(drop)).await;
}

/// Returns the result of `work`, or `None` if `end` comes first.
async fn unless<T>(end: impl Future, work: impl Future<Output = T>) -> Option<T> {
    let (mut end, mut work) = (pin!(end), pin!(work));
    poll_fn(|cx| match end.as_mut().poll(cx) {
        Poll::Ready(_) => Poll::Ready(None),
        Poll::Pending => work.as_mut().poll(cx).map(Some),
    })
    .await
}

/// Like [`unless`], but turns a panic of `work` into an error, also one that happens while `work` is dropped.
async fn run_until(
    end: impl Future,
    work: impl Future<Output = Result<(), String>>,
) -> Option<Result<(), String>> {
    let mut work = Box::pin(work);
    let guarded = poll_fn(|cx| catching(|| work.as_mut().poll(cx)).unwrap_or_else(|it| Poll::Ready(Err(it))));
    let result = unless(end, guarded).await;
    catching(|| drop(work)).err().map(Err).or(result)
}

fn catching<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run))
        .map_err(|cause| format!("it has panicked: {}", panic_message(&*cause)))
}
