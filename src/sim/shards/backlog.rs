//! Migrates a slot whose expired keys and hash fields still await removal, to a group whose clock is behind.
//!
//! Their absolute expiry time is still in the future at the target, so they would come back if they arrived
//! there. Whole clusters rarely show that: the migration must overtake the leader's removal of the keys, and
//! must end before the target's clock catches up. Each group is only a store here, and the clocks stand still
//! during the migration, so every seed reaches the situation.
//!
//! At the end, a client deletes the remaining keys, and the target receives each message again. Those late
//! duplicates must not bring a key back either.

use bytes::Bytes;

use super::MS;
use crate::internal::EXPIRED_BY_ENTRY;
use crate::kv::{self, Call, KvStore};
use crate::raft::{LogIndex, NodeId};
use crate::redis::resp::Value;
use crate::replica::{Context, StateMachine};
use crate::rng::Rng;
use crate::shard::{Group, MigrationStep, Mover, Slots, Table, slot_of};
use crate::time::Millis;

/// The number of keys, and also of fields. Half of them expire, which takes 25 log entries to clean up.
const ITEMS: u64 = 25 * EXPIRED_BY_ENTRY as u64;

/// The Unix time at which the source writes the keys.
const START: Millis = 1_000_000;

/// The store of one group, with the last index of its log and the time of its clock.
struct Shard {
    store: KvStore,
    index: LogIndex,
    now: Millis,
}

impl Shard {
    fn new(now: Millis) -> Self {
        let mut store = KvStore::newest(now.into());
        store.correct_unix_time(0);
        Self { store, index: 0, now }
    }

    /// Runs `call` as a replica does, which removes a few expired keys before each write.
    fn run(&mut self, call: Call) -> Result<Value, String> {
        let mut reply = Vec::new();
        match call {
            Call::Read(query) => self.store.query(Context::at(self.index, self.now), &query, &mut reply),
            Call::Write(command) => {
                self.index += 1;
                let context = Context::at(self.index, self.now);
                self.store.expire(context, EXPIRED_BY_ENTRY);
                self.store.apply(context, &command, &mut reply);
            }
        }
        match Value::parse(&reply.into()) {
            Ok(reply) if reply.error_code().is_none() => Ok(reply),
            other => Err(format!("backlog: a command has failed: {other:?}")),
        }
    }

    fn say(&mut self, line: &str) -> Result<Value, String> {
        let argv: Vec<_> = line.split(' ').map(|it| Bytes::from(it.to_owned())).collect();
        self.run(kv::parse(&argv).expect("the command is valid"))
    }

    fn table(&self) -> &Table {
        self.store.shard_table().expect("the group was set up")
    }

    /// Checks that exactly the keys and fields that were meant to expire are missing.
    fn check(&mut self, name: &str) -> Result<(), String> {
        for item in 0..ITEMS {
            for read in [format!("GET {{b}}{item}"), format!("HGET {{b}}hash {item}")] {
                let reply = self.say(&read)?;
                if (reply == Value::Null) != expires(item) {
                    return Err(format!("lifetimes: {read} gives {reply:?} at the {name} of a migration"));
                }
            }
        }
        Ok(())
    }

    /// Empties the slot, and checks that it stays empty when the `messages` of its migration arrive again.
    fn check_duplicates(&mut self, messages: Vec<Call>) -> Result<(), String> {
        let keys = String::from_iter((0..ITEMS).map(|item| format!(" {{b}}{item}")));
        self.say(&format!("DEL {{b}}hash{keys}"))?;
        // The target may refuse a duplicate.
        messages.into_iter().for_each(|message| _ = self.run(message));
        match self.store.len() {
            0 => Ok(()),
            count => Err(format!("keys: late chunks of a migration have brought back {count} deleted keys")),
        }
    }
}

fn expires(item: u64) -> bool {
    item.is_multiple_of(2)
}

/// Runs the scenario for one seed. An error describes the guarantee that was violated.
pub(super) fn run(seed: u64) -> Result<(), String> {
    let mut rng = Rng::stream(seed, 322);
    let (mut source, mut target) = (Shard::new(START), Shard::new(START - rng.below(6_000)));
    let rows = [1, 2].map(|it| Group::new(it, NodeId(1), [(NodeId(1), format!("{it}:1"))]));
    let table = Table::new(7, seed.into(), rows.into());
    source.run(table.setup(0).call())?;
    target.run(table.setup(1).call())?;

    for item in 0..ITEMS {
        let date = START + if expires(item) { 100 } else { 2_000 } + rng.below(800);
        source.say(&format!("SET {{b}}{item} 1 PXAT {date}"))?;
        source.say(&format!("HSETEX {{b}}hash PXAT {date} FIELDS 1 {item} 1"))?;
    }
    source.now = START + 1_000;
    let slot = slot_of(b"b");
    source.run(source.table().replan(vec![(Slots(slot, slot), 1)]).call())?;
    source.check("source")?;

    let (mut mover, mut messages) = (Mover::new(300 << rng.below(8)), Vec::new());
    for now in (0..10_000).map(|step| step * MS) {
        match mover.step(now, &source.store) {
            Some(MigrationStep::Call(call)) => _ = source.run(call)?,
            Some(MigrationStep::Letter(letter)) => {
                mover.answered(now, Ok(target.run(letter.call())?));
                messages.push(letter.call());
            }
            None => {}
        }
        if target.table().serves(slot) {
            target.check("target")?;
            return target.check_duplicates(messages);
        }
    }
    Err("liveness: a slot with expired keys does not arrive at its target".into())
}

#[cfg(test)]
mod tests {
    use crate::sim::planted;

    #[test]
    fn every_seed_detects_keys_that_come_back_at_the_target() {
        for seed in 0..20 {
            assert_eq!(super::run(seed), Ok(()), "seed {seed}");
            for (name, checker) in
                [("dead-keys-move-along", "lifetimes"), ("late-piece-begins-a-move-again", "keys")]
            {
                let (result, _) = planted::with(planted::find(name).unwrap(), || super::run(seed));
                assert!(result.is_err_and(|it| it.starts_with(checker)), "{name}, seed {seed}");
            }
        }
    }
}
