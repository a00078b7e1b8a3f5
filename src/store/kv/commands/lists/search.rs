//! LPOS, LINSERT and LREM: commands that find list elements by their value.
//!
//! A search starts at one end and stops as soon as it has found enough matches. It is therefore fast when the
//! matches are near that end, however long the list is.

use alloc::vec::Vec;
use core::ops::ControlFlow;

use bytes::{Bytes, BytesMut};

use super::end::{End, at_least, saturated};
use crate::command::{CommandError, CommandInfo, GROW, Group, KeyAccess, KeyPositions, READ, WRITE, command};
use crate::kv::encoding::meter::{copying, reading, touching, walking};
use crate::kv::encoding::*;
use crate::kv::limits::{CommandLimits, MAX_ELEMENTS, old};
use crate::kv::reply;
use crate::kv::store::{Db, DbMut, ListRef};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("linsert", 5, GROW, KeyPositions::ONE, linsert)
        .with_arguments("key (BEFORE|AFTER) pivot element").using(KeyAccess::RW_INSERT)
        .docs(Group::List, "2.2.0", "Add an element to a list, next to the first one that equals the pivot")
        .complexity(SEARCHING)
        .from_level(1),
    command("lpos", -3, READ, KeyPositions::ONE, lpos)
        .with_arguments("key element [RANK rank:int] [COUNT num-matches:int] [MAXLEN len:int]")
        .docs(Group::List, "6.0.6", "Return the indexes at which a list has an element")
        .complexity(SEARCHING)
        .from_level(1),
    command("lrem", 4, WRITE, KeyPositions::ONE, positional::<Remove>)
        .with_arguments("key count:int element").using(KeyAccess::RW_DELETE)
        .docs(Group::List, "1.0.0", "Remove the elements of a list that equal a given one")
        .complexity(SEARCHING)
        .from_level(1),
];

const SEARCHING: &str = "O(M) for M elements up to the last match.";

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::read::<Position>(),
        OperationSpec::growing::<Insert>(),
        OperationSpec::write::<Remove>(),
    ],
    #[cfg(test)]
    examples: &[
        "linsert k before p v",
        "linsert k after p v",
        "lpos k v",
        "lpos k v rank -2 count 0 maxlen 9",
        "lrem k -1 v",
    ],
};

const TOO_FAR: &str = "ERR the command would search more than 10000000 elements, and nothing was done: \
    search from the nearer end, or divide the list";
const RANK_IS_ZERO: &str = "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... \
    or use negative to start from the end of the list";

/// The cost of comparing one short element, in nanoseconds.
const COMPARE: u64 = 4;

/// If a search could cover more than this many elements, its cost estimate first reads part of the list to see
/// whether the search ends early.
const WORTH_A_PROBE: usize = 16 << 10;

/// A linear search, from one end of a list, for the elements that equal `element`.
#[derive(Clone, Copy)]
struct Search<'a> {
    element: &'a [u8],
    from: End,
    /// The maximum number of elements to examine. The search also stops once it has found `matches` matches.
    elements: usize,
    matches: usize,
}

impl<'a> Search<'a> {
    const fn new(element: &'a [u8], from: End, matches: usize) -> Self {
        Self { element, from, elements: usize::MAX, matches }
    }

    /// Runs the search, and calls `found` with the index of each match. Fails if the search would have to
    /// examine more than `budget` elements.
    fn run(self, list: ListRef<'_>, budget: usize, mut found: impl FnMut(usize)) -> Replied {
        let (len, mut wanted) = (list.len(), self.matches);
        let ended =
            self.from.walk(list, self.elements.min(budget)).enumerate().try_for_each(|(nth, other)| {
                if other == self.element {
                    found(self.from.choose(nth, len - 1 - nth));
                    wanted -= 1;
                }
                if wanted == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            });
        if ended.is_continue() && self.elements.min(len) > budget {
            return Err(CommandError::Limit(TOO_FAR));
        }
        Ok(())
    }

    /// Runs the search, and returns the index of the last match that it finds.
    fn last(self, command_limits: CommandLimits, list: ListRef<'_>) -> Result<Option<usize>, CommandError> {
        let mut last = None;
        self.run(list, command_limits.if_old(old::SEARCHED), |index| last = Some(index))?;
        Ok(last)
    }

    /// Estimates the cost of the search. Only elements with the same length as `element` are compared byte by
    /// byte, which bounds the bytes that are read.
    fn cost(self, meter: &Meter<'_>, key: &[u8]) -> u64 {
        let mut elements =
            self.elements.min(meter.elements(key)).min(meter.command_limits().if_old(old::SEARCHED));
        // Most searches in a long list end after a few elements. Try the start of the search to get a lower
        // estimate.
        if let Some((list, depth)) = meter.list_to_probe(key).filter(|_| elements > WORTH_A_PROBE) {
            let mut matches =
                self.from.walk(list, elements.min(depth)).enumerate().filter(|(_, it)| *it == self.element);
            elements = matches.nth(self.matches - 1).map_or(elements, |(nth, _)| nth + 1);
        }
        let compared = elements.saturating_mul(self.element.len()).min(meter.size(key));
        touching(1) + elements as u64 * COMPARE + reading(compared)
    }
}

/// Converts a count argument in which 0 means "no limit".
fn or_all(count: u64) -> usize {
    if count == 0 { usize::MAX } else { saturated(count) }
}

struct Position;

impl Position {
    /// Returns an upper bound on the number of positions in the reply.
    fn most_returned(
        meter: &Meter<'_>,
        arguments @ (Key(key), ..): <Self as Operation>::Arguments<'_>,
    ) -> usize {
        let (search, skipped) = Self::search(meter.command_limits(), arguments);
        (search.matches - skipped).min(search.elements).min(meter.elements(key))
    }

    /// Builds the search for an LPOS command. Also returns the number of leading matches that RANK skips.
    fn search<'a>(
        command_limits: CommandLimits,
        (_, Blob(element), rank, (_, count), maxlen): <Self as Operation>::Arguments<'a>,
    ) -> (Search<'a>, usize) {
        let skipped = saturated(rank.unsigned_abs() - 1);
        // Below feature level 2, stop at one match more than the limit allows, which is enough to refuse the
        // command.
        let matches = skipped.saturating_add(or_all(count).min(command_limits.if_old(MAX_ELEMENTS + 1)));
        let search = Search::new(element, End::of_sign(rank), matches);
        (Search { elements: or_all(maxlen), ..search }, skipped)
    }
}

impl Operation for Position {
    const OPCODE: u8 = 0xaf;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "LPOS";
    /// The key, the element, RANK, a pair of whether COUNT was given and its value (1 by default), and MAXLEN.
    type Arguments<'a> = (Key<'a>, Blob<'a>, i64, (bool, u64), u64);

    fn cost<'a>(meter: &mut Meter<'a>, arguments @ (Key(key), ..): Self::Arguments<'a>) -> u64 {
        let (search, _) = Self::search(meter.command_limits(), arguments);
        search.cost(meter, key) + walking(Self::most_returned(meter, arguments))
    }

    fn is_valid((_, _, rank, (has_count, count), _): Self::Arguments<'_>) -> bool {
        rank != 0 && (has_count || count == 1)
    }

    fn words((key, element, rank, (has_count, count), maxlen): Self::Arguments<'_>) -> Argv {
        let argv = (key, element).words(Argv::of(Self::NAME)).and(b"RANK").signed(rank);
        let argv = if has_count { argv.and(b"COUNT").unsigned(count) } else { argv };
        argv.and(b"MAXLEN").unsigned(maxlen)
    }
}

impl Read for Position {
    fn run(db: Db<'_>, arguments: Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let command_limits = db.command_limits();
        let (Key(key), _, _, (has_count, _), _) = arguments;
        let ((search, mut skipped), mut indexes) = (Self::search(command_limits, arguments), Vec::new());
        search.run(db.list(key)?, command_limits.if_old(old::SEARCHED), |index| match skipped {
            0 => indexes.push(index),
            _ => skipped -= 1,
        })?;
        command_limits.check_work(indexes.len(), 0)?;
        if has_count {
            reply::array(out, indexes.len());
        } else if indexes.is_empty() {
            reply::null(out);
        }
        indexes.into_iter().for_each(|index| reply::count(out, index));
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, arguments: Self::Arguments<'_>) -> Footprint {
        let count = Self::most_returned(meter, arguments);
        Footprint::default().collecting::<usize>(count).replying(count, 0)
    }
}

struct Insert;

impl Operation for Insert {
    const OPCODE: u8 = 0x31;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "LINSERT";
    /// The key, the side on which to insert (`Left` for BEFORE, `Right` for AFTER), the pivot, and the new
    /// element.
    type Arguments<'a> = (Key<'a>, End, Blob<'a>, Blob<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), _, Blob(pivot), Blob(new)): Self::Arguments<'a>) -> u64 {
        meter.adds(key, 1, new.len());
        Search::new(pivot, End::Left, 1).cost(meter, key) + copying(new.len())
    }

    fn words((Key(key), side, pivot, new): Self::Arguments<'_>) -> Argv {
        (pivot, new).words(Argv::of(Self::NAME).and(key).and(side.choose("BEFORE", "AFTER").as_bytes()))
    }
}

impl Write for Insert {
    const PROLONGS: bool = false;

    fn run(
        db: &mut DbMut<'_>,
        (Key(key), side, Blob(pivot), Blob(new)): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        let command_limits = db.command_limits();
        db.edit_list(key, |list| {
            match Search::new(pivot, End::Left, 1).last(command_limits, list.view())? {
                Some(index) => {
                    list.insert(side.choose(index, index + 1), new);
                    list.notify("linsert");
                    reply::count(out, list.len());
                }
                None => reply::integer(out, if list.len() == 0 { 0 } else { -1 }),
            }
            Ok(())
        })?
    }

    fn footprint(_: &Meter<'_>, (.., Blob(new)): Self::Arguments<'_>, _: Footprint) -> Footprint {
        Footprint::usual(new.len(), touching(1), true)
    }
}

struct Remove;

impl Remove {
    fn search(count: i64, element: &[u8]) -> Search<'_> {
        Search::new(element, End::of_sign(count), or_all(count.unsigned_abs()))
    }
}

impl Operation for Remove {
    const OPCODE: u8 = 0x32;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "LREM";
    type Arguments<'a> = (Key<'a>, i64, Blob<'a>);

    /// Charges the search twice if there can be several matches, because the removal reads the elements between
    /// the first and the last match again.
    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), count, Blob(element)): Self::Arguments<'a>) -> u64 {
        let search = Self::search(count, element);
        search.cost(meter, key) * if search.matches == 1 { 1 } else { 2 }
    }
}

impl Write for Remove {
    const PROLONGS: bool = false;

    fn run(
        db: &mut DbMut<'_>,
        (Key(key), count, Blob(element)): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        let command_limits = db.command_limits();
        db.edit_list(key, |list| {
            let (mut start, mut end) = (usize::MAX, 0);
            Self::search(count, element).run(list.view(), command_limits.if_old(old::SEARCHED), |index| {
                (start, end) = (start.min(index), end.max(index + 1))
            })?;
            let mut removed = 0;
            if start < end {
                removed = list.remove_equal(start..end, element);
                list.notify("lrem");
            }
            reply::count(out, removed);
            Ok(())
        })?
    }

    fn footprint(_: &Meter<'_>, (_, count, _): Self::Arguments<'_>, _: Footprint) -> Footprint {
        // Each match may be in another leaf.
        let matches = if count == 0 { u64::MAX } else { count.unsigned_abs() };
        Footprint::usual(0, touching(saturated(matches)), false)
    }
}

/// Parses `LINSERT key BEFORE | AFTER pivot element`.
fn linsert(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let key = args.take()?;
    let side = args.one_of(&[("BEFORE", End::Left), ("AFTER", End::Right)]).ok_or(CommandError::Syntax)?;
    Insert::encode((key, side, args.take()?, args.take()?), space)
}

/// Parses `LPOS key element [RANK rank] [COUNT num-matches] [MAXLEN len]`.
fn lpos(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let (key, element) = args.take()?;
    let (mut rank, mut count, mut maxlen) = (1, (false, 1), 0);
    while !args.is_empty() {
        if args.flag("RANK") {
            rank = Some(args.take()?).filter(|rank| *rank != 0).ok_or(CommandError::Text(RANK_IS_ZERO))?;
            if rank == i64::MIN {
                return Err(CommandError::Text(
                    "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
                ));
            }
        } else if args.flag("COUNT") {
            count = (true, at_least(&mut args, 0, "ERR COUNT can't be negative")?);
        } else if args.flag("MAXLEN") {
            maxlen = at_least(&mut args, 0, "ERR MAXLEN can't be negative")?;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    Position::encode((key, element, rank, count, maxlen), space)
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::kv::commands::lists::tests::{NOT_INTEGER, SYNTAX, WRONG_TYPE, client, elements};
    use crate::kv::store::DbIndex;
    use crate::kv::tests::packed;

    #[test]
    fn lpos_returns_indexes_from_the_left_in_both_search_directions() {
        client().check(&[
            ("rpush k a b a c a", ":5|"),
            ("lpos k a", ":0|"),
            ("lpos k a rank 2", ":2|"),
            ("lpos k a rank -1", ":4|"),
            ("lpos k a rank 4", "_|"),
            ("lpos k a rank -9223372036854775807 count 0", "*0|"),
            ("lpos k a count 0", "*3|:0|:2|:4|"),
            ("lpos k a count 2 rank -2", "*2|:2|:0|"),
            ("lpos k a count 0 maxlen 3", "*2|:0|:2|"),
            ("lpos k b rank -1 maxlen 3", "_|"),
            ("lpos none a", "_|"),
            ("lpos none a count 1", "*0|"),
        ]);
    }

    #[test]
    fn linsert_and_lrem_publish_an_event_only_if_they_find_a_match() {
        let mut client = client();
        client.check(&[("linsert k before a x", ":0|"), ("lrem k 0 a", ":0|"), ("rpush k a b a c a", ":5|")]);
        client.check(&[("linsert k before a x", ":6|"), ("linsert k after z x", ":-1|")]);
        assert_eq!(client.events_of("linsert k after c x"), ["linsert k"]);
        assert!(
            client.events_of("linsert k after z x").is_empty() && client.events_of("lrem k 0 z").is_empty()
        );
        assert_eq!(elements(&mut client, "k"), "x a b a c x a");
        client.check(&[("lrem k -2 a", ":2|"), ("lrem k 1 x", ":1|")]);
        assert_eq!(elements(&mut client, "k"), "a b c x");
        client.check(&[("rpush one a a", ":2|"), ("lrem k -9223372036854775808 b", ":1|")]);
        assert_eq!(client.events_of("lrem one 0 a"), ["lrem one", "del one"]);
    }

    #[test]
    fn invalid_arguments_are_reported_before_wrongtype() {
        client().check(&[
            ("linsert string beside a b", SYNTAX),
            ("linsert string after a b", WRONG_TYPE),
            ("lrem string x a", NOT_INTEGER),
            ("lrem string 1 a", WRONG_TYPE),
            ("lpos string a rank 0 other", &format!("-{RANK_IS_ZERO}|")),
            ("lpos string a rank x", NOT_INTEGER),
            ("lpos string a count x", "-ERR COUNT can't be negative|"),
            ("lpos string a maxlen -1", "-ERR MAXLEN can't be negative|"),
            ("lpos string a count", SYNTAX),
            ("lpos string a other 1", SYNTAX),
            ("lpos string a", WRONG_TYPE),
        ]);
    }

    #[test]
    fn list_search_fails_if_it_must_examine_too_many_elements() {
        let mut client = client();
        client.say("rpush k a b c d e");
        let list = client.store.db(DbIndex::DEFAULT).list(b"k").unwrap();
        let ends = |search: Search<'_>, budget| search.run(list, budget, |_| ()).is_ok();
        assert!(ends(Search::new(b"c", End::Left, 1), 3) && !ends(Search::new(b"d", End::Left, 1), 3));
        assert!(ends(Search::new(b"d", End::Right, 1), 3) && !ends(Search::new(b"d", End::Right, 2), 3));
        let missing = Search::new(b"z", End::Left, 1);
        assert!(ends(missing, 5) && !ends(missing, 4) && ends(Search { elements: 4, ..missing }, 4));
    }

    #[test]
    fn list_commands_encode_to_the_expected_bytes() {
        assert_eq!(&packed("lpos k v maxlen 9")[..], b"\xaf\x01k\x01v\x02\x00\x01\x09");
        assert_eq!(&packed("linsert k after p v")[..], b"\x31\x01k\x01\x01p\x01v");
        assert_eq!(&packed("lrem k -1 v")[..], b"\x32\x01k\x01\x01v");
    }
}
