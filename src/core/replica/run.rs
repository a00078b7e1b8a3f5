//! A *run* is many calls of an embedded node as one request, so that each layer queues, checks, forwards and tracks them once.
//!
//! A run has either commands within sessions, or linearizable reads. Each command gets its own entry, index and outcome, so
//! the log knows nothing of runs. That is deliberate. Users fence with `Context::index`, and pass it to `MinIndex`, `Until`
//! and watches, all of which count log entries. Commands that shared an entry would need a second kind of index.
//!
//! The replica reports the outcome of each call as soon as that is known. The run itself ends with an empty reply after its last
//! call. Any other outcome of a run holds for each call that has none of its own, and the clerk retries those singly.
//!
//! ```text
//! call   length u32 | the data of the command's entry, or the query
//! ```

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;

use super::envelope::{self, Envelope};
use super::pending::Waiter;
use super::{Actions, Origin, Outcome, Phase, Replica, Request, Signed, StateMachine, Tag};
use crate::raft;

/// The bit that sets the tags of the calls in runs apart from those of requests.
const CALL: Tag = 1 << 63;

/// The bytes before each call, which hold its length.
const PREFIX: usize = 4;

/// Linearizable reads, or commands within sessions. The two are never mixed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    /// The id under which the outcome of the first call is reported. The ids of the others follow.
    first: u64,
    len: u32,
    has_writes: bool,
    data: Bytes,
}

/// Encodes the calls of a run.
pub(crate) struct RunBuilder {
    len: u32,
    data: Vec<u8>,
}

impl RunBuilder {
    /// Reserves space for `calls` of `bytes` in all.
    pub(crate) fn new(calls: usize, bytes: usize) -> Self {
        Self { len: 0, data: Vec::with_capacity(bytes + calls * (PREFIX + envelope::ENVELOPE_ROOM)) }
    }

    /// Adds a command with its session, its sequence number and its acknowledgement.
    #[inline]
    pub(crate) fn push_command(&mut self, numbers: [u64; 3], owner: Option<u128>, command: &[u8]) {
        match owner {
            None => self.push([&envelope::head_of_once(numbers), command]),
            Some(it) => self.push([&envelope::head_of_owned(it), &envelope::head_of_once(numbers), command]),
        }
    }

    #[inline]
    pub(crate) fn push_query(&mut self, query: &[u8]) {
        self.push([query]);
    }

    #[inline(always)]
    fn push<const N: usize>(&mut self, parts: [&[u8]; N]) {
        let len: usize = parts.iter().map(|it| it.len()).sum();
        self.data.extend_from_slice(&(len as u32).to_le_bytes());
        for part in parts {
            self.data.extend_from_slice(part);
        }
        self.len += 1;
    }

    /// Returns the run whose first call has the id `first`.
    pub(crate) fn finish(self, first: u64, has_writes: bool) -> Run {
        Run { first, len: self.len, has_writes, data: self.data.into() }
    }
}

/// Returns the position of each call in `data`, up to the first that is cut off.
#[inline]
fn ranges_in(data: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut end = 0;
    core::iter::from_fn(move || {
        let (len, rest) = data[end..].split_first_chunk::<PREFIX>()?;
        let (start, call) = (end + PREFIX, rest.get(..u32::from_le_bytes(*len) as usize)?);
        end = start + call.len();
        Some(start..end)
    })
}

impl Run {
    /// Returns the run that a peer has forwarded under `tag`, or `None` unless `data` consists of one or more commands within
    /// sessions. The ids of the calls follow that tag.
    pub(crate) fn of_peer(tag: Tag, data: Bytes) -> Option<Self> {
        let (mut len, mut end) = (0, 0);
        for range in ranges_in(&data) {
            (len, end) = (len + 1, range.end);
            let call = &data[range];
            envelope::once_in(call).filter(|_| envelope::origin_of(call).is_none())?;
        }
        let first = tag.checked_add(u64::from(len) + 1).map(|_| tag + 1)?;
        (len > 0 && end == data.len()).then_some(Self { first, len, has_writes: true, data })
    }

    /// Returns this run of a peer with an origin for each call, which consists of `process` and the call's id.
    #[inline(never)]
    pub(super) fn traced(self, process: u64) -> Self {
        planted!("forwarded-run-has-no-origin" => return self);
        let mut run = RunBuilder {
            len: 0,
            data: Vec::with_capacity(self.data.len() + self.len() * envelope::SENDER_LEN),
        };
        for (range, tag) in ranges_in(&self.data).zip(self.first..) {
            run.push([&envelope::head_of_traced(Origin { process, tag }), &self.data[range]]);
        }
        run.finish(self.first, true)
    }

    pub(crate) const fn first(&self) -> u64 {
        self.first
    }

    pub(crate) const fn len(&self) -> usize {
        self.len as usize
    }

    pub(crate) const fn has_writes(&self) -> bool {
        self.has_writes
    }

    pub(crate) fn data(&self) -> &[u8] {
        &self.data
    }

    /// Returns an upper bound on the space that the calls need in the log.
    pub(crate) fn log_bytes(&self) -> usize {
        self.data.len() + self.len() * (super::ENTRY_OVERHEAD - envelope::ENVELOPE_ROOM)
    }

    /// Returns the commands of a run of writes.
    #[inline]
    pub(crate) fn commands(&self) -> impl Iterator<Item = &[u8]> {
        ranges_in(&self.data).filter_map(|range| Some(envelope::once_in(&self.data[range])?.1))
    }

    /// Returns each call as a request of its own.
    pub(crate) fn requests(&self) -> impl Iterator<Item = Request> {
        ranges_in(&self.data).map(|range| {
            let call = &self.data[range.clone()];
            let Some(Envelope::Once { session, seq, ack, command }) =
                self.has_writes.then(|| Envelope::decode(call)).flatten()
            else {
                return Request::Read(self.data.slice(range));
            };
            let request = Request::Once { session, seq, ack, command: self.data.slice_ref(command) };
            match (envelope::owner_of(call), envelope::origin_of(call)) {
                (None, None) => request,
                (owner, origin) => Request::Signed(Box::new(Signed { owner, origin, request })),
            }
        })
    }
}

/// The outcome of the call `id` in the run with the tag `run`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct EndedCall {
    pub(crate) run: Tag,
    pub(crate) id: u64,
    pub(crate) outcome: Outcome,
}

#[derive(Debug)]
struct OpenRun {
    tag: Tag,
    /// The tags of the calls.
    calls: Range<Tag>,
    first_id: u64,
    /// The number of calls that have no outcome yet.
    left: usize,
}

/// The runs whose calls are in the replica.
#[derive(Debug, Default)]
pub(super) struct OpenRuns {
    /// The runs in the order of their calls' tags.
    runs: VecDeque<OpenRun>,
    tags_used: u64,
    /// The outcomes that the node has not taken yet.
    ended: Vec<EndedCall>,
}

impl OpenRuns {
    /// Registers the request `tag`, and returns the tags for the calls of its `run`.
    fn open(&mut self, tag: Tag, run: &Run) -> Range<Tag> {
        let first = CALL | self.tags_used;
        self.tags_used += u64::from(run.len);
        let calls = first..first + u64::from(run.len);
        self.runs.push_back(OpenRun { tag, calls: calls.clone(), first_id: run.first, left: run.len() });
        calls
    }

    /// Returns whether `tag` belongs to a call in a run. A replica without runs may be given any tags.
    #[inline]
    pub(super) fn has(&self, tag: Tag) -> bool {
        tag & CALL != 0 && !self.runs.is_empty()
    }

    /// Records the `outcome` of the call `tag`. Returns the tag of its run if that has no other call left.
    #[inline]
    pub(super) fn end_call(&mut self, tag: Tag, outcome: Outcome) -> Option<Tag> {
        let is_first = tag < self.runs.front()?.calls.end;
        let at = if is_first { 0 } else { self.runs.partition_point(|it| it.calls.end <= tag) };
        let run = self.runs.get_mut(at).filter(|it| it.calls.contains(&tag))?;
        self.ended.push(EndedCall { run: run.tag, id: run.first_id + (tag - run.calls.start), outcome });
        run.left -= 1;
        if run.left > 0 { None } else { self.runs.remove(at).map(|it| it.tag) }
    }
}

impl<S: StateMachine> Replica<S> {
    /// Admits or refuses each call of `run`, for which `waiter` waits.
    #[inline(never)]
    pub(super) fn admit_run(&mut self, waiter: Waiter, run: &Run, out: &mut Actions<S>) {
        let waiters =
            self.replies.runs.open(waiter.tag, run).map(|tag| Waiter { tag, client: tag, ..waiter });
        // A program has no scripts, blocking commands or estimates, so what holds for one of its commands holds for all.
        if run.has_writes
            && self.kind().program.is_some()
            && self.phase == Phase::Running
            && !self.must_queue_all()
            && self.pending.len() + self.held_reads() + run.len() <= self.config.max_pending
            && self.check_admission(waiter.deadline).and(self.check_room()).is_ok()
        {
            let mut commands = Vec::with_capacity(run.len());
            commands.extend(ranges_in(&run.data).map(|range| run.data.slice(range)));
            planted!("run-loses-a-command" => if run.len > 2 { commands.remove(1); });
            let proposal = self.pending.propose_all(waiters);
            return self.inbox.push(raft::Event::ProposeAll { proposal, commands });
        }
        for (waiter, request) in waiters.zip(run.requests()) {
            self.take_request(waiter, request, out);
        }
    }

    /// Returns the number of calls in progress beyond the first of each run.
    pub(crate) fn further_calls(&self) -> usize {
        self.replies.runs.runs.iter().map(|it| it.left - 1).sum()
    }

    /// Returns the outcomes of the calls in runs, for the caller to take before it handles the step's actions.
    #[inline]
    pub(crate) const fn ended_calls(&mut self) -> &mut Vec<EndedCall> {
        &mut self.replies.runs.ended
    }
}

/// Returns the run of these commands, each with its session, its sequence number and its acknowledgement.
#[cfg(test)]
pub(crate) fn run_of(first: u64, calls: impl IntoIterator<Item = ([u64; 3], impl AsRef<[u8]>)>) -> Request {
    let mut run = RunBuilder::new(0, 0);
    for (numbers, command) in calls {
        run.push_command(numbers, None, command.as_ref());
    }
    Request::Run(run.finish(first, true))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn once(seq: u64, command: &'static str) -> Request {
        Request::Once { session: 7, seq, ack: 1, command: command.into() }
    }

    #[test]
    fn run_gives_its_calls_back_with_their_owners() {
        let mut run = RunBuilder::new(2, 3);
        run.push_command([7, 1, 1], None, b"");
        run.push_command([7, 2, 1], Some(9), b"abc");
        let run = run.finish(5, true);
        let owned =
            Request::Signed(Box::new(Signed { owner: Some(9), origin: None, request: once(2, "abc") }));
        assert_eq!(Vec::from_iter(run.requests()), [once(1, ""), owned]);
        assert_eq!(Vec::from_iter(run.commands()), [&b""[..], b"abc"]);
        assert_eq!(Run::of_peer(4, run.data.clone()).as_ref(), Some(&run));
        let traced = run.requests().zip(5..).map(|(it, tag)| it.traced(Origin { process: 3, tag }));
        assert!(run.clone().traced(3).requests().eq(traced));
    }

    #[test]
    fn run_of_a_peer_must_consist_of_whole_commands_within_sessions() {
        let Request::Run(run) = run_of(1, [([7, 1, 1], "a")]) else { unreachable!() };
        let framed = |call: &[u8]| [&run.data[..], &(call.len() as u32).to_le_bytes(), call].concat();
        let traced = [&[8; 17], &run.data[PREFIX..]].concat();
        let (cut, longer) = (run.data[..run.data.len() - 1].to_vec(), [&run.data[..], b"x"].concat());
        for data in [Vec::new(), cut, longer, framed(b"\x01write"), framed(b"\x06amend"), framed(&traced)] {
            assert_eq!(Run::of_peer(1, data.into()), None);
        }
        assert_eq!(Run::of_peer(Tag::MAX - 1, run.data.clone()), None);
    }
}
