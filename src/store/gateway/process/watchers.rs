//! The monitors of a node, and the pause of its clients.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::cell::{Cell, RefCell};

use crate::time::Micros;

/// Each command is copied for each monitor.
const MAX_MONITORS: usize = 32;

#[derive(Debug, Clone, Default)]
pub(in crate::gateway) struct Watchers {
    /// Those that are gone stay until a notice misses them.
    monitors: RefCell<BTreeSet<u64>>,
    /// Until when writes are paused, and whether other commands are too.
    pause: Cell<(Micros, bool)>,
    paused: RefCell<BTreeSet<u64>>,
    /// Until when there is a monitor or a pause. The usual command reads only this.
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

    /// Returns whether there was room.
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

    /// A pause that is under way only gets longer and stricter.
    pub(crate) fn pause(&self, now: Micros, until: Micros, holds_all: bool) {
        if !self.is_paused(now) {
            self.unpause();
        }
        let (old, held_all) = self.pause.get();
        self.pause.set((old.max(until), held_all || holds_all));
        self.update();
    }

    /// Returns the connections that have waited.
    pub(crate) fn unpause(&self) -> BTreeSet<u64> {
        self.pause.take();
        self.update();
        self.paused.take()
    }

    pub(crate) fn is_paused(&self, now: Micros) -> bool {
        now < self.pause.get().0
    }

    /// Until when a command of this connection has to wait, if at all.
    pub(crate) fn hold(&self, connection: u64, writes: bool, now: Micros) -> Option<Micros> {
        let (until, holds_all) = self.pause.get();
        (now < until && (writes || holds_all))
            .then(|| self.paused.borrow_mut().insert(connection))
            .map(|_| until)
    }

    /// How many connections wait.
    pub(crate) fn waiting(&self, now: Micros) -> usize {
        if self.is_paused(now) { self.paused.borrow().len() } else { 0 }
    }
}
