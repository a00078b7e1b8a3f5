//! Decides whether a message is delivered, delayed or lost. These are the MIT lab's network rules, kept apart
//! from sockets and clocks.
//!
//! | message | on the unreliable network | on a cut link |
//! | --- | --- | --- |
//! | Raft request | delayed by 0 to 26 ms, then 10 % are lost | lost |
//! | Raft reply | 10 % are lost | lost |
//! | `Hello`, forwarded requests | delayed by 0 to 26 ms, in order; 1 % break the connection | the connection breaks |
//! | any other frame between nodes | 1 % break the connection | the connection breaks |
//! | client request | delayed by 0 to 26 ms, then 10 % break the connection | the connection breaks |
//! | reply to a client | 10 % break the connection | the connection breaks |
//!
//! In the MIT lab, a lost message makes the caller's RPC fail at once. Here a Raft message is dropped silently,
//! because a later message makes up for it. A client learns of the failure because its connection breaks.
//!
//! The other frames between nodes (the handshake and forwarded requests) rely on TCP's guarantee: they arrive
//! in order, or the connection ends. Their failure rate is lower because TCP retransmits lost packets, so most
//! losses would only delay them.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::rng::Rng;

/// An endpoint of the network: a server or a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Party {
    /// A server, by its id.
    Server(u64),
    /// A client (a clerk in the MIT lab), identified by its number.
    Clerk(u64),
}

/// The category of a message, which decides how the network may delay or lose it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    /// A Raft request, such as a vote request or an append.
    Request,
    /// The reply to a Raft request.
    Reply,
    /// A frame between nodes that is not a Raft message, and must arrive in order. The flag is `true` if the
    /// frame expects a reply.
    Ordered(bool),
    /// A client's request to a server.
    Call,
    /// A server's reply to a client.
    Return,
}

impl Class {
    /// Returns whether a message of this class may be dropped without closing its connection.
    pub(crate) fn is_loose(self) -> bool {
        matches!(self, Self::Request | Self::Reply)
    }

    /// Returns whether a message of this class counts as an RPC in the statistics.
    pub(crate) fn is_call(self) -> bool {
        matches!(self, Self::Request | Self::Call | Self::Ordered(true))
    }
}

/// What the network does with a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// The message is delivered after this delay.
    Arrives(Duration),
    /// The message is dropped, and the connection stays open.
    Lost,
    /// The message is dropped, and the connection closes after this delay. Earlier messages still arrive, but
    /// later messages do not.
    Breaks(Duration),
}

/// The current network conditions: whether the network is unreliable, and which links are cut.
#[derive(Debug)]
pub(crate) struct Rules {
    rng: Rng,
    unreliable: bool,
    dead: BTreeSet<(Party, Party)>,
}

impl Rules {
    /// Creates the rules for a reliable network without partitions.
    pub(crate) fn new(seed: u64) -> Self {
        Self { rng: Rng::new(seed), unreliable: false, dead: BTreeSet::new() }
    }

    pub(crate) fn set_unreliable(&mut self, unreliable: bool) {
        self.unreliable = unreliable;
    }

    /// Cuts (`dead` is `true`) or restores the link between `a` and `b`, in both directions.
    pub(crate) fn set_dead(&mut self, a: Party, b: Party, dead: bool) {
        for pair in [(a, b), (b, a)] {
            if dead {
                self.dead.insert(pair);
            } else {
                self.dead.remove(&pair);
            }
        }
    }

    /// Restores all cut links.
    pub(crate) fn heal(&mut self) {
        self.dead.clear();
    }

    pub(crate) fn is_dead(&self, from: Party, to: Party) -> bool {
        self.dead.contains(&(from, to))
    }

    /// Decides whether a message that is sent now is delivered, lost, or breaks its connection.
    pub(crate) fn fate(&mut self, from: Party, to: Party, class: Class) -> Fate {
        if self.is_dead(from, to) {
            return self.swallow(class);
        }
        if !self.unreliable {
            return Fate::Arrives(Duration::ZERO);
        }
        let late = match class {
            Class::Request | Class::Ordered(true) | Class::Call => self.milliseconds(27),
            Class::Reply | Class::Ordered(false) | Class::Return => Duration::ZERO,
        };
        let lost = match class {
            Class::Ordered(_) => self.rng.chance(10, 1000),
            Class::Request | Class::Reply | Class::Call | Class::Return => self.rng.chance(100, 1000),
        };
        match (lost, class.is_loose()) {
            (false, _) => Fate::Arrives(late),
            (true, true) => Fate::Lost,
            (true, false) => Fate::Breaks(late),
        }
    }

    /// Returns the fate of a message on a cut link: a Raft message is lost, and any other message breaks the
    /// connection. This applies both when a message is sent and when it is due to arrive.
    pub(crate) fn swallow(&mut self, class: Class) -> Fate {
        if class.is_loose() { Fate::Lost } else { Fate::Breaks(self.milliseconds(100)) }
    }

    fn milliseconds(&mut self, below: u64) -> Duration {
        Duration::from_millis(self.rng.below(below))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Party = Party::Server(1);
    const B: Party = Party::Server(2);
    const C: Party = Party::Clerk(1);

    /// Sends 4,000 messages of `class`. Returns how many arrive, how many are lost, how many break their
    /// connection, and the longest delay in milliseconds.
    fn of_4000(rules: &mut Rules, class: Class) -> (usize, usize, usize, u128) {
        let fates: Vec<_> = (0..4000).map(|_| rules.fate(A, B, class)).collect();
        let longest = fates.iter().filter_map(|fate| match fate {
            Fate::Arrives(late) | Fate::Breaks(late) => Some(late.as_millis()),
            Fate::Lost => None,
        });
        let count = |is: fn(&Fate) -> bool| fates.iter().filter(|fate| is(fate)).count();
        (
            count(|fate| matches!(fate, Fate::Arrives(_))),
            count(|fate| matches!(fate, Fate::Lost)),
            count(|fate| matches!(fate, Fate::Breaks(_))),
            longest.max().unwrap_or(0),
        )
    }

    #[test]
    fn reliable_network_delivers_every_message_without_delay() {
        let mut rules = Rules::new(1);
        for class in [Class::Request, Class::Reply, Class::Ordered(false), Class::Call, Class::Return] {
            assert_eq!(of_4000(&mut rules, class), (4000, 0, 0, 0), "{class:?}");
        }
    }

    #[test]
    fn unreliable_network_has_the_specified_loss_rates_and_delays() {
        let mut rules = Rules::new(2);
        rules.set_unreliable(true);
        for (class, loose, ordered, longest) in [
            (Class::Request, 320..480, 0..1, 26),
            (Class::Reply, 320..480, 0..1, 0),
            (Class::Ordered(true), 0..1, 20..60, 26),
            (Class::Ordered(false), 0..1, 20..60, 0),
            (Class::Call, 0..1, 320..480, 26),
            (Class::Return, 0..1, 320..480, 0),
        ] {
            let (arrived, lost, broken, late) = of_4000(&mut rules, class);
            assert!(loose.contains(&lost), "{class:?}: {lost} lost");
            assert!(ordered.contains(&broken), "{class:?}: {broken} broken");
            assert_eq!((arrived + lost + broken, late), (4000, longest), "{class:?}");
        }
    }

    #[test]
    fn cut_link_drops_raft_messages_and_breaks_the_connection_for_other_frames() {
        let mut rules = Rules::new(3);
        rules.set_dead(A, B, true);
        assert_eq!(of_4000(&mut rules, Class::Request), (0, 4000, 0, 0));
        assert_eq!(of_4000(&mut rules, Class::Ordered(true)).2, 4000);
        assert_eq!(rules.fate(B, A, Class::Reply), Fate::Lost, "both directions are dead");
        assert!(matches!(rules.fate(C, B, Class::Call), Fate::Arrives(_)), "clerks have links of their own");
        rules.set_dead(B, A, false);
        assert_eq!(of_4000(&mut rules, Class::Request), (4000, 0, 0, 0));
        rules.set_dead(C, A, true);
        rules.heal();
        assert!(!rules.is_dead(C, A));
    }
}
