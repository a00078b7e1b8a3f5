//! One budget for the memory of all connections: `maxmemory-clients`.
//!
//! Connections hold two kinds of memory, and each has its own way of staying within the budget.
//!
//! * Input, transactions, subscriptions and the replies to reads can be dropped, because the client can send
//!   its commands again. When they exceed the budget, the largest connections are evicted.
//! * The replies to writes cannot be dropped. They may take half of the budget, and further writes with long
//!   replies wait in line until those are read (`reservation.rs`).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::mem;

use super::memory::LONG;
use crate::gateway::connection::Connection;
use crate::gateway::connection::admission::reservation::FirstReplies;
use crate::gateway::connection::step::Phase;
use crate::time::{Micros, Now};

/// The bytes of each connection that are not counted. `max-clients` bounds them, and an idle connection must stay.
const MEMORY_BUDGET: usize = 16 << 10;

/// The interval between two searches for clients that have stopped reading.
const SEARCH_INTERVAL: Micros = 250_000;

/// What a connection counted for when it was last [counted](ClientMemory::count), in bytes.
#[derive(Debug, Default)]
pub(in crate::gateway::connection) struct Share {
    /// What eviction would free.
    evictable: usize,
    /// The replies to writes, and all output before them.
    owed: usize,
    /// What it takes from the room for such replies: `owed` and its reservations, up to half of the room.
    committed: usize,
    /// Its number in the line.
    ticket: Option<u64>,
}

/// One budget for the [memory](Connection::memory) of all connections, beyond 16 KiB each.
///
/// A driver lets it [manage](Self::manage) each new connection, and [counts](Self::count) a connection after
/// its reads, steps and writes. At the end of each turn of its loop, the driver does this:
///
/// 1. If the budget [may be exceeded](Self::may_be_exceeded), it [evicts](Connection::evict) the
///    [victims](Self::victims).
/// 2. If a [search is due](Self::is_search_due), it drops the [stalled](Self::stalled) connections.
/// 3. It counts the [next in line](Self::next_in_line) until there is none, and asks each for its wake-up time.
#[derive(Debug, Clone)]
pub struct ClientMemory {
    limit: usize,
    /// The evictable bytes of all connections, in which a shared message or value counts for each.
    sum: usize,
    /// At least the true amount of those: what it was at the last search for victims, and all growth since.
    bound: usize,
    /// The sums of the same fields of each [`Share`].
    owed: usize,
    committed: usize,
    /// The connections that wait for a reservation, by their tickets: the id, and the bytes.
    line: BTreeMap<u64, (u64, usize)>,
    /// How many tickets were drawn, and how many reservations were granted.
    tickets: u64,
    grants: u64,
    /// Whether the last write with a reservation has failed, as all do without a majority. The line then moves by
    /// a few writes in each request timeout, which must not count as progress for those that wait.
    is_failing: bool,
    first_replies: FirstReplies,
    hard_limit: usize,
    /// When the next search for stalled connections may be made, and `owed` after the last one.
    searched: (Micros, usize),
}

impl ClientMemory {
    /// A budget of so many bytes.
    pub const fn new(limit: usize) -> Self {
        Self {
            limit,
            sum: 0,
            bound: 0,
            owed: 0,
            committed: 0,
            line: BTreeMap::new(),
            tickets: 0,
            grants: 0,
            is_failing: false,
            first_replies: FirstReplies::NONE,
            hard_limit: usize::MAX,
            searched: (0, 0),
        }
    }

    /// The bytes of the budget.
    pub const fn limit(&self) -> usize {
        self.limit
    }

    /// Changes the bytes of the budget.
    pub fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    /// Sets the bytes of unread replies to writes that would get the process killed. There is no such limit
    /// at first. Reservations rest on predictions, so a crowd of clients whose replies suddenly become long
    /// can exceed the budget. Beyond this limit, [`stalled`](Self::stalled) does not wait for a minute.
    pub fn set_hard_limit(&mut self, bytes: usize) {
        self.hard_limit = bytes;
    }

    /// An upper bound of the bytes in use.
    pub const fn used(&self) -> usize {
        self.bound.saturating_add(self.owed)
    }

    /// The part of the [used](Self::used) bytes that waits for clients to read the replies to their writes.
    pub const fn owed(&self) -> usize {
        self.owed
    }

    /// Lets a new connection hold back its writes while there is no memory for their replies. Without this
    /// call, all its memory counts as evictable.
    pub fn manage(&mut self, connection: &mut Connection) {
        connection.reservations.get_or_insert_default();
        self.count(connection);
    }

    /// The bytes that replies to writes may take.
    const fn room(&self) -> usize {
        self.limit / 2
    }

    /// The most of the room that one connection takes, so that one client that hangs does not stop all others.
    const fn most_of_one(&self) -> usize {
        self.room().div_ceil(2)
    }

    fn has_room_for(&self, bytes: usize) -> bool {
        self.committed == 0 || self.committed.saturating_add(bytes.min(self.most_of_one())) <= self.room()
    }

    /// Updates the share of a connection, and grants its reservation if that is next in line and fits. Ask
    /// [`Connection::wake_at`] afterwards.
    pub fn count(&mut self, connection: &mut Connection) {
        let all =
            if connection.modes.is_exempt { 0 } else { connection.memory().saturating_sub(MEMORY_BUDGET) };
        let owed = match connection.phase {
            _ if all == 0 || connection.reservations.is_none() || !connection.owes_reply() => 0,
            Phase::Open => {
                (connection.output.memory() + connection.queue.reply_bytes()).saturating_sub(MEMORY_BUDGET)
            }
            Phase::Closing | Phase::Closed => all,
        };
        self.replace(&mut connection.counted, all - owed, owed);
        if connection.reservations.is_some() {
            self.count_reservations(connection);
        }
    }

    fn count_reservations(&mut self, connection: &mut Connection) {
        // Short replies need no reservation. While the room is used up, they must not pile up either.
        let is_throttled = connection.counted.owed > 0 && self.committed >= self.room();
        connection.output_limit =
            connection.usual_output_limit().min(if is_throttled { MEMORY_BUDGET } else { usize::MAX });
        let Connection { reservations: Some(reservations), counted: share, queue, id, modes, client, .. } =
            connection
        else {
            return;
        };
        if let Some((command, bytes)) = queue.forecast.first_reply.take() {
            self.first_replies.add(command, bytes, client.last_activity);
        }
        self.is_failing = queue.forecast.has_failed.take().unwrap_or(self.is_failing);
        reservations.most = self.most_of_one().max(1);
        self.commit(share, queue.forecast.reserved);
        let ticket = reservations.next.as_ref().and_then(|it| it.ticket);
        if let Some(given_up) = share.ticket.take_if(|it| Some(*it) != ticket) {
            self.line.remove(&given_up);
        }
        let Some(next) = &mut reservations.next else { return };
        if !next.is_granted {
            let short = self.first_replies.inform(next).inspect(|bytes| queue.forecast.adopt(*bytes));
            let is_first = self.line.first_key_value().is_none_or(|(first, _)| Some(*first) == ticket);
            let is_its_turn = is_first && self.has_room_for(next.bytes);
            if modes.is_exempt || short.is_some() || is_its_turn {
                (next.is_granted, next.ticket) = (true, None);
                self.grants += u64::from(is_its_turn && !self.is_failing);
                share.ticket.take().into_iter().for_each(|ticket| _ = self.line.remove(&ticket));
            } else {
                let ticket = ticket.unwrap_or(self.tickets + 1);
                (self.tickets, next.ticket, share.ticket) =
                    (self.tickets.max(ticket), Some(ticket), Some(ticket));
                self.line.insert(ticket, (*id, next.bytes));
            }
            next.follow_line(self.grants);
        }
        if next.is_granted {
            self.commit(share, queue.forecast.reserved + next.bytes);
        }
    }

    /// Removes the share of a connection that ends.
    pub fn forget(&mut self, connection: &mut Connection) {
        let share = &mut connection.counted;
        self.replace(share, 0, 0);
        self.commit(share, 0);
        share.ticket.take().into_iter().for_each(|ticket| _ = self.line.remove(&ticket));
    }

    fn replace(&mut self, share: &mut Share, evictable: usize, owed: usize) {
        let before = mem::replace(&mut share.evictable, evictable);
        self.sum = self.sum.saturating_sub(before).saturating_add(evictable);
        self.bound = self.bound.saturating_add(evictable.saturating_sub(before)).min(self.sum);
        self.owed = self.owed - mem::replace(&mut share.owed, owed) + owed;
    }

    fn commit(&mut self, share: &mut Share, reserved: usize) {
        let bytes = (share.owed + reserved).min(self.most_of_one());
        self.committed = self.committed - mem::replace(&mut share.committed, bytes) + bytes;
    }

    /// The id of the connection whose reservation is granted when it is [counted](Self::count) next.
    pub fn next_in_line(&self) -> Option<u64> {
        let (_, &(id, bytes)) = self.line.first_key_value()?;
        self.has_room_for(bytes).then_some(id)
    }

    /// The bytes that the replies to writes leave of the budget.
    const fn evictable_limit(&self) -> usize {
        self.limit - if self.owed < self.room() { self.owed } else { self.room() }
    }

    /// Whether to ask for [victims](Self::victims).
    pub const fn may_be_exceeded(&self) -> bool {
        self.bound > self.evictable_limit()
    }

    /// The ids of the connections to [evict](Connection::evict), the largest first. If there are any, they free an
    /// eighth of the budget. Takes time linear in the number of `all` connections.
    pub fn victims<'a>(&mut self, all: impl Iterator<Item = &'a Connection>) -> Vec<u64> {
        let mut all: Vec<_> = all.filter(|it| it.counted.evictable > 0).collect();
        let spared =
            all.iter().filter(|it| it.counted.evictable > LONG).map(|it| (it.long_bytes(), it.id)).max();
        let counted = |it: &Connection| {
            it.counted.evictable.saturating_sub(spared.filter(|(_, id)| *id == it.id).map_or(0, |it| it.0))
        };
        all.sort_by_key(|it| (counted(it), Reverse(it.id)));
        // Shared bytes count for the smallest of their holders, which would be the last to go.
        let (mut seen, mut used) = (BTreeMap::new(), 0);
        let add = |it: &&Connection| {
            let chunks = it.output.chunks().filter(|_| it.counted.owed == 0);
            let shared: usize = chunks.filter_map(|(end, bytes)| seen.insert(end, bytes)).sum();
            used += counted(it).saturating_sub(shared);
            used
        };
        let sums: Vec<usize> = all.iter().map(add).collect();
        let limit = self.evictable_limit();
        let target = if used > limit { limit - limit / 8 } else { used };
        let kept = sums.partition_point(|sum| *sum <= target);
        self.bound = sums[..kept].last().copied().unwrap_or(0);
        all[kept..].iter().rev().map(|it| it.id).collect()
    }

    /// Whether to ask for the [stalled](Self::stalled) connections.
    #[inline]
    pub fn is_search_due(&self, now: Now) -> bool {
        let (next_at, owed_then) = self.searched;
        let is_short = self.owed > self.room() || (self.owed > 0 && !self.line.is_empty());
        (is_short && now.mono >= next_at) || self.owed > self.hard_limit.max(owed_then)
    }

    /// The ids of the connections to drop although they owe replies, because their clients have not
    /// [read](Connection::is_reading) for a minute and the memory is needed.
    ///
    /// Beyond the [hard limit](Self::set_hard_limit), which does not count the largest connection, further ones
    /// are named in the order of their silence. The alternative is the end of the process, and of all replies.
    pub fn stalled<'a>(&mut self, now: Now, all: impl Iterator<Item = &'a mut Connection>) -> Vec<u64> {
        let mut owing: Vec<_> = all.filter(|it| it.counted.owed > 0).collect();
        // The budget may have changed since a silent connection was last counted.
        owing.iter_mut().for_each(|it| self.commit(&mut it.counted, it.queue.forecast.reserved));
        owing.sort_by_key(|it| (it.client.last_activity, it.id));
        let largest = owing.iter().map(|it| it.counted.owed).max().unwrap_or(0);
        let (mut left, mut ids) = (self.owed, Vec::new());
        for connection in owing {
            if !connection.is_reading(now, Connection::PATIENCE)
                || left.saturating_sub(largest) > self.hard_limit
            {
                left -= connection.counted.owed;
                ids.push(connection.id);
            }
        }
        self.searched = (now.mono.saturating_add(SEARCH_INTERVAL), left);
        ids
    }
}
