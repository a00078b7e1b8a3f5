//! Carries the calls of a client's handles to its machine, which takes them in batches, and the results back.

use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::{io, mem};

use quorate_core::bytes::Bytes;
use quorate_core::clerk::{Call, CallError};
use quorate_core::internal::methods::*;
use quorate_core::remote::{self, Action};
use quorate_core::replica::Refused;
use quorate_core::time::Micros;
use quorate_core::typed::calls::Interface;

use super::{ClientConfig, invalid};
use crate::connection::Security;
use crate::driver::{Channel, Guest, Sockets};
use crate::exposure::Exposure;
use crate::lock;
use crate::random::random;

/// The number of waiting calls, and their bytes, from which further calls are refused. The machine has the same limits.
pub(crate) const MAX_CALLS: usize = 1 << 16;
pub(crate) const MAX_BYTES: usize = 256 << 20;

pub(crate) enum Request {
    Call(Call),
    /// A query and its last reply.
    Watch(Bytes, Bytes),
}

impl Request {
    pub(crate) fn len(&self) -> usize {
        if let Self::Call(call) = self { call.len() } else { 0 }
    }
}

/// What the handles of a client share with its host.
pub(crate) struct Mailbox {
    inbox: Mutex<Inbox>,
    waker: Waker,
    /// The present settings, and the transport of the user's if there is one.
    config: Mutex<ClientConfig>,
    transport: Option<Exposure>,
}

#[derive(Default)]
struct Inbox {
    calls: Vec<(Channel, Request)>,
    bytes: usize,
    has_abandoned: bool,
    /// New settings, which have been checked.
    config: Option<remote::Config>,
    is_closed: bool,
    /// Whether the host will take the calls without being woken.
    is_awake: bool,
    /// The channels that end with the host, or `None` if it has ended.
    awaiting_end: Option<Vec<oneshot::Sender<()>>>,
}

impl Mailbox {
    fn put<T>(&self, change: impl FnOnce(&mut Inbox) -> T) -> T {
        let mut inbox = lock(&self.inbox);
        let (result, was_awake) = (change(&mut inbox), mem::replace(&mut inbox.is_awake, true));
        drop(inbox);
        if !was_awake {
            self.waker.wake_by_ref();
        }
        result
    }

    pub(super) fn offer(&self, channel: Channel, request: Request) -> Result<(), Refused> {
        self.put(|inbox| {
            if inbox.is_closed {
                return Err(Refused::Stopping);
            } else if inbox.calls.len() >= MAX_CALLS || inbox.bytes >= MAX_BYTES {
                return Err(Refused::Busy);
            }
            inbox.bytes += request.len();
            inbox.calls.push((channel, request));
            Ok(())
        })
    }

    pub(super) fn abandon_write(&self) {
        self.put(|inbox| inbox.has_abandoned = true);
    }

    /// Applies `change` to the settings, unless they would be invalid.
    pub(super) fn reconfigure(&self, change: impl FnOnce(&mut remote::Config)) -> io::Result<()> {
        let mut present = lock(&self.config);
        let mut config = present.clone();
        change(&mut config.core);
        config.check(self.transport).map_err(|why| invalid(format!("the client is unchanged: {why}")))?;
        self.put(|inbox| inbox.config = Some(config.core.clone()));
        *present = config;
        Ok(())
    }

    /// Closes the client, and returns a channel that ends with its host.
    pub(super) fn close(&self) -> crate::Receiver<()> {
        let (sender, ended) = crate::channel();
        self.put(|inbox| {
            inbox.is_closed = true;
            inbox.awaiting_end.as_mut().map(|all| all.push(sender))
        });
        ended
    }
}

/// A client's machine with the channels to its handles.
pub struct ClientHost {
    machine: remote::Client<Channel>,
    pub(super) mailbox: Arc<Mailbox>,
    /// Whether the machine knows that the client is closed.
    is_closed: bool,
    // These two are empty between turns, and are kept for their allocations.
    calls: Vec<(Channel, Request)>,
    actions: Vec<Action<Channel>>,
}

impl std::fmt::Debug for ClientHost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.machine.fmt(f)
    }
}

impl ClientHost {
    /// `transport` is that of the user, if the client does not use TCP. `waker` is woken whenever a turn is needed.
    pub fn new<I: Interface>(
        config: ClientConfig,
        transport: Option<Exposure>,
        waker: Waker,
    ) -> io::Result<Self> {
        let refuse = |why: &str| invalid(format!("no client was started: {why}"));
        config.check(transport).map_err(|why| refuse(&why))?;
        let core = config.core.clone().with_levels_of::<I>().learning(config.protection(transport));
        let machine = remote::Client::new(core, random()?).map_err(|error| refuse(error.0))?;
        let inbox = Mutex::new(Inbox { awaiting_end: Some(Vec::new()), ..Inbox::default() });
        let mailbox = Arc::new(Mailbox { inbox, waker, config: Mutex::new(config), transport });
        Ok(Self { machine, mailbox, is_closed: false, calls: Vec::new(), actions: Vec::new() })
    }

    /// Returns what the driver puts around the client's streams.
    pub fn security(&self) -> Security {
        lock(&self.mailbox.config).security.clone()
    }

    fn collect(&mut self) {
        let mut inbox = lock(&self.mailbox.inbox);
        mem::swap(&mut inbox.calls, &mut self.calls);
        (inbox.bytes, inbox.is_awake) = (0, true);
        let has_abandoned = mem::take(&mut inbox.has_abandoned);
        self.is_closed = inbox.is_closed;
        let config = inbox.config.take();
        drop(inbox);
        if let Some(config) = config {
            self.machine.reconfigure(config).expect("the mailbox has checked the settings");
        }
        // A read that came after the abandoned write must wait for it. So all writes go first, and the reads last.
        let is_write =
            |it: &mut (Channel, Request)| matches!(&it.1, Request::Call(call) if call.is_command());
        for (channel, request) in self.calls.extract_if(.., is_write) {
            begin(&mut self.machine, channel, request);
        }
        if has_abandoned {
            self.machine.abandon_write();
        }
        for (channel, request) in self.calls.drain(..) {
            begin(&mut self.machine, channel, request);
        }
        if self.is_closed {
            self.machine.close();
        }
    }
}

#[inline]
pub(crate) fn begin(machine: &mut remote::Client<Channel>, channel: Channel, request: Request) {
    match request {
        Request::Call(call) => machine.call(channel, call),
        Request::Watch(query, last) => machine.watch(channel, &query, &last),
    }
}

impl Guest for ClientHost {
    type Machine = remote::Client<Channel>;

    const NAME: &str = "quorate-client";
    const LACKS_TLS: &str = "the node uses TLS, and this client does not: call `trusting` on its settings";

    fn machine(&mut self) -> &mut Self::Machine {
        &mut self.machine
    }

    fn step(&mut self, now: Micros, sockets: &mut impl Sockets) -> bool {
        self.collect();
        self.machine.step_into(now, &mut self.actions);
        // While the machine gathers calls, it comes back by itself. If each caller woke it, a runtime would run it between
        // any two callers.
        if !self.machine.is_gathering() {
            let mut inbox = lock(&self.mailbox.inbox);
            let has_news = !inbox.calls.is_empty()
                || inbox.has_abandoned
                || inbox.config.is_some()
                || inbox.is_closed != self.is_closed;
            inbox.is_awake = has_news;
            drop(inbox);
            if has_news {
                self.mailbox.waker.wake_by_ref();
            }
        }
        let mut is_running = true;
        for action in self.actions.drain(..) {
            match action {
                // The caller may have dropped its future.
                Action::Done { tag, result } => drop(tag.send(result.into())),
                other => is_running &= super::perform(other, sockets),
            }
        }
        is_running
    }

    fn deadline(&self) -> Option<Micros> {
        self.machine.deadline()
    }

    fn is_gathering(&self) -> bool {
        self.machine.is_gathering()
    }
}

/// This also runs if a runtime drops the host. The calls in the machine then end as undetermined.
impl Drop for ClientHost {
    fn drop(&mut self) {
        let inbox =
            mem::replace(&mut *lock(&self.mailbox.inbox), Inbox { is_closed: true, ..Inbox::default() });
        for (channel, _) in inbox.calls {
            let _ = channel.send(Err(CallError::Refused(Refused::Stopping)).into());
        }
    }
}
