//! The future of one call. It is written by hand to be small, because a program may hold many thousands of them.

use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_channel::oneshot;
use quorate_core::clerk::{Call, CallError};
use quorate_core::replica::{Outcome, Refused, StateMachine};

use crate::driver::Machine;
use crate::mailbox::{Mailbox, Request};

pub(super) struct Pending<'a, S: StateMachine> {
    result: oneshot::Receiver<Result<Outcome, CallError>>,
    /// Where to report that the caller has dropped a write before its result has come.
    abandon: Option<&'a Mailbox<S>>,
}

impl<'a, S: StateMachine> Pending<'a, S> {
    pub(super) fn begin(mailbox: &'a Mailbox<S>, call: Call) -> Result<Self, Refused> {
        let ((caller, result), abandon) = (oneshot::channel(), call.is_command().then_some(mailbox));
        mailbox.offer(Request::Call(call, caller)).map(|()| Self { result, abandon })
    }
}

impl<S: StateMachine> Future for Pending<'_, S> {
    type Output = Result<Outcome, CallError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let result = ready!(Pin::new(&mut self.result).poll(cx));
        self.abandon = None;
        Poll::Ready(result.unwrap_or(Err(CallError::Undetermined)))
    }
}

impl<S: StateMachine> Drop for Pending<'_, S> {
    fn drop(&mut self) {
        self.abandon.inspect(|mailbox| mailbox.tell(Machine::abandon_write));
    }
}

/// Returns a refusal after yielding once. A caller that retries at once would otherwise keep its executor from running
/// the node.
pub(super) fn refuse<T>(why: Refused) -> impl Future<Output = Result<T, CallError>> {
    let mut has_yielded = false;
    std::future::poll_fn(move |cx| {
        if mem::replace(&mut has_yielded, true) {
            return Poll::Ready(Err(CallError::Refused(why)));
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}
