//! Generates random conditions ("weather") for the peer network, client connections and disks: their delays and
//! fault rates.

use crate::raft::NodeId;
use crate::rng::Rng;
use crate::sim::disk::DiskWeather;
use crate::sim::network::{ClientWeather, Kinds, Region, Weather};
use crate::time::Micros;

const MS: Micros = 1_000;
const SECOND: Micros = 1_000_000;

/// The upper bounds for a disk's random fault rates in a run. Lost and misdirected writes are excluded: each
/// permanently disables a node, so they are injected as individual faults.
pub(super) const FAILING: DiskWeather =
    DiskWeather { stale_writes: 0, misdirected_writes: 0, ..DiskWeather::WILD };

/// Draws random network conditions and the region to which they apply: the whole network (`None`), one
/// direction of a link, or certain kinds of messages.
pub(super) fn draw_weather(rng: &mut Rng, nodes: &[NodeId]) -> (Option<Region>, Weather) {
    let one = |rng: &mut Rng| nodes[rng.below(nodes.len() as u64) as usize];
    let region = match rng.below(4) {
        0 => None,
        1 => Some(Region::direction(one(rng), one(rng))),
        2 => Some(Region::kinds(Kinds::CORE_REQUESTS)),
        _ => Some(Region::kinds(Kinds::CORE_REPLIES)),
    };
    (region, weather(rng))
}

/// Draws random delays and loss rates for client connections.
pub(super) fn client_weather(rng: &mut Rng) -> ClientWeather {
    let mut delay = || (20, super::duration(rng, 150, 500 * MS));
    let (request_delay, reply_delay) = (delay(), delay());
    let mut some = || if rng.chance(1, 2) { rng.below(101) as u32 } else { 0 };
    let (lost_requests, lost_replies) = (some(), some());
    ClientWeather { request_delay, reply_delay, lost_requests, lost_replies }
}

/// Draws random network conditions. Each kind of fault (loss, duplication, reordering and so on) is enabled
/// with a probability of one half.
pub(super) fn weather(rng: &mut Rng) -> Weather {
    let mut some = |most: u32| if rng.chance(1, 2) { rng.below(u64::from(most) + 1) as u32 } else { 0 };
    let [lost, doubled, overtaken, late] = [300, 200, 500, 100].map(&mut some);
    let [clogged, broken] = [2_000, 1_000].map(&mut some);
    let max_delay = super::duration(rng, 150, 50 * MS);
    Weather {
        min_delay: 50,
        max_delay,
        lost,
        doubled,
        overtaken,
        late,
        late_least: max_delay,
        late_tail: 2 * SECOND,
        clogged,
        clog: super::duration(rng, 10 * MS, SECOND),
        broken,
    }
}
