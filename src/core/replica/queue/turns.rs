//! Reorders the leader's write queue, so that the scripts of one client cannot starve other clients.
//!
//! After each long script, and after 2 ms of short ones, a client's further scripts let the writes of other
//! clients go first.
//!
//! The requests of each client always keep their order. Nothing is reordered while a marker (`Request::MARKER`)
//! is in the queue. When a node sees its marker in the log, it concludes that none of its earlier writes can
//! follow, so no write may be moved behind a marker (see `node/requests.rs`).

use alloc::collections::{BTreeMap, VecDeque};

use crate::replica::pending::Waiter;
use crate::replica::{Request, Tag};

type Queue = VecDeque<(Waiter, Request)>;

/// Maps each client whose next request is known to be a long script to the tag of that request.
#[derive(Default)]
pub(in crate::replica) struct Turns(BTreeMap<u64, Tag>);

impl Turns {
    pub(in crate::replica) fn note_long(&mut self, waiter: Waiter) {
        self.0.insert(waiter.client, waiter.tag);
    }

    pub(in crate::replica) fn is_long(&self, waiter: Waiter) -> bool {
        self.0.get(&waiter.client) == Some(&waiter.tag)
    }

    pub(in crate::replica) fn forget(&mut self, client: u64) {
        self.0.remove(&client);
    }

    /// Reorders the queue after a long script of the client `served` has ended. Clients without a known long
    /// script go first, so that an ordinary write waits for at most one long script. Within each group,
    /// `served` goes last.
    pub(in crate::replica) fn after_long_script(&self, queue: &mut Queue, served: u64) {
        sort(queue, |client| (self.0.contains_key(&client), client == served));
    }
}

/// Moves the requests of the client `served` behind those of all other clients, because its script has used up
/// the step's budget.
pub(in crate::replica) fn give_way(queue: &mut Queue, served: u64) {
    sort(queue, |client| client == served);
}

/// Sorts the queue by a key of each request's client, unless the queue contains a marker. The sort is stable,
/// so the requests of each client keep their order.
fn sort<K: Ord>(queue: &mut Queue, key: impl Fn(u64) -> K) {
    if queue.iter().all(|(_, request)| *request.bare() != Request::MARKER) {
        queue.make_contiguous().sort_by_key(|(waiter, _)| key(waiter.client));
    }
}
