//! The simulated network. Connections between nodes can delay, lose, duplicate and reorder frames, and can
//! break. Client connections can be slow and break.
//!
//! The network only decides whether, when and how often a frame arrives; the simulated cluster holds the frames
//! themselves. Every fault is [counted](Counts).
//!
//! * `weather.rs` has the delays and fault rates of a link, which are called its *weather*.
//! * `shape.rs` generates network partitions.
//! * `kind.rs` classifies frames by message type.
//! * `counts.rs` has the traffic and fault counters.

mod counts;
mod kind;
mod shape;
mod weather;

pub use counts::{Counts, Tally};
pub use kind::{Kind, Kinds};
pub use shape::{Cuts, Shape};
pub use weather::{ClientWeather, Region, Weather};

use std::collections::BTreeMap;

use smallvec::{SmallVec, smallvec};

use self::weather::{Climate, between};
use crate::node::LinkId;
use crate::raft::NodeId;
use crate::rng::Rng;
use crate::time::Micros;

/// The delivery guarantee that a frame needs from the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Care {
    /// The frame arrives exactly once and in order, or its connection breaks, as with TCP.
    Ordered,
    /// The frame is a Raft message, which the network may lose, duplicate or reorder.
    Loose,
}

/// The properties of a frame that the simulated network needs to decide on its delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Packet {
    /// The frame's message type, which can select different delays and fault rates.
    pub kind: Kind,
    /// Whether the frame may be lost, duplicated or reordered.
    pub care: Care,
    /// The frame's length in bytes, including its header.
    pub bytes: usize,
}

/// A newly opened connection: its two ends, and the time at which each end learns that it is established.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Opened {
    /// The link id at the node that opened the connection.
    pub dialler: LinkId,
    /// The time at which the connecting node learns that the connection is established.
    pub dialler_at: Micros,
    /// The link id at the node that accepted the connection.
    pub dialled: LinkId,
    /// The time at which the accepting node learns of the connection. This is normally before `dialler_at`, so
    /// that node can send first.
    pub dialled_at: Micros,
}

/// The network's decision on how a sent frame is delivered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Delivery {
    /// The frame arrives at the link `to` at each of the times in `at`.
    Arrives {
        /// The receiving end of the connection.
        to: LinkId,
        /// The arrival times: empty if the frame is lost, and two if it is duplicated.
        at: SmallVec<[Micros; 2]>,
    },
    /// The connection breaks. Neither this frame nor any later frame arrives.
    Breaks {
        /// The receiving end of the connection.
        to: LinkId,
        /// The time at which both ends learn that the connection is broken.
        at: Micros,
    },
    /// The connection was already closed or broken, so the frame is dropped.
    Closed,
}

/// The state of one endpoint of a connection between two nodes.
#[derive(Debug)]
struct End {
    owner: NodeId,
    peer: NodeId,
    other: LinkId,
    /// The arrival time of the last ordered frame sent from this end. No later frame may arrive before it.
    last_arrival: Micros,
    /// The latest arrival time of any frame sent from this end so far. Used to count reordered frames.
    latest: Micros,
    /// Whether the connection has broken, so that nothing sent from this end arrives any more.
    broken: bool,
}

/// The simulated network: all connections, the partitions, and the delays and fault rates of every link.
#[derive(Debug)]
pub struct Network {
    rng: Rng,
    climate: Climate,
    /// The delays and loss rates of client connections.
    pub clients: ClientWeather,
    /// The probability, per thousand, that a Raft message dropped by a partition also breaks its connection.
    pub broken_by_cuts: u32,
    cuts: Cuts,
    /// For each sender and receiver, the time until which frames are held back.
    clogs: BTreeMap<(NodeId, NodeId), Micros>,
    /// The bandwidth of each direction in bytes per second, or `None` for unlimited.
    bandwidth: Option<u64>,
    /// For each sender and receiver, the time until which earlier frames use up the bandwidth.
    busy: BTreeMap<(NodeId, NodeId), Micros>,
    /// A pair of nodes (lower id first) whose next connection has its hello delayed, and the length of the
    /// delay.
    held: Option<(NodeId, NodeId, Micros)>,
    /// A connecting node, an accepting node, and the delay to apply to the accepting node's frames on their
    /// next connection.
    held_welcome: Option<(NodeId, NodeId, Micros)>,
    ends: BTreeMap<LinkId, End>,
    last_link: LinkId,
    counts: Counts,
}

impl Network {
    /// Creates a network with short delays and no faults. `seed` determines all of its random decisions.
    pub fn new(seed: u64) -> Self {
        Self {
            rng: Rng::new(seed),
            climate: Climate::new(Weather::FAIR),
            clients: ClientWeather::FAIR,
            broken_by_cuts: 62,
            cuts: Cuts::new(),
            clogs: BTreeMap::new(),
            bandwidth: None,
            busy: BTreeMap::new(),
            held: None,
            held_welcome: None,
            ends: BTreeMap::new(),
            last_link: 0,
            counts: Counts::default(),
        }
    }

    /// Returns the network's traffic and fault counters.
    pub const fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Sets the delays and fault rates between all nodes, and removes any per-region overrides.
    pub fn set_weather(&mut self, weather: Weather) {
        self.climate = Climate::new(weather);
    }

    /// Overrides the delays and fault rates for a region of the network. Where regions overlap, the most
    /// recently set region wins.
    pub fn set_weather_in(&mut self, region: Region, weather: Weather) {
        self.climate.set(region, weather);
    }

    /// Overrides the delays and fault rates for frames from node `from` to node `to`.
    pub fn set_weather_from(&mut self, from: NodeId, to: NodeId, weather: Weather) {
        self.set_weather_in(Region::direction(from, to), weather);
    }

    /// Limits each direction between two nodes to `bytes_per_second`, or removes the limit if it is `None`.
    /// With a limit, a frame queues behind earlier frames.
    pub fn limit_bandwidth(&mut self, bytes_per_second: Option<u64>) {
        self.bandwidth = bytes_per_second;
    }

    /// Cuts the link from `from` to `to`, in that direction only. Frames sent afterwards do not arrive.
    pub fn cut(&mut self, from: NodeId, to: NodeId) {
        self.cuts.insert((from, to));
    }

    /// Restores the link from `from` to `to`, in that direction only.
    pub fn mend(&mut self, from: NodeId, to: NodeId) {
        self.cuts.remove(&(from, to));
    }

    /// Cuts all the directed links in `cuts`, such as those of a [`Shape`], in addition to any earlier cuts.
    pub fn impose(&mut self, cuts: Cuts) {
        self.cuts.extend(cuts);
    }

    /// Partitions the nodes in `island` from all nodes in `others` that are not part of it, in both directions.
    pub fn partition(&mut self, island: &[NodeId], others: impl IntoIterator<Item = NodeId>) {
        for other in others.into_iter().filter(|other| !island.contains(other)) {
            for &node in island {
                self.cut(node, other);
                self.cut(other, node);
            }
        }
    }

    /// Restores all cut links. Connections that broke during the partition stay broken.
    pub fn heal(&mut self) {
        self.cuts.clear();
    }

    /// Returns the directed links that are currently cut.
    pub const fn cuts(&self) -> &Cuts {
        &self.cuts
    }

    /// Returns the default network conditions, followed by each region's override in the order in which they
    /// were set.
    pub fn weathers(&self) -> impl Iterator<Item = (Option<Region>, Weather)> + '_ {
        self.climate.weathers()
    }

    /// Returns whether the link from `from` to `to` is cut.
    pub fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.cuts.contains(&(from, to))
    }

    /// Returns whether frames from `from` to `to` get through at time `now`, that is, the link is neither cut
    /// nor clogged.
    pub(crate) fn is_flowing(&self, from: NodeId, to: NodeId, now: Micros) -> bool {
        !self.is_cut(from, to) && self.clogs.get(&(from, to)).is_none_or(|until| *until <= now)
    }

    /// Returns whether any link is cut.
    pub fn has_cuts(&self) -> bool {
        !self.cuts.is_empty()
    }

    /// Clogs the link from `from` to `to`: frames sent from now on are held back until the time `until`, and
    /// then arrive together.
    pub fn clog(&mut self, from: NodeId, to: NodeId, until: Micros) {
        self.counts.clogs += 1;
        let clog = self.clogs.entry((from, to)).or_default();
        *clog = until.max(*clog);
    }

    /// Draws the network delay for a frame from node `from` to node `to`.
    pub fn delay(&mut self, from: NodeId, to: NodeId) -> Micros {
        self.climate.over(from, to, None).delay(&mut self.rng)
    }

    /// Draws the network delay for data that a client sends to a node.
    pub fn request_delay(&mut self) -> Micros {
        between(self.clients.request_delay, &mut self.rng)
    }

    /// Draws the network delay for data that a node sends to a client.
    pub fn reply_delay(&mut self) -> Micros {
        between(self.clients.reply_delay, &mut self.rng)
    }

    /// Counts bytes sent by a client.
    pub fn count_request(&mut self, bytes: usize) {
        self.counts.requests.add(bytes);
    }

    /// Counts bytes sent by a node to a client.
    pub fn count_reply(&mut self, bytes: usize) {
        self.counts.replies.add(bytes);
    }

    /// Decides at random whether a client's next write is lost, which also breaks its connection.
    pub fn loses_request(&mut self) -> bool {
        let lost = self.happens(self.clients.lost_requests);
        self.counts.lost_requests += u64::from(lost);
        lost
    }

    /// Decides at random whether a node's next write to a client is lost, which also breaks the connection.
    pub fn loses_reply(&mut self) -> bool {
        let lost = self.happens(self.clients.lost_replies);
        self.counts.lost_replies += u64::from(lost);
        lost
    }

    /// Delays the first frame (the hello) of the next connection between these two nodes by `lasts`, whichever
    /// of them opens it. The connecting node does not notice, because its end is already open.
    pub(crate) fn hold_hello(&mut self, one: NodeId, other: NodeId, lasts: Micros) {
        self.held = Some((one.min(other), one.max(other), lasts));
    }

    /// Holds back everything that `dialled` sends on the next connection from `dialler`, until `lasts` after
    /// the connection was opened.
    pub(crate) fn hold_welcome(&mut self, dialler: NodeId, dialled: NodeId, lasts: Micros) {
        self.held_welcome = Some((dialler, dialled, lasts));
    }

    /// Opens a connection from `from` to `to`. Returns `None` if the link is cut in either direction.
    pub fn open(&mut self, now: Micros, from: NodeId, to: NodeId) -> Option<Opened> {
        if self.is_cut(from, to) || self.is_cut(to, from) {
            self.counts.refused += 1;
            return None;
        }
        let (ours, theirs) = (self.last_link + 1, self.last_link + 2);
        self.last_link = theirs;
        let dialled_at = now + self.delay(from, to);
        let dialler_at = dialled_at + self.delay(to, from);
        let held = self.held.take_if(|held| (held.0, held.1) == (from.min(to), from.max(to)));
        let dialled_at = dialled_at + held.map_or(0, |(_, _, lasts)| lasts);
        // A frame that the accepting node sends immediately must not arrive before the connecting node knows
        // that the connection is open.
        let end = |owner, peer, other, first| {
            let (last_arrival, latest, broken) = (first, first, false);
            End { owner, peer, other, last_arrival, latest, broken }
        };
        self.ends.insert(ours, end(from, to, theirs, dialled_at.max(dialler_at)));
        let held = self.held_welcome.take_if(|held| (held.0, held.1) == (from, to));
        self.ends.insert(theirs, end(to, from, ours, dialler_at + held.map_or(0, |(_, _, lasts)| lasts)));
        Some(Opened { dialler: ours, dialler_at, dialled: theirs, dialled_at })
    }

    /// Returns whether `link` is open from its owner's point of view. The other end may already have closed.
    pub fn is_open(&self, link: LinkId) -> bool {
        self.ends.contains_key(&link)
    }

    /// Returns the node that owns `link` and the node at the other end.
    pub fn ends_of(&self, link: LinkId) -> Option<(NodeId, NodeId)> {
        self.ends.get(&link).map(|end| (end.owner, end.peer))
    }

    /// Returns all open links of `node`, in ascending order.
    pub fn links_of(&self, node: NodeId) -> impl Iterator<Item = LinkId> + '_ {
        self.ends.iter().filter(move |(_, end)| end.owner == node).map(|(&link, _)| link)
    }

    /// Sends a frame on `link`, and returns whether and when it arrives.
    pub fn send(&mut self, now: Micros, link: LinkId, packet: Packet) -> Delivery {
        let Some(end) = self.ends.get(&link) else { return Delivery::Closed };
        let (from, peer, to, last) = (end.owner, end.peer, end.other, end.last_arrival);
        if end.broken || !self.ends.contains_key(&to) {
            return Delivery::Closed;
        }
        self.counts.count(packet.kind, packet.bytes);
        if self.is_cut(from, peer) {
            return self.send_into_cut(now, link, to, packet.care);
        }
        let weather = self.climate.over(from, peer, Some(packet.kind));
        if self.happens_rarely(weather.broken) {
            let at = now + weather.delay(&mut self.rng);
            return self.break_at(link, to, at);
        }
        // Even a frame that may be reordered never overtakes earlier ordered frames, such as the handshake.
        let soonest = self.release(now, from, peer, weather).max(last);
        let soonest = self.transmit(soonest, (from, peer), packet.bytes);
        let at = match packet.care {
            Care::Ordered => smallvec![(now + weather.delay(&mut self.rng)).max(soonest)],
            Care::Loose => self.loose_arrivals(now, weather, soonest),
        };
        self.note_arrivals(link, packet.care, &at);
        Delivery::Arrives { to, at }
    }

    /// Closes `link` immediately. Returns the other end and the time at which it learns of the close, which is
    /// after all earlier ordered frames have arrived.
    pub fn close(&mut self, now: Micros, link: LinkId) -> Option<(LinkId, Micros)> {
        let end = self.ends.remove(&link)?;
        self.ends.contains_key(&end.other).then(|| {
            let at = now + self.delay(end.owner, end.peer);
            (end.other, at.max(end.last_arrival))
        })
    }

    /// Removes `link` after its owner has learned that the connection is closed.
    pub fn forget(&mut self, link: LinkId) {
        self.ends.remove(&link);
    }

    /// Handles a frame sent over a cut link. The sender does not notice at once; as with TCP, the connection
    /// breaks only after a timeout.
    fn send_into_cut(&mut self, now: Micros, link: LinkId, to: LinkId, care: Care) -> Delivery {
        self.counts.cut += 1;
        // A Raft message may be dropped silently. Dropping an ordered frame must break the connection, because
        // nothing may arrive after a gap.
        if care == Care::Loose && !self.happens(self.broken_by_cuts) {
            return Delivery::Arrives { to, at: SmallVec::new() };
        }
        let at = now + 100_000 + self.rng.below(1_000_000);
        self.break_at(link, to, at)
    }

    fn break_at(&mut self, link: LinkId, to: LinkId, at: Micros) -> Delivery {
        self.counts.broken += 1;
        if let Some(end) = self.ends.get_mut(&link) {
            end.broken = true;
        }
        Delivery::Breaks { to, at }
    }

    /// Returns the earliest time at which a frame sent at `now` can leave, which is later if the link is
    /// clogged. May also start a random clog.
    fn release(&mut self, now: Micros, from: NodeId, to: NodeId, weather: Weather) -> Micros {
        if self.happens_rarely(weather.clogged) {
            let until = now + self.rng.below(weather.clog + 1);
            self.clog(from, to, until);
        }
        let until = self.clogs.get(&(from, to)).copied().unwrap_or(0);
        if until <= now {
            return now;
        }
        self.counts.clogged += 1;
        until
    }

    /// Applies the bandwidth limit. Returns the time at which the last byte of a frame is sent, if sending can
    /// start at the time `from`.
    fn transmit(&mut self, from: Micros, direction: (NodeId, NodeId), bytes: usize) -> Micros {
        let Some(bandwidth) = self.bandwidth else { return from };
        let busy = self.busy.entry(direction).or_default();
        *busy = from.max(*busy) + bytes as u64 * 1_000_000 / bandwidth.max(1);
        *busy
    }

    fn loose_arrivals(&mut self, now: Micros, weather: Weather, soonest: Micros) -> SmallVec<[Micros; 2]> {
        if self.happens(weather.lost) {
            self.counts.lost += 1;
            return SmallVec::new();
        }
        let doubled = self.happens(weather.doubled);
        self.counts.doubled += u64::from(doubled);
        (0..=u8::from(doubled)).map(|_| self.loose_arrival(now, weather).max(soonest)).collect()
    }

    fn loose_arrival(&mut self, now: Micros, weather: Weather) -> Micros {
        if self.happens(weather.late) {
            self.counts.late += 1;
            return now + weather.delay(&mut self.rng) + weather.lateness(&mut self.rng);
        }
        if self.happens(weather.overtaken) {
            return now + self.rng.below(10 * weather.max_delay + 1);
        }
        now + weather.delay(&mut self.rng)
    }

    fn note_arrivals(&mut self, link: LinkId, care: Care, at: &[Micros]) {
        let Some(end) = self.ends.get_mut(&link) else { return };
        for &at in at {
            self.counts.overtook += u64::from(at < end.latest);
            end.latest = end.latest.max(at);
            if care == Care::Ordered {
                end.last_arrival = at;
            }
        }
    }

    fn happens(&mut self, of_a_thousand: u32) -> bool {
        of_a_thousand > 0 && self.rng.chance(of_a_thousand.into(), 1000)
    }

    fn happens_rarely(&mut self, of_a_million: u32) -> bool {
        of_a_million > 0 && self.rng.chance(of_a_million.into(), 1_000_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);
    const ORDERED: Packet = Packet { kind: Kind::Digest, care: Care::Ordered, bytes: 100 };
    const LOOSE: Packet = Packet { kind: Kind::Append, care: Care::Loose, bytes: 100 };

    fn arrivals(delivery: Delivery) -> SmallVec<[Micros; 2]> {
        match delivery {
            Delivery::Arrives { at, .. } => at,
            other => panic!("{other:?}"),
        }
    }

    fn network_in(weather: Weather) -> (Network, LinkId, LinkId) {
        let mut network = Network::new(1);
        network.set_weather(weather);
        let Opened { dialler, dialled, .. } = network.open(0, A, B).expect("opens");
        (network, dialler, dialled)
    }

    #[test]
    fn partition_breaks_connections_only_if_configured_to() {
        for (broken_by_cuts, breaks) in [(0, false), (1000, true)] {
            let (mut network, a, _) = network_in(Weather::FAIR);
            network.broken_by_cuts = broken_by_cuts;
            network.cut(A, B);
            let delivery = network.send(0, a, LOOSE);
            assert_eq!(matches!(delivery, Delivery::Breaks { .. }), breaks, "{delivery:?}");
        }
    }

    #[test]
    fn ordered_frames_arrive_once_and_in_order_on_a_faulty_network() {
        let (mut network, a, _) = network_in(Weather { late: 500, late_tail: 9_000, ..Weather::FOUL });
        let times: Vec<_> = (0..500).flat_map(|now| arrivals(network.send(now, a, ORDERED))).collect();
        assert_eq!(times.len(), 500);
        assert!(times.is_sorted());
        assert_eq!(network.counts().sent(Kinds::ALL), Tally { frames: 500, bytes: 50_000 });
    }

    #[test]
    fn raft_frames_are_lost_duplicated_and_reordered_at_the_configured_rates() {
        let (mut network, a, _) = network_in(Weather::FOUL);
        let all: Vec<_> = (0..3000).map(|now| arrivals(network.send(now, a, LOOSE))).collect();
        let of = |copies| all.iter().filter(|at| at.len() == copies).count() as u64;
        let counts = network.counts();
        assert_eq!((counts.lost, counts.doubled), (of(0), of(2)));
        assert!((200..400).contains(&counts.lost), "{counts:?}");
        assert!((200..400).contains(&counts.doubled), "{counts:?}");
        let mut latest = 0;
        let overtook = all.iter().flatten().filter(|&&at| {
            latest = latest.max(at);
            at < latest
        });
        assert_eq!(counts.overtook, overtook.count() as u64);
        assert!(counts.overtook > 1000);
    }

    #[test]
    fn late_frames_have_the_configured_rate_and_minimum_delay() {
        let weather = Weather { late: 100, late_least: 50_000, late_tail: 100_000, ..Weather::FAIR };
        let (mut network, a, _) = network_in(weather);
        let late = (0..3000).filter(|&now| arrivals(network.send(now, a, LOOSE))[0] >= now + 50_000).count();
        assert_eq!(late as u64, network.counts().late);
        assert!((200..400).contains(&late), "{late}");
    }

    #[test]
    fn frame_loss_can_be_limited_to_one_direction_and_message_kind() {
        let (mut network, a, b) = network_in(Weather::FAIR);
        network.set_weather_in(
            Region { from: Some(B), to: Some(A), kinds: Kinds::CORE_REPLIES },
            Weather { lost: 1000, ..Weather::FAIR },
        );
        let reply = Packet { kind: Kind::AppendAccepted, ..LOOSE };
        let mut arrives = |link, packet| arrivals(network.send(0, link, packet)).len();
        assert_eq!(
            [arrives(a, LOOSE), arrives(a, reply), arrives(b, LOOSE), arrives(b, reply)],
            [1, 1, 1, 0]
        );
    }

    #[test]
    fn clogged_link_delays_all_frames_in_one_direction_until_the_clog_ends() {
        let (mut network, a, b) = network_in(Weather::FAIR);
        network.clog(A, B, 70_000);
        for now in [10, 20_000, 69_999] {
            for packet in [ORDERED, LOOSE] {
                let at = arrivals(network.send(now, a, packet))[0];
                assert!((70_000..70_300).contains(&at), "{at}");
            }
        }
        assert!(arrivals(network.send(10, b, LOOSE))[0] < 1_000, "the other direction flows");
        assert!(arrivals(network.send(70_000, a, ORDERED))[0] > 70_000);
        assert_eq!((network.counts().clogs, network.counts().clogged), (1, 6));
    }

    #[test]
    fn links_clog_and_connections_break_at_the_configured_rates() {
        let (mut network, a, _) = network_in(Weather { clogged: 10_000, clog: 50, ..Weather::FAIR });
        (0..3000).for_each(|now| drop(network.send(100 * now, a, LOOSE)));
        assert!((15..60).contains(&network.counts().clogs), "{:?}", network.counts());

        let (mut network, ..) = network_in(Weather { broken: 100_000, ..Weather::FAIR });
        let mut broken = 0;
        for now in 0..1000 {
            let Opened { dialler, dialled, .. } = network.open(now, A, B).expect("opens");
            if let Delivery::Breaks { to, .. } = network.send(now, dialler, ORDERED) {
                broken += 1;
                assert_eq!(to, dialled);
                assert_eq!(network.send(now, dialler, LOOSE), Delivery::Closed);
            }
        }
        assert_eq!(network.counts().broken, broken);
        assert!((60..140).contains(&broken), "{broken}");
    }

    #[test]
    fn client_requests_and_replies_are_lost_at_the_configured_rates() {
        let mut network = Network::new(1);
        assert!((0..1000).all(|_| !network.loses_request() && !network.loses_reply()));
        network.clients.lost_replies = 100;
        let lost = (0..1000).filter(|_| network.loses_reply()).count();
        assert!((60..140).contains(&lost), "{lost}");
        assert_eq!((network.counts().lost_requests, network.counts().lost_replies), (0, lost as u64));
    }

    #[test]
    fn reordered_raft_frame_never_overtakes_the_handshake() {
        let (mut network, a, _) = network_in(Weather::FOUL);
        let handshake = arrivals(network.send(0, a, ORDERED))[0];
        assert!((0..200).flat_map(|_| arrivals(network.send(0, a, LOOSE))).all(|at| at >= handshake));
    }

    #[test]
    fn one_way_partition_breaks_a_connection_only_when_data_crosses_it() {
        let (mut network, a, b) = network_in(Weather::FAIR);
        network.cut(A, B);
        assert_eq!(arrivals(network.send(0, b, ORDERED)).len(), 1);
        assert!(matches!(network.send(0, a, ORDERED), Delivery::Breaks { to, .. } if to == b));
        network.heal();
        assert_eq!(network.send(0, a, ORDERED), Delivery::Closed, "nothing comes after a gap");
        assert_eq!((network.counts().cut, network.counts().broken), (1, 1));
    }

    #[test]
    fn connection_cannot_be_opened_if_either_direction_is_cut() {
        let mut network = Network::new(1);
        network.partition(&[A], [A, B, C]);
        assert_eq!((network.open(0, A, B), network.open(0, C, A)), (None, None));
        assert!(network.open(0, B, C).is_some());
        network.mend(A, B);
        assert!(network.open(0, A, B).is_none());
        network.mend(B, A);
        assert!(network.open(0, A, B).is_some() && network.has_cuts());
        network.heal();
        assert!(network.open(0, A, C).is_some() && !network.has_cuts());
        assert_eq!(network.counts().refused, 3);
        network.impose(Shape::OneWay.cuts(&[C, B]));
        assert!(network.is_cut(C, B) && !network.is_cut(B, C));
    }

    #[test]
    fn no_frame_arrives_before_its_connection_is_open() {
        let mut network = Network::new(1);
        network.set_weather(Weather::FOUL);
        for _ in 0..100 {
            let opened = network.open(0, A, B).expect("opens");
            assert!(opened.dialled_at < opened.dialler_at);
            let first = arrivals(network.send(opened.dialled_at, opened.dialled, ORDERED))[0];
            assert!(first >= opened.dialler_at);
        }
    }

    #[test]
    fn peer_learns_of_a_closed_connection_after_the_last_ordered_frame() {
        let (mut network, a, b) = network_in(Weather::FOUL);
        let last = arrivals(network.send(0, a, ORDERED))[0];
        let (other, at) = network.close(0, a).expect("was open");
        assert_eq!(other, b);
        assert!(at >= last && !network.is_open(a) && network.is_open(b));
        assert_eq!(network.send(1, b, ORDERED), Delivery::Closed);
        assert_eq!(network.close(2, b), None);
        assert_eq!(network.links_of(B).count(), 0);
    }
}
