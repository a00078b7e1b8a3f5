//! Carries the requests of all handles to the node, which takes them in batches.
//!
//! The mailbox holds no more calls than the node has room for. So the memory stays bounded while the node is stalled,
//! and under overload the excess costs the node nothing.

use std::mem;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::Waker;

use quorate_core::clerk::{Call, Room};
use quorate_core::replica::{Refused, StateMachine};

use crate::driver::{Caller, Machine};
use crate::lock;

/// The number of waiting requests of any kind from which further requests of callers are refused.
const MAX_REQUESTS: usize = 1 << 17;

/// Any input other than a call, as a closure that passes it to the machine.
pub(crate) type Input<S> = Box<dyn FnOnce(&mut Machine<S>) + Send>;

pub(crate) enum Request<S: StateMachine> {
    Call(Call, Caller),
    Other(Input<S>),
}

/// The kinds of calls that have a limit of their own.
#[derive(Clone, Copy)]
pub(crate) enum Lane {
    Writes,
    Reads,
}

pub(crate) struct Mailbox<S: StateMachine> {
    inbox: Mutex<Inbox<S>>,
    /// Whether each lane is full, for callers to check without the lock.
    is_full: [AtomicBool; 2],
    waker: Waker,
}

struct Inbox<S: StateMachine> {
    requests: Vec<Request<S>>,
    /// The number of waiting calls in each lane, and their total length.
    calls: [usize; 2],
    bytes: usize,
    /// `None` once the node has ended.
    room: Option<Room>,
}

impl<S: StateMachine> Inbox<S> {
    fn is_full(&self, lane: Lane) -> bool {
        self.room.is_some_and(|it| {
            self.calls[lane as usize] >= [it.writes, it.reads][lane as usize] || self.bytes >= it.bytes
        })
    }
}

impl<S: StateMachine> Mailbox<S> {
    pub(crate) fn new(room: Room, waker: Waker) -> Self {
        let inbox = Inbox { requests: Vec::new(), calls: [0; 2], bytes: 0, room: Some(room) };
        Self { inbox: Mutex::new(inbox), is_full: Default::default(), waker }
    }

    pub(crate) fn is_full(&self, lane: Lane) -> bool {
        self.is_full[lane as usize].load(Relaxed)
    }

    /// Queues the request of a caller, unless the node has ended or has no room for it.
    pub(crate) fn offer(&self, request: Request<S>) -> Result<(), Refused> {
        self.put(request, MAX_REQUESTS)
    }

    /// Queues input that must not be lost while the node runs.
    pub(crate) fn tell(&self, input: impl FnOnce(&mut Machine<S>) + Send + 'static) {
        let _ = self.put(Request::Other(Box::new(input)), usize::MAX);
    }

    fn put(&self, request: Request<S>, max_requests: usize) -> Result<(), Refused> {
        let mut inbox = lock(&self.inbox);
        if inbox.room.is_none() {
            return Err(Refused::Stopping);
        } else if inbox.requests.len() >= max_requests {
            return Err(Refused::Busy);
        }
        if let Request::Call(call, _) = &request
            && let Some(lane) =
                call.is_command().then_some(Lane::Writes).or(call.is_read().then_some(Lane::Reads))
        {
            if inbox.is_full(lane) {
                self.is_full[lane as usize].store(true, Relaxed);
                return Err(Refused::Busy);
            }
            inbox.calls[lane as usize] += 1;
            inbox.bytes += call.len();
        }
        inbox.requests.push(request);
        let is_first = inbox.requests.len() == 1;
        drop(inbox);
        if is_first {
            self.waker.wake_by_ref();
        }
        Ok(())
    }

    /// Moves all requests into `empty`. They go on counting until the next [`set_room`](Self::set_room).
    pub(crate) fn take(&self, empty: &mut Vec<Request<S>>) {
        let Inbox { requests, calls, bytes, room } = &mut *lock(&self.inbox);
        mem::swap(requests, empty);
        if let (Some(room), [writes, reads]) = (room, mem::take(calls)) {
            room.writes = room.writes.saturating_sub(writes);
            room.reads = room.reads.saturating_sub(reads);
            room.bytes = room.bytes.saturating_sub(mem::take(bytes));
        }
    }

    /// Sets what the node takes beyond the calls that it has. `None` closes the mailbox.
    pub(crate) fn set_room(&self, room: Option<Room>) {
        let mut inbox = lock(&self.inbox);
        inbox.room = room;
        for lane in [Lane::Writes, Lane::Reads] {
            self.is_full[lane as usize].store(inbox.is_full(lane), Relaxed);
        }
    }
}
