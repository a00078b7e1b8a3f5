//! KEYS, RANDOMKEY, DBSIZE and FLUSHALL: commands that operate on the whole keyspace.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;

use super::databases::flush_mode;
use crate::command::{
    Call, Categories, CommandError, CommandInfo, Group, KeyPositions, Needs, READ, READ_FAST, WRITE, command,
};
use crate::internal::glob;
use crate::kv::encoding::meter::{FIND, NEXT, STORE, matching};
use crate::kv::encoding::*;
use crate::kv::limits::{MAX_LISTED_KEYS, MAX_SCAN_KEYS};
use crate::kv::store::{Db, DbMut, Entry};
use crate::kv::{Prefix, reply, scripted, table};
use crate::rng::Rng;

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("dbsize", 1, READ_FAST, KeyPositions::NONE, positional::<DbSize>)
        .docs(Group::Server, "1.0.0", "Return the number of keys in the selected database"),
    command("flushall", -1, WRITE, KeyPositions::NONE, flush_all)
        .with_arguments("[ASYNC|SYNC]").also_in(Categories::DANGEROUS)
        .docs(Group::Server, "1.0.0", "Remove all keys from all databases")
        .complexity("O(N) where N is the total number of keys in all databases"),
    command("keys", 2, READ, KeyPositions::NONE, positional::<ListKeys>)
        .with_arguments("pattern:pattern").also_in(Categories::DANGEROUS)
        .docs(Group::Generic, "1.0.0", "Find all keys matching the given pattern")
        .complexity("O(N) where N is the number of keys, if keys and pattern are short.")
        .needing(Needs::Pieces),
    command("randomkey", 1, READ, KeyPositions::NONE, |_, space| RandomKey::encode(0, space))
        .docs(Group::Generic, "1.0.0", "Return a random key from the keyspace")
        .needing(Needs::RandomNumber),
];

pub(crate) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::read::<ListKeys>(),
        OperationSpec::read::<RandomKey>(),
        OperationSpec::read::<DbSize>(),
        OperationSpec::write::<FlushAll>(),
    ],
    #[cfg(test)]
    examples: &["dbsize", "flushall", "keys a*", "randomkey"],
};

/// The base budget of glob-matching steps for one KEYS command, which amounts to a few milliseconds. From
/// feature level 2 on, each key adds 256 steps.
const MAX_STEPS: u64 = 1 << 22;

/// The number of keys that KEYS collects before it matches them against the pattern.
const BATCH: usize = 64;

/// The number of random keys that RANDOMKEY tries. If all of them have expired, it falls back to scanning for
/// the first live key.
const DRAWS: u32 = 100;

/// The prefix of the error that KEYS returns when the database has too many keys. Outside a transaction, the
/// gateway recognizes this prefix and then fetches the keys in chunks.
pub(crate) const TOO_MANY_TO_LIST: &[u8] = b"-ERR KEYS looks at no more than ";

struct ListKeys;

impl Operation for ListKeys {
    const OPCODE: u8 = 0x95;
    const NAME: &'static str = "KEYS";
    type Arguments<'a> = Blob<'a>;

    fn cost<'a>(meter: &mut Meter<'a>, pattern: Blob<'a>) -> u64 {
        matching(meter.keys().min(meter.command_limits().if_old(MAX_LISTED_KEYS)), Some(pattern))
    }
}

impl Read for ListKeys {
    /// Lists all matching keys in a single pass. Below feature level 2, fails if the database has more than
    /// `MAX_LISTED_KEYS` keys.
    fn run(db: Db<'_>, Blob(pattern): Blob<'_>, out: &mut Vec<u8>) -> Replied {
        let command_limits = db.command_limits();
        if db.len() > command_limits.if_old(MAX_LISTED_KEYS) {
            if db.is_all_or_nothing() {
                return Err(CommandError::Limit("ERR KEYS looks at no more than 30000 keys: use SCAN"));
            }
            out.extend_from_slice(TOO_MANY_TO_LIST);
            let text = alloc::format!("{MAX_LISTED_KEYS} keys, and there are {}: use SCAN\r\n", db.len());
            out.extend_from_slice(text.as_bytes());
            return Ok(());
        }
        let start = out.len();
        let (mut found, mut steps) =
            (0, MAX_STEPS + if command_limits.is_old { 0 } else { 256 * db.len() as u64 });
        let mut live =
            db.entries_from(0).filter(|(_, entry)| db.is_live(*entry)).map(|(_, entry)| entry.key());
        loop {
            // Reading each key is a CPU cache miss. Collecting a batch in a tight loop, before any matching,
            // lets the misses overlap.
            let batch: SmallVec<[&[u8]; BATCH]> = live.by_ref().take(BATCH).collect();
            if batch.is_empty() {
                break;
            }
            for key in batch {
                let matches = glob::matches(pattern, key, &mut steps);
                if matches.ok_or(CommandError::Limit("ERR KEYS pattern is too expensive: use SCAN"))? {
                    reply::bulk(out, key);
                    command_limits.check_reply(out.len() - start)?;
                    found += 1;
                }
            }
        }
        let mut head = Vec::new();
        reply::array(&mut head, found);
        out.splice(start..start, head);
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, Blob(pattern): Self::Arguments<'_>) -> Footprint {
        const SAMPLE: usize = 256;
        // The estimate may run on the event loop, so it gets few steps. A key for which they run out counts as a match.
        let mut steps = 256 * SAMPLE as u64;
        let (count, bytes) = meter
            .listed_keys(usize::MAX, SAMPLE, |key| glob::matches(pattern, key, &mut steps) != Some(false));
        Footprint::default().replying(count, bytes)
    }
}

struct RandomKey;

impl Operation for RandomKey {
    const OPCODE: u8 = 0x96;
    const NAME: &'static str = "RANDOMKEY";
    /// The random seed that selects the key. The sender fills it in with `Call::drawing`.
    type Arguments<'a> = u64;

    fn cost(meter: &mut Meter<'_>, _: u64) -> u64 {
        // If most keys may have expired, finding a live key can take a long scan.
        if meter.may_be_mostly_expired() { MAX_SCAN_KEYS as u64 * NEXT / 8 } else { 10 * FIND }
    }

    fn words(_: u64) -> Argv {
        Argv::of(Self::NAME)
    }
}

impl Read for RandomKey {
    fn run(db: Db<'_>, draw: u64, out: &mut Vec<u8>) -> Replied {
        let mut rng = Rng::new(draw);
        let found =
            (0..DRAWS).map_while(|_| db.draw(&mut rng)).find(|entry| db.is_live(*entry)).or_else(|| {
                // Every random attempt hit a key that has expired but has not been removed yet. Scan for a live
                // key instead.
                db.entries_from(0)
                    .take(MAX_SCAN_KEYS)
                    .map(|(_, entry)| entry)
                    .find(|entry| db.is_live(*entry))
            });
        reply::bulk_or_null(out, found.map(Entry::key));
        Ok(())
    }
}

impl Call {
    /// Sets the random seed of a command that makes random choices, such as RANDOMKEY or SPOP, to the result of
    /// `draw`. Any other command is returned unchanged.
    ///
    /// The state machine has no randomness of its own, because the same query on the same state must give the
    /// same reply. The sender of the command therefore supplies a new seed each time.
    pub fn drawing(self, draw: impl FnOnce() -> u64) -> Self {
        Prefix::within(self, |command| match table::split(command)? {
            (operation, _) if operation.opcode == RandomKey::OPCODE => {
                RandomKey::encode(draw(), &mut BytesMut::new()).ok()
            }
            (operation, [_, _, _, _, _, _, _, _, rest @ ..]) if operation.draws => Some(scripted::call_of(
                [&[operation.opcode][..], &draw().to_le_bytes(), rest].concat().into(),
            )),
            _ => None,
        })
    }
}

struct DbSize;

impl Operation for DbSize {
    const OPCODE: u8 = 0x86;
    const NAME: &'static str = "DBSIZE";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = ();

    fn cost(_: &mut Meter<'_>, (): ()) -> u64 {
        FIND
    }
}

impl Read for DbSize {
    fn run(db: Db<'_>, (): (), out: &mut Vec<u8>) -> Replied {
        reply::count(out, db.len());
        Ok(())
    }
}

struct FlushAll;

impl Operation for FlushAll {
    const OPCODE: u8 = 0x19;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "FLUSHALL";
    type Arguments<'a> = ();

    fn cost(_: &mut Meter<'_>, (): ()) -> u64 {
        STORE
    }
}

impl Write for FlushAll {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, (): (), out: &mut Vec<u8>) -> Replied {
        db.flush_all();
        reply::ok(out);
        Ok(())
    }
}

fn flush_all(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    flush_mode(args).and_then(|()| FlushAll::encode((), space))
}
