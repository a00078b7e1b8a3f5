//! SLOWLOG: the commands for which clients of this node have waited long, and what they waited for.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::cell::{Cell, RefCell};

use bytes::Bytes;

use super::waits::{Cause, Clocks, History};
use crate::codec::resp::write;
use crate::gateway::reply::number;
use crate::kv;
use crate::time::{Micros, Millis, Now};

/// On an overloaded node every command is slow. So within this time, only a much slower one gets another entry.
const SPACING: Micros = 1_000;

/// Decodes a command of the state machine.
type DecodeArgs = fn(&[u8]) -> Vec<Bytes>;

/// The most arguments of a command that are kept, and the most bytes of each. These are Redis's
/// limits.
const MAX_ARGS: usize = 32;
const MAX_ARG_BYTES: usize = 128;

/// A slow command, shortened.
#[derive(Debug, Clone)]
pub struct SlowCommand {
    spent: Micros,
    argv: Vec<Vec<u8>>,
    /// The address and the name of its client.
    client: [Vec<u8>; 2],
}

impl SlowCommand {
    /// Creates an entry for an encoded command of the key-value store that took `spent` microseconds.
    pub fn new(packed: &[u8], spent: Micros) -> Self {
        Self::of(&kv::words(packed), spent)
    }

    /// Creates an entry for a command with these words that took `spent` microseconds.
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

/// Shortens a command, and marks what was left out as Redis does.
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

/// The last slow commands, at most [`SlowLog::MAX`]. It can be changed through a shared reference,
/// because connections only borrow the process, and SLOWLOG RESET clears it.
#[derive(Debug, Clone, Default)]
pub struct SlowLog {
    /// The newest first.
    entries: RefCell<VecDeque<SlowEntry>>,
    next: Cell<u64>,
    max_len: Option<usize>,
    threshold: Option<Micros>,
    decode: Option<DecodeArgs>,
    /// When the last wait was entered, and its length.
    last: Cell<(Micros, Micros)>,
    /// The last commands that have kept the state machine busy, each with its end.
    work: VecDeque<(Micros, SlowCommand)>,
    /// See [`note_leader_work`](Self::note_leader_work).
    pub(super) leader_work: Micros,
    /// By [`Cause`].
    pub(in crate::gateway) histories: RefCell<[History; 4]>,
}

impl SlowLog {
    /// The highest number of entries, by default.
    pub const MAX: usize = 128;

    /// A command that takes at least this long is slow. In microseconds.
    pub const THRESHOLD: Micros = 10_000;

    /// Adds a command that ended at `wall`. If the log is full, the oldest entry is removed.
    pub fn add(&self, wall: Millis, command: SlowCommand) {
        let id = self.next.get();
        let mut entries = self.entries.borrow_mut();
        entries.push_front(SlowEntry { id, wall, command });
        entries.truncate(self.max_len.unwrap_or(Self::MAX));
        self.next.set(id.wrapping_add(1));
    }

    /// Lets connections enter each command whose client has waited for `threshold` microseconds. By default they enter
    /// none. `decode` is [that of the state machine](crate::replica::StateMachine::words).
    pub fn time_clients(&mut self, threshold: Option<Micros>, decode: fn(&[u8]) -> Vec<Bytes>) {
        (self.threshold, self.decode) = (threshold, Some(decode));
    }

    /// Notes that a command has kept the state machine busy until `now`, which explains its client's wait.
    pub fn note_work(&mut self, now: Micros, command: SlowCommand) {
        self.work.truncate(16);
        self.work.push_front((now, command));
    }

    /// Notes for how long, in sum, other nodes have run long commands as this node's leader.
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
            // Only the leader runs a script that may write, so this node has not measured it. The leader does not
            // say which script it runs: one that has waited behind another is taken for the long one.
            None if start.was_leader_busy(end, waited) => match argv.first() {
                Some(name) if is_script(name) => Cause::Command,
                _ => Cause::Queue,
            },
            None => start.blame(end, may_write, waited),
        }
    }

    /// Clients expect six fields in an entry, so the cause stands behind the client's name.
    pub(in crate::gateway) fn add_wait(&self, now: Now, cause: Cause, mut command: SlowCommand) {
        let [_, name] = &mut command.client;
        name.extend((!name.is_empty()).then_some(b' '));
        write::text(name, format_args!("(waited for: {})", Cause::NAMES[cause as usize]));
        self.histories.borrow_mut()[cause as usize].add(now.wall / 1000, command.spent / 1000);
        self.last.set((now.mono, command.spent));
        self.add(now.wall, command);
    }

    /// Keeps at most so many entries from now on.
    pub fn set_max_len(&mut self, entries: usize) {
        self.max_len = Some(entries);
        self.entries.get_mut().truncate(entries);
    }

    /// Removes all entries. Their ids are not used again.
    pub(in crate::gateway) fn reset(&self) {
        self.entries.borrow_mut().clear();
    }

    pub(in crate::gateway) fn len(&self) -> usize {
        self.entries.borrow().len()
    }

    /// Writes the newest `count` entries.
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
    fn a_long_script_at_the_leader_is_not_blamed_on_the_peers() {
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
    fn long_commands_are_cut_as_redis_cuts_them() {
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
    fn only_the_last_entries_are_kept_and_numbers_go_on() {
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
