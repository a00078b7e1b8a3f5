//! The announcement: the part of the handshake between nodes that identifies the sender's process and states
//! which versions its build supports. It is sent in addition to the sender's [`Facts`](super::peer::Facts).
//!
//! Release 0.1.0 rejects a handshake that has an additional field, but it skips CBOR tags in front of the list
//! of fields. To stay compatible with that release, the announcement is encoded as three tags:
//!
//! ```text
//! [version, kind, tag("QUOR" · link level · cluster version)( tag(process)( tag(machine)( [field, …] ) ) )]
//! ```
//!
//! Once a cluster has a catalog (its replicated metadata), two more tags follow: the term and the index of the
//! newest entry that changed the catalog. A node that asks to be replaced adds a last tag, which makes the number
//! of these optional tags odd. Older builds skip that tag. A handshake without any tags comes from a build that
//! supports only what release 0.1.0 supports.
//!
//! The enclosure (`card.rs`) stands in front of the first field, where older builds skip tags without counting them.
//! Each of its tags holds a length from 1 to 7 in its highest byte, followed by that many bytes of CBOR.

use alloc::vec::Vec;

use bytes::Bytes;

use super::card::Enclosure;
use super::frame::Frame;
use super::numbers;
use super::peer::{PeerMessage, sealed};
use crate::raft::{CLUSTER_VERSION, LogId, Version};

/// The highest [`PeerMessage::level`] that this build supports.
pub const LINK_LEVEL: u16 = 6;

/// The ASCII bytes "QUOR" in the upper 32 bits of the first CBOR tag, which mark the tag as an announcement.
const MARK: u64 = 0x5155_4f52 << 32;

/// The ASCII bytes "RPAI": the tag with which a node asks the leader to replace its lost disk.
const APPLIES: u64 = 0x5250_4149;

/// The number of bytes that precede the fields in an encoded handshake: one byte each for the header of the
/// three-element CBOR list, the version and the message kind.
const BEFORE_FIELDS: usize = 3;

/// The process id and the supported versions that a node sends to its peer in the handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Announcement {
    /// The highest [`PeerMessage::level`] that the sender's build supports.
    pub link_level: u16,
    /// The highest cluster version that the sender's build supports, including the feature level of its state
    /// machine.
    pub can_do: Version,
    /// A random number that identifies the sender's process, and distinguishes it from earlier processes that
    /// used the same disk. `None` if the sender did not announce it.
    pub process: Option<u64>,
    /// The id of the newest log entry known to the sender that changes the
    /// [`Catalog`](crate::replica::Catalog), if there is any.
    pub amendment: Option<LogId>,
}

impl Announcement {
    /// The values assumed for a peer whose handshake has no announcement: it supports only what the first
    /// release supports.
    pub const SILENT: Self = Self { link_level: 0, can_do: Version::FIRST, process: None, amendment: None };

    /// Returns this build's announcement for the process with the random id `process`, whose state machine
    /// supports the feature level `machine`.
    pub const fn of_this_build(process: u64, machine: u64) -> Self {
        let can_do = Version::new(CLUSTER_VERSION, machine);
        Self { link_level: LINK_LEVEL, can_do, process: Some(process), amendment: None }
    }

    /// Encodes a handshake message (`Hello`, `Welcome` or `Refuse`) as a frame that includes this announcement.
    pub fn seal(&self, message: &PeerMessage) -> Frame {
        self.seal_with(message, false, None)
    }

    /// Like `seal`, with an `enclosure`. If `applies` is set, the handshake also asks a leader without cards to replace the
    /// sender's lost disk.
    pub(crate) fn seal_with(
        &self,
        message: &PeerMessage,
        applies: bool,
        enclosure: Option<&Enclosure>,
    ) -> Frame {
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
            if applies {
                numbers::put_tag(&mut out, APPLIES);
            }
        }
        // A handshake has fewer than 24 fields, so the head of their list is one byte.
        let (head, fields) = fields.split_at(fields.len().min(1));
        out.extend_from_slice(head);
        let mut enclosed = Vec::new();
        if let Some(enclosure) = enclosure {
            // Writing numbers and strings to memory cannot fail.
            let _ = ciborium::into_writer(enclosure, &mut enclosed);
        }
        for chunk in enclosed.chunks(7) {
            let mut tag = [chunk.len() as u8; 8];
            tag[1..=chunk.len()].copy_from_slice(chunk);
            numbers::put_tag(&mut out, u64::from_be_bytes(tag));
        }
        out.extend_from_slice(fields);
        Frame::seal([Bytes::from(out)])
    }

    /// Decodes the enclosure in the payload of a handshake, if it has a valid one.
    pub(crate) fn enclosure(payload: &[u8]) -> Option<Enclosure> {
        let mut rest = payload.get(BEFORE_FIELDS..)?;
        while numbers::take_tag(&mut rest).is_some() {}
        rest = rest.get(1..)?;
        let mut enclosed = Vec::new();
        while let Some([len, bytes @ ..]) = numbers::take_tag(&mut rest).map(u64::to_be_bytes) {
            enclosed.extend_from_slice(bytes.get(..usize::from(len))?);
        }
        ciborium::de::from_reader_with_recursion_limit(enclosed.as_slice(), 16).ok()
    }

    /// Returns whether the handshake in `payload` asks the leader to replace the sender's lost disk.
    pub(crate) fn applies(payload: &[u8]) -> bool {
        let mut rest = payload.get(BEFORE_FIELDS..).unwrap_or_default();
        let tags = core::iter::from_fn(|| numbers::take_tag(&mut rest));
        matches!(tags.enumerate().last(), Some((3 | 5, APPLIES)))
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
    use crate::codec::card::Card;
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

    /// `PeerMessage::open` decodes handshakes the same way as in release 0.1.0, so this test shows that the
    /// release accepts handshakes with an announcement.
    #[test]
    fn version_information_in_a_handshake_is_backward_compatible() {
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
    fn request_to_be_replaced_leaves_the_rest_of_a_handshake_unchanged() {
        for amendment in [None, Some(LogId::new(APPLIES, APPLIES))] {
            let said = Announcement { amendment, ..Announcement::of_this_build(APPLIES, 0) };
            for (message, applies) in greetings().into_iter().zip([true, false, true]) {
                let payload = payload(&said.seal_with(&message, applies, None));
                assert_eq!((Announcement::read(&payload), Announcement::applies(&payload)), (said, applies));
                assert_eq!(PeerMessage::open(&payload), Ok((message, Bytes::new())));
            }
        }
    }

    #[test]
    fn enclosure_of_any_length_leaves_the_rest_of_a_handshake_unchanged() {
        let said = Announcement::of_this_build(7, 0);
        for (length, message) in (0..9).zip(greetings().into_iter().cycle()) {
            let card =
                Card { name: Some("n".repeat(length)), is_guessed: false, ..Card::guessed(NodeId(3), None) };
            let enclosure = Enclosure { card, application: None, decision: None };
            let enclosing = payload(&said.seal_with(&message, true, Some(&enclosure)));
            assert_eq!(Announcement::enclosure(&enclosing), Some(enclosure));
            assert_eq!((Announcement::read(&enclosing), Announcement::applies(&enclosing)), (said, true));
            assert_eq!(Announcement::enclosure(&payload(&said.seal(&message))), None);
            assert_eq!(PeerMessage::open(&enclosing), Ok((message, Bytes::new())));
        }
    }

    #[test]
    fn handshake_without_version_information_implies_the_first_release() {
        for message in greetings() {
            let payload = payload(&message.seal(|_| Bytes::new()));
            assert_eq!(Announcement::read(&payload), Announcement::SILENT);
        }
        for foreign in [&[][..], &[0x83, 1, 1], &[0x83, 1, 1, 0xdb, 1, 2], &[0x83, 1, 1, 0xc1, 0x87]] {
            assert_eq!(Announcement::read(foreign), Announcement::SILENT);
        }
    }
}
