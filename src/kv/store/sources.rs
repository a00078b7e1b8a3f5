//! The texts of scripts, by their SHA-1. They are part of the state: a client that has sent EVAL once sends
//! EVALSHA for as long as its socket lives, and a socket to a follower outlives the leader.
//!
//! ```text
//! snapshot = (turn u64 · length u32 · text)*        (little-endian; turn 0 for SCRIPT LOAD)
//! ```

use alloc::vec::Vec;

use bytes::{Buf, BufMut, Bytes};
use sha1::{Digest, Sha1};

use crate::checksum;
use crate::cow_map::CowMap;

/// The SHA-1 of a script.
pub(crate) type Sha = [u8; 20];

/// The most texts of EVAL; the oldest are evicted. Frozen with cluster version 5, like the next two.
const MAX_EVICTABLE: usize = 500;

/// The most bytes of the texts of EVAL, and again of those of SCRIPT LOAD.
pub(super) const MAX_BYTES: usize = 16 << 20;

/// What a text counts besides its length.
const PER_TEXT: usize = 128;

pub(crate) fn sha_of(text: &[u8]) -> Sha {
    Sha1::digest(text).into()
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Sources {
    /// Each text with its turn in `evictable`, or 0 if SCRIPT LOAD pinned it.
    texts: CowMap<Sha, (u64, Bytes)>,
    evictable: CowMap<u64, Sha>,
    /// The counted size of the evictable texts, and of the pinned ones.
    bytes: [usize; 2],
    pub(in crate::kv) digest: u128,
}

impl Sources {
    pub(crate) fn get(&self, sha: &Sha) -> Option<&Bytes> {
        self.texts.get(sha).map(|(_, text)| text)
    }

    pub(crate) fn stays(&self, sha: &Sha) -> bool {
        self.texts.get(sha).is_some_and(|(turn, _)| *turn == 0)
    }

    pub(crate) fn has_room_to_stay(&self, text: &[u8]) -> bool {
        self.bytes[1] + text.len() + PER_TEXT <= MAX_BYTES
    }

    pub(in crate::kv) fn remember(&mut self, text: &[u8], stays: bool) {
        if stays && !self.has_room_to_stay(text) {
            return;
        }
        self.insert(
            if stays {
                0
            } else {
                self.evictable.iter().last().map_or(1, |(turn, _)| turn.saturating_add(1))
            },
            text,
        );
        while (self.evictable.len() > MAX_EVICTABLE || self.bytes[0] > MAX_BYTES)
            && let Some(&(_, oldest)) = self.evictable.first()
        {
            self.remove(&oldest);
        }
    }

    fn insert(&mut self, turn: u64, text: &[u8]) {
        let sha = sha_of(text);
        self.remove(&sha);
        if turn > 0 {
            self.evictable.insert(turn, sha);
        }
        self.bytes[usize::from(turn == 0)] += text.len() + PER_TEXT;
        self.digest = self.digest.wrapping_add(checksum::wide(&sha, turn));
        self.texts.insert(sha, (turn, Bytes::copy_from_slice(text)));
    }

    fn remove(&mut self, sha: &Sha) {
        let Some((turn, text)) = self.texts.remove(sha) else { return };
        self.evictable.remove(&turn);
        self.bytes[usize::from(turn == 0)] -= text.len() + PER_TEXT;
        self.digest = self.digest.wrapping_sub(checksum::wide(sha, turn));
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for (_, (turn, text)) in self.texts.iter() {
            out.put_u64_le(*turn);
            out.put_u32_le(text.len() as u32);
            out.put_slice(text);
        }
        out
    }

    pub(super) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut sources = Self::default();
        while !bytes.is_empty() {
            let (turn, len) = (bytes.try_get_u64_le().ok()?, bytes.try_get_u32_le().ok()?);
            sources.insert(turn, bytes.split_off(..len as usize)?);
        }
        Some(sources)
    }
}
