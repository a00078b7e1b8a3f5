//! The frames on a shared connection. Each begins with a byte for its kind, and numbers are little-endian.
//!
//! ```text
//! 0 hello      "quorate host" | version u16 | the cluster's name
//! 1 heartbeat
//! 2 open       stream u64 | kind of target u8 | the group's number u64
//! 3 accept     stream u64
//! 4 data       stream u64 | bytes
//! 5 credit     stream u64 | bytes that were read u32
//! 6 close      stream u64 | reason
//! ```

use alloc::string::String;
use alloc::vec::Vec;

use bytes::{Buf, BufMut, Bytes};

use crate::remote::wire::{Message, text};

const MAGIC: &[u8] = b"quorate host";

/// The version of this protocol. A later version must still speak this one to a host that announces it.
const VERSION: u16 = 1;

/// What a stream leads to at the other host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::groups) enum Target {
    Directory,
    /// The member of the group with this number.
    Member(u64),
    /// That member's door for the calls of other hosts, and its door for remote clients.
    InnerDoor(u64),
    OuterDoor(u64),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Frame {
    Hello(String),
    Heartbeat,
    Open(u64, Target),
    Accept(u64),
    Data(u64, Bytes),
    Credit(u64, u32),
    Close(u64, String),
}

/// A [`Frame::Data`] whose bytes are copied from several slices.
pub(super) struct Gathered<'a>(pub(super) u64, pub(super) &'a [&'a [u8]]);

fn begin(head: &mut Vec<u8>, kind: u8, stream: u64) {
    head.put_u8(kind);
    head.put_u64_le(stream);
}

impl Message for Gathered<'_> {
    fn encode(self, head: &mut Vec<u8>) -> Bytes {
        begin(head, 4, self.0);
        self.1.iter().for_each(|slice| head.put_slice(slice));
        Bytes::new()
    }
}

impl Message for Frame {
    fn encode(self, head: &mut Vec<u8>) -> Bytes {
        match self {
            Self::Hello(cluster) => {
                head.put_u8(0);
                head.put_slice(MAGIC);
                head.put_u16_le(VERSION);
                head.put_slice(cluster.as_bytes());
            }
            Self::Heartbeat => head.put_u8(1),
            Self::Open(stream, target) => {
                let (kind, number) = match target {
                    Target::Directory => (0, 0),
                    Target::Member(number) => (1, number),
                    Target::InnerDoor(number) => (2, number),
                    Target::OuterDoor(number) => (3, number),
                };
                begin(head, 2, stream);
                begin(head, kind, number);
            }
            Self::Accept(stream) => begin(head, 3, stream),
            Self::Data(stream, bytes) => return Gathered(stream, &[&bytes]).encode(head),
            Self::Credit(stream, len) => {
                begin(head, 5, stream);
                head.put_u32_le(len);
            }
            Self::Close(stream, why) => {
                begin(head, 6, stream);
                head.put_slice(why.as_bytes());
            }
        }
        Bytes::new()
    }
}

impl Frame {
    pub(super) fn decode(mut from: Bytes) -> Option<Self> {
        let kind = from.try_get_u8().ok()?;
        if kind == 0 {
            let (_version, name) = from.strip_prefix(MAGIC)?.split_first_chunk::<2>()?;
            return Some(Self::Hello(text(name)));
        } else if kind == 1 {
            return Some(Self::Heartbeat);
        }
        let stream = from.try_get_u64_le().ok()?;
        Some(match kind {
            2 => Self::Open(
                stream,
                match (from.try_get_u8().ok()?, from.try_get_u64_le().ok()?) {
                    (0, _) => Target::Directory,
                    (1, number) => Target::Member(number),
                    (2, number) => Target::InnerDoor(number),
                    (3, number) => Target::OuterDoor(number),
                    _ => return None,
                },
            ),
            3 => Self::Accept(stream),
            4 => Self::Data(stream, from),
            5 => Self::Credit(stream, from.try_get_u32_le().ok()?),
            6 => Self::Close(stream, text(&from)),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_keep_their_bytes_and_no_cut_frame_panics() {
        let frames: [(Frame, &[u8]); 7] = [
            (Frame::Hello("shop".into()), b"\0quorate host\x01\0shop"),
            (Frame::Heartbeat, b"\x01"),
            (Frame::Open(7, Target::OuterDoor(9)), b"\x02\x07\0\0\0\0\0\0\0\x03\x09\0\0\0\0\0\0\0"),
            (Frame::Accept(7), b"\x03\x07\0\0\0\0\0\0\0"),
            (Frame::Data(7, "ab".into()), b"\x04\x07\0\0\0\0\0\0\0ab"),
            (Frame::Credit(7, 2), b"\x05\x07\0\0\0\0\0\0\0\x02\0\0\0"),
            (Frame::Close(7, "no".into()), b"\x06\x07\0\0\0\0\0\0\0no"),
        ];
        for (frame, expected) in frames {
            let mut bytes = Vec::new();
            frame.clone().encode(&mut bytes);
            assert_eq!(bytes, expected);
            assert_eq!(Frame::decode(expected.into()), Some(frame.clone()));
            assert!(
                (0..expected.len()).all(|len| Frame::decode(expected[..len].into()).as_ref() != Some(&frame))
            );
        }
    }
}
