//! Commands for several keys: DEL, EXISTS, MGET, MSET, MSETNX.

use alloc::vec::Vec;

use crate::command::KeyUse;
use crate::command::{CommandInfo, GROW, Group, KeyPositions, READ_FAST, WRITE, WRITE_FAST, command};
use crate::kv::encoding::meter::{FIND, MOST, Meter, STORE, bytes};
use crate::kv::encoding::operation::{Operation, Read, Row, Write};
use crate::kv::encoding::packing::{Fields, Unpacker};
use crate::kv::encoding::parser::{Call, pack_keys, write_pairs};
use crate::kv::encoding::words::Words;
use crate::kv::limits::MAX_REPLY;
use crate::kv::reply;
use crate::kv::store::KvStore;
use crate::kv::store::record::Meta;
use crate::kv::strings::ranges::value_or_null;
use crate::replica::Context;

#[rustfmt::skip]
pub(in crate::kv) const COMMANDS: &[CommandInfo] = &[
    command("del", -2, WRITE, KeyPositions::ALL, |args, space| Ok(Call::Write(pack_keys(Del::OPCODE, keys(args), space)?)))
        .using(KeyUse::Blind)
        .docs(Group::Generic, "1.0.0", "Delete a key")
        .complexity("O(N) where N is the number of keys that will be removed."),
    command("exists", -2, READ_FAST, KeyPositions::ALL, |args, space| Ok(Call::Read(pack_keys(Exists::OPCODE, keys(args), space)?)))
        .using(KeyUse::Blind)
        .docs(Group::Generic, "1.0.0", "Determine if a key exists")
        .complexity("O(N) where N is the number of keys to check."),
    command("mget", -2, READ_FAST, KeyPositions::ALL, |args, space| Ok(Call::Read(pack_keys(MGet::OPCODE, keys(args), space)?)))
        .docs(Group::String, "1.0.0", "Get the values of all the given keys")
        .complexity("O(N) where N is the number of keys to retrieve."),
    command("mset", -3, GROW, KeyPositions::PAIRS, |args, space| write_pairs(MSet::OPCODE, "mset", args, space))
        .using(KeyUse::Blind)
        .docs(Group::String, "1.0.1", "Set multiple keys to multiple values")
        .complexity("O(N) where N is the number of keys to set."),
    command("msetnx", -3, GROW, KeyPositions::PAIRS, |args, space| write_pairs(MSetNx::OPCODE, "msetnx", args, space))
        .using(KeyUse::Blind)
        .docs(Group::String, "1.0.1", "Set multiple keys to multiple values, only if none of the keys exist")
        .complexity("O(N) where N is the number of keys to set."),
    command("touch", -2, READ_FAST, KeyPositions::ALL, |args, space| Ok(Call::Read(pack_keys(Exists::OPCODE, keys(args), space)?)))
        .using(KeyUse::Blind)
        .docs(Group::Generic, "3.2.1", "Count the keys that exist; no access times are kept")
        .complexity("O(N) where N is the number of keys that will be touched."),
    command("unlink", -2, WRITE_FAST, KeyPositions::ALL, |args, space| Ok(Call::Write(pack_keys(Del::OPCODE, keys(args), space)?)))
        .using(KeyUse::Blind)
        .docs(Group::Generic, "4.0.0", "Delete keys; the same as DEL")
        .complexity("O(N) where N is the number of keys that will be removed."),
];

pub(in crate::kv) const OPERATIONS: &[Row] = &[
    Row::write::<Del>(),
    Row::growing::<MSet>(),
    Row::growing::<MSetNx>(),
    Row::read::<Exists>(),
    Row::read::<MGet>(),
];

fn keys(args: &[bytes::Bytes]) -> &[bytes::Bytes] {
    args.get(1..).unwrap_or_default()
}

struct Del;

impl Operation for Del {
    const OPCODE: u8 = 0x05;
    const KEY_AT: Option<usize> = Some(0);
    type Arguments<'a> = Fields<'a>;

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Fields<'a>> {
        from.keys()
    }

    fn words(keys: Fields<'_>) -> Words {
        Words::of("DEL").all(keys)
    }

    /// What is taken out is looked at.
    fn cost<'a>(meter: &mut Meter<'a>, mut keys: Fields<'a>) -> u64 {
        let count = keys.len() as u64;
        // More would not change a thing.
        let sum = keys.try_fold(count * STORE, |sum, key| (sum <= MOST).then(|| sum + bytes(meter.len(key))));
        sum.unwrap_or(MOST + 1)
    }
}

impl Write for Del {
    fn run(store: &mut KvStore, _: Context, keys: Fields<'_>, out: &mut Vec<u8>) {
        let removed = keys.filter(|key| store.delete(key).is_some()).count();
        reply::count(out, removed);
    }

    fn prolongs(_: &[u8]) -> bool {
        false
    }
}

struct MSet;

impl Operation for MSet {
    const OPCODE: u8 = 0x06;
    const KEY_AT: Option<usize> = Some(0);
    type Arguments<'a> = Fields<'a>;

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Fields<'a>> {
        from.pairs()
    }

    fn words(pairs: Fields<'_>) -> Words {
        Words::of("MSET").all(pairs)
    }

    fn cost<'a>(meter: &mut Meter<'a>, pairs: Fields<'a>) -> u64 {
        meter.stored(pairs)
    }
}

impl Write for MSet {
    fn run(store: &mut KvStore, at: Context, pairs: Fields<'_>, out: &mut Vec<u8>) {
        put_all(store, at, pairs);
        reply::ok(out);
    }

    fn prolongs(_: &[u8]) -> bool {
        false
    }
}

struct MSetNx;

impl Operation for MSetNx {
    const OPCODE: u8 = 0x13;
    const KEY_AT: Option<usize> = Some(0);
    type Arguments<'a> = Fields<'a>;

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Fields<'a>> {
        from.pairs()
    }

    fn words(pairs: Fields<'_>) -> Words {
        Words::of("MSETNX").all(pairs)
    }

    fn cost<'a>(meter: &mut Meter<'a>, pairs: Fields<'a>) -> u64 {
        meter.stored(pairs)
    }
}

impl Write for MSetNx {
    fn run(store: &mut KvStore, at: Context, pairs: Fields<'_>, out: &mut Vec<u8>) {
        let taken = pairs.step_by(2).any(|key| store.record(key).is_some());
        if !taken {
            put_all(store, at, pairs);
        }
        reply::count(out, usize::from(!taken));
    }

    fn prolongs(_: &[u8]) -> bool {
        false
    }
}

/// Gives keys their values, and no deadlines.
fn put_all(store: &mut KvStore, at: Context, mut pairs: Fields<'_>) {
    while let (Some(key), Some(value)) = (pairs.next(), pairs.next()) {
        if planted!("mset-stops-half-way") && store.record(key).is_some() {
            break;
        }
        store.set(Meta { version: at.index, deadline: 0 }, key, value, false);
    }
}

struct Exists;

impl Operation for Exists {
    const OPCODE: u8 = 0x84;
    const KEY_AT: Option<usize> = Some(0);
    type Arguments<'a> = Fields<'a>;

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Fields<'a>> {
        from.keys()
    }

    fn words(keys: Fields<'_>) -> Words {
        Words::of("EXISTS").all(keys)
    }

    fn cost<'a>(_: &mut Meter<'a>, keys: Fields<'a>) -> u64 {
        keys.len() as u64 * FIND
    }

    fn may_join(_: Fields<'_>) -> bool {
        true
    }
}

impl Read for Exists {
    fn run(store: &KvStore, _: Context, keys: Fields<'_>, out: &mut Vec<u8>) {
        reply::count(out, keys.filter(|key| store.look_up(key).is_some()).count());
    }
}

struct MGet;

impl Operation for MGet {
    const OPCODE: u8 = 0x85;
    const KEY_AT: Option<usize> = Some(0);
    type Arguments<'a> = Fields<'a>;

    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Fields<'a>> {
        from.keys()
    }

    fn words(keys: Fields<'_>) -> Words {
        Words::of("MGET").all(keys)
    }

    fn cost<'a>(meter: &mut Meter<'a>, keys: Fields<'a>) -> u64 {
        let told = keys.fold(0, |sum, key| MAX_REPLY.min(sum + meter.len(key)));
        keys.len() as u64 * FIND + bytes(told)
    }

    fn may_join(_: Fields<'_>) -> bool {
        true
    }

    fn work(_: &KvStore, arguments: &[u8]) -> u64 {
        Unpacker::new(arguments).keys().map_or(0, |keys| keys.len() as u64 * FIND)
    }
}

impl Read for MGet {
    fn run(store: &KvStore, _: Context, keys: Fields<'_>, out: &mut Vec<u8>) {
        let start = out.len();
        reply::array(out, keys.len());
        for key in keys {
            value_or_null(store.look_up(key), out);
            // One long value named a thousand times would be a reply of gigabytes.
            if out.len().saturating_sub(start) > MAX_REPLY {
                out.truncate(start);
                return reply::too_long(out);
            }
        }
    }
}
