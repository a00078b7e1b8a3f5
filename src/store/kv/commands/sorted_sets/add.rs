//! ZADD and ZINCRBY: commands that add members to a sorted set or change their scores. ZINCRBY is encoded as
//! ZADD with INCR.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::{MAX_JOINED, stored};
use crate::command::{CommandError, CommandInfo, GROW_FAST, Group, KeyAccess, KeyPositions, command};
use crate::kv::commands::collections::Score;
use crate::kv::encoding::meter::{copying, touching};
use crate::kv::encoding::*;
use crate::kv::reply;
use crate::kv::store::{DbMut, SortedSetMut};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("zadd", -4, GROW_FAST, KeyPositions::ONE, |args, space| zadd(0, args, space))
        .with_arguments("key [NX|XX] [GT|LT] [CH] [INCR] (score:float member)...").using(KeyAccess::RW_UPDATE)
        .docs(Group::SortedSet, "1.2.0", "Add members to a sorted set, or change their scores")
        .complexity("O(log(N)) for each member, where N is the size of the sorted set.")
        .from_level(1),
    command("zincrby", 4, GROW_FAST, KeyPositions::ONE, |args, space| zadd(INCR, args, space))
        .with_arguments("key increment:int member")
        .docs(Group::SortedSet, "1.2.0", "Add a number to the score of a member")
        .complexity("O(log(N)) where N is the size of the sorted set.")
        .from_level(1),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::growing::<ZAdd>()],
    #[cfg(test)]
    examples: &["zadd k 1 a -inf b", "zadd k xx gt ch 0.1 a", "zadd k nx incr 1e30 a", "zincrby k -2.5 a"],
};

const NX: u8 = 1;
const XX: u8 = 2;
const GT: u8 = 4;
const LT: u8 = 8;
const CH: u8 = 16;
const INCR: u8 = 32;
const NAMES: [(&str, u8); 6] = [("NX", NX), ("XX", XX), ("GT", GT), ("LT", LT), ("CH", CH), ("INCR", INCR)];

const NOT_A_NUMBER: CommandError = CommandError::Text("ERR resulting score is not a number (NaN)");

/// The options of ZADD, as bit flags.
#[derive(Debug, Clone, Copy)]
struct Flags(u8);

impl Flags {
    const fn has(self, any: u8) -> bool {
        self.0 & any != 0
    }

    /// Fails if the options contradict each other, or if INCR is combined with more than one member.
    fn check_for(self, members: usize) -> Result<(), CommandError> {
        Err(CommandError::Text(if self.has(NX) && self.has(XX) {
            "ERR XX and NX options at the same time are not compatible"
        } else if (self.0 & (NX | GT | LT)).count_ones() > 1 {
            "ERR GT, LT, and/or NX options at the same time are not compatible"
        } else if self.has(INCR) && members > 1 {
            "ERR INCR option supports a single increment-element pair"
        } else {
            return Ok(());
        }))
    }

    /// Returns a member's new score, given its `old` score and the `given` argument. Returns `None` if NX, XX,
    /// GT or LT prevents the update.
    fn decide(self, old: Option<f64>, given: f64) -> Result<Option<f64>, CommandError> {
        let Some(old) = old else { return Ok((!self.has(XX)).then_some(given)) };
        if self.has(NX) {
            return Ok(None);
        }
        let new = if self.has(INCR) { old + given } else { given };
        if new.is_nan() {
            return Err(NOT_A_NUMBER);
        }
        let is_refused = self.has(GT) && new <= old || self.has(LT) && new >= old;
        Ok((!is_refused).then_some(new))
    }
}

impl Byte for Flags {
    fn to_byte(self) -> u8 {
        self.0
    }

    fn from_byte(byte: u8) -> Option<Self> {
        (byte < 2 * INCR).then_some(Self(byte))
    }

    fn show(self, argv: Argv) -> Argv {
        argv.flags(self.0, &NAMES)
    }
}

type Members<'a> = List<'a, (Score, Blob<'a>)>;

struct ZAdd;

/// Returns whether an encoded command without a prefix adds members to a sorted set.
pub(in crate::kv) fn adds(packed: &[u8]) -> bool {
    packed.first() == Some(&ZAdd::OPCODE)
}

impl Operation for ZAdd {
    const OPCODE: u8 = 0x50;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "ZADD";
    const IS_BOUNDED: bool = true;
    type Arguments<'a> = (Key<'a>, Flags, Members<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), _, members): Self::Arguments<'a>) -> u64 {
        meter.adds(key, members.len(), members.room());
        touching(members.len()) + copying(members.room())
    }

    fn is_valid((_, flags, members): Self::Arguments<'_>) -> bool {
        flags.check_for(members.len()).is_ok()
    }

    fn may_join((.., members): Self::Arguments<'_>) -> bool {
        members.len() <= MAX_JOINED
    }
}

impl Write for ZAdd {
    const PROLONGS: bool = false;

    fn run(
        db: &mut DbMut<'_>,
        (Key(key), flags, members): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        db.edit_sorted_set(key, |set| add(set, flags, members, out))?
    }
}

/// Applies ZADD to `set` and appends the reply. Only INCR can fail, when the new score is NaN. INCR takes a
/// single member, so a failure never leaves a partial update.
fn add(set: &mut SortedSetMut<'_, '_>, flags: Flags, members: Members<'_>, out: &mut Vec<u8>) -> Replied {
    let (mut added, mut changed, mut last) = (0, 0, None);
    for (Score(given), Blob(member)) in members {
        let old = set.view().score(member);
        last = flags.decide(old, given)?;
        if let Some(new) = last.filter(|_| last != old) {
            set.update(member, old, stored(new));
            added += usize::from(old.is_none());
            changed += 1;
        }
    }
    if changed > 0 {
        set.notify(if flags.has(INCR) { "zincr" } else { "zadd" });
    }
    match last {
        _ if !flags.has(INCR) => reply::count(out, if flags.has(CH) { changed } else { added }),
        Some(score) => reply::double(out, score),
        None => reply::null(out),
    }
    Ok(())
}

/// Parses `ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member …]`. As in Redis, ZINCRBY uses
/// the same parser, with INCR preset in `flags`.
pub(in crate::kv) fn zadd(mut flags: u8, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut args = Parser::new(args);
    let key = args.take()?;
    while let Some(flag) = args.one_of(&NAMES) {
        flags |= flag;
    }
    if args.is_empty() || !args.len().is_multiple_of(2) {
        return Err(CommandError::Syntax);
    }
    Flags(flags).check_for(args.len() / 2)?;
    ZAdd::encode((key, Flags(flags), args.take()?), space)
}

#[cfg(test)]
mod tests {
    use super::super::tests::{WRONGTYPE, client};
    use super::*;
    use crate::kv::tests::packed;
    use crate::replica::StateMachine;

    #[test]
    fn zadd_nx_xx_gt_and_lt_select_which_members_are_updated() {
        client().check(&[
            ("zadd z 1 a 5 b 9 d 8 d", ":1|"),
            ("zadd z ch 1 a 2 b 4 d 5 e", ":3|"),
            ("zadd z nx ch 9 a 6 f", ":1|"),
            ("zadd z xx ch 0 a 7 g", ":1|"),
            ("zadd z gt ch -1 a 2.5 b 7 g", ":2|"),
            ("zadd z lt xx ch -1 a 3 b 8 h", ":1|"),
            ("zmscore z a b c d e f g h", "*8|,-1|,2.5|,3|,4|,5|,6|,7|_|"),
            ("zadd none xx 1 a", ":0|"),
            ("exists none", ":0|"),
        ]);
    }

    #[test]
    fn zadd_incr_returns_the_new_score_or_null_if_its_condition_fails() {
        client().check(&[
            ("zincrby z 0.5 a", ",1.5|"),
            ("zadd z incr nx 1 a", "_|"),
            ("zadd z incr xx 1 new", "_|"),
            ("zadd z incr gt 0 a", "_|"),
            ("zadd z incr lt -1 a", ",0.5|"),
            ("zincrby z -0 zero", ",-0|"),
            ("zscore z zero", ",0|"),
            ("zincrby z inf a", ",inf|"),
            ("zincrby z -inf a", "-ERR resulting score is not a number (NaN)|"),
            ("zadd z nx incr -inf a", "_|"),
            ("zscore z a", ",inf|"),
        ]);
    }

    #[test]
    fn argument_errors_are_reported_in_the_same_order_as_in_redis() {
        client().check(&[
            ("zadd text nx xx 1", "-ERR syntax error|"),
            ("zadd text nx xx", "-ERR syntax error|"),
            ("zincrby text nx a", "-ERR syntax error|"),
            ("zadd text nx xx gt x a", "-ERR XX and NX options at the same time are not compatible|"),
            ("zadd text gt lt x a", "-ERR GT, LT, and/or NX options at the same time are not compatible|"),
            ("zadd text incr x a 2 b", "-ERR INCR option supports a single increment-element pair|"),
            ("zadd text 1 a nan b", "-ERR value is not a valid float|"),
            ("zadd text xx 1 a", WRONGTYPE),
        ]);
    }

    #[test]
    fn zadd_publishes_an_event_only_if_it_changes_the_set() {
        let mut client = client();
        assert_eq!(client.events_of("zadd k 0 a 2 b"), ["new k", "zadd k"]);
        assert_eq!(client.events_of("zadd k 3 b"), ["zadd k"]);
        assert_eq!(client.events_of("zincrby k 1 b"), ["zincr k"]);
        let digest = client.store.digest();
        for line in ["zadd k -0 a 4 b", "zincrby k 0 b", "zadd k nx 9 a", "zadd none xx 1 a"] {
            assert!(client.events_of(line).is_empty(), "{line}");
        }
        assert_eq!(client.store.digest(), digest, "no version has changed");
    }

    #[test]
    fn encoded_zadd_with_invalid_flags_is_rejected_as_malformed() {
        let mut bytes = packed("zadd k 1 a 2 b").to_vec();
        assert_eq!(bytes[..4], *b"\x50\x01k\x00");
        for flags in [NX | XX, GT | LT, NX | GT, INCR, 64] {
            bytes[3] = flags;
            assert!(whole::<ZAdd>(&bytes[1..]).is_err(), "{flags}");
        }
    }
}
