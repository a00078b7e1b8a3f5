//! The announcement: the part of the handshake between nodes that identifies the sender's process and states
//! which versions its build supports. It is sent in addition to the sender's [`Facts`](super::peer::Facts).
//!
//! The announcement is encoded as three CBOR tags in front of the list of fields, as release 0.2.0 expects it:
//!
//! ```text
//! [version, kind, tag("QUOR" · cluster version)( tag(process)( tag(machine)( [field, …] ) ) )]
//! ```
//!
//! Once a cluster has a catalog (its replicated metadata), two more tags follow: the term and the index of the
//! newest entry that changed the catalog. Release 0.2.0 may add a last tag, and puts a number before the cluster
//! version. Both are skipped.
//!
//! The enclosure (`card.rs`) stands in front of the first field.
//! Each of its tags holds a length from 1 to 7 in its highest byte, followed by that many bytes of CBOR.

use alloc::vec::Vec;

use bytes::Bytes;

use super::card::Enclosure;
use super::frame::Frame;
use super::numbers;
use super::peer::{PeerMessage, sealed};
use crate::raft::{CLUSTER_VERSION, LogId, OLDEST_SERVED, Version};

/// The ASCII bytes "QUOR" in the upper 32 bits of the first CBOR tag, which mark the tag as an announcement.
const MARK: u64 = 0x5155_4f52 << 32;

/// The number of bytes that precede the fields in an encoded handshake: one byte each for the header of the
/// three-element CBOR list, the version and the message kind.
const BEFORE_FIELDS: usize = 3;

/// The process id and the supported versions that a node sends to its peer in the handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Announcement {
    /// The highest cluster version that the sender's build supports, including the feature level of its state
    /// machine.
    pub can_do: Version,
    /// A random number that identifies the sender's process, and distinguishes it from earlier processes that
    /// used the same disk.
    pub process: u64,
    /// The id of the newest log entry known to the sender that changes the
    /// [`Catalog`](crate::replica::Catalog), if there is any.
    pub amendment: Option<LogId>,
}

impl Announcement {
    /// Returns this build's announcement for the process with the random id `process`, whose state machine
    /// supports the feature level `machine`.
    pub const fn of_this_build(process: u64, machine: u64) -> Self {
        let can_do = Version::new(CLUSTER_VERSION, machine);
        Self { can_do, process, amendment: None }
    }

    /// Encodes a handshake message (`Hello`, `Welcome` or `Refuse`) as a frame that includes this announcement and the
    /// `enclosure`.
    pub(crate) fn seal(&self, message: &PeerMessage, enclosure: &Enclosure) -> Frame {
        let payload = sealed(message);
        let Some((before, fields)) = payload.split_at_checked(BEFORE_FIELDS) else {
            return Frame::seal([payload]);
        };
        let mut out = before.to_vec();
        numbers::put_tag(&mut out, MARK | u64::from(self.can_do.cluster));
        numbers::put_tag(&mut out, self.process);
        numbers::put_tag(&mut out, self.can_do.machine);
        for number in self.amendment.iter().flat_map(|id| [id.term, id.index]) {
            numbers::put_tag(&mut out, number);
        }
        // A handshake has fewer than 24 fields, so the head of their list is one byte.
        let (head, fields) = fields.split_at(fields.len().min(1));
        out.extend_from_slice(head);
        let mut enclosed = Vec::new();
        // Writing numbers and strings to memory cannot fail.
        let _ = ciborium::into_writer(enclosure, &mut enclosed);
        for chunk in enclosed.chunks(7) {
            let mut tag = [chunk.len() as u8; 8];
            tag[1..=chunk.len()].copy_from_slice(chunk);
            numbers::put_tag(&mut out, u64::from_be_bytes(tag));
        }
        out.extend_from_slice(fields);
        Frame::seal([Bytes::from(out)])
    }

    /// Decodes the announcement and the enclosure in the payload of a handshake. Returns `None` if the sender runs a
    /// release before the previous one, which is refused.
    pub(crate) fn read(payload: &[u8]) -> Option<(Self, Enclosure)> {
        Self::decode(payload).filter(|(it, _)| it.can_do.cluster >= OLDEST_SERVED)
    }

    pub(super) fn decode(payload: &[u8]) -> Option<(Self, Enclosure)> {
        let mut rest = payload.get(BEFORE_FIELDS..)?;
        let said = numbers::take_tag(&mut rest).filter(|tag| tag >> 32 == MARK >> 32)?;
        let process = numbers::take_tag(&mut rest)?;
        let can_do = Version::new(said as u16, numbers::take_tag(&mut rest)?);
        let amendment = numbers::take_tag(&mut rest)
            .and_then(|term| Some(LogId::new(term, numbers::take_tag(&mut rest)?)));
        while numbers::take_tag(&mut rest).is_some() {}
        rest = rest.get(1..)?;
        let mut enclosed = Vec::new();
        while let Some([len, bytes @ ..]) = numbers::take_tag(&mut rest).map(u64::to_be_bytes) {
            enclosed.extend_from_slice(bytes.get(..usize::from(len))?);
        }
        let enclosure = ciborium::de::from_reader_with_recursion_limit(enclosed.as_slice(), 16).ok()?;
        Some((Self { can_do, process, amendment }, enclosure))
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

    #[test]
    fn announcement_and_enclosure_of_any_length_leave_the_rest_of_a_handshake_unchanged() {
        let numbers = [0, 7, 1 << 30, u64::MAX].into_iter().cycle();
        for ((length, message), number) in (0..9).zip(greetings().into_iter().cycle()).zip(numbers) {
            let amendment = (length % 2 == 0).then(|| LogId::new(number, number));
            let said =
                Announcement { can_do: Version::new(u16::MAX, number / 2), process: number, amendment };
            let card = Card { name: "n".repeat(length), ..Card::blank(NodeId(3)) };
            let enclosure = Enclosure { card, application: None, decision: None };
            let payload = payload(&said.seal(&message, &enclosure));
            assert_eq!(Announcement::read(&payload), Some((said, enclosure)));
            assert_eq!(PeerMessage::open(&payload), Ok((message, Bytes::new())));
        }
    }

    #[test]
    fn handshake_of_an_earlier_release_has_no_announcement() {
        for message in greetings() {
            assert_eq!(Announcement::read(&payload(&message.seal(|_| Bytes::new()))), None);
        }
        for foreign in [&[][..], &[0x83, 1, 1], &[0x83, 1, 1, 0xdb, 1, 2], &[0x83, 1, 1, 0xc1, 0x87]] {
            assert_eq!(Announcement::read(foreign), None);
        }
    }
}
