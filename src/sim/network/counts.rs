//! The traffic and fault counters of the simulated network.

use super::kind::{Kind, Kinds};

/// An amount of traffic: the number of frames (or of separate writes to a stream) and their total size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Tally {
    /// The number of frames, or of writes to a stream.
    pub frames: u64,
    /// The total size in bytes, including frame headers.
    pub bytes: u64,
}

impl Tally {
    pub(super) fn add(&mut self, bytes: usize) {
        self.frames += 1;
        self.bytes += bytes as u64;
    }
}

/// The traffic and fault counters of a simulated network. They never decrease.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Counts {
    sent: [Tally; Kind::ALL.len()],
    /// The number of frames lost at random, not counting losses in a partition.
    pub lost: u64,
    /// The number of frames that were delivered twice.
    pub doubled: u64,
    /// The number of frames that arrived before an earlier frame of the same connection.
    pub overtook: u64,
    /// The number of frames that got an unusually long delay.
    pub late: u64,
    /// The number of times that a link was clogged, so that it held back frames.
    pub clogs: u64,
    /// The number of frames that a clogged link held back.
    pub clogged: u64,
    /// The number of frames lost in a partition.
    pub cut: u64,
    /// The number of connections that broke, at random or because of a partition.
    pub broken: u64,
    /// The number of connection attempts that failed because of a partition.
    pub refused: u64,
    /// The traffic that clients sent to nodes.
    pub requests: Tally,
    /// The traffic that nodes sent to clients.
    pub replies: Tally,
    /// The number of client requests that were lost when their connection broke.
    pub lost_requests: u64,
    /// The number of replies to clients that were lost when their connection broke.
    pub lost_replies: u64,
}

impl Counts {
    pub(super) fn count(&mut self, kind: Kind, bytes: usize) {
        self.sent[kind as usize].add(bytes);
    }

    /// Returns the name of each network fault and how often it happened.
    pub fn faults(&self) -> impl Iterator<Item = (&'static str, u64)> {
        [
            ("network: frames lost", self.lost),
            ("network: frames doubled", self.doubled),
            ("network: frames overtaken", self.overtook),
            ("network: frames late", self.late),
            ("network: links clogged", self.clogs),
            ("network: frames held by a clogged link", self.clogged),
            ("network: frames cut off", self.cut),
            ("network: connections broken", self.broken),
            ("network: connections refused", self.refused),
            ("clients: request lost by the network", self.lost_requests),
            ("clients: reply lost by the network", self.lost_replies),
        ]
        .into_iter()
    }

    /// Returns the total traffic of the given `kinds` of frames, whether or not they arrived.
    pub fn sent(&self, kinds: Kinds) -> Tally {
        let of_kind = Kind::ALL.iter().filter(|kind| kinds.contains(**kind));
        of_kind.fold(Tally::default(), |sum, &kind| {
            let Tally { frames, bytes } = self.sent[kind as usize];
            Tally { frames: sum.frames + frames, bytes: sum.bytes + bytes }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_and_bytes_are_counted_by_kind() {
        let mut counts = Counts::default();
        counts.count(Kind::Append, 100);
        counts.count(Kind::Append, 20);
        counts.count(Kind::AppendAccepted, 3);
        assert_eq!(counts.sent(Kinds::of(&[Kind::Append])), Tally { frames: 2, bytes: 120 });
        assert_eq!(counts.sent(Kinds::CORE_REPLIES), Tally { frames: 1, bytes: 3 });
        assert_eq!(counts.sent(Kinds::ALL), Tally { frames: 3, bytes: 123 });
    }
}
