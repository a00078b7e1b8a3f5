//! How a direction between two nodes treats frames, and for which nodes and frames that holds.

use super::kind::{Kind, Kinds};
use crate::raft::NodeId;
use crate::rng::Rng;
use crate::time::Micros;

/// The behaviour of one direction between two nodes. Times are in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Weather {
    /// Shortest delay of a frame.
    pub min_delay: Micros,
    /// Longest delay of a frame.
    pub max_delay: Micros,
    /// How many of a thousand loose frames are lost.
    pub lost: u32,
    /// How many of a thousand loose frames arrive twice.
    pub doubled: u32,
    /// How many of a thousand loose frames may be overtaken by later ones. Their delay is up to ten
    /// times the longest usual one.
    pub overtaken: u32,
    /// How many of a thousand loose frames are late.
    pub late: u32,
    /// The minimum additional delay of a late frame.
    pub late_least: Micros,
    /// The maximum delay beyond that. It is drawn twice, the second time between zero and the first
    /// result, so most late frames are a little late and a few are very late.
    pub late_tail: Micros,
    /// How many of a million frames clog their direction. Such a frame and all following ones are
    /// held back, and then arrive together.
    pub clogged: u32,
    /// The longest time for which a direction is clogged.
    pub clog: Micros,
    /// How many of a million frames break their connection.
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
    /// A bad network: delays of up to 10 milliseconds, one frame in ten lost, one in ten
    /// duplicated, one in three overtaken.
    pub const FOUL: Self =
        Self { min_delay: 100, max_delay: 10_000, lost: 100, doubled: 100, overtaken: 333, ..Self::FAIR };

    /// How long a frame takes that is neither late nor held.
    pub(super) fn delay(&self, rng: &mut Rng) -> Micros {
        between((self.min_delay, self.max_delay), rng)
    }

    /// By how much a late frame is late.
    pub(super) fn lateness(&self, rng: &mut Rng) -> Micros {
        let most = rng.below(self.late_tail + 1);
        self.late_least + rng.below(most + 1)
    }
}

/// The behaviour of client connections. Bytes arrive in order or not at all. A loss breaks the
/// connection, and the client does not know whether its request or the reply was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientWeather {
    /// The shortest and the longest delay of bytes from a client, in microseconds.
    pub request_delay: (Micros, Micros),
    /// The same for bytes from a node.
    pub reply_delay: (Micros, Micros),
    /// How many of a thousand writes of clients are lost.
    pub lost_requests: u32,
    /// How many of a thousand writes of nodes to clients are lost.
    pub lost_replies: u32,
}

impl ClientWeather {
    /// A good local network: delays of 20 to 120 microseconds, no loss.
    pub const FAIR: Self =
        Self { request_delay: (20, 120), reply_delay: (20, 120), lost_requests: 0, lost_replies: 0 };
}

/// A delay from the shortest to the longest.
pub(super) fn between((least, most): (Micros, Micros), rng: &mut Rng) -> Micros {
    least + rng.below(most.saturating_sub(least) + 1)
}

/// A part of the network, and kinds of frames, with weather of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Region {
    /// The sender. `None` for any node.
    pub from: Option<NodeId>,
    /// The receiver. `None` for any node.
    pub to: Option<NodeId>,
    /// Of these kinds.
    pub kinds: Kinds,
}

impl Region {
    /// These kinds of frames between all nodes.
    pub const fn kinds(kinds: Kinds) -> Self {
        Self { from: None, to: None, kinds }
    }

    /// All frames of one direction.
    pub const fn direction(from: NodeId, to: NodeId) -> Self {
        Self { from: Some(from), to: Some(to), kinds: Kinds::ALL }
    }

    fn holds(&self, from: NodeId, to: NodeId, kind: Option<Kind>) -> bool {
        self.from.is_none_or(|node| node == from)
            && self.to.is_none_or(|node| node == to)
            && kind.map_or(self.kinds == Kinds::ALL, |kind| self.kinds.contains(kind))
    }
}

/// The weather of all directions.
#[derive(Debug)]
pub(super) struct Climate {
    general: Weather,
    /// The last that holds counts.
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

    /// The general one, and those of parts.
    pub(super) fn weathers(&self) -> impl Iterator<Item = (Option<Region>, Weather)> + '_ {
        let regions = self.regions.iter().map(|&(region, weather)| (Some(region), weather));
        core::iter::once((None, self.general)).chain(regions)
    }

    /// The weather over a frame; without a kind, over what is no frame.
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
    fn the_last_weather_that_holds_counts() {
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
    fn most_late_frames_are_a_little_late_and_a_few_very() {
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
