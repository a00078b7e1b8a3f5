//! The search area of `GEOSEARCH ... BYPOLYGON`. As in Valkey, edges are straight lines in longitude and
//! latitude, and distances are measured from the polygon's centre.

use alloc::vec::Vec;

use libm::{atan2, cos, sin, sqrt};

use super::earth::{DEGREE, Point, RADIUS, Shape};
use super::take_point;
use crate::command::CommandError;
use crate::kv::encoding::rest::Rest;

/// A polygon, given by its vertices. An empty polygon stands for a search without BYPOLYGON, and contains every
/// point.
#[derive(Default)]
pub(super) struct Polygon(pub(super) Vec<Point>);

impl Polygon {
    pub(super) fn parse(argv: &mut Rest<'_>) -> Result<Self, CommandError> {
        let count = argv.integer_or("ERR invalid number of vertices")?;
        if !(3..=argv.len() as i64 / 2).contains(&count) {
            return Err(CommandError::Text("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices"));
        }
        (0..count).map(|_| take_point(argv)).collect::<Result<_, _>>().map(Self)
    }

    /// Returns the centre of the polygon (the mean of its vertices on the sphere), and a circle around that
    /// centre that encloses the polygon.
    pub(super) fn circle(&self) -> (Point, Shape) {
        let [x, y, z] = self.0.iter().fold([0.0; 3], |[x, y, z], vertex| {
            let [east, north] = vertex.0.map(|degrees| degrees * DEGREE);
            [x + cos(north) * cos(east), y + cos(north) * sin(east), z + sin(north)]
        });
        let middle = [atan2(y, x) / DEGREE, (atan2(z, sqrt(x * x + y * y)) / DEGREE).clamp(-85.05, 85.05)];
        // `way` is an upper bound on the distance from the centre to a vertex: the length of the path that
        // first follows the parallel and then the meridian.
        let way = |Point([east, north]): &Point| {
            (east - middle[0]).abs() * cos(middle[1] * DEGREE) + (north - middle[1]).abs()
        };
        (Point(middle), Shape::Circle(self.0.iter().map(way).fold(0.0, f64::max) * DEGREE * RADIUS + 1.0))
    }

    /// Returns whether the point lies inside the polygon. Uses ray casting: a ray going east from an inside
    /// point crosses an odd number of edges.
    pub(super) fn contains(&self, Point([x, y]): Point) -> bool {
        let edges = self.0.iter().zip(self.0.iter().cycle().skip(1));
        let crossed = edges.filter(|(Point([x1, y1]), Point([x2, y2]))| {
            (*y1 > y) != (*y2 > y) && x < x1 + (x2 - x1) * (y - y1) / (y2 - y1)
        });
        self.0.is_empty() || crossed.count() % 2 == 1
    }

    /// Returns the cost of testing one member against this polygon, as a multiple of the cost in a search
    /// without a polygon.
    pub(super) fn weight(&self) -> usize {
        1 + self.0.len() / 32
    }
}
