//! Commands for keys of any type, and for all keys: TYPE, KEYS, RANDOMKEY, RENAME, COPY, DBSIZE, FLUSHALL.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;

use crate::command::CommandError;
use crate::command::KeyUse;
use crate::command::{
    CommandInfo, GROW, Group, KeyPositions, Needs, READ, READ_FAST, WRITE, WRITE_FAST, command,
};
use crate::glob;
use crate::kv::encoding::meter::{FIND, Meter, NEXT, STORE, bytes, matched};
use crate::kv::encoding::operation::{Operation, Read, Row, Write};
use crate::kv::encoding::packing::{Fields, Packer, Unpacker};
use crate::kv::encoding::parser::{Call, Parsed, integer, key, read_key, value};
use crate::kv::encoding::words::Words;
use crate::kv::limits::{MAX_LISTED_KEYS, MAX_REPLY, MAX_SCAN_KEYS};
use crate::kv::reply;
use crate::kv::store::KvStore;
use crate::kv::store::events::Classes;
use crate::kv::store::record::{Meta, Record};
use crate::replica::Context;
use crate::rng::Rng;

#[rustfmt::skip]
pub(in crate::kv) const COMMANDS: &[CommandInfo] = &[
    command("copy", -3, GROW, KeyPositions::TWO, copy)
        .using(KeyUse::Copy)
        .docs(Group::Generic, "6.2.0", "Copy a key")
        .complexity("O(N) where N is the length of the value."),
    command("dbsize", 1, READ_FAST, KeyPositions::NONE, |_, space| Ok(Call::Read(Packer::new(space, DbSize::OPCODE, 0).finish())))
        .docs(Group::Server, "1.0.0", "Return the number of keys in the selected database"),
    command("flushall", -1, WRITE, KeyPositions::NONE, flush)
        .docs(Group::Server, "1.0.0", "Remove all keys from all databases")
        .complexity("O(N) where N is the total number of keys in all databases"),
    command("flushdb", -1, WRITE, KeyPositions::NONE, flush)
        .docs(Group::Server, "1.0.0", "Remove all keys from the current database")
        .complexity("O(N) where N is the number of keys in the selected database"),
    command("keys", 2, READ, KeyPositions::NONE, keys)
        .docs(Group::Generic, "1.0.0", "Find all keys matching the given pattern")
        .complexity("O(N) where N is the number of keys, if keys and pattern are short.")
        .needing(Needs::Pieces),
    command("randomkey", 1, READ, KeyPositions::NONE, |_, space| Ok(randomkey(0, space)))
        .docs(Group::Generic, "1.0.0", "Return a random key from the keyspace")
        .needing(Needs::RandomNumber),
    command("rename", 3, WRITE, KeyPositions::TWO, |args, space| pack_move(Rename::OPCODE, false, args, space))
        .using(KeyUse::Move)
        .docs(Group::Generic, "1.0.0", "Rename a key"),
    command("renamenx", 3, WRITE_FAST, KeyPositions::TWO, |args, space| pack_move(Rename::OPCODE, true, args, space))
        .using(KeyUse::Move)
        .docs(Group::Generic, "1.0.0", "Rename a key, only if the new key does not exist"),
    command("type", 2, READ_FAST, KeyPositions::ONE, |args, space| read_key(Type::OPCODE, args, space))
        .using(KeyUse::Blind)
        .docs(Group::Generic, "1.0.0", "Determine the type stored at key"),
];

pub(in crate::kv) const OPERATIONS: &[Row] = &[
    Row::write::<Rename>(),
    Row::growing::<Copy>(),
    Row::write::<Flush>(),
    Row::read::<DbSize>(),
    Row::read::<Versions>(),
    Row::read::<Type>(),
    Row::read::<Keys>(),
    Row::read::<RandomKey>(),
];

/// Most steps of pattern matching in one KEYS: some milliseconds.
const MAX_STEPS: u64 = 1 << 22;

/// How many keys KEYS finds before it looks at them.
const BATCH: usize = 64;

/// How many keys RANDOMKEY draws before it takes any one.
const DRAWS: u32 = 100;

/// How the reply begins to a KEYS that would have to look at too many. Outside transactions the gateway then asks for pieces.
pub(crate) const TOO_MANY_TO_LIST: &[u8] = b"-ERR KEYS looks at no more than ";

struct Type;

impl Operation for Type {
    const OPCODE: u8 = 0x94;
    const KEY_AT: Option<usize> = Some(0);
    type Arguments<'a> = &'a [u8];

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<&'a [u8]> {
        from.key()
    }

    fn words(key: &[u8]) -> Words {
        Words::of("TYPE").and(key)
    }

    fn cost<'a>(_: &mut Meter<'a>, _: &'a [u8]) -> u64 {
        FIND
    }

    fn may_join(_: &[u8]) -> bool {
        true
    }
}

impl Read for Type {
    fn run(store: &KvStore, _: Context, key: &[u8], out: &mut Vec<u8>) {
        let name: &[u8] = if store.look_up(key).is_some() { b"string" } else { b"none" };
        reply::simple(out, name);
    }
}

struct Keys;

impl Operation for Keys {
    const OPCODE: u8 = 0x95;
    type Arguments<'a> = &'a [u8];

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<&'a [u8]> {
        from.value()
    }

    fn words(pattern: &[u8]) -> Words {
        Words::of("KEYS").and(pattern)
    }

    fn cost<'a>(meter: &mut Meter<'a>, pattern: &'a [u8]) -> u64 {
        matched(meter.keys().min(MAX_LISTED_KEYS), Some(pattern))
    }
}

impl Read for Keys {
    /// All keys that fit, in one turn; so there may not be too many to look at.
    fn run(store: &KvStore, _: Context, pattern: &[u8], out: &mut Vec<u8>) {
        let there_are = store.tree.len();
        if there_are > MAX_LISTED_KEYS {
            out.extend_from_slice(TOO_MANY_TO_LIST);
            let text = alloc::format!("{MAX_LISTED_KEYS} keys, and there are {there_are}: use SCAN\r\n");
            return out.extend_from_slice(text.as_bytes());
        }
        let start = out.len();
        let (mut found, mut steps) = (0, MAX_STEPS);
        let live = store.tree.range(0).filter(|(_, record)| store.lives(record));
        let mut live = live.map(|(_, record)| record.key());
        loop {
            // To find keys is to wait for memory; a loop that does nothing else waits for many at a time.
            let batch: SmallVec<[&[u8]; BATCH]> = live.by_ref().take(BATCH).collect();
            if batch.is_empty() {
                break;
            }
            for key in batch {
                match glob::matches(pattern, key, &mut steps) {
                    Some(true) => {
                        reply::bulk(out, key);
                        found += 1;
                    }
                    Some(false) => continue,
                    None => {
                        out.truncate(start);
                        return reply::error(out, b"ERR KEYS pattern is too expensive: use SCAN");
                    }
                }
                if out.len().saturating_sub(start) > MAX_REPLY {
                    out.truncate(start);
                    return reply::too_long(out);
                }
            }
        }
        let mut head = Vec::new();
        reply::array(&mut head, found);
        out.splice(start..start, head);
    }
}

struct RandomKey;

impl Operation for RandomKey {
    const OPCODE: u8 = 0x96;
    /// The random number that decides.
    type Arguments<'a> = u64;

    fn unpack(from: &mut Unpacker<'_>) -> Option<u64> {
        from.varint()
    }

    fn words(_: u64) -> Words {
        Words::of("RANDOMKEY")
    }

    fn cost(meter: &mut Meter<'_>, _: u64) -> u64 {
        // Among the dead it may look for a living one for long.
        if meter.may_be_dying() { MAX_SCAN_KEYS as u64 * NEXT / 8 } else { 10 * FIND }
    }
}

impl Read for RandomKey {
    fn run(store: &KvStore, _: Context, draw: u64, out: &mut Vec<u8>) {
        let mut rng = Rng::new(draw);
        // Earlier versions draw by the shape of the tree, which a node that was restored does not share.
        let mut drawn = (0..DRAWS).map_while(|_| match store.has_scripts {
            true => store.tree.nth(rng.below(store.len() as u64) as usize),
            false => store.tree.draw(&mut rng),
        });
        let found = drawn.find(|record| store.lives(record)).or_else(|| {
            // Nearly all are dead and not removed yet.
            let mut all = store.tree.range(0).take(MAX_SCAN_KEYS);
            all.find(|(_, record)| store.lives(record)).map(|(_, record)| record)
        });
        match found {
            Some(record) => reply::bulk(out, record.key()),
            None => reply::null(out),
        }
    }
}

impl Call {
    /// Gives RANDOMKEY a random number. Every other command stays unchanged.
    ///
    /// The state machine has no random numbers of its own, because the same query of the same state
    /// must give the same reply. So the sender of the command draws one each time.
    pub fn drawing(self, draw: impl FnOnce() -> u64) -> Self {
        match self {
            Self::Read(packed) if packed.first() == Some(&RandomKey::OPCODE) => {
                randomkey(draw(), &mut BytesMut::new())
            }
            other => other,
        }
    }
}

struct DbSize;

impl Operation for DbSize {
    const OPCODE: u8 = 0x86;
    type Arguments<'a> = ();

    fn unpack(_: &mut Unpacker<'_>) -> Option<()> {
        Some(())
    }

    fn words((): ()) -> Words {
        Words::of("DBSIZE")
    }

    fn cost(_: &mut Meter<'_>, (): ()) -> u64 {
        FIND
    }

    fn may_join((): ()) -> bool {
        true
    }
}

impl Read for DbSize {
    fn run(store: &KvStore, _: Context, (): (), out: &mut Vec<u8>) {
        reply::count(out, store.len());
    }
}

/// The versions of keys, for WATCH. 0 for a key that is not there.
pub(in crate::kv) struct Versions;

impl Operation for Versions {
    const OPCODE: u8 = 0x89;
    const KEY_AT: Option<usize> = Some(0);
    type Arguments<'a> = Fields<'a>;

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Fields<'a>> {
        from.keys()
    }

    fn words(keys: Fields<'_>) -> Words {
        Words::of("WATCH").all(keys)
    }

    fn cost<'a>(_: &mut Meter<'a>, keys: Fields<'a>) -> u64 {
        keys.len() as u64 * FIND
    }
}

impl Read for Versions {
    fn run(store: &KvStore, _: Context, keys: Fields<'_>, out: &mut Vec<u8>) {
        reply::array(out, keys.len());
        for key in keys {
            reply::integer(out, i64::try_from(store.version(key)).unwrap_or(i64::MAX));
        }
    }
}

struct Rename;

impl Operation for Rename {
    const OPCODE: u8 = 0x14;
    const KEY_AT: Option<usize> = Some(1);
    /// Whether the new name must be free, the old name, and the new one.
    type Arguments<'a> = (bool, &'a [u8], &'a [u8]);

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Self::Arguments<'a>> {
        Some((from.flag()?, from.key()?, from.key()?))
    }

    fn words((only_new, from, to): Self::Arguments<'_>) -> Words {
        Words::of(if only_new { "RENAMENX" } else { "RENAME" }).and(from).and(to)
    }

    fn cost<'a>(meter: &mut Meter<'a>, (_, from, to): Self::Arguments<'a>) -> u64 {
        moved(meter, from, to)
    }
}

impl Write for Rename {
    fn run(store: &mut KvStore, at: Context, (only_new, from, to): Self::Arguments<'_>, out: &mut Vec<u8>) {
        let stays = from == to || only_new && store.record(to).is_some();
        if store.record(from).is_none() {
            return reply::error(out, b"ERR no such key");
        }
        if !stays && let Some(record) = store.take(from) {
            put_anew(store, at, to, &record);
            store.events.notify(Classes::GENERIC, "rename_from", from);
            store.events.notify(Classes::GENERIC, "rename_to", to);
        }
        if only_new { reply::count(out, usize::from(!stays)) } else { reply::ok(out) }
    }
}

struct Copy;

impl Operation for Copy {
    const OPCODE: u8 = 0x15;
    const KEY_AT: Option<usize> = Some(1);
    /// Whether an existing key is replaced, the source, and the destination.
    type Arguments<'a> = (bool, &'a [u8], &'a [u8]);

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Self::Arguments<'a>> {
        Some((from.flag()?, from.key()?, from.key()?))
    }

    fn words((replace, from, to): Self::Arguments<'_>) -> Words {
        Words::of("COPY").and(from).and(to).flag(replace, b"REPLACE")
    }

    fn cost<'a>(meter: &mut Meter<'a>, (_, from, to): Self::Arguments<'a>) -> u64 {
        moved(meter, from, to)
    }
}

impl Write for Copy {
    fn run(store: &mut KvStore, at: Context, (replace, from, to): Self::Arguments<'_>, out: &mut Vec<u8>) {
        let source = store.record(from).filter(|_| replace || store.record(to).is_none()).cloned();
        if let Some(record) = &source {
            put_anew(store, at, to, record);
            store.events.notify(Classes::GENERIC, "copy_to", to);
        }
        reply::count(out, usize::from(source.is_some()));
    }
}

/// For its subscribers, the key is new even if it replaces one.
fn put_anew(store: &mut KvStore, at: Context, key: &[u8], source: &Record) {
    if store.events.are_on() && store.record(key).is_some() {
        store.events.notify(Classes::NEW, "new", key);
    }
    store.put(Meta { version: at.index, ..source.meta() }, key, source.value());
}

fn moved<'a>(meter: &mut Meter<'a>, from: &[u8], to: &'a [u8]) -> u64 {
    let len = meter.len(from);
    meter.made(to, len);
    2 * STORE + 2 * bytes(len)
}

/// All keys are gone at once, and dropped where it delays nobody.
struct Flush;

impl Operation for Flush {
    const OPCODE: u8 = 0x16;
    type Arguments<'a> = ();

    fn unpack(_: &mut Unpacker<'_>) -> Option<()> {
        Some(())
    }

    fn words((): ()) -> Words {
        Words::of("FLUSHALL")
    }

    fn cost(_: &mut Meter<'_>, (): ()) -> u64 {
        STORE
    }
}

impl Write for Flush {
    fn run(store: &mut KvStore, _: Context, (): (), out: &mut Vec<u8>) {
        store.clear();
        reply::ok(out);
    }

    fn prolongs(_: &[u8]) -> bool {
        false
    }
}

fn keys(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let pattern = value(args, 1)?;
    Ok(Call::Read(Packer::new(space, Keys::OPCODE, Packer::room(pattern)).bytes(pattern).finish()))
}

fn randomkey(draw: u64, space: &mut BytesMut) -> Call {
    Call::Read(Packer::new(space, RandomKey::OPCODE, Packer::VARINT).varint(draw).finish())
}

/// `COPY source destination [DB destination-db] [REPLACE]`
fn copy(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut replace = false;
    let mut at = 3;
    while let Some(option) = args.get(at) {
        if option.eq_ignore_ascii_case(b"replace") {
            replace = true;
        } else if option.eq_ignore_ascii_case(b"db") && at + 1 < args.len() {
            at += 1;
            let number = i32::try_from(integer(args, at)?).map_err(|_| CommandError::NotInt32)?;
            if number != 0 {
                return Err(CommandError::Database);
            }
        } else {
            return Err(CommandError::Syntax);
        }
        at += 1;
    }
    if args.get(1) == args.get(2) {
        return Err(CommandError::SameKey);
    }
    pack_move(Copy::OPCODE, replace, args, space)
}

/// `FLUSHALL [ASYNC | SYNC]`
fn flush(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let is_mode = |mode: &Bytes| mode.eq_ignore_ascii_case(b"async") || mode.eq_ignore_ascii_case(b"sync");
    match args.get(1..) {
        None | Some([]) => {}
        Some([mode]) if is_mode(mode) => {}
        Some(_) => return Err(CommandError::Syntax),
    }
    Ok(Call::Write(Packer::new(space, Flush::OPCODE, 0).finish()))
}

fn pack_move(op: u8, flag: bool, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (from, to) = (key(args, 1)?, key(args, 2)?);
    let packer = Packer::new(space, op, 1 + Packer::room(from) + Packer::room(to)).byte(u8::from(flag));
    Ok(Call::Write(packer.bytes(from).bytes(to).finish()))
}
