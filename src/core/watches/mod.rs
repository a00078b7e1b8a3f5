//! Decides when a watched query is read, and who is told the reply.
//!
//! A watch follows a query and not the log. So it reveals only what that query may, resumes at any node, and costs a
//! client that lags nothing. All watches of equal queries form one *topic*, and share its reads. Each door has its
//! [`Topics`] for its clients, and an embedded node has its own for the callers in its program, who count as one
//! connection.
//!
//! ```text
//!  new ──► queued ──► being read ──► resting ──► forgotten, once it has no watcher
//!            ▲                          │
//!            └── the node has applied ──┘
//!                an entry
//! ```
//!
//! A watcher is told only of a read that has begun after its arrival. An earlier read may be older than the reply that the
//! client has got from another node, and its watch would go back.
//!
//! `turns.rs` has a queue that is fair to connections, and `window.rs` bounds the reads in progress.

mod turns;
mod window;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use self::turns::Turns;
pub(crate) use self::window::{REPLY_BYTES, Window};
use crate::clerk::CallError;
use crate::raft::LogIndex;
use crate::replica::Outcome;
use crate::tags::Tagged;
use crate::time::Micros;

/// The number of a connection.
type LinkId = u64;

/// The least time between two looks at the resting topics, and so between two reads of a topic.
const INTERVAL: Micros = 20_000;

/// The longest time for which a watch waits.
const MAX_WAIT: Micros = 60_000_000;

/// The bytes that a topic or a watcher counts beside its query.
pub(crate) const OVERHEAD: usize = 128;

/// The bytes of all topics and watchers from which further watches are refused.
const MAX_BYTES: usize = 64 << 20;

/// The quick reads that may be in progress however few calls the clients make. Beyond that, watches get as many reads as
/// there are calls.
const LEAST_READS: usize = 64;

/// Other clients' calls wait behind the reads in progress. So a read *weighs* as much as one quick read for each such time
/// that its topic has last taken beyond the quickest read. The first read of a topic has a weight between the extremes.
const TIME_PER_WEIGHT: Micros = 4_000;
const FIRST_WEIGHT: usize = 8;

/// The longest pause between two reads of a slow query.
const MAX_PAUSE: Micros = 2_000_000;

/// Returns the hash by which replies are compared.
pub(crate) fn hash(reply: &[u8]) -> u128 {
    xxhash_rust::xxh3::xxh3_128(reply)
}

/// A client's request to watch a query.
pub(crate) struct Watch {
    pub(crate) link: LinkId,
    pub(crate) id: u64,
    /// The hash of the client's reply.
    pub(crate) seen: u128,
    /// The time after which the client is told that nothing has changed.
    pub(crate) wait: Micros,
    /// The bytes of the connection's earlier watches.
    pub(crate) load: usize,
}

struct Watcher {
    watch: Watch,
    arrived_at: Micros,
    /// Whether the watcher has arrived during the read in progress.
    is_late: bool,
}

/// The end of a watch.
pub(crate) struct News {
    pub(crate) watch: Watch,
    pub(crate) query: Bytes,
    /// The result of the read, or `None` if nothing has changed.
    pub(crate) result: Option<Result<Outcome, CallError>>,
}

#[derive(Default)]
struct Topic {
    watchers: Vec<Watcher>,
    stage: Stage,
    /// The hash of the last reply.
    known: Option<u128>,
    /// The node's applied index before the last read, or `None` if the topic needs a read whatever that index is.
    applied: Option<LogIndex>,
    began_at: Micros,
    /// The time that the last read has taken, if that has succeeded.
    took: Option<Micros>,
    /// The load of the connection in whose queue the topic waits.
    load: usize,
    /// The earliest time for the next read.
    rests_until: Micros,
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum Stage {
    #[default]
    Queued,
    Reading,
    Resting,
}

pub(crate) struct Topics {
    all: BTreeMap<Bytes, Topic>,
    /// The topics that wait for a read. Each waits in the queue of the watcher with the fewest watches. A topic that has
    /// moved to a shorter queue leaves an entry behind.
    queued: Turns<Bytes>,
    /// The topic of each read in progress, the bytes that it has reserved, and its weight.
    reads: Tagged<(Bytes, usize, usize)>,
    weight: usize,
    /// The time of the quickest read so far, which a query without any cost would take too.
    quickest: Micros,
    window: Window,
    resting: Vec<Bytes>,
    /// The applied index that all resting topics have seen, if there is one.
    settled: Option<LogIndex>,
    look_at: Micros,
    /// The end of the last read that has succeeded.
    succeeded_at: Micros,
    news: Turns<News>,
    /// The connections that have ended with watches since the last tick.
    gone: BTreeSet<LinkId>,
    watchers: usize,
    /// The bytes of all topics.
    bytes: usize,
}

impl Topics {
    pub(crate) fn new() -> Self {
        Self {
            all: BTreeMap::new(),
            queued: Turns::default(),
            reads: Tagged::default(),
            weight: 0,
            quickest: Micros::MAX,
            window: Window::new(),
            resting: Vec::new(),
            settled: None,
            look_at: 0,
            succeeded_at: 0,
            news: Turns::default(),
            gone: BTreeSet::new(),
            watchers: 0,
            bytes: 0,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(crate) const fn watchers(&self) -> usize {
        self.watchers
    }

    /// Returns the number of reads in progress.
    pub(crate) const fn reads(&self) -> usize {
        self.window.calls()
    }

    /// Returns whether another watch fits.
    pub(crate) const fn has_room(&self) -> bool {
        self.bytes() < MAX_BYTES
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes + self.watchers * OVERHEAD
    }

    pub(crate) fn add(&mut self, mut watch: Watch, query: Bytes, now: Micros) {
        let topic = self.all.entry(query.clone()).or_insert_with_key(|query| {
            self.bytes += query.len() + OVERHEAD;
            Topic { load: usize::MAX, ..Topic::default() }
        });
        if topic.stage == Stage::Queued && watch.load < topic.load / 2 {
            topic.load = watch.load;
            self.queued.push(watch.link, query);
        }
        if topic.stage == Stage::Resting && topic.known != Some(watch.seen) {
            topic.applied = None;
        }
        if topic.stage == Stage::Resting && topic.applied != self.settled {
            self.settled = None;
        }
        watch.wait = watch.wait.min(MAX_WAIT);
        topic.watchers.push(Watcher { watch, arrived_at: now, is_late: topic.stage == Stage::Reading });
        self.watchers += 1;
    }

    /// Drops the watches of `link` at the next tick.
    pub(crate) fn forget(&mut self, link: LinkId) {
        self.gone.insert(link);
    }

    /// Returns the time of the next look at the resting topics.
    pub(crate) fn wake_at(&self, now: Micros) -> Option<Micros> {
        let at = if self.awaits_change(now) { now.saturating_add(INTERVAL) } else { self.look_at.max(now) };
        (!self.resting.is_empty()).then_some(at)
    }

    /// Returns whether the next entry that the node applies would begin a read at once.
    pub(crate) fn awaits_change(&self, now: Micros) -> bool {
        !self.resting.is_empty() && self.settled.is_some() && self.look_at <= now
    }

    /// Queues the resting topics that may have changed, now that the node has `applied` its log.
    pub(crate) fn look(&mut self, now: Micros, applied: LogIndex) {
        if now < self.look_at || self.settled == Some(applied) || self.resting.is_empty() {
            return;
        }
        self.look_at = now.saturating_add(INTERVAL);
        self.settled = Some(applied);
        self.resting.retain(|query| {
            let topic = self.all.get_mut(query).filter(|it| it.applied != Some(applied));
            let Some(topic) = topic else { return true };
            let Some(watcher) = topic.watchers.iter().min_by_key(|it| it.watch.load) else { return true };
            if now < topic.rests_until {
                self.settled = None;
                return true;
            }
            (topic.stage, topic.load) = (Stage::Queued, watcher.watch.load);
            self.queued.push(watcher.watch.link, query.clone());
            false
        });
    }

    /// Returns whether a read can begin, while the clients have this number of other `calls` in progress. No read begins
    /// while news waits, so the owner holds the replies of at most one window of reads.
    pub(crate) fn may_read(&self, calls: usize) -> bool {
        !self.queued.is_empty()
            && self.news.is_empty()
            && self.reads() < calls.max(LEAST_READS)
            && self.weight < LEAST_READS.max(4 * calls)
            && self.window.has_room(0)
    }

    /// Begins the read with this `tag`, and returns its query. Returns `None` if the next topic needs none.
    pub(crate) fn begin_read(&mut self, tag: u64, now: Micros, applied: LogIndex) -> Option<Bytes> {
        let query = self.queued.pop()?;
        let topic = self.all.get_mut(&query).filter(|it| it.stage == Stage::Queued)?;
        if topic.watchers.is_empty() {
            self.all.remove(&query);
            self.bytes -= query.len() + OVERHEAD;
            return None;
        }
        let weigh = |took: Micros| {
            (took.saturating_sub(self.quickest) / TIME_PER_WEIGHT).clamp(1, LEAST_READS as u64) as usize
        };
        let weight = topic.took.map_or(FIRST_WEIGHT, weigh);
        self.weight += weight;
        (topic.stage, topic.applied, topic.began_at) = (Stage::Reading, Some(applied), now);
        self.reads.insert(tag, (query.clone(), self.window.begin_call(), weight));
        Some(query)
    }

    /// Takes the `result` of the read with this `tag`.
    pub(crate) fn end_read(
        &mut self,
        tag: u64,
        result: &Result<Outcome, CallError>,
        now: Micros,
        applied: LogIndex,
    ) {
        let Some((query, reserved, weight)) = self.reads.remove(tag) else { return };
        self.weight -= weight;
        let reply = if let Ok(Outcome::Reply(reply)) = result { Some(reply) } else { None };
        self.window.end_call(reserved, reply.map_or(0, Bytes::len));
        let Some(topic) = self.all.get_mut(&query) else { return };
        let took = reply.map(|_| now - topic.began_at);
        if let Some(took) = took {
            (self.succeeded_at, self.quickest) = (now, self.quickest.min(took));
        }
        (topic.stage, topic.known) = (Stage::Resting, reply.map(|it| hash(it)));
        // A pause as long as the read leaves the node half of its time, if the query is slow. A single slow read may only
        // have waited behind a slow command, so the shorter of the last two counts.
        let pause = mem::replace(&mut topic.took, took).min(took).unwrap_or(0);
        topic.rests_until = now.saturating_add(pause.min(MAX_PAUSE));
        if planted!("watch-misses-a-change-during-its-read") {
            topic.applied = Some(applied);
        }
        let ended = topic.watchers.extract_if(.., |it| {
            let is_late = mem::take(&mut it.is_late) && !planted!("watch-takes-an-earlier-read");
            let differs = topic.known != Some(it.watch.seen);
            if differs && is_late {
                topic.applied = None;
            }
            differs && !is_late
        });
        for Watcher { watch, .. } in ended {
            self.news.push(watch.link, News { watch, query: query.clone(), result: Some(result.clone()) });
        }
        if topic.applied != self.settled {
            self.settled = None;
        }
        self.resting.push(query);
    }

    /// Ends the watches whose time is over, and forgets the topics without watchers.
    pub(crate) fn tick(&mut self, now: Micros) {
        let (gone, count) = (mem::take(&mut self.gone), self.all.len());
        self.all.retain(|query, topic| {
            let is_resting = topic.stage == Stage::Resting;
            if is_resting && topic.watchers.is_empty() {
                self.bytes -= query.len() + OVERHEAD;
                return false;
            }
            // A reply may depend on the time, and only a read shows that the node has lost its majority.
            if is_resting && topic.watchers.iter().any(|it| it.watch.wait <= now - topic.began_at) {
                (topic.applied, self.settled) = (None, None);
            }
            // A client leaves a node that does not answer. So while reads hang, nobody is told that all is well.
            let is_well = |it: &Watcher| match topic.stage {
                Stage::Resting => true,
                Stage::Queued => it.arrived_at <= self.succeeded_at,
                Stage::Reading => false,
            };
            let is_over = |it: &mut Watcher| {
                (it.watch.wait <= now - it.arrived_at && is_well(it)) || gone.contains(&it.watch.link)
            };
            for Watcher { watch, .. } in topic.watchers.extract_if(.., is_over) {
                self.news.push(watch.link, News { watch, query: query.clone(), result: None });
            }
            true
        });
        if self.all.len() < count {
            self.resting.retain(|it| self.all.contains_key(it));
        }
    }

    pub(crate) fn has_news(&self) -> bool {
        !self.news.is_empty()
    }

    pub(crate) fn next_news(&mut self) -> Option<News> {
        self.news.pop().inspect(|_| self.watchers -= 1)
    }
}
