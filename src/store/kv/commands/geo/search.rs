//! Implements GEOSEARCH and GEOSEARCHSTORE, and their older forms GEORADIUS and GEORADIUSBYMEMBER.
//!
//! A search finds the geohash cells that cover its area, reads the members whose scores lie in these cells, and
//! keeps the members that are actually inside the area.

use alloc::vec::Vec;
use core::ops::Range;

use bytes::{Bytes, BytesMut};

use super::earth::Point;
use super::query::Query;
use super::{row, write_distance, write_point};
use crate::command::{
    CommandError, CommandInfo, GROW, GROW_COUNTED, Group, KeyAccess, KeyPositions, KeySpec, READ,
};
use crate::kv::encoding::meter::{combining, touching};
use crate::kv::encoding::rest::{Rest, is};
use crate::kv::encoding::*;
use crate::kv::limits::CommandLimits;
use crate::kv::reply;
use crate::kv::store::{Db, DbMut, Element, Kind, SortedSetRef};

/// Builds the syntax string of a search command, by inserting the options that all searches share between
/// `$before` and `$after`.
macro_rules! arguments {
    ($before:literal, $after:literal) => {
        concat!($before, " (M|KM|FT|MI) [ASC|DESC] [COUNT count:int [ANY]] ", $after)
    };
}

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    row("georadius", -6, GROW_COUNTED, |args, space| radius(6, args, space), "Find the members around a point")
        .with_arguments(arguments!("key longitude:float latitude:float radius:float",
            "[WITHCOORD] [WITHDIST] [WITHHASH] [STORE key|STOREDIST key]"))
        .with_key_specs(&storing(6)),
    row("georadius_ro", -6, READ, search, "As GEORADIUS, without STORE")
        .with_arguments(arguments!("key longitude:float latitude:float radius:float",
            "[WITHCOORD] [WITHDIST] [WITHHASH]"))
        .since(Group::Geo, "3.2.10"),
    row("georadiusbymember", -5, GROW_COUNTED, |args, space| radius(5, args, space), "Find the members around a member")
        .with_arguments(arguments!("key member radius:float",
            "[WITHCOORD] [WITHDIST] [WITHHASH] [STORE key|STOREDIST key]"))
        .with_key_specs(&storing(5)),
    row("georadiusbymember_ro", -5, READ, search, "As GEORADIUSBYMEMBER, without STORE")
        .with_arguments(arguments!("key member radius:float", "[WITHCOORD] [WITHDIST] [WITHHASH]"))
        .since(Group::Geo, "3.2.10"),
    row("geosearch", -7, READ, search, "Find the members within a circle, a box or a polygon")
        .with_arguments(arguments!("key (FROMMEMBER member|FROMLONLAT longitude:float latitude:float) \
            (BYRADIUS radius:float|BYBOX width:float height:float|BYPOLYGON count:int (x:float y:float)...)",
            "[WITHCOORD] [WITHDIST] [WITHHASH]"))
        .since(Group::Geo, "6.2.0"),
    row("geosearchstore", -8, GROW, search_and_store, "Store the members within a circle, a box or a polygon")
        .with_arguments(arguments!("destination:key source:key \
            (FROMMEMBER member|FROMLONLAT longitude:float latitude:float) \
            (BYRADIUS radius:float|BYBOX width:float height:float|BYPOLYGON count:int (x:float y:float)...)",
            "[STOREDIST]"))
        .with_keys(KeyPositions::TWO)
        .with_key_specs(&[KeySpec::at(1, KeyAccess::OW_UPDATE), KeySpec::at(2, KeyAccess::RO_ACCESS)])
        .since(Group::Geo, "6.2.0"),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::read::<Search>(), OperationSpec::growing::<Store>()],
    #[cfg(test)]
    examples: &[
        "georadius k 13 52 5 km store d",
        "georadius_ro k 13 52 5 km withdist",
        "georadiusbymember k a 5 mi storedist d",
        "georadiusbymember_ro k a 5 m count 2 any",
        "geosearch k fromlonlat 13 52 bybox 2 3 km desc",
        "geosearchstore d k frommember a byradius 1 ft storedist",
    ],
};

/// Returns the key specs of GEORADIUS or GEORADIUSBYMEMBER: the source key, and the destination after STORE or
/// STOREDIST. The options begin at the argument index `from`.
const fn storing(from: u16) -> [KeySpec; 3] {
    let stored = KeySpec::at(1, KeyAccess::OW_UPDATE);
    [KeySpec::at(1, KeyAccess::RO_ACCESS), stored.after("STORE", from, 1), stored.after("STOREDIST", from, 1)]
}

/// The arguments of a search: the command name, the source key and the remaining unparsed arguments.
type Asked<'a> = (Blob<'a>, Key<'a>, Rest<'a>);

fn search(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    Search::encode(Parser::over(args).take()?, space)
}

fn search_and_store(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (name, (destination, source, argv)) = Parser::over(args).take()?;
    Store::encode((destination, (name, source, argv)), space)
}

/// Encodes GEORADIUS or GEORADIUSBYMEMBER: as a write if it has a STORE or STOREDIST option, and as a read
/// otherwise.
fn radius(options_from: u16, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let asked @ (Blob(name), _, argv) = Parser::over(args).take()?;
    let Ok(Query { destination: Some(key), .. }) = Query::parse(name, argv, None, false) else {
        return search(args, space);
    };
    // If STORE is repeated, the ACL check sees only the first destination, but the command writes to the last.
    // Reject the command if its actual destination is not a key that the ACL check sees.
    if !storing(options_from)[1..].iter().flat_map(|spec| spec.among(args)).any(|(checked, _)| checked == key)
    {
        return Err(CommandError::Syntax);
    }
    Store::encode((Key(key), asked), space)
}

impl Query<'_> {
    /// Returns the rank ranges of the members in the grid cells that cover the search area. Some of these
    /// members may lie outside the area.
    fn candidates(&self, set: SortedSetRef<'_>) -> Vec<Range<usize>> {
        let rank = |bound: f64| set.partition_point(|score, _| score < bound);
        let cells = self.shape.iter().flat_map(|(shape, _)| shape.cover(self.centre));
        cells.map(|scores| rank(scores.start)..rank(scores.end)).collect()
    }

    /// Runs the search, and returns the matching members, each with its distance from the centre in the query's
    /// unit.
    fn find<'s>(
        &self,
        command_limits: CommandLimits,
        set: SortedSetRef<'s>,
    ) -> Result<Vec<(Element<'s>, f64)>, CommandError> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        let Some((shape, unit)) = self.shape else { return Ok(found) };
        for (seen, member) in
            (1..).zip(self.candidates(set).into_iter().flat_map(|ranks| set.walk(ranks, false)))
        {
            bytes += member.name.len();
            command_limits.check_work(self.polygon.weight().saturating_mul(seen), bytes)?;
            let point = Point::of_score(member.score);
            found.extend(
                shape
                    .reach(self.centre, point)
                    .filter(|_| self.polygon.contains(point))
                    .map(|metres| (member, metres / unit)),
            );
            if self.takes_any && self.count == Some(found.len()) {
                break;
            }
        }
        match self.is_descending {
            Some(true) => found.sort_by(|one, other| other.1.total_cmp(&one.1)),
            None if self.count.is_none() || self.takes_any => {}
            Some(false) | None => found.sort_by(|one, other| one.1.total_cmp(&other.1)),
        }
        found.truncate(self.count.unwrap_or(usize::MAX));
        Ok(found)
    }
}

/// Estimates the work of a search: the number of members that it examines, multiplied by the weight of its
/// polygon.
fn reach(meter: &Meter<'_>, (Blob(name), Key(key), argv): Asked<'_>) -> usize {
    meter.members(key, |set| {
        Query::parse(name, argv, Some(set), !meter.command_limits().is_old).map_or(set.len(), |it| {
            it.candidates(set).iter().map(Range::len).sum::<usize>().saturating_mul(it.polygon.weight())
        })
    })
}

struct Search;

impl Operation for Search {
    const OPCODE: u8 = 0xec;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "GEOSEARCH";
    type Arguments<'a> = Asked<'a>;

    fn cost<'a>(meter: &mut Meter<'a>, asked: Asked<'a>) -> u64 {
        touching(9) + combining(reach(meter, asked))
    }

    fn words(asked: Asked<'_>) -> Argv {
        asked.words(Argv(Vec::new()))
    }
}

impl Read for Search {
    fn run(db: Db<'_>, (Blob(name), Key(key), argv): Asked<'_>, out: &mut Vec<u8>) -> Replied {
        let command_limits = db.command_limits();
        let set = db.sorted_set(key)?;
        let query = Query::parse(name, argv, Some(set), !db.command_limits().is_old)?;
        let (found, start, [with_distance, with_score, with_point]) =
            (query.find(command_limits, set)?, out.len(), query.with);
        reply::array(out, found.len());
        for (member, distance) in found {
            if let extras @ 1.. = query.with.iter().filter(|it| **it).count() {
                reply::array(out, 1 + extras);
            }
            reply::bulk(out, member.name);
            if with_distance {
                write_distance(out, distance);
            }
            if with_score {
                reply::integer(out, member.score as i64);
            }
            if with_point {
                write_point(out, Point::of_score(member.score));
            }
            command_limits.check_reply(out.len() - start)?;
        }
        Ok(())
    }

    fn footprint(meter: &Meter<'_>, asked @ (Blob(name), Key(key), argv): Self::Arguments<'_>) -> Footprint {
        let members = reach(meter, asked).min(meter.elements(key));
        let query =
            Query::parse(name, argv, meter.db().and_then(|db| db.peek_sorted_set(key).ok()), true).ok();
        let returned = query.as_ref().and_then(|it| it.count).map_or(members, |count| count.min(members));
        let (takes_any, [distance, score, point]) =
            query.map_or((false, [true; 3]), |it| (it.takes_any, it.with));
        let numbers = usize::from(distance) + usize::from(score) + 2 * usize::from(point);
        Footprint::of_numbers(returned.saturating_mul(numbers))
            .collecting::<(Element<'_>, f64)>(if takes_any { returned } else { members })
            .returning(meter, key, returned)
    }
}

struct Store;

impl Operation for Store {
    const OPCODE: u8 = 0x5a;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "GEOSEARCHSTORE";
    /// The destination key, and the arguments of the search.
    type Arguments<'a> = (Key<'a>, Asked<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), asked @ (_, Key(source), _)): Self::Arguments<'a>) -> u64 {
        let members = reach(meter, asked);
        meter.adds(key, members, meter.size(source));
        touching(9) + 2 * combining(members)
    }

    fn words((destination, (name, source, argv)): Self::Arguments<'_>) -> Argv {
        match is(name.0, Self::NAME) {
            true => (name, destination, source, argv).words(Argv(Vec::new())),
            false => Search::words((name, source, argv)),
        }
    }
}

impl Write for Store {
    fn run(
        db: &mut DbMut<'_>,
        (Key(key), (Blob(name), Key(source), argv)): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        let set = db.sorted_set(source)?;
        let query = Query::parse(name, argv, Some(set), !db.command_limits().is_old)?;
        let stored =
            |(member, score)| if query.stores_distances { Element { score, ..member } } else { member };
        let built = db
            .build(Kind::SortedSet, query.find(db.command_limits(), set)?.into_iter().map(stored).collect());
        reply::count(out, built.len());
        db.store(key, built, if is(name, Self::NAME) { "geosearchstore" } else { "georadiusstore" });
        Ok(())
    }

    fn footprint(
        meter: &Meter<'_>,
        (_, asked @ (_, Key(source), _)): Self::Arguments<'_>,
        _: Footprint,
    ) -> Footprint {
        let members = reach(meter, asked).min(meter.elements(source));
        Footprint::building(Kind::SortedSet, members, meter.bytes_of_elements(source, members))
    }
}

#[cfg(test)]
mod tests {
    use crate::kv::tests::Client;

    #[test]
    fn georadius_rejects_a_repeated_store_option_that_would_bypass_acl_checks() {
        Client::at_level(1).check(&[
            ("geoadd k 13.4 52.5 berlin 2.35 48.85 paris", ":2|"),
            ("georadius k 13 52 100 km store own", ":1|"),
            ("georadius k 13 52 100 km store own store foreign", "-ERR syntax error|"),
            ("georadius k 13 52 100 km storedist store store foreign", "-ERR syntax error|"),
        ]);
    }
}
