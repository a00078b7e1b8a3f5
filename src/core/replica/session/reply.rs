//! A reply that a session keeps. Most replies are a few bytes long, and then need no allocation.

use core::ops::Deref;

use bytes::Bytes;

/// The longest reply that fits into the space of a `Bytes`, beside its length and the variant.
const SHORT: usize = 23;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::replica) enum KeptReply {
    Short(u8, [u8; SHORT]),
    Long(Bytes),
}

impl KeptReply {
    pub(super) const EMPTY: Self = Self::Short(0, [0; SHORT]);

    pub(in crate::replica) fn new(reply: &[u8]) -> Self {
        let mut kept = Self::EMPTY;
        kept.set(reply);
        kept
    }

    /// Copies `reply` into this empty reply. A slice would keep the replies of a whole step in memory.
    #[inline]
    pub(super) fn set(&mut self, reply: &[u8]) {
        match self {
            Self::Short(len, bytes) if reply.len() <= SHORT => {
                *len = reply.len() as u8;
                bytes[..reply.len()].copy_from_slice(reply);
            }
            _ => *self = Self::Long(Bytes::copy_from_slice(reply)),
        }
    }

    pub(super) fn to_bytes(&self) -> Bytes {
        if let Self::Long(bytes) = self { bytes.clone() } else { Bytes::copy_from_slice(self) }
    }
}

impl Deref for KeptReply {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Short(len, bytes) => &bytes[..usize::from(*len)],
            Self::Long(bytes) => bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_short_reply_is_kept_without_an_allocation() {
        for (len, is_short) in [(SHORT, true), (SHORT + 1, false)] {
            let kept = KeptReply::new(&vec![7; len]);
            assert_eq!(
                (matches!(kept, KeptReply::Short(..)), kept.to_bytes()),
                (is_short, vec![7; len].into())
            );
        }
    }
}
