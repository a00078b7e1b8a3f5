//! MOVE, SWAPDB and FLUSHDB: commands for numbered databases. Also parses and encodes a database index as an
//! argument.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::command::{
    Categories, CommandError, CommandInfo, Group, KeyPositions, WRITE, WRITE_FAST, command,
};
use crate::kv::encoding::meter::STORE;
use crate::kv::encoding::*;
use crate::kv::reply;
use crate::kv::store::{Classes, DbIndex, DbMut};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("flushdb", -1, WRITE, KeyPositions::NONE, flush_db)
        .with_arguments("[ASYNC|SYNC]").also_in(Categories::DANGEROUS)
        .docs(Group::Server, "1.0.0", "Remove all keys from the current database")
        .complexity("O(N) where N is the number of keys in the selected database"),
    command("move", 3, WRITE_FAST, KeyPositions::ONE, positional::<Move>)
        .with_arguments("key db:int")
        .docs(Group::Generic, "1.0.0", "Move a key to another database").from_level(1),
    command("swapdb", 3, WRITE_FAST, KeyPositions::NONE, swapdb)
        .with_arguments("index1:int index2:int").also_in(Categories::DANGEROUS)
        .docs(Group::Server, "4.0.0", "Exchange the keys of two databases").from_level(1),
];

pub(crate) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::write::<FlushDb>(),
        OperationSpec::write::<Move>(),
        OperationSpec::write::<SwapDb>(),
    ],
    #[cfg(test)]
    examples: &["flushdb async", "move k 15", "swapdb 0 1"],
};

impl Byte for DbIndex {
    fn to_byte(self) -> u8 {
        self.get() as u8
    }

    fn from_byte(byte: u8) -> Option<Self> {
        Self::new(byte)
    }

    fn show(self, argv: Argv) -> Argv {
        argv.unsigned(self.get() as u64)
    }
}

impl Parse<'_> for DbIndex {
    fn parse(args: &mut Parser<'_>) -> Result<Self, CommandError> {
        existing(int32(args)?)
    }
}

fn int32(args: &mut Parser<'_>) -> Result<i32, CommandError> {
    i32::try_from(args.take::<i64>()?).or(Err(CommandError::NotInt32))
}

fn existing(number: i32) -> Result<DbIndex, CommandError> {
    DbIndex::new(number).ok_or(CommandError::Database)
}

/// FLUSHDB, which removes all keys of the selected database. Feature level 0 has only one database, and encodes
/// FLUSHALL with this opcode too. The opcode clears a single database at every level, so a command that was
/// encoded at level 0 never removes more than it should.
struct FlushDb;

impl Operation for FlushDb {
    const OPCODE: u8 = 0x16;
    const NAME: &'static str = "FLUSHDB";
    type Arguments<'a> = ();

    fn cost(_: &mut Meter<'_>, (): ()) -> u64 {
        STORE
    }
}

impl Write for FlushDb {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, (): (), out: &mut Vec<u8>) -> Replied {
        db.flush();
        reply::ok(out);
        Ok(())
    }
}

struct Move;

impl Operation for Move {
    const OPCODE: u8 = 0x1a;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "MOVE";
    type Arguments<'a> = (Key<'a>, DbIndex);

    fn keys((Key(key), _): Self::Arguments<'_>, visit: &mut dyn FnMut(&[u8])) -> Result<(), &'static str> {
        visit(key);
        Err("ERR MOVE is not allowed in cluster mode")
    }

    fn cost<'a>(meter: &mut Meter<'a>, (key, _): Self::Arguments<'a>) -> u64 {
        super::rename::cost_of_copy(meter, key, key)
    }
}

impl Write for Move {
    fn run(db: &mut DbMut<'_>, (Key(key), to): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        if to == db.index() {
            return Err(CommandError::SameKey);
        }
        let is_moved = db.move_to(key, to);
        if is_moved {
            db.notify(Classes::GENERIC, "move_from", key);
            db.select(to).notify(Classes::GENERIC, "move_to", key);
        }
        reply::count(out, usize::from(is_moved));
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, (Key(key), _): Self::Arguments<'_>, usual: Footprint) -> Footprint {
        usual.adding(meter.moved_key(key, key)).working(meter.flat_len(key)).copying(0)
    }
}

struct SwapDb;

impl Operation for SwapDb {
    const OPCODE: u8 = 0x1b;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "SWAPDB";
    type Arguments<'a> = (DbIndex, DbIndex);

    fn keys(_: Self::Arguments<'_>, _: &mut dyn FnMut(&[u8])) -> Result<(), &'static str> {
        Err("ERR SWAPDB is not allowed in cluster mode")
    }

    fn cost(meter: &mut Meter<'_>, (one, other): (DbIndex, DbIndex)) -> u64 {
        meter.swaps(one, other);
        STORE
    }
}

impl Write for SwapDb {
    fn run(db: &mut DbMut<'_>, (one, other): (DbIndex, DbIndex), out: &mut Vec<u8>) -> Replied {
        db.swap(one, other);
        reply::ok(out);
        Ok(())
    }
}

pub(super) fn flush_db(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    flush_mode(args).and_then(|()| FlushDb::encode((), space))
}

/// Parses `SWAPDB index1 index2`. Both indexes are parsed as integers before either is checked against the
/// number of databases.
fn swapdb(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let one = int32(&mut args).or(Err(CommandError::Text("ERR invalid first DB index")))?;
    let other = int32(&mut args).or(Err(CommandError::Text("ERR invalid second DB index")))?;
    SwapDb::encode((existing(one)?, existing(other)?), space)
}

/// Validates the optional `ASYNC` or `SYNC` argument of FLUSHDB and FLUSHALL. The mode is ignored, because the
/// keys are always freed in the background.
pub(super) fn flush_mode(args: &[Bytes]) -> Result<(), CommandError> {
    let mut args = Parser::new(args);
    args.one_of(&[("ASYNC", ()), ("SYNC", ())]);
    args.end()
}
