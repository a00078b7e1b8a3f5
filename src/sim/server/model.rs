//! The reference model of the server. It replays the committed log by the rules of the manual, and computes the
//! expected reply to each write, and the keys, users and messages at each log index.

use std::collections::BTreeMap;

use super::clients::USERS;
use super::collections::{self, Collections};
use super::ops::{KEYS, Op, Part, mark_in, words};
use crate::internal::{Catalog, joined_request_of};
use crate::kv::scripted::is_read;
use crate::kv::{CommandInfo, OOM, pipelined};
use crate::raft::{LogIndex, Version};
use crate::redis::resp::{Value, write};
use crate::replica::{Context, Request};
use crate::sim::check::{KvModel, KvOp, Model};
use crate::sim::{Committed, Tally};
use crate::time::Millis;

/// The overhead in bytes that each key counts toward `maxmemory`, in addition to its name and value.
const PER_KEY: u64 = 96;

/// An ACL user, as the model tracks it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct User {
    /// The log index at which the user was created.
    pub(super) born: LogIndex,
    /// The number that is both the user's password and the suffix of the only key that the user may access,
    /// `own:<grant>`.
    pub(super) grant: u64,
}

/// The expected state of the store after a log entry has been applied.
#[derive(Debug, Clone, Default)]
pub(super) struct State {
    keys: KvModel,
    collections: Collections,
    catalog: Catalog,
    pub(super) time: Millis,
    index: LogIndex,
    /// The ACL users in the order of [`USERS`], with `None` for a user that does not exist.
    pub(super) users: [Option<User>; USERS.len()],
}

/// A position in the log: the index of an entry, and the number of its commands that have run. [`usize::MAX`]
/// means that all of them have run.
pub(super) type LogPosition = (LogIndex, usize);

/// The result of replaying the committed log on the model.
#[derive(Debug, Default)]
pub(super) struct Log {
    /// The state after each entry, indexed by log index. Element 0 is the empty initial state.
    pub(super) states: Vec<State>,
    /// The state seen by each read that is part of a log entry, keyed by the position of the read.
    within: BTreeMap<LogPosition, State>,
    /// Maps the number of each operation that ran to the log position just after it.
    pub(super) places: BTreeMap<usize, LogPosition>,
    /// Maps the number of each operation that ran to its log index and its expected reply. The reply is `None`
    /// for PUBLISH, because the model does not know the number of subscribers.
    pub(super) ran: BTreeMap<usize, (LogIndex, Option<Value>)>,
    /// The log index and the operation number of each published message.
    pub(super) messages: Vec<(LogIndex, usize)>,
    /// The log indexes of transactions with scripts that were refused because of `maxmemory`. These entries
    /// contain no operation number, so they cannot be matched to an operation.
    pub(super) out_of_memory: Vec<LogIndex>,
    pub(super) evictions: u64,
    /// Coverage counters for the situations that occurred in the log, such as writes beside a large collection.
    pub(super) met: Tally,
}

impl Log {
    /// Replays the committed `entries` on the model. Fails if a write ran twice, or if the logged reply of a
    /// script shows that the script did not see exactly the entries before it.
    pub(super) fn replay(entries: &[Committed], ops: &[Op]) -> Result<Self, String> {
        let (mut state, mut parts) = (State::default(), Vec::new());
        let mut log = Self { states: vec![state.clone()], ..Self::default() };
        for entry in entries {
            (state.index, state.time) = (entry.id.index, entry.stamp.unix_ms);
            match entry.command.as_deref().and_then(|data| joined_request_of(data, &mut parts)) {
                Some(Request::Write(all)) => {
                    let commands = pipelined(&all).unwrap_or_else(|| vec![all]);
                    for (before, command) in commands.iter().enumerate() {
                        if is_read(command) {
                            log.within.insert((state.index, before), state.clone());
                            log.met.add("reads in the log");
                        } else {
                            log.apply(&mut state, command, false, ops)?;
                            log.places
                                .extend(mark_in(command).map(|number| (number, (state.index, before + 1))));
                        }
                    }
                }
                Some(Request::Once { command, .. }) => log.apply(&mut state, &command, true, ops)?,
                Some(Request::Amend(amendment)) => {
                    // Before cluster version 6 the catalog has no user identities, so the model tracks each
                    // user's creation index (`born`) itself.
                    state.catalog.amend(entry.id, Version::FIRST, &amendment, &mut Vec::new());
                    state.follow_users();
                }
                _ => {}
            }
            log.states.push(state.clone());
        }
        Ok(log)
    }

    /// Returns, in log order, every state that a read could have seen between the position `from` and the end
    /// of the entry at index `to`.
    pub(super) fn readable(
        &self,
        from: LogPosition,
        to: LogIndex,
    ) -> impl Iterator<Item = (LogPosition, &State)> {
        (from.0..=to).flat_map(move |index| {
            let within = self.within.range(from.max((index, 0))..=(index, usize::MAX));
            let last = self.states.get(index as usize).map(|state| ((index, usize::MAX), state));
            within.map(|(place, state)| (*place, state)).chain(last)
        })
    }

    fn apply(&mut self, state: &mut State, command: &[u8], is_once: bool, ops: &[Op]) -> Result<(), String> {
        let index = state.index;
        let Some(number) = mark_in(command) else {
            if command.trim_ascii_end().ends_with(OOM.as_bytes()) {
                if state.make_room(&mut self.evictions) {
                    return Err(format!("model: entry {index} says OOM, and there is room"));
                }
                self.out_of_memory.push(index);
            }
            return Ok(());
        };
        if self.ran.contains_key(&number) {
            return if is_once { Ok(()) } else { Err(format!("exactly once: operation {number} ran twice")) };
        }
        let op = &ops[number];
        let reply = self.run(state, op, number);
        let mut bytes = Vec::new();
        reply.iter().for_each(|reply| write::value(&mut bytes, reply));
        if op.has_script() && (op.aborts() || !command.ends_with(&bytes)) {
            let end = command[command.len().saturating_sub(200)..].escape_ascii();
            return Err(format!("model: entry {index} ends with {end}, and there {op:?} gives {reply:?}"));
        }
        state.collections.count(&bytes, &mut self.met);
        self.ran.insert(number, (index, reply));
        Ok(())
    }

    /// Runs an operation on the model, and returns its expected reply. Keys are evicted only before the
    /// operation, and the memory usage at that point decides whether its commands may add data.
    fn run(&mut self, state: &mut State, op: &Op, number: usize) -> Option<Value> {
        let grows =
            op.parts().iter().any(|part| matches!(part, Part::Command(line) if has_flag(line, "denyoom")));
        let has_room = !(grows || op.has_script()) || state.make_room(&mut self.evictions);
        if grows && !has_room {
            return Some(Value::Error(OOM.into()));
        }
        let (index, mut replies) = (state.index, Vec::new());
        for part in op.parts() {
            replies.extend(state.run(part, has_room, || self.messages.push((index, number))));
        }
        if matches!(op, Op::Multi(_)) { Some(Value::Array(replies)) } else { replies.pop() }
    }
}

fn spec_of(line: &str) -> Option<&'static CommandInfo> {
    CommandInfo::find(line.split(' ').next()?.as_bytes())
}

fn has_flag(line: &str, flag: &str) -> bool {
    spec_of(line).is_some_and(|info| info.flags.contains(&flag))
}

impl State {
    /// Returns the expected reply to a read in this state.
    pub(super) fn read(&self, part: &Part) -> Option<Value> {
        self.clone().run(part, true, || {})
    }

    fn run(&mut self, part: &Part, has_room: bool, mut publish: impl FnMut()) -> Option<Value> {
        let mut call = |line: &str| {
            if line.starts_with("PUBLISH") {
                publish();
                return None;
            }
            Some(self.say(line))
        };
        match part {
            Part::Command(line) => call(line),
            Part::Script(lines) => {
                // As in Redis, a script that has already written something is not stopped by `maxmemory`.
                let mut may_grow = has_room;
                let replies = lines.iter().filter_map(|line| {
                    if !may_grow && has_flag(line, "denyoom") {
                        return Some(Value::Error(OOM.into()));
                    }
                    may_grow |= has_flag(line, "write");
                    call(line)
                });
                Some(Value::Array(replies.collect()))
            }
        }
    }

    fn say(&mut self, line: &str) -> Value {
        if collections::owns(line) {
            return self.collections.say(self.time, line);
        }
        self.keys.step(Context::at(self.index, self.time), &KvOp::Command(words(line)))
    }

    fn number(&mut self, command: &str, key: &str) -> i64 {
        if let Value::Integer(number) = self.say(&format!("{command} {key}")) { number } else { 0 }
    }

    /// Evicts keys as far as the eviction policy allows. Returns whether the data then fits within `maxmemory`.
    fn make_room(&mut self, evictions: &mut u64) -> bool {
        let limit = self.catalog.memory_limit();
        if limit.bytes == 0 {
            return true;
        }
        let others = self.collections.keys(self.time) * PER_KEY;
        loop {
            let keys = KEYS.map(|key| (self.number("PTTL", key), key, self.number("STRLEN", key) as u64));
            let present = keys.iter().filter(|(left, ..)| *left != -2);
            let bytes = others + present.map(|(_, key, len)| key.len() as u64 + len + PER_KEY).sum::<u64>();
            // Without eviction, even an empty store is above a limit that no key fits.
            if bytes.max(if limit.is_cache() { 0 } else { PER_KEY }) <= limit.bytes {
                return true;
            }
            let Some((_, key, _)) = keys.iter().filter(|(left, ..)| limit.evicts && *left >= 0).min() else {
                return false;
            };
            self.number("DEL", key);
            *evictions += 1;
        }
    }

    fn follow_users(&mut self) {
        for (name, user) in USERS.iter().zip(&mut self.users) {
            let rules = String::from_utf8_lossy(self.catalog.get(format!("user/{name}").as_bytes()));
            let grant = rules.split(' ').find_map(|rule| rule.strip_prefix("~own:")?.parse().ok());
            *user = grant.map(|grant| User { born: user.map_or(self.index, |user| user.born), grant });
        }
    }
}
