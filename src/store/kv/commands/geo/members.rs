//! Implements the geo commands that work on individual members: GEOADD, GEODIST, GEOHASH and GEOPOS.

use alloc::string::ToString;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::earth::Point;
use super::{row, take_point, take_unit, write_distance, write_point};
use crate::command::{CommandError, CommandInfo, GROW, KeyAccess, READ};
use crate::kv::commands::sorted_sets::zadd;
use crate::kv::encoding::meter::touching;
use crate::kv::encoding::rest::Rest;
use crate::kv::encoding::*;
use crate::kv::reply;
use crate::kv::store::Db;

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    row("geoadd", -5, GROW, add, "Add geo points to a sorted set, or move them")
        .with_arguments("key [NX|XX] [CH] (longitude:float latitude:float member)...").using(KeyAccess::RW_UPDATE),
    row("geodist", -4, READ, positional::<Distance>, "Return the distance between two members")
        .with_arguments("key member1 member2 [M|KM|FT|MI]"),
    row("geohash", -2, READ, positional::<Locate<true>>, "Return the standard geohashes of members")
        .with_arguments("key [member...]"),
    row("geopos", -2, READ, positional::<Locate<false>>, "Return the longitudes and latitudes of members")
        .with_arguments("key [member...]").by_protocol(),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::read::<Distance>(),
        OperationSpec::read::<Locate<true>>(),
        OperationSpec::read::<Locate<false>>(),
    ],
    #[cfg(test)]
    examples: &["geoadd k xx ch 13.4 52.5 a", "geodist k a b km", "geohash k a", "geopos k a b"],
};

/// Encodes GEOADD as a ZADD, replacing each coordinate pair with its geohash score.
fn add(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (mut argv, mut conditions) = (Parser::new(args), 0);
    argv.word()?;
    while let Some(condition) = argv.one_of(&[("CH", 0), ("NX", 1), ("XX", 2)]) {
        conditions |= condition;
    }
    let (head, places) = args.split_at(args.len() - argv.len());
    let ((places, []), 0..3) = (places.as_chunks::<3>(), conditions) else {
        return Err(CommandError::Syntax);
    };
    let mut scored = head.to_vec();
    for place @ [.., member] in places {
        scored.extend([
            take_point(&mut Parser::over(place).take()?)?.score().to_string().into(),
            member.clone(),
        ]);
    }
    zadd(0, &scored, space)
}

struct Distance;

impl Operation for Distance {
    const OPCODE: u8 = 0xe9;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "GEODIST";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, Rest<'a>);

    fn cost<'a>(_: &mut Meter<'a>, _: Self::Arguments<'a>) -> u64 {
        touching(3)
    }
}

impl Read for Distance {
    fn run(db: Db<'_>, (Key(key), mut argv): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let members = [argv.word()?, argv.word()?];
        let unit = match argv.len() {
            0 => 1.0,
            1 => take_unit(&mut argv)?,
            _ => return Err(CommandError::Syntax),
        };
        let set = db.sorted_set(key)?;
        match members.map(|member| set.score(member).map(Point::of_score)) {
            [Some(one), Some(other)] => write_distance(out, one.distance(other) / unit),
            _ => reply::null(out),
        }
        Ok(())
    }
}

struct Locate<const AS_HASH: bool>;

impl<const AS_HASH: bool> Operation for Locate<AS_HASH> {
    const OPCODE: u8 = if AS_HASH { 0xea } else { 0xeb };
    const LEVEL: u64 = 1;
    const NAME: &'static str = if AS_HASH { "GEOHASH" } else { "GEOPOS" };
    type Arguments<'a> = (Key<'a>, Rest<'a>);

    fn cost<'a>(_: &mut Meter<'a>, (_, members): Self::Arguments<'a>) -> u64 {
        touching(2 * members.len())
    }

    fn may_join((_, members): Self::Arguments<'_>) -> bool {
        members.len() <= 16
    }
}

impl<const AS_HASH: bool> Read for Locate<AS_HASH> {
    fn run(db: Db<'_>, (Key(key), members): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let command_limits = db.command_limits();
        let (set, start) = (db.sorted_set(key)?, out.len());
        reply::array(out, members.len());
        for Blob(member) in members {
            match set.score(member).map(Point::of_score) {
                Some(point) if AS_HASH => reply::bulk(out, &point.geohash()),
                Some(point) => write_point(out, point),
                None if AS_HASH => reply::null(out),
                None => reply::null_array(out, db.protocol()),
            }
            command_limits.check_reply(out.len() - start)?;
        }
        Ok(())
    }

    fn footprint(_: &Meter<'_>, (_, members): Self::Arguments<'_>) -> Footprint {
        Footprint::of_numbers(if AS_HASH { members.len() } else { 2 * members.len() })
    }
}
