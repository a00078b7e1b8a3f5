//! The order of the queue, so that one client's scripts do not starve the others.
//!
//! The requests of each client keep their order. Nothing moves while a marker waits, because a node concludes from
//! its marker that none of its earlier writes will follow (`node/requests/writes.rs`).

use alloc::collections::{BTreeMap, VecDeque};

use crate::replica::pending::Waiter;
use crate::replica::{Request, Tag};

type Queue = VecDeque<(Waiter, Request)>;

/// The clients whose next request is known to be a long script, each with that request.
#[derive(Default)]
pub(super) struct Turns(BTreeMap<u64, Tag>);

impl Turns {
    pub(super) fn note_long(&mut self, waiter: Waiter) {
        self.0.insert(waiter.client, waiter.tag);
    }

    pub(super) fn is_long(&self, waiter: Waiter) -> bool {
        self.0.get(&waiter.client) == Some(&waiter.tag)
    }

    pub(super) fn forget(&mut self, client: u64) {
        self.0.remove(&client);
    }

    /// Lets all that has waited behind a long script of `served` go before the next long one. So a write waits for
    /// one of them at most.
    pub(super) fn after_long_script(&self, queue: &mut Queue, served: u64) {
        sort(queue, |client| (self.0.contains_key(&client), client == served));
    }
}

/// Moves the requests of a client behind all others, because it has used up a step.
pub(super) fn give_way(queue: &mut Queue, served: u64) {
    sort(queue, |client| client == served);
}

fn sort<K: Ord>(queue: &mut Queue, key: impl Fn(u64) -> K) {
    if queue.iter().all(|(_, request)| *request.bare() != Request::MARKER) {
        queue.make_contiguous().sort_by_key(|(waiter, _)| key(waiter.client));
    }
}
