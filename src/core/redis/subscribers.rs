//! Encodes the subscriber counts of a [`PeerMessage::Subscribers`](crate::codec::peer::PeerMessage::Subscribers)
//! message. Each pub/sub topic is one record, with little-endian integers:
//!
//! ```text
//! (scope u8 | subscribers u32 | length u32 | name)*
//! ```

use alloc::vec::Vec;

use bytes::{Buf, BufMut, Bytes};

use crate::redis::pubsub::{MAX_NAME, Scope, Topic};

pub(crate) fn packed_len((topic, _): &(Topic, u32)) -> usize {
    9 + topic.name.len()
}

pub(crate) fn pack(counts: &[(Topic, u32)]) -> Bytes {
    let mut out = Vec::with_capacity(counts.iter().map(packed_len).sum());
    for (topic, count) in counts {
        out.put_u8(topic.scope as u8);
        out.put_u32_le(*count);
        out.put_u32_le(topic.name.len() as u32);
        out.put_slice(&topic.name);
    }
    out.into()
}

pub(crate) fn unpack(mut packed: &[u8]) -> Option<Vec<(Topic, u32)>> {
    let mut counts = Vec::new();
    while let Ok(scope) = packed.try_get_u8() {
        let (count, len) = (packed.try_get_u32_le().ok()?, packed.try_get_u32_le().ok()? as usize);
        let name = packed.split_off(..len).filter(|_| len <= MAX_NAME)?;
        counts.push((Topic::new(*Scope::ALL.get(usize::from(scope))?, name), count));
    }
    Some(counts)
}
