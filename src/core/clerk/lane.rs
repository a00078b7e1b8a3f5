//! Keeps a cluster at its best rate when calls arrive faster than it can run them.
//!
//! If every call waited for its turn, each would be sent just before its deadline, and would time out after the cluster
//! had done the work. So a clerk has one *lane* for writes and one for reads, with three rules:
//!
//! 1. A *window* limits the calls in flight, because only a call that has not been sent can fail as "not done". The
//!    window grows to fill a long round trip, and shrinks if calls take long.
//! 2. Further calls wait in a queue. The lane measures how fast that queue drains, and refuses a new call at once if
//!    it would wait for more than half of its timeout.
//! 3. A call that has waited too long all the same is refused instead of being sent.
//!
//! A write that is in the log cannot be taken back, however slow it turns out to be. A lane that *starts slowly*
//! therefore begins each burst with a small window, and has a further window for each kind of command.
//!
//! Only calls that succeed are evidence of a rate. During a failover none does, so calls wait and are not refused.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::Pending;
use crate::replica::Kind;
use crate::time::Micros;

/// The window of a busy lane, unless that many calls take too long or do not fill a round trip.
pub(super) const USUAL_WINDOW: usize = 256;

/// The window at the beginning of a burst. Three nodes with this many commands of 100 ms stay within 10 s.
const BURST_WINDOW: usize = 32;

/// The window for a kind of command that has not succeeded yet.
const TRIAL_WINDOW: u32 = 2;

/// The bytes of commands or queries in flight from which no further call is sent.
const WINDOW_BYTES: usize = 16 << 20;

/// The latency that a backlog may add to two round trips, in microseconds. It lets batches grow on a fast network.
const BATCHING: Micros = 20_000;

/// What the lane knew when it let a call go.
#[derive(Debug, Clone, Copy)]
pub(super) struct Departure {
    at: Micros,
    /// The number of calls in flight, including this call.
    among: usize,
    /// The call's kind, and the number of calls of that kind in flight.
    alike: Option<(Kind, u32)>,
}

impl Departure {
    /// Returns whether the two calls left together and are of one kind, so that the later one tells all about both.
    #[inline]
    pub(super) fn is_like(self, other: Self) -> bool {
        self.at == other.at && self.alike.map(|it| it.0) == other.alike.map(|it| it.0)
    }
}

#[derive(Debug, Clone, Copy)]
struct KindWindow {
    flying: u32,
    most: u32,
}

/// The calls of one kind that wait to be sent, and the limits on them.
#[derive(Debug)]
pub(super) struct Lane<T> {
    pub(super) queue: VecDeque<Pending<T>>,
    /// The time that each call has in all.
    timeout: Micros,
    window: usize,
    /// The window for the beginning of a burst, whose calls may be much slower than earlier calls.
    first_window: usize,
    max_window: usize,
    pub(super) flying: usize,
    flying_bytes: usize,
    /// The windows of the kinds that have been sent, in the order of their indexes. A host of groups has thousands of lanes, so a
    /// table of all kinds would be most of its memory.
    kinds: Vec<(usize, KindWindow)>,
    succeeded_at: Option<Micros>,
    /// The latency of a call that waits behind no other, as far as it is known.
    pub(super) round_trip: Micros,
    /// The latency of the call that has ended last, and whether its outcome has stayed unknown.
    last: (Micros, bool),
    drain: Drain,
}

/// Measures the rate at which calls succeed while others wait. It starts again whenever the queue is empty.
#[derive(Debug, Default)]
struct Drain {
    /// The beginning of the current sample, which is the time of a success.
    since: Option<Micros>,
    done: u64,
    done_at: Option<Micros>,
    /// The latest samples, each as the number of calls in half a timeout. The highest counts, so that one stall causes
    /// no refusal.
    samples: [Option<usize>; 3],
    /// Whether the rate has stopped growing with the window.
    has_levelled: bool,
}

impl<T> Lane<T> {
    pub(super) fn new(timeout: Micros, starts_slowly: bool, max_window: usize) -> Self {
        let first_window = max_window.min(if starts_slowly { BURST_WINDOW } else { USUAL_WINDOW });
        Self {
            queue: VecDeque::new(),
            timeout,
            window: first_window,
            first_window,
            max_window,
            flying: 0,
            flying_bytes: 0,
            kinds: Vec::new(),
            succeeded_at: None,
            round_trip: Micros::MAX,
            last: (0, false),
            drain: Drain::default(),
        }
    }

    /// Returns whether the lane knows that calls come faster than they succeed.
    const fn is_overloaded(&self) -> bool {
        self.drain.has_levelled
    }

    /// Returns how many further calls the queue takes.
    #[inline]
    pub(super) fn room(&self) -> usize {
        if !self.is_overloaded() || planted!("overloaded-clerk-takes-all") {
            return usize::MAX;
        }
        let most = self.drain.samples.into_iter().flatten().max();
        most.map_or(usize::MAX, |most| most.saturating_sub(self.queue.len()))
    }

    /// Returns whether a call has succeeded after the first quarter of the timeout that ends at `deadline`. A call
    /// that is too late has then met overload, and not an outage.
    pub(super) fn has_moved_before(&self, deadline: Micros) -> bool {
        self.succeeded_at.is_some_and(|at| deadline.saturating_sub(at) <= self.timeout / 4 * 3)
    }

    pub(super) fn may_send(&self, kind: Option<Kind>) -> bool {
        let own = kind
            .and_then(|kind| Some(self.kinds[self.place_of(kind).ok()?].1))
            .filter(|_| !planted!("new-kind-gets-the-whole-window"));
        self.flying < self.window
            && self.flying_bytes < WINDOW_BYTES
            && own.is_none_or(|it| it.flying < it.most)
    }

    /// Returns the time that a call must have left to be worth sending.
    pub(super) fn margin(&self) -> Micros {
        planted!("clerk-sends-a-hopeless-call" => return 0);
        match self.last {
            (_, true) => self.timeout / 8,
            (latency, false) if self.is_overloaded() => {
                latency.saturating_mul(2).clamp(self.timeout / 8, self.timeout / 2)
            }
            _ => 0,
        }
    }

    pub(super) fn depart(&mut self, now: Micros, kind: Option<Kind>, len: usize) -> Departure {
        self.flying += 1;
        self.flying_bytes += len;
        let alike = kind.map(|kind| {
            let own = self.window_of(kind);
            own.flying += 1;
            (kind, own.flying)
        });
        Departure { at: now, among: self.flying, alike }
    }

    #[inline]
    fn place_of(&self, kind: Kind) -> Result<usize, usize> {
        self.kinds.binary_search_by_key(&kind.index(), |it| it.0)
    }

    #[inline]
    fn window_of(&mut self, kind: Kind) -> &mut KindWindow {
        let place = self.place_of(kind).unwrap_or_else(|place| {
            self.kinds.insert(place, (kind.index(), KindWindow { flying: 0, most: TRIAL_WINDOW }));
            place
        });
        &mut self.kinds[place].1
    }

    /// Takes a call of `len` bytes out of the windows, whatever its result.
    pub(super) fn arrive(&mut self, departure: Departure, len: usize) {
        self.flying -= 1;
        self.flying_bytes -= len;
        departure.alike.into_iter().for_each(|(kind, _)| self.window_of(kind).flying -= 1);
    }

    /// Adapts the window to a call that has succeeded.
    ///
    /// If the last of 256 calls has taken 5 s, then 64 calls fit into 1.25 s (Little's law). The window aims at the
    /// calls that fit into two round trips, which keeps the cluster busy. It is at least the usual window, provided
    /// that this fits into an eighth of the timeout.
    pub(super) fn adapt(&mut self, now: Micros, Departure { at, among, alike }: Departure) {
        let latency = (now - at).max(1);
        let was_alone = among == 1 && self.flying == 0;
        self.round_trip = if was_alone { latency } else { self.round_trip.min(latency) };
        let fitting = |time: Micros| count((among as u64).saturating_mul(time) / latency);
        let (busy, tolerable) = (
            self.round_trip.saturating_mul(2).saturating_add(BATCHING).min(self.timeout / 2),
            self.timeout / 8,
        );
        let aim = fitting(busy).min(2 * among).max(fitting(tolerable).min(USUAL_WINDOW));
        // A call that was quick enough is no reason to shrink, because it may have had few companions.
        let kept = match () {
            () if latency <= busy => self.window,
            () if latency <= tolerable => self.window.min(USUAL_WINDOW),
            () => 1,
        };
        if !planted!("clerk-window-is-constant") {
            let is_idle = was_alone && self.queue.is_empty();
            self.window = aim.max(kept).min(if is_idle { self.first_window } else { self.max_window });
        }
        if let Some((kind, alike)) = alike {
            let (own, time) = (self.window_of(kind), busy.max(tolerable));
            let fitting = u32::try_from(u64::from(alike).saturating_mul(time) / latency).unwrap_or(u32::MAX);
            own.most = fitting.max(if latency <= time { own.most } else { 1 });
        }
        (self.last, self.succeeded_at) = ((latency, false), Some(now));
    }

    /// Records that `count` calls have succeeded, and adapts the window to the `last`.
    pub(super) fn succeeded(&mut self, now: Micros, last: Departure, count: usize) {
        self.adapt(now, last);
        (self.drain.done, self.drain.done_at) = (self.drain.done + count as u64, Some(now));
    }

    /// Shrinks the window after a write whose outcome has stayed unknown, because the cluster may still have to run it.
    pub(super) fn lost(&mut self, now: Micros, Departure { at, .. }: Departure) {
        self.window = (self.window - 1).max(1);
        self.last = (now - at, true);
    }

    pub(super) const fn forget_round_trip(&mut self) {
        self.round_trip = Micros::MAX;
    }

    /// Ends a sample of the rate if it is long enough. Samples begin and end after whole steps with successes, because
    /// replies come in batches. The first samples are short so that refusals begin early, and later ones span a
    /// latency.
    pub(super) fn end_step(&mut self) {
        let latency = if self.is_overloaded() { self.last.0.min(self.timeout / 4) } else { 0 };
        let drain = &mut self.drain;
        if self.queue.is_empty() {
            *drain = Drain::default();
        }
        let Some(now) = drain.done_at.take() else { return };
        match drain.since.map(|since| now - since) {
            None => {}
            Some(time) if time < latency.max(self.round_trip).max(self.timeout / 80) => return,
            Some(time) => {
                let sample = count(drain.done.saturating_mul(self.timeout / 2) / time);
                drain.has_levelled |=
                    drain.samples[0].is_some_and(|last| sample.saturating_sub(last) <= last / 2);
                drain.samples = [Some(sample), drain.samples[0], drain.samples[1]];
            }
        }
        (drain.since, drain.done) = (Some(now), 0);
    }
}

fn count(calls: u64) -> usize {
    usize::try_from(calls).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests;
