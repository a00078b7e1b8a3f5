//! The geospatial commands. As in Redis, geo points are stored as members of a sorted set whose scores are
//! geohashes.
//!
//! * This file has the parsing and reply helpers that the commands share.
//! * `earth.rs` has the geometry: points, distances and the geohash grid.
//! * `members.rs` has GEOADD, GEODIST, GEOHASH and GEOPOS.
//! * `search.rs` has the commands that search an area, such as GEOSEARCH.
//! * `query.rs` parses the options of a search.
//! * `polygon.rs` implements the BYPOLYGON option.

mod earth;
mod members;
mod polygon;
mod query;
mod search;

use alloc::format;
use alloc::vec::Vec;

use self::earth::Point;
use super::collections::Score;
use crate::command::{CommandError, CommandInfo, Group, KeyPositions, Pack, command};
use crate::kv::encoding::Family;
use crate::kv::encoding::rest::{Rest, is};
use crate::kv::reply;

pub(in crate::kv) const FAMILIES: &[Family] = &[members::FAMILY, search::FAMILY];

const fn row(
    name: &'static str,
    arity: i32,
    flags: &'static [&'static str],
    pack: Pack,
    summary: &'static str,
) -> CommandInfo {
    command(name, arity, flags, KeyPositions::ONE, pack)
        .docs(Group::Geo, "3.2.0", summary)
        .complexity("O(log N), and O(1) for each member that is named or near.")
        .from_level(1)
}

fn take_number(argv: &mut Rest<'_>, error: CommandError) -> Result<f64, CommandError> {
    Score::from_text(argv.word()?).map(|Score(number)| number).ok_or(error)
}

fn take_point(argv: &mut Rest<'_>) -> Result<Point, CommandError> {
    let (x, y) = (take_number(argv, CommandError::NotFloat)?, take_number(argv, CommandError::NotFloat)?);
    let invalid =
        || CommandError::Quoting(format!("ERR invalid longitude,latitude pair {x:.6},{y:.6}").into());
    Some(Point([x, y])).filter(|point| point.is_valid()).ok_or_else(invalid)
}

/// Parses a distance unit (M, KM, FT or MI), and returns its length in metres.
fn take_unit(argv: &mut Rest<'_>) -> Result<f64, CommandError> {
    let (arg, units) = (argv.word()?, [("m", 1.0), ("km", 1000.0), ("ft", 0.3048), ("mi", 1609.34)]);
    let unit = units.into_iter().find_map(|(name, metres)| is(arg, name).then_some(metres));
    unit.ok_or(CommandError::Text("ERR unsupported unit provided. please use M, KM, FT, MI"))
}

fn write_distance(out: &mut Vec<u8>, distance: f64) {
    reply::bulk(out, format!("{distance:.4}").as_bytes());
}

fn write_point(out: &mut Vec<u8>, point: Point) {
    reply::array(out, 2);
    for degrees in point.0 {
        out.extend_from_slice(
            format!(",{degrees:.17}").trim_end_matches('0').trim_end_matches('.').as_bytes(),
        );
        out.extend_from_slice(b"\r\n");
    }
}

#[cfg(test)]
mod tests {
    use super::earth::Shape;
    use super::*;
    use crate::rng::Rng;

    fn draw(rng: &mut Rng, around: [f64; 2], degrees: f64) -> Point {
        Point(around.map(|middle| middle + (rng.below(2_000_001) as f64 / 1e6 - 1.0) * degrees))
    }

    #[test]
    fn every_point_in_a_search_area_lies_in_exactly_one_covering_cell() {
        let (mut rng, mut inside) = (Rng::stream(1, 1), 0);
        for _ in 0..20_000 {
            let (centre, metres) = (draw(&mut rng, [0.0; 2], 70.0), (10 << rng.below(16)) as f64);
            let shape =
                if rng.chance(1, 2) { Shape::Circle(metres) } else { Shape::Box([metres, metres / 2.0]) };
            let score = draw(&mut rng, centre.0, metres / 80_000.0).score() as f64;
            if shape.reach(centre, Point::of_score(score)).is_some() {
                inside += 1;
                assert_eq!(shape.cover(centre).filter(|scores| scores.contains(&score)).count(), 1);
            }
        }
        assert!(inside > 5_000, "{inside}");
    }

    /// STOREDIST stores distances in the replicated state, so they must be bit-identical on every platform and
    /// with every release of `libm`.
    #[test]
    fn geo_distances_match_the_recorded_checksum_bit_for_bit() {
        let mut rng = Rng::stream(2, 2);
        let all =
            (0..10_000).map(|_| draw(&mut rng, [-90.0, 0.0], 85.0).distance(draw(&mut rng, [0.0; 2], 85.0)));
        assert_eq!(
            all.fold(0_u64, |sum, metres| sum.rotate_left(1) ^ metres.to_bits()),
            4_181_854_408_522_217_093
        );
    }
}
