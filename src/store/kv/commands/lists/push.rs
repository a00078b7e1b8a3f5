//! LPUSH, RPUSH, LPUSHX and RPUSHX: commands that add elements at one end of a list.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::end::End;
use crate::command::{CommandInfo, GROW_FAST, Group, KeyAccess, KeyPositions, Pack, command};
use crate::kv::encoding::meter::{copying, touching};
use crate::kv::encoding::*;
use crate::kv::reply;
use crate::kv::store::DbMut;

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    row("lpush", |args, space| push(End::Left, true, args, space))
        .docs(Group::List, "1.0.0", "Add elements at the left end of a list"),
    row("lpushx", |args, space| push(End::Left, false, args, space))
        .docs(Group::List, "2.2.0", "Add elements at the left end of a list that exists"),
    row("rpush", |args, space| push(End::Right, true, args, space))
        .docs(Group::List, "1.0.0", "Add elements at the right end of a list"),
    row("rpushx", |args, space| push(End::Right, false, args, space))
        .docs(Group::List, "2.2.0", "Add elements at the right end of a list that exists"),
];

const fn row(name: &'static str, pack: Pack) -> CommandInfo {
    command(name, -3, GROW_FAST, KeyPositions::ONE, pack)
        .with_arguments("key element...")
        .using(KeyAccess::RW_INSERT)
        .complexity("O(log N) for each element.")
        .from_level(1)
}

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::growing::<Push>()],
    #[cfg(test)]
    examples: &["lpush k a b", "lpushx k a", "rpush k a", "rpushx k a b"],
};

struct Push;

/// Returns whether an encoded command without a prefix pushes elements to a list.
pub(in crate::kv) fn adds(packed: &[u8]) -> bool {
    packed.first() == Some(&Push::OPCODE)
}

impl Operation for Push {
    const OPCODE: u8 = 0x2a;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "LPUSH";
    const IS_BOUNDED: bool = true;
    const MAY_JOIN: bool = true;
    /// The end to push to, whether to create a missing key (false for LPUSHX and RPUSHX), the key, and the
    /// elements.
    type Arguments<'a> = (End, bool, Key<'a>, List<'a, Blob<'a>>);

    fn cost<'a>(meter: &mut Meter<'a>, (.., Key(key), elements): Self::Arguments<'a>) -> u64 {
        meter.adds(key, elements.len(), elements.room());
        touching(elements.len()) + copying(elements.room())
    }

    fn words((end, creates, key, elements): Self::Arguments<'_>) -> Argv {
        let name = if creates { end.choose("LPUSH", "RPUSH") } else { end.choose("LPUSHX", "RPUSHX") };
        (key, elements).words(Argv::of(name))
    }
}

impl Write for Push {
    const PROLONGS: bool = false;

    fn run(
        db: &mut DbMut<'_>,
        (end, creates, Key(key), elements): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        db.command_limits().check_work(elements.len(), 0)?;
        db.edit_list(key, |list| {
            if creates || list.len() > 0 {
                end.push(list, elements.map(|Blob(element)| element));
            }
            reply::count(out, list.len());
        })
    }

    fn footprint(_: &Meter<'_>, _: Self::Arguments<'_>, usual: Footprint) -> Footprint {
        usual.copying(0)
    }
}

fn push(end: End, creates: bool, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (key, elements) = Parser::new(args).take()?;
    Push::encode((end, creates, key, elements), space)
}

#[cfg(test)]
mod tests {
    use crate::kv::commands::lists::tests::{WRONG_TYPE, client, elements};
    use crate::kv::tests::{Client, packed};

    #[test]
    fn lpush_and_rpush_insert_elements_in_argument_order_and_keep_the_ttl() {
        let mut client = client();
        client.check(&[("lpush k b a", ":2|"), ("expire k 100", ":1|"), ("rpush k c d", ":4|")]);
        client.check(&[("lpushx k 2 1", ":6|"), ("rpushx k e", ":7|"), ("ttl k", ":100|")]);
        assert_eq!(elements(&mut client, "k"), "1 2 a b c d e");
    }

    #[test]
    fn lpushx_and_rpushx_do_not_create_a_missing_key() {
        let mut client = client();
        client.check(&[("lpushx k a", ":0|"), ("rpushx k a", ":0|"), ("exists k", ":0|")]);
        client.check(&[("lpush string a", WRONG_TYPE), ("rpushx string a", WRONG_TYPE)]);
        assert!(client.events_of("lpushx k a").is_empty());
        assert_eq!(client.events_of("lpush k a b"), ["new k", "lpush k"]);
        assert_eq!(client.events_of("rpushx k a b"), ["rpush k"]);
    }

    #[test]
    fn log_encoding_of_commands_is_stable() {
        assert_eq!(&packed("rpushx k a bc")[..], b"\x2a\x01\x00\x01k\x01a\x02bc");
        let reply = Client::at_level(0).say("lpush k a");
        assert_eq!(reply, "-ERR no command of this version has the opcode 0x2a|");
    }
}
