//! The information about scripts that connections need: the script texts that this node has applied, and the
//! long scripts that it is running.

use alloc::vec::Vec;
use core::cell::RefCell;

use bytes::Bytes;

use super::Process;
use crate::kv::{KvStore, Sources, scripted};
use crate::replica::redis::{LongScript, StopFlag};
use crate::time::Micros;

#[derive(Debug, Clone, Default)]
pub(in crate::gateway) struct Scripts {
    /// The script texts in the store, or `None` if the driver does not call `Process::follow_store`.
    pub(in crate::gateway) sources: Option<Sources>,
    running: RefCell<Vec<Running>>,
}

#[derive(Debug, Clone)]
pub(in crate::gateway) struct Running {
    pub(in crate::gateway) since: Micros,
    /// The first arguments of the FCALL command, or `None` if the script is not a function.
    pub(in crate::gateway) function: Option<Vec<Bytes>>,
    stop: StopFlag,
}

impl Scripts {
    /// Returns the oldest long script that is still running.
    pub(in crate::gateway) fn running(&self) -> Option<Running> {
        self.running.borrow().iter().find(|it| !it.stop.is_set()).cloned()
    }
}

impl Process {
    /// Copies the facts that are specific to the key-value store: its script texts, its count of expired hash fields
    /// and the digest of its keys. Call this after [`follow`](Self::follow), except while the store is lent to a background
    /// task.
    #[inline]
    pub fn follow_store(&mut self, store: &KvStore) {
        self.counters.expired_fields = store.expired_fields;
        self.counters.digest_of_keys = Some((store.digest_of_keys(), store.digest_of_expired));
        if self.scripts.sources.as_ref().is_none_or(|known| known.digest() != store.sources.digest()) {
            self.scripts.sources = Some(store.sources.clone());
        }
    }

    /// Records the start of a long-running script, for `busy-reply-threshold` and FUNCTION STATS.
    pub fn note_long_script<S>(&self, script: &LongScript<S>, now: Micros) {
        let is_function = |argv: &Vec<Bytes>| {
            argv.first().is_some_and(|name| name.to_ascii_lowercase().starts_with(b"fcall"))
        };
        let function = Some(scripted::first_args(script.command())).filter(is_function);
        let mut running = self.scripts.running.borrow_mut();
        running.retain(|it| !it.stop.is_set());
        running.push(Running { since: now, function, stop: script.stop_flag() });
    }
}
