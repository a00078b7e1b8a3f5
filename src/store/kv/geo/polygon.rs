//! BYPOLYGON, as in Valkey: edges are straight in longitude and latitude, and distances count from the middle.

use alloc::vec::Vec;

use libm::{atan2, cos, sin, sqrt};

use super::earth::{DEGREE, Point, RADIUS, Shape};
use super::take_point;
use crate::command::CommandError;
use crate::kv::encoding::rest::Rest;

/// Its vertices. Without any, it contains everything.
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

    /// The mean of its vertices on the sphere, and a circle around that which contains it.
    pub(super) fn circle(&self) -> (Point, Shape) {
        let [x, y, z] = self.0.iter().fold([0.0; 3], |[x, y, z], vertex| {
            let [east, north] = vertex.0.map(|degrees| degrees * DEGREE);
            [x + cos(north) * cos(east), y + cos(north) * sin(east), z + sin(north)]
        });
        let middle = [atan2(y, x) / DEGREE, (atan2(z, sqrt(x * x + y * y)) / DEGREE).clamp(-85.05, 85.05)];
        // No way is longer than that along the parallel and then the meridian.
        let way = |Point([east, north]): &Point| {
            (east - middle[0]).abs() * cos(middle[1] * DEGREE) + (north - middle[1]).abs()
        };
        (Point(middle), Shape::Circle(self.0.iter().map(way).fold(0.0, f64::max) * DEGREE * RADIUS + 1.0))
    }

    /// A line from a point inside to the east crosses an odd number of edges.
    pub(super) fn contains(&self, Point([x, y]): Point) -> bool {
        let edges = self.0.iter().zip(self.0.iter().cycle().skip(1));
        let crossed = edges.filter(|(Point([x1, y1]), Point([x2, y2]))| {
            (*y1 > y) != (*y2 > y) && x < x1 + (x2 - x1) * (y - y1) / (y2 - y1)
        });
        self.0.is_empty() || crossed.count() % 2 == 1
    }

    /// How many plain members the test of one is worth.
    pub(super) fn weight(&self) -> usize {
        1 + self.0.len() / 32
    }
}
