//! Implements SLOWLOG: records the commands for which clients of this node have waited a long time, and the
//! cause of each wait.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::cell::{Cell, RefCell};

use bytes::Bytes;

use super::waits::{Cause, Clocks, History};
use crate::gateway::reply::number;
use crate::kv;
use crate::redis::resp::write;
use crate::time::{Micros, Millis, Now};

/// Rate-limits the slow log, because every command is slow on an overloaded node. Within this interval after an
/// entry, only a command that is at least twice as slow gets another entry.
const SPACING: Micros = 1_000;

/// A function that decodes an encoded command back into its name and arguments.
type DecodeArgs = fn(&[u8]) -> Vec<Bytes>;

/// The maximum number of arguments that a slow log entry keeps. `MAX_ARG_BYTES` limits the length of each. Both
/// match Redis.
const MAX_ARGS: usize = 32;
const MAX_ARG_BYTES: usize = 128;

/// A command in the slow log, with its duration and its truncated arguments.
#[derive(Debug, Clone)]
pub struct SlowCommand {
    spent: Micros,
    argv: Vec<Vec<u8>>,
    /// The address and the name of the client that sent the command.
    client: [Vec<u8>; 2],
}

impl SlowCommand {
    /// Creates an entry for an encoded command of the key-value store that took `spent` microseconds.
    pub fn new(packed: &[u8], spent: Micros) -> Self {
        Self::of(&kv::words(packed), spent)
    }

    /// Creates an entry for the command `argv` (its name and arguments) that took `spent` microseconds.
    pub fn of(argv: &[Bytes], spent: Micros) -> Self {
        Self { spent, argv: cut(argv), client: Default::default() }
    }

    pub(in crate::gateway) fn waited(self, spent: Micros, address: &str, name: &[u8]) -> Self {
        Self { spent, client: [address.into(), name.into()], ..self }
    }
}

fn is_script(name: &[u8]) -> bool {
    ["EVAL", "EVALSHA", "FCALL"].iter().any(|it| name.eq_ignore_ascii_case(it.as_bytes()))
}

/// Truncates a command's arguments for the slow log, and marks the omissions as Redis does.
fn cut(argv: &[Bytes]) -> Vec<Vec<u8>> {
    let kept = if argv.len() > MAX_ARGS { MAX_ARGS - 1 } else { argv.len() };
    let mut all: Vec<_> = argv.iter().take(kept).map(|arg| cut_arg(arg)).collect();
    if kept < argv.len() {
        all.push(alloc::format!("... ({} more arguments)", argv.len() - kept).into_bytes());
    }
    all
}

fn cut_arg(arg: &[u8]) -> Vec<u8> {
    let mut kept = arg.get(..MAX_ARG_BYTES).unwrap_or(arg).to_vec();
    if arg.len() > MAX_ARG_BYTES {
        write::text(&mut kept, format_args!("... ({} more bytes)", arg.len() - MAX_ARG_BYTES));
    }
    kept
}

#[derive(Debug, Clone)]
struct SlowEntry {
    id: u64,
    wall: Millis,
    command: SlowCommand,
}

/// The most recent slow commands, by default at most [`SlowLog::MAX`]. Uses interior mutability, because
/// connections add entries and run SLOWLOG RESET through a shared reference to the `Process`.
#[derive(Debug, Clone, Default)]
pub struct SlowLog {
    /// The log entries, newest first.
    entries: RefCell<VecDeque<SlowEntry>>,
    next: Cell<u64>,
    max_len: Option<usize>,
    threshold: Option<Micros>,
    decode: Option<DecodeArgs>,
    /// The time and the duration of the last entry that a connection added, for rate limiting.
    last: Cell<(Micros, Micros)>,
    /// The most recent commands that kept the state machine busy for long, each with the time at which it
    /// finished.
    work: VecDeque<(Micros, SlowCommand)>,
    /// The total time that other nodes, as leader, have spent on long commands. See
    /// [`note_leader_work`](Self::note_leader_work).
    pub(super) leader_work: Micros,
    /// The history of waits for the LATENCY command, indexed by [`Cause`].
    pub(in crate::gateway) histories: RefCell<[History; 4]>,
}

impl SlowLog {
    /// The default maximum number of entries.
    pub const MAX: usize = 128;

    /// The duration, in microseconds, from which a command counts as slow.
    pub const THRESHOLD: Micros = 10_000;

    /// Adds a command that finished at the wall-clock time `wall`. If the log is full, the oldest entry is
    /// removed.
    pub fn add(&self, wall: Millis, command: SlowCommand) {
        let id = self.next.get();
        let mut entries = self.entries.borrow_mut();
        entries.push_front(SlowEntry { id, wall, command });
        entries.truncate(self.max_len.unwrap_or(Self::MAX));
        self.next.set(id.wrapping_add(1));
    }

    /// Makes connections log each command whose client has waited at least `threshold` microseconds. By default
    /// they log nothing. `decode` is `StateMachine::words`, the function for
    /// turning an encoded command back into arguments.
    pub fn time_clients(&mut self, threshold: Option<Micros>, decode: fn(&[u8]) -> Vec<Bytes>) {
        (self.threshold, self.decode) = (threshold, Some(decode));
    }

    /// Records that a command kept the state machine busy until `now`. This is later used to find the cause of
    /// a client's wait.
    pub fn note_work(&mut self, now: Micros, command: SlowCommand) {
        self.work.truncate(16);
        self.work.push_front((now, command));
    }

    /// Records the total time, in microseconds, that other nodes have spent on long commands while they were
    /// this node's leader.
    #[doc(hidden)]
    #[inline]
    pub fn note_leader_work(&mut self, total: Micros) {
        self.leader_work = total;
    }

    pub(in crate::gateway) fn takes_all(&self) -> bool {
        self.threshold == Some(0)
    }

    pub(in crate::gateway) fn times_requests(&self) -> bool {
        self.threshold > Some(0)
    }

    #[inline]
    pub(in crate::gateway) fn takes(&self, now: Micros, waited: Micros) -> bool {
        let (at, last) = self.last.get();
        self.threshold.is_some_and(|least| waited >= least)
            && (now.saturating_sub(at) >= SPACING || waited / 2 >= last)
    }

    pub(in crate::gateway) fn words(&self, packed: &[u8]) -> Vec<Bytes> {
        self.decode.map_or_else(Vec::new, |decode| decode(packed))
    }

    /// Determines why the command `argv` took `waited` microseconds.
    ///
    /// If a long command ran in the state machine during the wait, the cause is the command's own work if it
    /// was the same command, and queueing otherwise. Failing that, the cause is estimated from the process's
    /// clocks at the start and the end of the request.
    pub(in crate::gateway) fn cause(
        &self,
        argv: &[Bytes],
        may_write: bool,
        waited: Micros,
        [start, end]: [Clocks; 2],
    ) -> Cause {
        let meanwhile = self.work.iter().filter(|(at, it)| *at > start.at && it.spent >= waited / 3);
        match meanwhile.map(|(_, it)| it.argv == cut(argv)).max() {
            Some(true) => Cause::Command,
            Some(false) => Cause::Queue,
            // Only the leader runs a script that may write, so this node has not measured it. The leader does
            // not report which script was slow, so a script that merely waited behind another script is also
            // blamed for its own wait.
            None if start.was_leader_busy(end, waited) => match argv.first() {
                Some(name) if is_script(name) => Cause::Command,
                _ => Cause::Queue,
            },
            None => start.blame(end, may_write, waited),
        }
    }

    /// Adds a slow command to the log and to the latency history of its cause. The cause is appended to the
    /// client's name, because clients expect exactly six fields in a SLOWLOG entry.
    pub(in crate::gateway) fn add_wait(&self, now: Now, cause: Cause, mut command: SlowCommand) {
        let [_, name] = &mut command.client;
        name.extend((!name.is_empty()).then_some(b' '));
        write::text(name, format_args!("(waited for: {})", Cause::NAMES[cause as usize]));
        self.histories.borrow_mut()[cause as usize].add(now.wall / 1000, command.spent / 1000);
        self.last.set((now.mono, command.spent));
        self.add(now.wall, command);
    }

    /// Sets the maximum number of entries, and drops the oldest entries beyond it.
    pub fn set_max_len(&mut self, entries: usize) {
        self.max_len = Some(entries);
        self.entries.get_mut().truncate(entries);
    }

    /// Removes all entries. Entry ids keep increasing, and are not reused.
    pub(in crate::gateway) fn reset(&self) {
        self.entries.borrow_mut().clear();
    }

    pub(in crate::gateway) fn len(&self) -> usize {
        self.entries.borrow().len()
    }

    /// Appends the reply to SLOWLOG GET, with the newest `count` entries.
    pub(in crate::gateway) fn get(&self, count: usize, out: &mut Vec<u8>) {
        let entries = self.entries.borrow();
        let count = count.min(entries.len());
        write::array(out, count);
        for SlowEntry { id, wall, command } in entries.iter().take(count) {
            write::array(out, 6);
            for field in [*id, wall / 1000, command.spent] {
                number(out, field);
            }
            write::array(out, command.argv.len());
            command.argv.iter().for_each(|arg| write::bulk(out, arg));
            command.client.iter().for_each(|field| write::bulk(out, field));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Call;

    fn packed(line: &str) -> Bytes {
        let argv: Vec<Bytes> = line.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
        let (Call::Write(packed) | Call::Read(packed)) = kv::parse(&argv).expect("a command");
        packed
    }

    #[test]
    fn slowlog_does_not_blame_peers_for_a_slow_script_on_the_leader() {
        let cause = |name: &'static str, leader_work| {
            let mut process = super::super::Process::default();
            let start = Clocks::of(0, &process);
            process.slow_log.note_leader_work(leader_work);
            process.slow_log.cause(&[name.into()], true, 400_000, [start, Clocks::of(400_000, &process)])
        };
        assert_eq!(cause("EVAL", 360_000), Cause::Command);
        assert_eq!(cause("SET", 360_000), Cause::Queue);
        assert_eq!(cause("EVAL", 30_000), Cause::Peers);
    }

    #[test]
    fn slowlog_truncates_long_arguments_and_argument_lists_like_redis() {
        let keys: Vec<_> = (0..40).map(|n| format!("k{n}")).collect();
        let command = SlowCommand::new(&packed(&format!("mget {}", keys.join(" "))), 1);
        assert_eq!(command.argv.len(), 32);
        assert_eq!(command.argv[30], b"k29");
        assert_eq!(command.argv[31], b"... (10 more arguments)");
        let exact = SlowCommand::new(&packed(&format!("mget {}", keys[..31].join(" "))), 1);
        assert_eq!(exact.argv[31], b"k30");
        let long = SlowCommand::new(&packed(&format!("set k {}", "v".repeat(130))), 1);
        assert_eq!(long.argv[2], format!("{}... (2 more bytes)", "v".repeat(128)).into_bytes());
    }

    #[test]
    fn slowlog_keeps_newest_entries_and_ids_keep_increasing_after_reset() {
        let log = SlowLog::default();
        for _ in 0..200 {
            log.add(5_000, SlowCommand::new(&packed("dbsize"), 10_000));
        }
        let ids: Vec<_> = log.entries.borrow().iter().map(|entry| entry.id).collect();
        assert_eq!(ids, (72..200).rev().collect::<Vec<_>>());
        log.reset();
        log.add(5_000, SlowCommand::new(&packed("dbsize"), 10_000));
        let mut out = Vec::new();
        log.get(10, &mut out);
        assert_eq!(
            core::str::from_utf8(&out),
            Ok("*1\r\n*6\r\n:200\r\n:5\r\n:10000\r\n*1\r\n$6\r\nDBSIZE\r\n$0\r\n\r\n$0\r\n\r\n")
        );
    }
}
