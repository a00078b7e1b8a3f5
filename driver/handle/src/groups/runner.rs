//! One turn of a host: passes the input to the pure machine, steps it, and performs all its actions except those for sockets.

use std::any::Any;
use std::collections::BTreeMap;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::{fmt, mem};

use quorate_core::clerk::CallError;
use quorate_core::groups::{self, Action, End, GroupRef, MemberId, Placement, door_name};
use quorate_core::internal::methods::*;
use quorate_core::internal::{Blueprint, Erased};
use quorate_core::node::{LinkId, embedded};
use quorate_core::remote::Order;
use quorate_core::replica::{Refused, StateMachine};
use quorate_core::time::{Micros, Now};
use quorate_files::Files;
use quorate_files::internal::panic_message;

use super::admin;
use super::handle::Shared;
use super::mailbox::{Batch, Message};
use super::visitors::Visitors;
use crate::connection::NODE_LACKS_TLS;
use crate::driver::{Caller, Channel, Driver, Guest, Machine, Sockets};
use crate::exposure::Exposure;
use crate::harness::{Harness, Runtime};
use crate::host::{Site, unix_ms};
use crate::remote::client_host::begin;
use crate::remote::orders::Orders;
use crate::{Config, Failure, Handle};

pub(super) type PureHost = groups::Host<Caller, Channel>;

/// A host with the harnesses of its members.
pub struct Runner {
    pub(super) machine: PureHost,
    members: BTreeMap<MemberId, Member>,
    pub(super) visitors: Option<Visitors>,
    pub(super) shared: Arc<Shared>,
    /// The settings from which those of each member are made.
    config: Config,
    runtime: Runtime,
    /// The time of the last step.
    now: Micros,
    end: Option<Result<(), Failure>>,
    has_panicked: bool,
    // These three are empty between turns, and are kept for their allocations.
    batch: Batch,
    actions: Vec<Action<Caller, Channel>>,
    stepped: Vec<MemberId>,
}

struct Member {
    harness: Harness,
    /// The name of the kind, or `None` for the directory.
    kind: Option<String>,
    /// These two are made on demand. Each has a handle, and so must stay for as long as the node should run.
    orders: Option<Orders>,
    local: Option<Box<dyn Any + Send>>,
}

impl fmt::Debug for Runner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.machine.fmt(f)
    }
}

fn catch<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    panic::catch_unwind(AssertUnwindSafe(work)).map_err(|cause| panic_message(&*cause))
}

impl Runner {
    pub(super) fn new(
        machine: PureHost,
        directory: Harness,
        shared: Arc<Shared>,
        config: Config,
        runtime: Runtime,
    ) -> Self {
        let directory = Member { harness: directory, kind: None, orders: None, local: None };
        let (members, (batch, actions, stepped)) =
            ([(MemberId::DIRECTORY, directory)].into(), Default::default());
        let (visitors, now, end, has_panicked) = (None, 0, None, false);
        Self {
            machine,
            members,
            visitors,
            shared,
            config,
            runtime,
            now,
            end,
            has_panicked,
            batch,
            actions,
            stepped,
        }
    }

    /// Returns the span of the host's log lines.
    pub fn span(&self) -> tracing::Span {
        self.shared.span()
    }

    /// Returns a handle to this host's member of `group`, whose state has the type `S`.
    pub(super) fn local<S: StateMachine, D: Driver>(&mut self, group: &GroupRef) -> Option<Handle<S, D>> {
        let id = self.machine.member_of(group)?;
        let Member { harness, local, .. } = self.members.get_mut(&id)?;
        let handle = local.get_or_insert_with(|| {
            if let Some(machine) = self.machine.member_mut(id) {
                machine.expect_own_callers();
            }
            let (driver, on_role) = D::attach(harness.publisher.role);
            harness.publisher.on_role = on_role;
            Box::new(Handle::<Erased, D>::new(Arc::clone(harness.shared()), driver))
        });
        handle.downcast_ref::<Handle<Erased, D>>().map(Handle::cast)
    }

    /// Runs a part of a turn. A panic of the host itself, as opposed to that of one member, ends the host.
    fn guard(&mut self, part: impl FnOnce(&mut Self) -> bool) -> bool {
        !self.has_panicked
            && catch(|| part(self)).unwrap_or_else(|message| {
                tracing::error!("the host has panicked: {message}");
                (self.end, self.has_panicked) = (Some(Err(Failure::Panicked(message))), true);
                false
            })
    }

    fn take_input(&mut self) {
        let mut batch = mem::take(&mut self.batch);
        self.shared.mailbox.take(&mut batch);
        batch.inputs.drain(..).for_each(|input| input(self));
        let mut messages = batch.messages.drain(..).peekable();
        while let Some((group, first)) = messages.next() {
            let mut client = self.machine.client(&group);
            let further = std::iter::from_fn(|| messages.next_if(|it| it.0 == group).map(|it| it.1));
            for message in std::iter::once(first).chain(further) {
                match (&mut client, message) {
                    (Some(client), Message::Call(channel, request)) => begin(client, channel, request),
                    (Some(client), Message::Abandon) => client.abandon_write(),
                    (None, message) => refuse(message),
                }
            }
        }
        drop(messages);
        batch.members.sort_unstable();
        batch.members.dedup();
        batch.members.drain(..).for_each(|id| self.collect_member(id));
        self.batch = batch;
    }

    fn collect_member(&mut self, id: MemberId) {
        let Some((member, machine)) = self.members.get_mut(&id).zip(self.machine.member_mut(id)) else {
            return;
        };
        if let Err(message) = catch(|| member.harness.collect(machine)) {
            return self.machine.end_member(id, End::Panicked(message));
        }
        if let Some(orders) = &mut member.orders
            && let Some(door) = self.machine.outer_door(id)
        {
            orders.poll(door);
        }
    }

    /// Returns `false` if the host has ended.
    fn turn(&mut self, now: Micros, sockets: &mut impl Sockets) -> bool {
        self.now = now;
        let (mut actions, mut is_running) = (mem::take(&mut self.actions), true);
        self.machine.step_into(Now::new(now, unix_ms(self.config.wall_clock)), &mut actions);
        for action in actions.drain(..) {
            match action {
                Action::Socket(action) => is_running &= crate::remote::perform(action, sockets),
                other => self.perform(other),
            }
        }
        self.actions = actions;
        for id in self.stepped.drain(..) {
            if let Some((member, machine)) = self.members.get_mut(&id).zip(self.machine.member(id)) {
                member.harness.end_turn(machine);
            }
        }
        if let Some(visitors) = &mut self.visitors {
            visitors.flush();
        }
        // While the host gathers calls, it comes back by itself. If each caller woke it, a runtime would run it between any
        // two callers.
        if !self.machine.is_gathering() {
            self.shared.mailbox.rest();
        }
        is_running
    }

    fn perform(&mut self, action: Action<Caller, Channel>) {
        match action {
            // The caller may have dropped its future.
            Action::Done { tag, result } => drop(tag.send(result.into())),
            Action::Stepped(id) => {
                if let Some((member, machine)) = self.members.get_mut(&id).zip(self.machine.member(id)) {
                    member.harness.publish(machine, self.now, false);
                    self.stepped.push(id);
                }
            }
            Action::Member(id, action) => self.perform_for(id, action),
            Action::Open(placement) => self.begin_opening(placement),
            Action::Ended(id, end, machine) => self.release(id, end, machine),
            Action::Delete(id) => {
                let folders = self.shared.folders.clone();
                let delete = move || folders.delete(id).map_err(|it| it.to_string());
                self.in_background(delete, move |runner, result| runner.machine.deleted(id, result));
            }
            Action::Order(id, link, order) => self.begin_order(id, link, order),
            Action::Disconnected(id, link) => {
                if let Some(orders) = self.members.get_mut(&id).and_then(|it| it.orders.as_mut()) {
                    orders.forget(link);
                }
            }
            Action::Ready(stream) => {
                if let Some(visitors) = &mut self.visitors {
                    visitors.pump(stream, &mut self.machine);
                }
            }
            _ => unreachable!("this crate pins the version of the core"),
        }
    }

    fn perform_for(&mut self, id: MemberId, action: embedded::Action<Erased, Caller>) {
        let Some(Member { harness, .. }) = self.members.get_mut(&id) else { return };
        let left = harness.perform(action);
        let group = harness.shared().doors.cluster.split_once('/').map(|it| it.1);
        match (left, group) {
            (Some(embedded::Action::Note(text)), None) => tracing::info!("{text}"),
            // An election at each of 600 members is no news.
            (Some(embedded::Action::Note(text)), Some(group)) => tracing::debug!(group, "{text}"),
            (Some(embedded::Action::Warn(text)), _) => tracing::warn!(group, "{text}"),
            _ => {}
        }
    }

    /// Runs `work` on another thread, and then `finish` with its result. A panic counts as an error.
    fn in_background<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, String> + Send + 'static,
        finish: impl FnOnce(&mut Self, Result<T, String>) + Send + 'static,
    ) {
        let mailbox = Arc::clone(&self.shared.mailbox);
        self.runtime.pools.as_ref().expect("a host has pools").folders.run(move || {
            let result = catch(work).unwrap_or_else(|message| Err(format!("it has panicked: {message}")));
            mailbox.tell(|runner| finish(runner, result));
        });
    }

    fn begin_opening(&self, placement: Box<Placement>) {
        let (folders, supervisor, id) =
            (self.shared.folders.clone(), self.runtime.supervisor, placement.member);
        let open = move || {
            let (files, state) = folders.open_member(&placement)?;
            state.check(supervisor).map(|()| (placement, files, state))
        };
        self.in_background(open, move |runner, opened| {
            let machine =
                opened.and_then(|(placement, files, state)| runner.start_member(&placement, files, state));
            runner.machine.opened(id, machine);
        });
    }

    fn start_member(
        &mut self,
        placement: &Placement,
        files: Files,
        state: Blueprint<Erased>,
    ) -> Result<Machine, String> {
        // The directory's member has checked the port and the disk for all members.
        let mut config = self.config.clone().may_lose_data();
        config.node.name = door_name(&config.node.name, &placement.group);
        let site = Site { storage: files.into(), database: None, port: Exposure::None };
        let (now, waker) =
            (Now::new(self.now, unix_ms(config.wall_clock)), self.shared.mailbox.waker_of(placement.member));
        let started =
            Harness::start(config, site, state, (&self.runtime, now), waker, |it| placement.configure(it));
        let (harness, mut machine) = started.map_err(|it| it.to_string())?;
        machine.advise(self.shared.advice());
        let kind = Some(placement.kind.clone());
        self.members.insert(placement.member, Member { harness, kind, orders: None, local: None });
        Ok(machine)
    }

    fn release(&mut self, id: MemberId, end: End, machine: Box<Machine>) {
        let Some(Member { mut harness, kind, .. }) = self.members.remove(&id) else { return };
        let end = match end {
            End::Stopped => Ok(()),
            End::Halted(fault) => Err(Failure::Halted(fault)),
            End::Panicked(message) => Err(Failure::Panicked(message)),
        };
        let group = harness.shared().doors.cluster.split_once('/').map(|it| it.1);
        match (&end, group) {
            (Err(failure), None) => tracing::error!("{failure}"),
            (Err(failure), Some(_)) if !machine.is_removed() => {
                tracing::error!(group, "{failure}; the member starts again")
            }
            _ => {}
        }
        if kind.is_none() {
            self.end = Some(end.clone());
        }
        harness.end(&machine, end);
        let release = move || {
            harness.release(*machine);
            Ok(())
        };
        self.in_background(release, move |runner, _| runner.machine.released(id));
    }

    fn begin_order(&mut self, id: MemberId, link: LinkId, order: Order) {
        let Some((member, door)) = self.members.get_mut(&id).zip(self.machine.outer_door(id)) else { return };
        let orders = member.orders.get_or_insert_with(|| {
            let waker = self.shared.mailbox.waker_of(id);
            match member.kind.as_ref().and_then(|it| self.shared.kinds.tools(it)) {
                Some(tools) => admin::of_member(member.harness.shared(), tools, waker),
                None => admin::of_host(&self.shared, waker),
            }
        });
        orders.begin(link, order, door);
        orders.poll(door);
    }
}

fn refuse(message: Message) {
    if let Message::Call(channel, _) = message {
        let _ = channel.send(Err(CallError::Refused(Refused::Stopping)).into());
    }
}

impl Guest for Runner {
    type Machine = PureHost;

    const NAME: &str = "quorate";
    const LACKS_TLS: &str = NODE_LACKS_TLS;

    fn machine(&mut self) -> &mut PureHost {
        &mut self.machine
    }

    fn collect(&mut self) {
        self.guard(|runner| {
            runner.take_input();
            true
        });
    }

    fn step(&mut self, now: Micros, sockets: &mut impl Sockets) -> bool {
        self.guard(|runner| runner.turn(now, sockets))
    }

    fn deadline(&self) -> Option<Micros> {
        self.machine.deadline()
    }

    fn is_gathering(&self) -> bool {
        self.machine.is_gathering()
    }
}

/// This also runs if a runtime drops the host. The calls in the machine then end as undetermined.
impl Drop for Runner {
    fn drop(&mut self) {
        self.shared.mailbox.close().messages.into_iter().for_each(|it| refuse(it.1));
        let end = self.end.take().unwrap_or(Err(Failure::Cancelled));
        self.shared.board.post(|it| (it.end, it.is_released) = (Some(end), true));
    }
}
