//! The geometry behind the geo commands: points, distances and the geohash grid, on the same spherical model of
//! the Earth as in Redis.
//!
//! Distances can be stored in the replicated state, so all nodes must compute identical results. The math
//! functions therefore come from the pure-Rust `libm` crate, and not from the platform.

use alloc::vec::Vec;
use core::f64::consts::PI;
use core::ops::Range;

use libm::{asin, cos, sin, sqrt};

/// The radius of the Earth in metres, as Redis defines it.
pub(super) const RADIUS: f64 = 6_372_797.560_856;
const HALF_EQUATOR: f64 = 20_037_726.37;
pub(super) const DEGREE: f64 = PI / 180.0;
/// The maximum absolute longitude and latitude, in degrees. The latitude stops short of 90 because the Mercator
/// projection excludes the poles.
const LIMITS: [f64; 2] = [180.0, 85.051_128_78];
/// The number of bits per coordinate in a geohash score, which is the depth of the finest grid.
const FINEST: u32 = 26;

/// A point on the Earth, as `[longitude, latitude]` in degrees.
#[derive(Clone, Copy, Default)]
pub(super) struct Point(pub(super) [f64; 2]);

impl Point {
    pub(super) fn is_valid(self) -> bool {
        self.0.iter().zip(LIMITS).all(|(degrees, limit)| degrees.abs() <= limit)
    }

    /// Decodes a geohash score, and returns the centre of its grid cell.
    pub(super) fn of_score(score: f64) -> Self {
        let bits = score as u64;
        let cell = Cell { at: [even_bits(bits >> 1), even_bits(bits)], depth: FINEST };
        Self([0, 1].map(|axis| ((cell.span(axis).start + cell.span(axis).end) / 2.0).min(LIMITS[axis])))
    }

    pub(super) fn score(self) -> u64 {
        Cell::of(self, FINEST, LIMITS).bits()
    }

    /// Returns the standard 11-character geohash, whose grid includes the poles. A score has too few bits for
    /// the last character, which is therefore always `0`.
    pub(super) fn geohash(self) -> [u8; 11] {
        let bits = Cell::of(self, FINEST, [180.0, 90.0]).bits() >> 2 << 5;
        core::array::from_fn(|at| b"0123456789bcdefghjkmnpqrstuvwxyz"[(bits >> (50 - 5 * at)) as usize % 32])
    }

    /// Returns the distance to `other` in metres, computed with the haversine formula.
    pub(super) fn distance(self, other: Self) -> f64 {
        let [[x1, y1], [x2, y2]] = [self, other].map(|point| point.0.map(|degrees| degrees * DEGREE));
        if x1 == x2 {
            return RADIUS * (y2 - y1).abs();
        }
        let (north, east) = (sin((y2 - y1) / 2.0), sin((x2 - x1) / 2.0));
        2.0 * RADIUS * asin(sqrt(north * north + cos(y1) * cos(y2) * east * east).min(1.0))
    }
}

/// Bit masks that select every other group of 1, 2, 4, 8, 16 and 32 bits: `0x5555…`, `0x3333…` and so on. They
/// are used to interleave and separate the bits of two coordinates.
const STRIPES: [u64; 6] =
    [u64::MAX / 3, u64::MAX / 5, u64::MAX / 0x11, u64::MAX / 0x101, u64::MAX / 0x1_0001, u64::MAX >> 32];

fn even_bits(bits: u64) -> u32 {
    (0..5).fold(bits & STRIPES[0], |bits, round| (bits | bits >> (1 << round)) & STRIPES[round + 1]) as u32
}

fn to_even_bits(number: u32) -> u64 {
    (0..5).rfold(number.into(), |bits: u64, round| (bits | bits << (1 << round)) & STRIPES[round])
}

/// A cell of the geohash grid. At a given `depth`, the grid has `2^depth` cells along each axis, and `at` is
/// the cell's column and row.
#[derive(Clone, Copy, PartialEq)]
struct Cell {
    at: [u32; 2],
    depth: u32,
}

impl Cell {
    fn of(point: Point, depth: u32, limits: [f64; 2]) -> Self {
        let share = |axis: usize| (point.0[axis] + limits[axis]) / (2.0 * limits[axis]);
        Self { at: [0, 1].map(|axis| (share(axis) * f64::from(1 << depth)) as u32), depth }
    }

    fn bits(self) -> u64 {
        to_even_bits(self.at[0]) << 1 | to_even_bits(self.at[1])
    }

    /// Returns the range of degrees that the cell covers along `axis` (0 for longitude, 1 for latitude).
    fn span(self, axis: usize) -> Range<f64> {
        let edge = |at: f64| at / f64::from(1 << self.depth) * (2.0 * LIMITS[axis]) - LIMITS[axis];
        edge(self.at[axis].into())..edge(f64::from(self.at[axis]) + 1.0)
    }

    /// Returns the cell that is `by` columns and rows away, wrapping around at the edges of the grid.
    fn moved(self, by: [i32; 2]) -> Self {
        let along = |axis: usize| match by[axis] {
            0 => self.at[axis],
            step => self.at[axis].wrapping_add_signed(step) % (1 << self.depth),
        };
        Self { at: [0, 1].map(along), ..self }
    }

    fn scores(self) -> Range<f64> {
        let score = |bits: u64| (bits << (2 * (FINEST - self.depth))) as f64;
        score(self.bits())..score(self.bits() + 1)
    }
}

/// The shape of a search area around its centre. All sizes are in metres.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    Circle(f64),
    /// A rectangle, given as half its width and half its height.
    Box([f64; 2]),
}

impl Shape {
    /// Returns the distance in metres from `centre` to `point`, or `None` if `point` lies outside the shape.
    pub(super) fn reach(self, centre: Point, point: Point) -> Option<f64> {
        match self {
            Self::Circle(radius) => Some(centre.distance(point)).filter(|metres| *metres <= radius),
            Self::Box([east, north]) => {
                let corner = Point([centre.0[0], point.0[1]]);
                (corner.distance(centre) <= north && point.distance(corner) <= east)
                    .then(|| centre.distance(point))
            }
        }
    }

    /// Returns the score ranges of up to nine grid cells that together cover the shape: the cell of `centre`
    /// and its neighbours.
    ///
    /// The cells come in the same order as in Redis, because this order determines the order of an unsorted
    /// search reply.
    pub(super) fn cover(self, centre: Point) -> impl Iterator<Item = Range<f64>> {
        let ([east, north], radius) = match self {
            Self::Circle(radius) => ([radius; 2], radius),
            Self::Box([east, north]) => ([east, north], sqrt(east * east + north * north)),
        };
        let (latitude, tall) = (centre.0[1].abs(), north / RADIUS / DEGREE);
        let degrees = [east / RADIUS / cos((latitude + tall) * DEGREE) / DEGREE, tall];
        // `margin` computes how many degrees a cell extends beyond the shape on one side. A negative margin
        // means that the shape extends beyond the cell.
        let margin = |cell: Cell, axis: usize, side: i32| match side {
            ..0 => centre.0[axis] - degrees[axis] - cell.span(axis).start,
            _ => cell.span(axis).end - (centre.0[axis] + degrees[axis]),
        };
        // Cells get narrower towards the poles, so high latitudes need a coarser grid.
        let coarser = 1 + u32::from(latitude > 66.0) + u32::from(latitude > 80.0);
        let halvings = (0..30).take_while(|n| radius * f64::from(1 << n) < HALF_EQUATOR).count() as u32;
        let mut middle = Cell::of(centre, halvings.saturating_sub(coarser).clamp(1, FINEST), LIMITS);
        // If the neighbouring cells do not reach the edges of the shape, use the next coarser grid.
        let falls_short = |side| (0..2).any(|axis| margin(middle.moved([side; 2]), axis, side) < 0.0);
        if middle.depth > 1 && (falls_short(-1) || falls_short(1)) {
            middle = Cell::of(centre, middle.depth - 1, LIMITS);
        }
        let mut cells = Vec::new();
        for by in [[0, 0], [0, 1], [0, -1], [1, 0], [-1, 0], [1, 1], [-1, 1], [1, -1], [-1, -1]] {
            // Skip a neighbour if the centre cell already extends beyond the shape in that direction.
            let is_outside =
                middle.depth > 1 && (0..2).any(|axis| by[axis] != 0 && margin(middle, axis, by[axis]) > 0.0);
            cells.extend(Some(middle.moved(by)).filter(|cell| !is_outside && !cells.contains(cell)));
        }
        cells.into_iter().map(Cell::scores)
    }
}
