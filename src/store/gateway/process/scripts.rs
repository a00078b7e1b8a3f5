//! What connections know of scripts: the texts that this node has applied, and the long ones that it runs.

use alloc::vec::Vec;
use core::cell::RefCell;

use bytes::Bytes;

use super::Process;
use crate::kv::{KvStore, Sources, scripted};
use crate::replica::{LongScript, StopFlag};
use crate::time::Micros;

#[derive(Debug, Clone, Default)]
pub(in crate::gateway) struct Scripts {
    /// `None` if the driver does not show them.
    pub(in crate::gateway) sources: Option<Sources>,
    running: RefCell<Vec<Running>>,
}

#[derive(Debug, Clone)]
pub(in crate::gateway) struct Running {
    pub(in crate::gateway) since: Micros,
    /// Its first words, if it is a function.
    pub(in crate::gateway) function: Option<Vec<Bytes>>,
    stop: StopFlag,
}

impl Scripts {
    /// The oldest long script.
    pub(in crate::gateway) fn running(&self) -> Option<Running> {
        self.running.borrow().iter().find(|it| !it.stop.is_set()).cloned()
    }
}

impl Process {
    /// Takes over what only the key-value store knows. Call it after [`follow`](Self::follow), unless the state is lent.
    #[inline]
    pub fn follow_store(&mut self, store: &KvStore) {
        self.counters.expired_fields = store.expired_fields;
        if self.scripts.sources.as_ref().is_none_or(|known| known.digest() != store.sources.digest()) {
            self.scripts.sources = Some(store.sources.clone());
        }
    }

    /// Notes the start of a long script, for `busy-reply-threshold` and FUNCTION STATS.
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
