//! Replays the committed log by the manual's rules: what each write must have answered, and which state,
//! users and messages there were at each index.

use std::collections::BTreeMap;

use super::clients::USERS;
use super::collections::{self, Collections};
use super::ops::{KEYS, Op, Part, mark_in, words};
use crate::codec::resp::{Value, write};
use crate::kv::scripted::is_read;
use crate::kv::{CommandError, CommandInfo, Group, OOM, pipelined};
use crate::raft::{LogIndex, Version};
use crate::replica::{Catalog, Context, Request, joined_request_of};
use crate::sim::check::{KvModel, KvOp, Model};
use crate::sim::{Committed, Tally};
use crate::time::Millis;

/// What a key counts for `maxmemory` besides its name and value.
const PER_KEY: u64 = 96;

/// A user of the catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct User {
    /// The index at which it was created.
    pub(super) born: LogIndex,
    /// The number of its password and of its one key.
    pub(super) grant: u64,
}

/// The state after an entry.
#[derive(Debug, Clone, Default)]
pub(super) struct State {
    keys: KvModel,
    collections: Collections,
    /// The level of the store.
    level: u64,
    catalog: Catalog,
    pub(super) time: Millis,
    index: LogIndex,
    /// In the order of [`USERS`].
    pub(super) users: [Option<User>; USERS.len()],
}

/// A moment of the log: an entry, and how many of its commands have run. [`usize::MAX`] stands for all.
pub(super) type LogPosition = (LogIndex, usize);

/// What the log has done.
#[derive(Debug, Default)]
pub(super) struct Log {
    /// By index, from 0.
    pub(super) states: Vec<State>,
    /// The states that the reads within entries see.
    within: BTreeMap<LogPosition, State>,
    /// The place behind each operation that ran.
    pub(super) places: BTreeMap<usize, LogPosition>,
    /// The operations that ran, by their numbers: where, and with which reply. That of PUBLISH is unknown.
    pub(super) ran: BTreeMap<usize, (LogIndex, Option<Value>)>,
    /// Index and number of each message.
    pub(super) messages: Vec<(LogIndex, usize)>,
    /// The entries of transactions with scripts that were refused for `maxmemory`. They have no mark.
    pub(super) out_of_memory: Vec<LogIndex>,
    pub(super) evictions: u64,
    /// What the collections have come to.
    pub(super) met: Tally,
}

impl Log {
    /// Fails if a write ran twice, or if a script in the log has not seen exactly the entries before it.
    pub(super) fn replay(entries: &[Committed], ops: &[Op]) -> Result<Self, String> {
        let (mut state, mut parts) = (State::default(), Vec::new());
        let mut log = Self { states: vec![state.clone()], ..Self::default() };
        for entry in entries {
            (state.index, state.time) = (entry.id.index, entry.stamp.unix_ms);
            state.level = entry.raises_to.map_or(state.level, |version| version.machine);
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
                    // Before version 6 the catalog knows no identities, so `born` is the model's own.
                    state.catalog.amend(entry.id, Version::FIRST, &amendment, &mut Vec::new());
                    state.follow_users();
                }
                _ => {}
            }
            log.states.push(state.clone());
        }
        Ok(log)
    }

    /// The states that a read may see from `from` to the end of the entry `to`, in their order.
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
        if op.parts().iter().any(|part| state.lacks(part)) {
            return Err(format!("levels: entry {index} has {op:?} before the raise"));
        }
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

    /// Keys are evicted before an operation, and the size at that moment decides about all its commands.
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
    /// The reply to a read.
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
                // As in Redis, a script that has begun to write may finish.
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

    /// Whether a part is a command that does not exist yet. A script runs, and gets an error for such a call.
    pub(super) fn lacks(&self, part: &Part) -> bool {
        matches!(part, Part::Command(line) if self.too_new(line).is_some())
    }

    /// The commands for collections exist from level 1 on.
    fn too_new(&self, line: &str) -> Option<CommandError> {
        let is_old = |info: &CommandInfo| matches!(info.group, Group::String | Group::Generic);
        spec_of(line)
            .filter(|info| self.level == 0 && !is_old(info))
            .map(|info| CommandError::TooNew(info.name))
    }

    fn say(&mut self, line: &str) -> Value {
        if let Some(error) = self.too_new(line) {
            return Value::Error(error.to_string().into());
        }
        if collections::owns(line) {
            return self.collections.say(self.time, line);
        }
        self.keys.step(Context::at(self.index, self.time), &KvOp::Command(words(line)))
    }

    fn number(&mut self, command: &str, key: &str) -> i64 {
        if let Value::Integer(number) = self.say(&format!("{command} {key}")) { number } else { 0 }
    }

    /// Evicts what the policy allows. Returns whether the data is within `maxmemory` then.
    fn make_room(&mut self, evictions: &mut u64) -> bool {
        let limit = self.catalog.memory_limit();
        if limit.bytes == 0 {
            return true;
        }
        let others = self.collections.keys(self.time) * PER_KEY;
        loop {
            let keys = KEYS.map(|key| (self.number("PTTL", key), key, self.number("STRLEN", key) as u64));
            let present = keys.iter().filter(|(left, ..)| *left != -2);
            if others + present.map(|(_, key, len)| key.len() as u64 + len + PER_KEY).sum::<u64>()
                <= limit.bytes
            {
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
