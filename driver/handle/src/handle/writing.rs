//! The future of one write, from the check of its feature level to its decoded reply.
//!
//! It is written by hand because nested `async` blocks spread their state over many cache lines. With thousands of callers, each of
//! those is a miss.

use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use quorate_core::clerk::{Call, CallError};
use quorate_core::internal::append_checked;
use quorate_core::internal::calls::Manner;
use quorate_core::replica::Request;
use quorate_core::typed::TypedMachine;

use super::pending::Pending;
use crate::mailbox::Form;
use crate::shared::Shared;

/// Does nothing until it is polled.
#[repr(C)]
pub(super) struct Writing<'a, S: TypedMachine> {
    /// The write, or the barrier before it while the command is still here.
    pending: Option<Pending<'a>>,
    node: &'a Shared,
    form: Form,
    command: Option<S::Command>,
    /// Only for [`Form::Numbered`].
    numbers: [u64; 3],
}

impl<S: TypedMachine> Unpin for Writing<'_, S> {}

impl<'a, S: TypedMachine> Writing<'a, S> {
    #[inline]
    pub(super) fn new(node: &'a Shared, command: S::Command, manner: Manner) -> Self {
        let (form, numbers) = match manner {
            Manner::Plain => (Form::Write, [0; 3]),
            Manner::UntilKnown => (Form::WriteUntilKnown, [0; 3]),
            Manner::Keyed(key) => (Form::Numbered, key.numbers()),
        };
        Self { pending: None, node, form, command: Some(command), numbers }
    }

    /// Returns the write with this session, sequence number and acknowledgement.
    pub(super) const fn numbered(node: &'a Shared, command: S::Command, numbers: [u64; 3]) -> Self {
        Self { pending: None, node, form: Form::Numbered, command: Some(command), numbers }
    }

    /// Waits until the cluster is known to have the feature level `needed`.
    fn poll_level(&mut self, needed: u64, cx: &mut Context<'_>) -> Poll<Result<(), CallError>> {
        let level = || self.node.level.load(Ordering::Acquire);
        if needed > level() {
            // This node may not have applied the upgrade yet, so it catches up before it refuses the command.
            let begin = || Pending::begin(&self.node.mailbox, Call::Other(Request::Barrier));
            ready!(Pin::new(self.pending.get_or_insert_with(begin)).poll(cx)).into_result()?;
        }
        Poll::Ready(match level() {
            cluster if needed > cluster => Err(CallError::NotUpgraded { needed, cluster }),
            _ => Ok(()),
        })
    }

    #[inline]
    fn send(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), CallError>> {
        if let Some(needed @ 1..) = self.command.as_ref().map(S::level) {
            ready!(self.poll_level(needed, cx))?;
        }
        let (command, form) = (self.command.take(), self.form);
        let pending = Pending::encode(&self.node.mailbox, form, |out| {
            if form == Form::Numbered {
                out.extend_from_slice(self.numbers.map(u64::to_le_bytes).as_flattened());
            }
            command.as_ref().map_or(Ok(()), |it| append_checked(it, out))
        })?;
        self.pending = Some(pending);
        Poll::Ready(Ok(()))
    }
}

impl<S: TypedMachine> Future for Writing<'_, S> {
    type Output = Result<S::Reply, CallError>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if self.command.is_some() {
            ready!(self.send(cx))?;
        }
        let pending = self.pending.as_mut().expect("a future is not polled after its end");
        Pin::new(pending).poll(cx).map(|reply| reply.decode::<S>())
    }
}
