//! The conditions ("weather") of the simulated network: delays and fault rates, and the links and frame kinds
//! to which they apply.

use super::kind::{Kind, Kinds};
use crate::raft::NodeId;
use crate::rng::Rng;
use crate::time::Micros;

/// The delays and fault rates of a directed link between two nodes. Times are in microseconds. Loss,
/// duplication and reordering affect only Raft messages (`Care::Loose`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Weather {
    /// The minimum normal delay of a frame.
    pub min_delay: Micros,
    /// The maximum normal delay of a frame.
    pub max_delay: Micros,
    /// The number of Raft messages per thousand that are lost.
    pub lost: u32,
    /// The number of Raft messages per thousand that are delivered twice.
    pub doubled: u32,
    /// The number of Raft messages per thousand that get a delay of up to ten times `max_delay`, so that later
    /// frames may overtake them.
    pub overtaken: u32,
    /// The number of Raft messages per thousand that get an extra delay, as set by `late_least` and
    /// `late_tail`.
    pub late: u32,
    /// The minimum additional delay of a late frame.
    pub late_least: Micros,
    /// The maximum extra delay of a late frame on top of `late_least`. The delay is drawn twice, the second
    /// time between zero and the first result, so most late frames are slightly late and a few are very late.
    pub late_tail: Micros,
    /// The number of frames per million that clog their link. Such a frame and the frames after it are held
    /// back, and then arrive together.
    pub clogged: u32,
    /// The maximum time for which a clogged link holds back frames.
    pub clog: Micros,
    /// The number of frames per million that break their connection.
    pub broken: u32,
}

impl Weather {
    /// A good local network: delays of 50 to 150 microseconds, no loss.
    pub const FAIR: Self = Self {
        min_delay: 50,
        max_delay: 150,
        lost: 0,
        doubled: 0,
        overtaken: 0,
        late: 0,
        late_least: 0,
        late_tail: 0,
        clogged: 0,
        clog: 0,
        broken: 0,
    };
    /// A bad network: delays of up to 10 milliseconds, with one Raft message in ten lost, one in ten
    /// duplicated, and one in three reordered.
    pub const FOUL: Self =
        Self { min_delay: 100, max_delay: 10_000, lost: 100, doubled: 100, overtaken: 333, ..Self::FAIR };

    /// Draws the normal delay of a frame, between `min_delay` and `max_delay`.
    pub(super) fn delay(&self, rng: &mut Rng) -> Micros {
        between((self.min_delay, self.max_delay), rng)
    }

    /// Draws the extra delay of a late frame.
    pub(super) fn lateness(&self, rng: &mut Rng) -> Micros {
        let most = rng.below(self.late_tail + 1);
        self.late_least + rng.below(most + 1)
    }
}

/// The delays and loss rates of client connections. Bytes arrive in order or not at all. A loss breaks the
/// connection, and the client cannot tell whether its request or the reply was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientWeather {
    /// The minimum and maximum delay of data from a client to a node, in microseconds.
    pub request_delay: (Micros, Micros),
    /// The minimum and maximum delay of data from a node to a client, in microseconds.
    pub reply_delay: (Micros, Micros),
    /// The number of writes per thousand from a client to a node that are lost.
    pub lost_requests: u32,
    /// The number of writes per thousand from a node to a client that are lost.
    pub lost_replies: u32,
}

impl ClientWeather {
    /// A good local network: delays of 20 to 120 microseconds, no loss.
    pub const FAIR: Self =
        Self { request_delay: (20, 120), reply_delay: (20, 120), lost_requests: 0, lost_replies: 0 };
}

/// Draws a delay uniformly between `least` and `most`, inclusive.
pub(super) fn between((least, most): (Micros, Micros), rng: &mut Rng) -> Micros {
    least + rng.below(most.saturating_sub(least) + 1)
}

/// Selects frames by sender, receiver and kind, so that they can get their own delays and fault rates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Region {
    /// The sender. `None` for any node.
    pub from: Option<NodeId>,
    /// The receiver. `None` for any node.
    pub to: Option<NodeId>,
    /// The kinds of frames that the region covers.
    pub kinds: Kinds,
}

impl Region {
    /// Returns the region that covers the given `kinds` of frames between all nodes.
    pub const fn kinds(kinds: Kinds) -> Self {
        Self { from: None, to: None, kinds }
    }

    /// Returns the region that covers all frames from node `from` to node `to`.
    pub const fn direction(from: NodeId, to: NodeId) -> Self {
        Self { from: Some(from), to: Some(to), kinds: Kinds::ALL }
    }

    fn holds(&self, from: NodeId, to: NodeId, kind: Option<Kind>) -> bool {
        self.from.is_none_or(|node| node == from)
            && self.to.is_none_or(|node| node == to)
            && kind.map_or(self.kinds == Kinds::ALL, |kind| self.kinds.contains(kind))
    }
}

/// The conditions of the whole network: a default `Weather`, and overrides for regions.
#[derive(Debug)]
pub(super) struct Climate {
    general: Weather,
    /// The overrides, in the order in which they were set. The last matching region wins.
    regions: Vec<(Region, Weather)>,
}

impl Climate {
    pub(super) const fn new(general: Weather) -> Self {
        Self { general, regions: Vec::new() }
    }

    pub(super) fn set(&mut self, region: Region, weather: Weather) {
        self.regions.retain(|(known, _)| *known != region);
        self.regions.push((region, weather));
    }

    /// Returns the default conditions (with the region `None`), followed by each region's override.
    pub(super) fn weathers(&self) -> impl Iterator<Item = (Option<Region>, Weather)> + '_ {
        let regions = self.regions.iter().map(|&(region, weather)| (Some(region), weather));
        core::iter::once((None, self.general)).chain(regions)
    }

    /// Returns the conditions for a frame of this `kind` from `from` to `to`. `kind` is `None` for traffic that
    /// is not a frame, such as opening or closing a connection.
    pub(super) fn over(&self, from: NodeId, to: NodeId, kind: Option<Kind>) -> Weather {
        let regions = self.regions.iter().rev();
        let found = regions.into_iter().find(|(region, _)| region.holds(from, to, kind));
        found.map_or(self.general, |(_, weather)| *weather)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latest_matching_rule_determines_network_conditions() {
        let (a, b) = (NodeId(1), NodeId(2));
        let slow = Weather { max_delay: 9_000, ..Weather::FAIR };
        let mut climate = Climate::new(Weather::FAIR);
        climate.set(Region::direction(a, b), slow);
        climate.set(Region::kinds(Kinds::CORE_REPLIES), Weather::FOUL);
        assert_eq!(climate.over(a, b, Some(Kind::Vote)), slow);
        assert_eq!(climate.over(b, a, Some(Kind::Vote)), Weather::FAIR);
        assert_eq!(climate.over(a, b, Some(Kind::VoteReply)), Weather::FOUL);
        assert_eq!(climate.over(a, b, None), slow, "what is no frame is of no kind");
        climate.set(Region::direction(a, b), Weather::FAIR);
        assert_eq!(climate.over(a, b, Some(Kind::VoteReply)), Weather::FAIR, "set again, it is the last");
    }

    #[test]
    fn extra_delay_of_late_frames_is_mostly_short_with_a_long_tail() {
        let weather = Weather { late_least: 200, late_tail: 2_000, ..Weather::FAIR };
        let mut rng = Rng::new(1);
        let late: Vec<Micros> = (0..2_000).map(|_| weather.lateness(&mut rng)).collect();
        assert!(late.iter().all(|late| (200..=2_200).contains(late)));
        let mean = late.iter().sum::<Micros>() / 2_000;
        assert!((650..750).contains(&mean), "{mean}");
        assert!(late.iter().filter(|late| **late > 1_700).count() < 200);
        assert!(late.iter().any(|late| *late > 1_900));
    }
}
