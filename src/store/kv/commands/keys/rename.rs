//! RENAME, RENAMENX and COPY: commands that move or copy a value to another key.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::command::{
    CommandError, CommandInfo, GROW, Group, KeyAccess, KeyPositions, KeySpec, WRITE, WRITE_FAST, command,
};
use crate::kv::encoding::meter::{STORE, copying};
use crate::kv::encoding::*;
use crate::kv::reply;
use crate::kv::store::{Classes, DbIndex, DbMut};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("copy", -3, GROW, KeyPositions::TWO, copy)
        .with_arguments("source:key destination:key [DB destination-db:int] [REPLACE]")
        .with_key_specs(&[KeySpec::at(1, KeyAccess::RO_ACCESS), KeySpec::at(2, KeyAccess::OW_UPDATE)])
        .docs(Group::Generic, "6.2.0", "Copy a key")
        .complexity("O(N) where N is the length of the value."),
    command("rename", 3, WRITE, KeyPositions::TWO, |args, space| rename(false, args, space))
        .with_arguments("key newkey:key")
        .with_key_specs(&[KeySpec::at(1, KeyAccess::RW_ACCESS_DELETE), KeySpec::at(2, KeyAccess::OW_UPDATE)])
        .docs(Group::Generic, "1.0.0", "Rename a key"),
    command("renamenx", 3, WRITE_FAST, KeyPositions::TWO, |args, space| rename(true, args, space))
        .with_arguments("key newkey:key")
        .with_key_specs(&[KeySpec::at(1, KeyAccess::RW_ACCESS_DELETE), KeySpec::at(2, KeyAccess::OW_INSERT)])
        .docs(Group::Generic, "1.0.0", "Rename a key, only if the new key does not exist"),
];

pub(crate) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::write::<Rename>(),
        OperationSpec::growing::<CopyKey>(),
        OperationSpec::growing::<CopyAcross>(),
    ],
    #[cfg(test)]
    examples: &["copy a b", "copy a b replace db 0", "rename a b", "renamenx a b"],
};

struct Rename;

impl Operation for Rename {
    const OPCODE: u8 = 0x14;
    const NAME: &'static str = "RENAME";
    /// Whether the new name must not exist yet (RENAMENX), the old name, and the new name.
    type Arguments<'a> = (bool, Key<'a>, Key<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (_, from, to): Self::Arguments<'a>) -> u64 {
        cost_of_copy(meter, from, to)
    }

    fn words((only_new, from, to): Self::Arguments<'_>) -> Argv {
        (from, to).words(Argv::of(if only_new { "RENAMENX" } else { Self::NAME }))
    }
}

impl Write for Rename {
    fn run(
        db: &mut DbMut<'_>,
        (only_new, Key(from), Key(to)): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        db.get(from).ok_or(CommandError::Text("ERR no such key"))?;
        let stays = from == to || only_new && db.get(to).is_some();
        if !stays {
            db.rename(from, to);
            db.notify(Classes::GENERIC, "rename_from", from);
            db.notify(Classes::GENERIC, "rename_to", to);
        }
        if only_new {
            reply::count(out, usize::from(!stays));
        } else {
            reply::ok(out);
        }
        Ok(())
    }

    fn footprint(
        meter: &Meter<'_>,
        (_, Key(from), Key(to)): Self::Arguments<'_>,
        usual: Footprint,
    ) -> Footprint {
        usual.adding(meter.moved_key(from, to)).working(meter.flat_len(from)).copying(0)
    }
}

struct CopyKey;

impl Operation for CopyKey {
    const OPCODE: u8 = 0x15;
    const NAME: &'static str = "COPY";
    /// Whether to replace an existing destination (REPLACE), the source key, and the destination key.
    type Arguments<'a> = (bool, Key<'a>, Key<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, arguments: Self::Arguments<'a>) -> u64 {
        Rename::cost(meter, arguments)
    }

    fn words((replace, from, to): Self::Arguments<'_>) -> Argv {
        (from, to).words(Argv::of(Self::NAME)).flag(replace, "REPLACE")
    }
}

impl Write for CopyKey {
    fn run(db: &mut DbMut<'_>, (replace, from, to): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        copy_key(db, (replace, from, to, db.index()), out);
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, (_, Key(from), Key(to)): Self::Arguments<'_>, _: Footprint) -> Footprint {
        footprint_of_copy(meter, from, to)
    }
}

/// The operation that implements COPY with the DB option, which can copy a key to another database.
struct CopyAcross;

impl Operation for CopyAcross {
    const OPCODE: u8 = 0x1c;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "COPY";
    /// The arguments of [`CopyKey`], followed by the index of the destination database.
    type Arguments<'a> = (bool, Key<'a>, Key<'a>, DbIndex);

    fn keys(all: Self::Arguments<'_>, visit: &mut dyn FnMut(&[u8])) -> Result<(), &'static str> {
        all.visit_keys(visit);
        (all.3 == DbIndex::DEFAULT)
            .then_some(())
            .ok_or("ERR Copying to another database is not allowed in cluster mode")
    }

    fn cost<'a>(meter: &mut Meter<'a>, (_, from, to, _): Self::Arguments<'a>) -> u64 {
        cost_of_copy(meter, from, to)
    }

    fn words((replace, from, to, index): Self::Arguments<'_>) -> Argv {
        index.words((from, to).words(Argv::of(Self::NAME)).and(b"DB")).flag(replace, "REPLACE")
    }
}

impl Write for CopyAcross {
    fn run(
        db: &mut DbMut<'_>,
        arguments @ (_, from, to, index): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        if from == to && index == db.index() {
            return Err(CommandError::SameKey);
        }
        copy_key(db, arguments, out);
        Ok(())
    }

    fn footprint(
        meter: &Meter<'_>,
        (_, Key(from), Key(to), _): Self::Arguments<'_>,
        _: Footprint,
    ) -> Footprint {
        footprint_of_copy(meter, from, to)
    }
}

fn copy_key(db: &mut DbMut<'_>, arguments: (bool, Key<'_>, Key<'_>, DbIndex), out: &mut Vec<u8>) {
    let (replace, Key(from), Key(to), index) = arguments;
    let is_copied = (replace || db.select(index).get(to).is_none()) && db.copy(from, index, to);
    if is_copied {
        db.select(index).notify(Classes::GENERIC, "copy_to", to);
    }
    reply::count(out, usize::from(is_copied));
}

/// Returns the cost of copying or moving the value of `from` to `to`, in any database, and records the write in
/// `meter`.
pub(super) fn cost_of_copy<'a>(meter: &mut Meter<'a>, Key(from): Key<'a>, Key(to): Key<'a>) -> u64 {
    let len = meter.len(from);
    meter.writes(to, len);
    meter.adds(to, meter.elements(from), meter.size(from));
    2 * STORE + 2 * copying(len)
}

/// A copy counts in full, although a large value shares its memory at first. A snapshot contains it twice.
fn footprint_of_copy(meter: &Meter<'_>, from: &[u8], to: &[u8]) -> Footprint {
    let bytes = (meter.size(from).saturating_mul(3) / 2).max(meter.len(from));
    Footprint::default().adding(bytes + to.len() + Footprint::INDEX_ENTRY).copying(meter.flat_len(from))
}

fn rename(only_new: bool, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (from, to) = Parser::new(args).take()?;
    Rename::encode((only_new, from, to), space)
}

/// Parses `COPY source destination [DB destination-db] [REPLACE]`. At feature level 0 (`has_databases` is
/// false) only database 0 exists, so `DB 0` has no effect and any other index is an error.
fn copy(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (mut args, mut replace, mut index) = (Parser::new(args), false, None);
    let (from, to) = args.take()?;
    while !args.is_empty() {
        if args.flag("REPLACE") {
            replace = true;
        } else if args.flag("DB") {
            index = Some(args.take()?);
        } else {
            return Err(CommandError::Syntax);
        }
    }
    match index {
        Some(index) => CopyAcross::encode((replace, from, to, index), space),
        None if from == to => Err(CommandError::SameKey),
        None => CopyKey::encode((replace, from, to), space),
    }
}
