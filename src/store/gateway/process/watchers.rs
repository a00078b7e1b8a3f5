//! Tracks the connections of a node that run MONITOR, and the state of CLIENT PAUSE.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::cell::{Cell, RefCell};

use crate::time::Micros;

/// The maximum number of MONITOR clients. The limit exists because every command is copied to each of them.
const MAX_MONITORS: usize = 32;

#[derive(Debug, Clone, Default)]
pub(in crate::gateway) struct Watchers {
    /// The ids of the MONITOR connections. A closed connection stays in the set until a message to it cannot be
    /// delivered.
    monitors: RefCell<BTreeSet<u64>>,
    /// The time until which CLIENT PAUSE delays writes, and whether it delays all other commands too.
    pause: Cell<(Micros, bool)>,
    paused: RefCell<BTreeSet<u64>>,
    /// The time until which a monitor or CLIENT PAUSE is active. It is cached so that the fast path needs only
    /// one comparison.
    active_until: Cell<Micros>,
}

impl Watchers {
    #[inline]
    pub(crate) fn are_active(&self, now: Micros) -> bool {
        now < self.active_until.get()
    }

    fn update(&self) {
        self.active_until.set(if self.monitors.borrow().is_empty() {
            self.pause.get().0
        } else {
            Micros::MAX
        });
    }

    pub(crate) fn monitors(&self) -> Vec<u64> {
        self.monitors.borrow().iter().copied().collect()
    }

    /// Registers a MONITOR connection. Returns `false` if the maximum number of monitors is reached.
    pub(crate) fn add_monitor(&self, connection: u64) -> bool {
        let has_room = self.monitors.borrow().len() < MAX_MONITORS;
        self.monitors.borrow_mut().extend(has_room.then_some(connection));
        self.update();
        has_room
    }

    pub(crate) fn remove_monitor(&self, connection: u64) {
        self.monitors.borrow_mut().remove(&connection);
        self.update();
    }

    /// Starts CLIENT PAUSE until `until`, for all commands if `holds_all` is set and otherwise for writes. If
    /// CLIENT PAUSE is already active, the later end time and the stricter mode apply.
    pub(crate) fn pause(&self, now: Micros, until: Micros, holds_all: bool) {
        if !self.is_paused(now) {
            self.unpause();
        }
        let (old, held_all) = self.pause.get();
        self.pause.set((old.max(until), held_all || holds_all));
        self.update();
    }

    /// Ends CLIENT PAUSE, and returns the ids of the connections that it has delayed.
    pub(crate) fn unpause(&self) -> BTreeSet<u64> {
        self.pause.take();
        self.update();
        self.paused.take()
    }

    pub(crate) fn is_paused(&self, now: Micros) -> bool {
        now < self.pause.get().0
    }

    /// Returns the time until which CLIENT PAUSE delays a command of `connection`, and records that the
    /// connection is waiting. Returns `None` if the command may run.
    pub(crate) fn hold(&self, connection: u64, writes: bool, now: Micros) -> Option<Micros> {
        let (until, holds_all) = self.pause.get();
        (now < until && (writes || holds_all))
            .then(|| self.paused.borrow_mut().insert(connection))
            .map(|_| until)
    }

    /// Returns the number of connections that CLIENT PAUSE is delaying.
    pub(crate) fn waiting(&self, now: Micros) -> usize {
        if self.is_paused(now) { self.paused.borrow().len() } else { 0 }
    }
}
