//! Carries the input from all other threads to the runner, which takes it in batches.

use std::mem;
use std::sync::{Arc, Mutex};
use std::task::{Wake, Waker};

use quorate_core::groups::{GroupRef, MemberId};
use quorate_core::replica::Refused;

use super::Runner;
use crate::driver::Channel;
use crate::lock;
use crate::remote::client_host::{MAX_BYTES, MAX_CALLS, Request};

/// Any input other than a call, as a closure that passes it to the runner.
pub(super) type Input = Box<dyn FnOnce(&mut Runner) + Send>;

pub(super) enum Message {
    Call(Channel, Request),
    /// A caller has dropped a write before its result has come.
    Abandon,
}

#[derive(Default)]
pub(super) struct Batch {
    pub(super) messages: Vec<(Arc<GroupRef>, Message)>,
    pub(super) inputs: Vec<Input>,
    /// The members whose harnesses have input.
    pub(super) members: Vec<MemberId>,
}

impl Batch {
    const fn is_empty(&self) -> bool {
        self.messages.is_empty() && self.inputs.is_empty() && self.members.is_empty()
    }
}

pub(super) struct Mailbox {
    inbox: Mutex<Inbox>,
    waker: Waker,
}

#[derive(Default)]
struct Inbox {
    batch: Batch,
    /// The length of the waiting calls.
    bytes: usize,
    /// Whether the runner will take the batch without being woken.
    is_awake: bool,
    is_closed: bool,
}

struct MemberWaker(MemberId, Arc<Mailbox>);

impl Wake for MemberWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let _ = self.1.put(self.0, |_| false, |inbox, member| inbox.batch.members.push(member));
    }
}

impl Mailbox {
    pub(super) fn new(waker: Waker) -> Self {
        Self { inbox: Mutex::default(), waker }
    }

    /// Returns the waker for the harness of `member`.
    pub(super) fn waker_of(self: &Arc<Self>, member: MemberId) -> Waker {
        Arc::new(MemberWaker(member, Arc::clone(self))).into()
    }

    /// Adds `item` unless the host has ended or the inbox `is_full`. A refused item is dropped without the lock, because
    /// dropping it may wake a member.
    #[inline]
    fn put<T>(
        &self,
        item: T,
        is_full: impl FnOnce(&Inbox) -> bool,
        add: impl FnOnce(&mut Inbox, T),
    ) -> Result<(), Refused> {
        let mut inbox = lock(&self.inbox);
        if inbox.is_closed {
            return Err(Refused::Stopping);
        } else if is_full(&inbox) {
            return Err(Refused::Busy);
        }
        add(&mut inbox, item);
        let was_awake = mem::replace(&mut inbox.is_awake, true);
        drop(inbox);
        if !was_awake {
            self.waker.wake_by_ref();
        }
        Ok(())
    }

    pub(super) fn send(&self, group: &Arc<GroupRef>, message: Message) -> Result<(), Refused> {
        let len = if let Message::Call(_, request) = &message { Some(request.len()) } else { None };
        let is_full =
            |it: &Inbox| len.is_some() && (it.batch.messages.len() >= MAX_CALLS || it.bytes >= MAX_BYTES);
        self.put((Arc::clone(group), message), is_full, |inbox, item| {
            inbox.bytes += len.unwrap_or(0);
            inbox.batch.messages.push(item);
        })
    }

    /// Queues the input of a caller, unless too much input waits.
    pub(super) fn offer(&self, input: impl FnOnce(&mut Runner) + Send + 'static) -> Result<(), Refused> {
        let is_full = |it: &Inbox| it.batch.inputs.len() >= MAX_CALLS;
        self.put(Box::new(input), is_full, |inbox, input| inbox.batch.inputs.push(input))
    }

    /// Queues input that must not be lost while the host runs.
    pub(super) fn tell(&self, input: impl FnOnce(&mut Runner) + Send + 'static) {
        let _ = self.put(Box::new(input), |_| false, |inbox, input| inbox.batch.inputs.push(input));
    }

    /// Moves all input into `empty`. Nobody wakes the runner until it [rests](Self::rest).
    pub(super) fn take(&self, empty: &mut Batch) {
        let mut inbox = lock(&self.inbox);
        mem::swap(&mut inbox.batch, empty);
        (inbox.bytes, inbox.is_awake) = (0, true);
    }

    pub(super) fn rest(&self) {
        let mut inbox = lock(&self.inbox);
        let has_input = !inbox.batch.is_empty();
        inbox.is_awake = has_input;
        drop(inbox);
        if has_input {
            self.waker.wake_by_ref();
        }
    }

    /// Refuses all further input, and returns what has been waiting.
    pub(super) fn close(&self) -> Batch {
        let mut inbox = lock(&self.inbox);
        inbox.is_closed = true;
        mem::take(&mut inbox.batch)
    }
}
