//! What a build announces in the handshake in addition to its [`Facts`](super::peer::Facts): the
//! process, and what the build supports.
//!
//! Release 0.1.0 refuses a handshake with an additional field, but it skips CBOR tags before the
//! list of fields. So the announcement is encoded in three tags:
//!
//! ```text
//! [version, kind, tag("QUOR" · link level · cluster version)( tag(process)( tag(machine)( [field, …] ) ) )]
//! ```
//!
//! Once a cluster has a catalog, two more tags follow: term and index of its newest amendment.
//! A handshake without these tags comes from a build that supports only what release 0.1.0 does.

use bytes::Bytes;

use super::frame::Frame;
use super::numbers;
use super::peer::{PeerMessage, sealed};
use crate::raft::{CLUSTER_VERSION, LogId, Version};

/// The highest [`PeerMessage::level`] that this build supports.
pub const LINK_LEVEL: u16 = 4;

/// "QUOR", the first half of the first tag.
const MARK: u64 = 0x5155_4f52 << 32;

/// Bytes of version and kind before the fields of a handshake: the header of a list of three, and
/// two small numbers.
const BEFORE_FIELDS: usize = 3;

/// What a process announces about itself and its build.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Announcement {
    /// The highest [`PeerMessage::level`] that it supports.
    pub link_level: u16,
    /// The highest cluster version that it supports, including its state machine.
    pub can_do: Version,
    /// A random number that identifies the process, even among those that have run on the same
    /// disk. `None` if it was not announced.
    pub process: Option<u64>,
    /// The newest entry that changes the [`Catalog`](crate::replica::Catalog), if it knows of one.
    pub amendment: Option<LogId>,
}

impl Announcement {
    /// What a build supports that announces nothing.
    pub const SILENT: Self = Self { link_level: 0, can_do: Version::FIRST, process: None, amendment: None };

    /// The announcement of this build, for the process number `process` and a state machine of
    /// level `machine`.
    pub const fn of_this_build(process: u64, machine: u64) -> Self {
        let can_do = Version::new(CLUSTER_VERSION, machine);
        Self { link_level: LINK_LEVEL, can_do, process: Some(process), amendment: None }
    }

    /// Encodes a message of the handshake (`Hello`, `Welcome` or `Refuse`) with this announcement.
    pub fn seal(&self, message: &PeerMessage) -> Frame {
        let payload = sealed(message);
        let Some((before, fields)) = payload.split_at_checked(BEFORE_FIELDS) else {
            return Frame::seal([payload]);
        };
        let mut out = before.to_vec();
        let said = u64::from(self.link_level) << 16 | u64::from(self.can_do.cluster);
        numbers::put_tag(&mut out, MARK | said);
        if let Some(process) = self.process {
            numbers::put_tag(&mut out, process);
            numbers::put_tag(&mut out, self.can_do.machine);
            for number in self.amendment.iter().flat_map(|id| [id.term, id.index]) {
                numbers::put_tag(&mut out, number);
            }
        }
        out.extend_from_slice(fields);
        Frame::seal([Bytes::from(out)])
    }

    /// Decodes the announcement in the payload of a handshake. Returns [`SILENT`](Self::SILENT) if
    /// there is none.
    pub fn read(payload: &[u8]) -> Self {
        let mut rest = payload.get(BEFORE_FIELDS..).unwrap_or_default();
        let Some(said) = numbers::take_tag(&mut rest).filter(|tag| tag >> 32 == MARK >> 32) else {
            return Self::SILENT;
        };
        let process = numbers::take_tag(&mut rest);
        let machine = numbers::take_tag(&mut rest).unwrap_or_default();
        let amendment = numbers::take_tag(&mut rest)
            .and_then(|term| Some(LogId::new(term, numbers::take_tag(&mut rest)?)));
        Self {
            link_level: (said >> 16) as u16,
            can_do: Version::new(said as u16, machine),
            process,
            amendment,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::peer::{Facts, Severity};
    use crate::raft::{DiskId, NodeId};

    fn greetings() -> [PeerMessage; 3] {
        let (node, disk, cluster) = (NodeId(3), DiskId(u128::MAX / 3), Some(5));
        let facts = Facts { node, disk, cluster, boots: 4, last: 99, founders: 1 << 100, complete: true };
        let refusal = PeerMessage::Refuse { text: "no".into(), severity: Severity::Proof };
        [PeerMessage::Hello(facts.clone()), PeerMessage::Welcome(facts), refusal]
    }

    fn payload(frame: &Frame) -> Bytes {
        frame.0.iter().flatten().copied().skip(8).collect::<Vec<u8>>().into()
    }

    /// The reading of a frame has not changed since 0.1.0: what it accepts here it accepts there.
    #[test]
    fn a_build_that_knows_no_announcement_reads_the_same_message() {
        for process in [None, Some(0), Some(7), Some(u64::MAX)] {
            let machine = process.map_or(0, |process| process / 2);
            let said = Announcement {
                link_level: 700,
                can_do: Version::new(u16::MAX, machine),
                process,
                amendment: process.map(|n| LogId::new(n, 9)),
            };
            for message in greetings() {
                let payload = payload(&said.seal(&message));
                assert_eq!(PeerMessage::open(&payload), Ok((message, Bytes::new())));
                assert_eq!(Announcement::read(&payload), said);
            }
        }
    }

    #[test]
    fn missing_announcement_means_the_first_release() {
        for message in greetings() {
            let payload = payload(&message.seal(|_| Bytes::new()));
            assert_eq!(Announcement::read(&payload), Announcement::SILENT);
        }
        for foreign in [&[][..], &[0x83, 1, 1], &[0x83, 1, 1, 0xdb, 1, 2], &[0x83, 1, 1, 0xc1, 0x87]] {
            assert_eq!(Announcement::read(foreign), Announcement::SILENT);
        }
    }
}
