//! Counts a node's calls and their durations, for each name of a command or a query.
//!
//! Only the variants of the program's own types are names. A caller's text therefore never becomes a label, and the
//! table has a fixed size.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::Call;
use crate::time::Micros;

/// The upper bounds of the histogram's buckets.
pub(crate) const BOUNDS: [Micros; 8] = [250, 1_000, 4_000, 16_000, 64_000, 256_000, 1_024_000, 4_096_000];

/// The name of the calls whose types have no variants.
const OTHER: &str = "other";

/// The way in which a call is made.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Way {
    Write,
    Read,
    LocalRead,
}

const WAYS: [&str; 3] = ["write", "read", "local-read"];

/// The calls with one name that were made in one way.
#[derive(Debug, Default)]
pub(crate) struct Series {
    pub(crate) way: &'static str,
    pub(crate) name: &'static str,
    /// The number of calls in each bucket, and of those beyond the last.
    pub(crate) counts: [u64; BOUNDS.len() + 1],
    pub(crate) sum: Micros,
}

#[derive(Debug)]
pub(crate) struct Meter {
    /// The series of each way in turn. Those of one way are sorted by name, and end with [`OTHER`].
    series: Vec<Series>,
    starts: [usize; WAYS.len() + 1],
    /// For each way, the series of its latest call.
    latest: [usize; WAYS.len()],
}

impl Meter {
    pub(crate) fn new([commands, queries]: [&'static [&'static str]; 2]) -> Box<Self> {
        let (mut series, mut starts) = (Vec::new(), [0; _]);
        for (at, names) in [commands, queries, queries].into_iter().enumerate() {
            let mut names = names.to_vec();
            names.sort_unstable();
            names.push(OTHER);
            series.extend(names.into_iter().map(|name| Series { way: WAYS[at], name, ..Series::default() }));
            starts[at + 1] = series.len();
        }
        Box::new(Self { series, starts, latest: [starts[0], starts[1], starts[2]] })
    }

    /// Returns the series of the encoded command or query `payload`.
    #[inline]
    pub(crate) fn series_of(&mut self, way: Way, payload: &[u8]) -> usize {
        let (way, name) = (way as usize, variant_of(payload).unwrap_or_default());
        if self.series[self.latest[way]].name.as_bytes() != name {
            let (start, other) = (self.starts[way], self.starts[way + 1] - 1);
            let found = self.series[start..other].binary_search_by(|it| it.name.as_bytes().cmp(name));
            self.latest[way] = found.map_or(other, |at| start + at);
        }
        self.latest[way]
    }

    #[inline]
    pub(crate) fn add(&mut self, series: usize, time: Micros) {
        let series = &mut self.series[series];
        series.counts[BOUNDS.iter().take_while(|bound| **bound < time).count()] += 1;
        series.sum = series.sum.saturating_add(time);
    }

    /// Counts a `call` that has ended after `time`, if it has a command or a query.
    #[inline]
    pub(super) fn add_call(&mut self, call: &Call, time: Micros) {
        let way = if call.is_command() { Way::Write } else { Way::Read };
        if (call.is_command() || call.is_read()) && call.len() > 0 {
            let series = self.series_of(way, call.payload());
            self.add(series, time);
        }
    }

    /// Returns the series that have any call.
    pub(crate) fn used(&self) -> impl Iterator<Item = &Series> {
        self.series.iter().filter(|it| it.counts.iter().any(|count| *count > 0))
    }
}

/// Returns the name with which the CBOR of an enum begins.
#[inline]
fn variant_of(payload: &[u8]) -> Option<&[u8]> {
    match payload.strip_prefix(&[0xa1]).unwrap_or(payload) {
        [head @ 0x60..0x78, rest @ ..] => rest.get(..usize::from(head - 0x60)),
        [0x78, len, rest @ ..] => rest.get(..usize::from(*len)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_count_under_their_variant_and_no_other_text_becomes_a_name() {
        let mut meter = Meter::new([&["put", "add"], &["get"]]);
        for (payload, time) in [(&b"\xa1\x63put\x01"[..], 250), (b"\x63put", 251), (b"\x66secret", 9_000_000)]
        {
            meter.add_call(&Call::Write(payload.into()), time);
        }
        meter.add_call(&Call::Read(b"\x63get"[..].into()), 0);
        meter.add_call(&Call::Other(crate::replica::Request::Barrier), 0);
        let found = Vec::from_iter(meter.used().map(|it| (it.way, it.name, it.counts, it.sum)));
        let expected = [
            ("write", "put", [1, 1, 0, 0, 0, 0, 0, 0, 0], 501),
            ("write", "other", [0, 0, 0, 0, 0, 0, 0, 0, 1], 9_000_000),
            ("read", "get", [1, 0, 0, 0, 0, 0, 0, 0, 0], 0),
        ];
        assert_eq!(found, expected);
    }
}
