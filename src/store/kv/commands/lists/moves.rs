//! LMOVE and RPOPLPUSH, and their blocking forms BLMOVE and BRPOPLPUSH. All four are encoded as one operation.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::end::{End, bytes_of};
use crate::command::TimeoutAt::Last;
use crate::command::{CommandInfo, GROW, Group, KeyAccess, KeyPositions, KeySpec, command};
use crate::kv::encoding::meter::{copying, touching};
use crate::kv::encoding::*;
use crate::kv::store::{Db, DbMut, Kind};
use crate::kv::{Returns, blocking, reply};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("blmove", 6, BLOCKING, KeyPositions::TWO, blmove)
        .with_arguments("source:key destination:key (LEFT|RIGHT) (LEFT|RIGHT) timeout:float")
        .with_key_specs(KEY_SPECS)
        .docs(Group::List, "6.2.0", "LMOVE, which waits until the source has an element")
        .complexity("O(log N)").blocking(Last).from_level(1),
    command("brpoplpush", 4, BLOCKING, KeyPositions::TWO, brpoplpush)
        .with_arguments("source:key destination:key timeout:float").with_key_specs(KEY_SPECS)
        .docs(Group::List, "2.2.0", "RPOPLPUSH, which waits until the source has an element")
        .complexity("O(log N)").blocking(Last).from_level(1),
    command("lmove", 5, GROW, KeyPositions::TWO, positional::<Move>)
        .with_arguments("source:key destination:key (LEFT|RIGHT) (LEFT|RIGHT)").with_key_specs(KEY_SPECS)
        .docs(Group::List, "6.2.0", "Move an element from an end of one list to an end of another")
        .complexity("O(log N)")
        .from_level(1),
    command("rpoplpush", 3, GROW, KeyPositions::TWO, rpoplpush)
        .with_arguments("source:key destination:key").with_key_specs(KEY_SPECS)
        .docs(Group::List, "1.2.0", "Move an element from the right end of one list to the left end of another")
        .complexity("O(log N)")
        .from_level(1),
];

const BLOCKING: &[&str] = &["write", "denyoom", "blocking"];

const KEY_SPECS: &[KeySpec] =
    &[KeySpec::at(1, KeyAccess::RW_ACCESS_DELETE), KeySpec::at(2, KeyAccess::RW_INSERT)];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::growing::<Move>().blocking::<Move>()],
    #[cfg(test)]
    examples: &["lmove a b left right", "rpoplpush a b", "blmove a b right left 0", "brpoplpush a b 0.5"],
};

struct Move;

impl Operation for Move {
    const OPCODE: u8 = 0x2e;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "LMOVE";
    /// The source key, the destination key, and the ends to pop from and to push to.
    type Arguments<'a> = (Key<'a>, Key<'a>, (End, End));

    fn cost<'a>(meter: &mut Meter<'a>, (Key(source), Key(destination), _): Self::Arguments<'a>) -> u64 {
        let bytes = bytes_of(meter, source, 1);
        meter.adds(destination, 1, bytes);
        2 * (touching(1) + copying(bytes))
    }

    fn returns(_: &[u8]) -> Returns {
        Returns::Element
    }
}

impl Write for Move {
    /// Pushes the element to the destination before popping it from the source, for three reasons:
    ///
    /// * The destination's type is checked before anything changes.
    /// * The keyspace events come in the same order as in Redis.
    /// * A list that is both source and destination never becomes empty, so it keeps its TTL.
    fn run(
        db: &mut DbMut<'_>,
        (Key(source), Key(destination), (from, to)): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        let element = from.peek(db.list(source)?).map(Vec::from);
        if let Some(element) = &element {
            db.edit_list(destination, |list| to.push(list, [&element[..]]))?;
            db.edit_list(source, |list| from.remove(list, 1))?;
        }
        reply::bulk_or_null(out, element.as_deref());
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, (Key(source), ..): Self::Arguments<'_>, usual: Footprint) -> Footprint {
        usual.returning(meter, source, 1).working(2 * meter.bytes_of_elements(source, 1)).copying(0)
    }
}

impl Blocks for Move {
    fn is_ready(db: Db<'_>, (source, ..): Self::Arguments<'_>, is_new: bool) -> bool {
        blocking::has_any(db, [source].into_iter(), Kind::List, is_new)
    }

    fn awaits((Key(source), ..): Self::Arguments<'_>, visit: Awaited<'_>) {
        visit(source, Kind::List as u64);
    }
}

/// Returns the destination key if `packed` is an encoded LMOVE or one of its variants.
pub(in crate::kv) fn destination(packed: &[u8]) -> Option<&[u8]> {
    whole::<Move>(packed.strip_prefix(&[Move::OPCODE])?).ok().map(|(_, Key(destination), _)| destination)
}

fn blmove(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    blocking::pack(Last, args, |args| positional::<Move>(args, space))
}

fn brpoplpush(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    blocking::pack(Last, args, |args| rpoplpush(args, space))
}

fn rpoplpush(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (source, destination) = Parser::new(args).take()?;
    Move::encode((source, destination, (End::Right, End::Left)), space)
}

#[cfg(test)]
mod tests {
    use crate::kv::commands::lists::tests::{SYNTAX, WRONG_TYPE, client, elements};
    use crate::kv::tests::packed;

    #[test]
    fn lmove_moves_an_element_between_any_two_list_ends() {
        let mut client = client();
        client.check(&[
            ("rpush from a b c d e", ":5|"),
            ("lmove from to left left", "$1|a|"),
            ("lmove from to left right", "$1|b|"),
            ("lmove from to right right", "$1|e|"),
            ("rpoplpush from to", "$1|d|"),
            ("lmove to to left right", "$1|d|"),
            ("lmove to to left left", "$1|a|"),
        ]);
        assert_eq!([elements(&mut client, "from"), elements(&mut client, "to")], ["c", "a b e d"]);
    }

    #[test]
    fn lmove_checks_the_destination_type_only_if_the_source_has_an_element() {
        client().check(&[
            ("rpush k a", ":1|"),
            ("lmove string k left up", SYNTAX),
            ("rpoplpush string k", WRONG_TYPE),
            ("rpoplpush none string", "_|"),
            ("rpoplpush k string", WRONG_TYPE),
            ("llen k", ":1|"),
        ]);
    }

    #[test]
    fn lmove_pushes_before_popping_so_a_rotated_list_keeps_its_ttl() {
        let mut client = client();
        client.check(&[("rpush k a", ":1|"), ("expire k 100", ":1|")]);
        assert_eq!(client.events_of("lmove k k left right"), ["rpush k", "lpop k"]);
        client.check(&[("ttl k", ":100|")]);
        assert_eq!(client.events_of("rpoplpush k to"), ["new to", "lpush to", "rpop k", "del k"]);
        client.check(&[("ttl to", ":-1|")]);
    }

    #[test]
    fn commands_encode_to_the_expected_bytes() {
        assert_eq!(&packed("rpoplpush a b")[..], b"\x2e\x01a\x01b\x01\x00");
    }
}
