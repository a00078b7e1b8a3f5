//! A shared budget for the memory of all connections: `maxmemory-clients`.
//!
//! Connections hold two kinds of memory, and each kind is kept within the budget in its own way.
//!
//! * *Evictable* memory is input, transactions, subscriptions and the replies to reads. It can be dropped,
//!   because the client can send its commands again. When it exceeds the budget, the largest connections are
//!   evicted.
//! * *Owed* memory is the replies to writes, which must not be dropped. It may take half of the budget. Beyond
//!   that, a write with a long reply waits until its own client has read its earlier replies. If the process is
//!   short of memory, the write waits for the other clients too (`admission/reservation.rs`).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::mem;

use super::memory::LONG;
use crate::gateway::connection::Connection;
use crate::gateway::connection::admission::reservation::Progress;
use crate::gateway::connection::step::Phase;
use crate::gateway::table::CommandId;
use crate::time::{Micros, Now};

/// The number of bytes per connection that do not count towards the budget, so that an idle connection is never
/// evicted. `max-clients` bounds their total.
const UNCOUNTED_BYTES: usize = 16 << 10;

/// The interval between two searches for clients that have stopped reading.
const SEARCH_INTERVAL: Micros = 250_000;

/// The memory that was charged to one connection when it was last [counted](ClientMemory::count), in bytes.
#[derive(Debug, Default)]
pub(in crate::gateway::connection) struct Share {
    /// The bytes that evicting the connection would free.
    evictable: usize,
    /// The bytes that cannot be dropped: the unread replies to writes, and all output before them.
    owed: usize,
    /// The bytes charged against the part of the budget for replies to writes: `owed` plus the connection's
    /// reservations, capped at half of that part.
    committed: usize,
    /// The part of `committed` that is `owed`.
    unread: usize,
    /// The bytes that the connection has reserved, without a cap.
    reserved: usize,
    /// The command of the connection's last reservation.
    command: Option<CommandId>,
    /// The command under which the connection is listed in `ClientMemory::unread_commands`.
    listed: Option<CommandId>,
    /// The connection's ticket number in the queue for reservations, if it is waiting.
    ticket: Option<u64>,
}

/// A request for a reservation.
#[derive(Debug, Clone, Copy)]
struct Claim {
    connection: u64,
    bytes: usize,
    /// Whether the connection has neither unread replies to writes nor other reservations.
    owes_nothing: bool,
    command: Option<CommandId>,
    /// Whether `bytes` is a guess that has waited long enough.
    is_overdue_guess: bool,
}

/// A shared budget for the [memory](Connection::memory) of all connections. The first 16 KiB of each connection
/// are not counted.
///
/// A driver calls [`manage`](Self::manage) for each new connection, and [counts](Self::count) a connection
/// after reading from it, stepping it or writing to it. At the end of each iteration of its event loop, the
/// driver does the following:
///
/// 1. If the budget [may be exceeded](Self::may_be_exceeded), it [evicts](Connection::evict) the
///    [victims](Self::victims).
/// 2. If a [search is due](Self::is_search_due), it drops the [stalled](Self::stalled) connections.
/// 3. It counts the connection that is [next in line](Self::next_in_line) for a reservation, and asks it for
///    its wake-up time. It repeats this until there is no such connection.
#[derive(Debug, Clone)]
pub struct ClientMemory {
    limit: usize,
    /// The sum of the evictable bytes of all connections. A buffer that several connections share is counted
    /// once for each of them.
    sum: usize,
    /// An upper bound on the evictable bytes really in use, with shared buffers counted once: the exact amount
    /// at the last call of `victims`, plus all growth since.
    bound: usize,
    /// The sums of these fields over the [`Share`] of every connection.
    owed: usize,
    committed: usize,
    unread: usize,
    reserved: usize,
    /// The connections with unread replies to writes, each under the command of its last reservation.
    unread_commands: BTreeSet<(CommandId, u64)>,
    /// The sum of `owed` and `reserved` for which the process has free memory, whatever the budget says.
    affordable: usize,
    /// The FIFO queue of connections that wait for a reservation, by ticket number.
    line: BTreeMap<u64, Claim>,
    /// The number of tickets issued so far.
    tickets: u64,
    progress: Progress,
    /// Whether the last write with a reservation failed, as all writes do without a majority.
    ///
    /// The queue then still advances by a few writes per request timeout. That must not count as progress, or
    /// the waiting writes would not time out.
    is_failing: bool,
    hard_limit: usize,
    /// The earliest time of the next search for stalled connections, and the value of `owed` that remained
    /// after the last search.
    searched: (Micros, usize),
}

impl ClientMemory {
    /// Creates a budget of `limit` bytes.
    pub const fn new(limit: usize) -> Self {
        Self {
            limit,
            sum: 0,
            bound: 0,
            owed: 0,
            committed: 0,
            unread: 0,
            reserved: 0,
            unread_commands: BTreeSet::new(),
            affordable: 0,
            line: BTreeMap::new(),
            tickets: 0,
            progress: Progress { grants: 0, failures: 0 },
            is_failing: false,
            hard_limit: usize::MAX,
            searched: (0, 0),
        }
    }

    /// Returns the size of the budget, in bytes.
    pub const fn limit(&self) -> usize {
        self.limit
    }

    /// Sets the size of the budget, in bytes.
    pub fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    /// Sets the hard limit: the amount of unread replies to writes, in bytes, at which the process risks being
    /// killed for lack of memory. By default there is no hard limit.
    ///
    /// Reservations are based on predictions, so the budget can be exceeded if the replies of many clients
    /// suddenly become long. Above the hard limit, [`stalled`](Self::stalled) selects connections without
    /// waiting for a minute of silence.
    pub fn set_hard_limit(&mut self, bytes: usize) {
        self.hard_limit = bytes;
    }

    /// Says by how many bytes the process may still grow. Call this whenever that has been measured. While its reply
    /// fits, a client without unread replies need not wait for the replies of others. By default nothing is free.
    ///
    /// Unread replies are admitted only up to `most` bytes, which must not exceed any later [hard
    /// limit](Self::set_hard_limit). They would otherwise be dropped when other clients take the free memory.
    pub fn set_free_memory(&mut self, bytes: usize, most: usize) {
        // A reply is copied on its way to the connection, and may be longer than predicted.
        let more = (bytes / 4).min(most.saturating_sub(self.owed) / 2);
        self.affordable = if more == 0 { 0 } else { self.owed + more };
    }

    /// Returns an upper bound on the number of bytes in use.
    pub const fn used(&self) -> usize {
        self.bound.saturating_add(self.owed)
    }

    /// Returns how many of the [used](Self::used) bytes are held until clients read the replies to their
    /// writes.
    pub const fn owed(&self) -> usize {
        self.owed
    }

    /// Enables reservations for a new connection, so that it delays its writes while there is no memory for
    /// their replies. Without this call, all of the connection's memory counts as evictable.
    pub fn manage(&mut self, connection: &mut Connection) {
        connection.reservations.get_or_insert_default();
        self.count(connection);
    }

    /// Returns the number of bytes that replies to writes may use: half of the budget.
    const fn room(&self) -> usize {
        self.limit / 2
    }

    /// Returns the maximum number of bytes charged to one connection for replies to writes. The cap keeps a
    /// single hung client from blocking the writes of all others.
    const fn most_of_one(&self) -> usize {
        self.room().div_ceil(2)
    }

    /// Returns whether a reservation of `bytes` fits beside `taken` bytes into the part of the budget for
    /// replies to writes. Any reservation fits if nothing is taken, so the queue cannot get stuck.
    fn fits(&self, bytes: usize, taken: usize) -> bool {
        taken == 0 || taken.saturating_add(bytes.min(self.most_of_one())) <= self.room()
    }

    fn has_room_for(&self, bytes: usize) -> bool {
        self.fits(bytes, self.committed)
    }

    /// Returns whether any client has an unread reply to `command`, which confirms a guess that such replies
    /// are long.
    fn has_unread_reply_to(&self, command: Option<CommandId>) -> bool {
        command.is_some_and(|it| self.unread_commands.range((it, 0)..=(it, u64::MAX)).next().is_some())
    }

    /// Returns whether `claim` is a guess that may pass a queue which unread replies hold up. Only the writes
    /// in progress count against such a guess.
    fn is_waived(&self, claim: &Claim) -> bool {
        claim.is_overdue_guess
            && self.fits(claim.bytes, self.committed - self.unread)
            && self.line.first_key_value().is_some_and(|(_, first)| !self.fits(first.bytes, self.unread))
            && !self.has_unread_reply_to(claim.command)
    }

    /// Returns whether free memory lets `claim` pass the budget and the queue.
    fn can_afford(&self, claim: &Claim) -> bool {
        claim.owes_nothing && self.owed + self.reserved + claim.bytes <= self.affordable
    }

    /// Recomputes the memory charged to a connection, and grants its reservation if it is first in the queue
    /// and fits. Call [`Connection::wake_at`] afterwards, because a granted reservation needs a step.
    pub fn count(&mut self, connection: &mut Connection) {
        let all =
            if connection.modes.is_exempt { 0 } else { connection.memory().saturating_sub(UNCOUNTED_BYTES) };
        let owed = match connection.phase {
            _ if all == 0 || connection.reservations.is_none() || !connection.owes_reply() => 0,
            Phase::Open => {
                (connection.output.memory() + connection.queue.reply_bytes()).saturating_sub(UNCOUNTED_BYTES)
            }
            Phase::Closing | Phase::Closed => all,
        };
        self.replace(&mut connection.counted, all - owed, owed);
        if connection.reservations.is_some() {
            self.count_reservations(connection);
        }
    }

    /// Synchronizes a connection's reservations with the shared budget.
    ///
    /// Charges the bytes that the connection has reserved, and removes its ticket if it has stopped waiting. A
    /// requested reservation is granted if it is first in the queue and fits, if the process can afford it, if
    /// it is an overdue guess, or if the connection is exempt. Otherwise the connection joins the queue, or
    /// keeps its position.
    fn count_reservations(&mut self, connection: &mut Connection) {
        // Short replies need no reservation, so they could pile up without bound. While the memory for replies
        // to writes is used up, lower the output limit of a connection that has unread replies.
        let is_throttled = connection.counted.owed > 0 && self.committed >= self.room();
        connection.output_limit =
            connection.usual_output_limit().min(if is_throttled { UNCOUNTED_BYTES } else { usize::MAX });
        let Connection { reservations: Some(reservations), counted: share, queue, id, modes, .. } =
            connection
        else {
            return;
        };
        if let Some(has_failed) = queue.forecast.has_failed.take() {
            self.is_failing = has_failed;
            self.progress.failures += u64::from(has_failed);
        }
        self.list_unread(share, *id);
        reservations.most = self.most_of_one().max(1);
        self.commit(share, queue.forecast.reserved);
        let ticket = reservations.next.as_ref().and_then(|it| it.ticket);
        if let Some(given_up) = share.ticket.take_if(|it| Some(*it) != ticket) {
            self.line.remove(&given_up);
        }
        let Some(next) = &mut reservations.next else { return };
        if !next.is_granted {
            let claim = Claim {
                connection: *id,
                bytes: next.bytes,
                owes_nothing: share.owed + share.reserved == 0,
                command: next.command,
                is_overdue_guess: next.is_guess && next.is_overdue(),
            };
            let is_first = self.line.first_key_value().is_none_or(|(first, _)| Some(*first) == ticket);
            let has_room =
                modes.is_exempt || self.can_afford(&claim) || (is_first && self.has_room_for(next.bytes));
            if has_room || self.is_waived(&claim) {
                (next.is_granted, next.ticket) = (true, None);
                share.command = next.command;
                // A waived guess brings the other waiting writes no nearer to their turn.
                self.progress.grants +=
                    u64::from(has_room && (is_first || ticket.is_some()) && !self.is_failing);
                share.ticket.take().into_iter().for_each(|ticket| _ = self.line.remove(&ticket));
            } else {
                let ticket = ticket.unwrap_or(self.tickets + 1);
                (self.tickets, next.ticket, share.ticket) =
                    (self.tickets.max(ticket), Some(ticket), Some(ticket));
                self.line.insert(ticket, claim);
                let is_predicted = !next.is_guess || self.has_unread_reply_to(next.command);
                next.follow_line(self.progress, is_predicted && !self.fits(next.bytes, self.unread));
            }
        }
        if next.is_granted {
            self.commit(share, queue.forecast.reserved + next.bytes);
        }
    }

    /// Removes a closing connection from the budget and from the queue for reservations.
    pub fn forget(&mut self, connection: &mut Connection) {
        let share = &mut connection.counted;
        self.replace(share, 0, 0);
        self.commit(share, 0);
        self.list_unread(share, connection.id);
        share.ticket.take().into_iter().for_each(|ticket| _ = self.line.remove(&ticket));
    }

    fn replace(&mut self, share: &mut Share, evictable: usize, owed: usize) {
        let before = mem::replace(&mut share.evictable, evictable);
        self.sum = self.sum.saturating_sub(before).saturating_add(evictable);
        self.bound = self.bound.saturating_add(evictable.saturating_sub(before)).min(self.sum);
        self.owed = self.owed - mem::replace(&mut share.owed, owed) + owed;
    }

    /// Brings the entry of connection `id` in `unread_commands` up to date.
    fn list_unread(&mut self, share: &mut Share, id: u64) {
        let command = share.command.filter(|_| share.owed > 0);
        if command != share.listed {
            if let Some(old) = mem::replace(&mut share.listed, command) {
                self.unread_commands.remove(&(old, id));
            }
            self.unread_commands.extend(command.map(|new| (new, id)));
        }
    }

    fn commit(&mut self, share: &mut Share, reserved: usize) {
        let bytes = (share.owed + reserved).min(self.most_of_one());
        self.committed = self.committed - mem::replace(&mut share.committed, bytes) + bytes;
        let unread = share.owed.min(bytes);
        self.unread = self.unread - mem::replace(&mut share.unread, unread) + unread;
        self.reserved = self.reserved - mem::replace(&mut share.reserved, reserved) + reserved;
    }

    /// Returns the id of the first connection in the queue that may go on. The reservation is granted
    /// when that connection is next [counted](Self::count).
    pub fn next_in_line(&self) -> Option<u64> {
        let first = Some(self.line.first_key_value()?.1).filter(|it| self.has_room_for(it.bytes));
        first
            .or_else(|| self.line.values().find(|it| self.can_afford(it) || self.is_waived(it)))
            .map(|it| it.connection)
    }

    /// Returns the part of the budget that is left for evictable memory after the replies to writes. This is
    /// always at least half of the budget.
    const fn evictable_limit(&self) -> usize {
        self.limit - if self.owed < self.room() { self.owed } else { self.room() }
    }

    /// Returns whether evictable memory may exceed the budget, in which case the driver should call
    /// [`victims`](Self::victims).
    pub const fn may_be_exceeded(&self) -> bool {
        self.bound > self.evictable_limit()
    }

    /// Returns the ids of the connections to [evict](Connection::evict), largest first.
    ///
    /// If the budget is exceeded, enough connections are selected to bring the usage an eighth below the limit,
    /// so that evictions do not happen constantly. The single longest request or reply above 16 MiB is not
    /// counted. This function visits `all` connections.
    pub fn victims<'a>(&mut self, all: impl Iterator<Item = &'a Connection>) -> Vec<u64> {
        let mut all: Vec<_> = all.filter(|it| it.counted.evictable > 0).collect();
        let spared =
            all.iter().filter(|it| it.counted.evictable > LONG).map(|it| (it.long_bytes(), it.id)).max();
        let counted = |it: &Connection| {
            it.counted.evictable.saturating_sub(spared.filter(|(_, id)| *id == it.id).map_or(0, |it| it.0))
        };
        all.sort_by_key(|it| (counted(it), Reverse(it.id)));
        // Count a shared buffer only for the smallest connection that holds it. That connection is evicted
        // last, and only then is the buffer freed.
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

    /// Returns whether the driver should call [`stalled`](Self::stalled) to look for clients that have stopped
    /// reading.
    #[inline]
    pub fn is_search_due(&self, now: Now) -> bool {
        let (next_at, owed_then) = self.searched;
        let is_short = self.owed > self.room() || (self.owed > 0 && !self.line.is_empty());
        (is_short && now.mono >= next_at) || self.owed > self.hard_limit.max(owed_then)
    }

    /// Returns the ids of the connections to drop even though they owe replies to writes. These are the
    /// connections whose clients have not [read](Connection::is_reading) for a minute while the memory is
    /// needed.
    ///
    /// If the unread replies exceed the [hard limit](Self::set_hard_limit), not counting the largest
    /// connection, further connections are selected, longest silent first. Otherwise the process would run out
    /// of memory, and all replies would be lost.
    pub fn stalled<'a>(&mut self, now: Now, all: impl Iterator<Item = &'a mut Connection>) -> Vec<u64> {
        let mut owing: Vec<_> = all.filter(|it| it.counted.owed > 0).collect();
        // Recompute each connection's charge first, because the budget may have changed since a silent
        // connection was last counted.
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
