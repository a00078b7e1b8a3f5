//! Parses the options of GEOSEARCH, GEORADIUS and their variants.
//!
//! Which error a command returns can depend on the stored data, for example with FROMMEMBER. The options are
//! therefore parsed when the store runs the command.

use alloc::format;

use super::earth::{Point, Shape};
use super::polygon::Polygon;
use super::{take_number, take_point, take_unit};
use crate::command::CommandError::{self, Text};
use crate::kv::encoding::rest::Rest;
use crate::kv::store::SortedSetRef;

#[derive(Default)]
pub(super) struct Query<'a> {
    pub(super) centre: Point,
    /// The search area, and the length in metres of the query's distance unit. After parsing, this is `None`
    /// only if the key does not exist.
    pub(super) shape: Option<(Shape, f64)>,
    pub(super) polygon: Polygon,
    pub(super) is_descending: Option<bool>,
    pub(super) count: Option<usize>,
    /// Whether the ANY option was given, which ends the search as soon as `count` members are found.
    pub(super) takes_any: bool,
    /// Whether the options WITHDIST, WITHHASH and WITHCOORD were given, in that order.
    pub(super) with: [bool; 3],
    /// The destination key of the STORE or STOREDIST option.
    pub(super) destination: Option<&'a [u8]>,
    pub(super) stores_distances: bool,
}

impl<'a> Query<'a> {
    /// Parses the arguments that follow the keys of the command `name`. If `set` is `None` or empty, a member
    /// that is given as the centre is not looked up.
    pub(super) fn parse(
        name: &[u8],
        mut argv: Rest<'a>,
        set: Option<SortedSetRef<'_>>,
        has_polygons: bool,
    ) -> Result<Self, CommandError> {
        let (mut query, set, lower) =
            (Self::default(), set.filter(|set| !set.is_empty()), name.to_ascii_lowercase());
        let (is_search, is_store) = (lower.starts_with(b"geosearch"), lower.ends_with(b"store"));
        let (may_store, mut is_from_member) = (!is_search && !lower.ends_with(b"_ro"), None);
        match (is_search, lower.starts_with(b"georadiusbymember")) {
            (true, _) => {}
            (_, true) if set.is_none() => _ = argv.nth(2),
            (_, true) => {
                (query.centre, query.shape) = (take_member(&mut argv, set)?, Some(take_circle(&mut argv)?))
            }
            (_, false) => {
                (query.centre, query.shape) = (take_point(&mut argv)?, Some(take_circle(&mut argv)?))
            }
        }
        while argv.len() > 0 {
            let is_circle = query.shape.map(|(shape, _)| matches!(shape, Shape::Circle(_)));
            let is_search = is_search && query.polygon.0.is_empty();
            if is_search
                && has_polygons
                && is_from_member.or(is_circle).is_none()
                && argv.option("BYPOLYGON", 1)
            {
                query.polygon = Polygon::parse(&mut argv)?;
                let (centre, circle) = query.polygon.circle();
                (query.centre, query.shape, is_from_member) = (centre, Some((circle, 1.0)), Some(false));
            } else if is_search && is_from_member != Some(false) && argv.option("FROMMEMBER", 1) {
                (query.centre, is_from_member) = (take_member(&mut argv, set)?, Some(true));
            } else if is_search && is_from_member != Some(true) && argv.option("FROMLONLAT", 2) {
                (query.centre, is_from_member) = (take_point(&mut argv)?, Some(false));
            } else if is_search && is_circle != Some(false) && argv.option("BYRADIUS", 2) {
                query.shape = Some(take_circle(&mut argv)?);
            } else if is_search && is_circle != Some(true) && argv.option("BYBOX", 3) {
                query.shape = Some(take_box(&mut argv)?);
            } else if is_store && argv.option("STOREDIST", 0) {
                query.stores_distances = true;
            } else if let Some(at) =
                ["STORE", "STOREDIST"].iter().position(|it| may_store && argv.option(it, 1))
            {
                (query.destination, query.stores_distances) = (Some(argv.word()?), at == 1);
            } else {
                query.take_option(&mut argv)?;
            }
        }
        let lacks = |what| format!("ERR exactly one of {what} can be specified for {}", name.escape_ascii());
        let error = if (is_store || query.destination.is_some()) && query.with.contains(&true) {
            let what = if is_store { "GEOSEARCHSTORE" } else { "STORE option in GEORADIUS" };
            format!("ERR {what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options")
        } else if is_search && is_from_member.is_none() {
            lacks("FROMMEMBER or FROMLONLAT")
        } else if is_search && query.shape.is_none() {
            lacks("BYRADIUS and BYBOX")
        } else if query.takes_any && query.count.is_none() {
            "ERR the ANY argument requires COUNT argument".into()
        } else {
            return Ok(query);
        };
        Err(CommandError::Quoting(error.into()))
    }

    /// Parses one of the options that all search commands accept, such as WITHDIST, ASC or COUNT.
    fn take_option(&mut self, argv: &mut Rest<'_>) -> Result<(), CommandError> {
        if let Some(at) = ["WITHDIST", "WITHHASH", "WITHCOORD"].iter().position(|it| argv.option(it, 0)) {
            self.with[at] = true;
        } else if let Some(at) = ["ASC", "DESC"].iter().position(|it| argv.option(it, 0)) {
            self.is_descending = Some(at == 1);
        } else if argv.option("ANY", 0) {
            self.takes_any = true;
        } else if argv.option("COUNT", 1) {
            let count =
                Some(argv.integer()?).filter(|count| *count > 0).ok_or(Text("ERR COUNT must be > 0"))?;
            self.count = Some(count.try_into().unwrap_or(usize::MAX));
        } else {
            return Err(CommandError::Syntax);
        }
        Ok(())
    }
}

fn take_member(argv: &mut Rest<'_>, set: Option<SortedSetRef<'_>>) -> Result<Point, CommandError> {
    let (member, missing) = (argv.word()?, Text("ERR could not decode requested zset member"));
    set.map_or(Ok(Point::default()), |set| set.score(member).map(Point::of_score).ok_or(missing))
}

fn take_circle(argv: &mut Rest<'_>) -> Result<(Shape, f64), CommandError> {
    match take_number(argv, Text("ERR need numeric radius"))? {
        ..0.0 => Err(Text("ERR radius cannot be negative")),
        radius => take_unit(argv).map(|unit| (Shape::Circle(radius * unit), unit)),
    }
}

fn take_box(argv: &mut Rest<'_>) -> Result<(Shape, f64), CommandError> {
    match [
        take_number(argv, Text("ERR need numeric width"))?,
        take_number(argv, Text("ERR need numeric height"))?,
    ] {
        [..0.0, _] | [_, ..0.0] => Err(Text("ERR height or width cannot be negative")),
        sides => take_unit(argv).map(|unit| (Shape::Box(sides.map(|side| side * unit / 2.0)), unit)),
    }
}
