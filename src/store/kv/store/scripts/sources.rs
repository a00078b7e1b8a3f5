//! The texts of scripts, by their SHA-1. They are part of the state: a client that has sent EVAL once sends
//! EVALSHA for as long as its socket lives, and a socket to a follower outlives the leader.
//!
//! A text lies on one of three [shelves](Shelf), and is evicted only by newer texts of the same one. So a program
//! that makes up ever new texts takes nothing from one that has loaded its scripts before, or keeps using them.
//!
//! ```text
//! snapshot = (turn u64 · length u32 · text)*        (little-endian; the turn also names the shelf, or marks a library)
//! ```

use alloc::vec::Vec;

use bytes::{Buf, BufMut, Bytes};
use sha1::{Digest, Sha1};

use super::libraries::{Libraries, Library};
use crate::checksum;
use crate::cow_map::CowMap;

/// The SHA-1 of a script.
pub(crate) type Sha = [u8; 20];

/// The most texts of EVAL; the oldest are evicted. Frozen with cluster version 5, like the next two.
const MAX_SENT: usize = 500;

/// The most bytes of each shelf.
const MAX_BYTES: usize = 16 << 20;

/// What a text counts besides its length.
const PER_TEXT: usize = 128;

const SHELVES: usize = 3;
pub(in crate::kv::store) const MAX_ENCODED: usize = SHELVES * MAX_BYTES + Libraries::MAX_BYTES;
/// In place of a turn, before an encoded [`Library`].
const LIBRARY: u64 = FIRST_USED - 1;

/// Turns from here on are those of [`Shelf::Used`]. They count bytes, and the lower ones count texts.
const FIRST_USED: u64 = 1 << 63;

pub(crate) fn sha_of(text: &[u8]) -> Sha {
    Sha1::digest(text).into()
}

/// How long a text is kept. The number stands in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shelf {
    /// Among the newest texts of EVAL.
    Sent = 0,
    /// Until SCRIPT FLUSH: the first texts of SCRIPT LOAD.
    Pinned = 1,
    /// While it is in use: the later texts of SCRIPT LOAD, and those of EVAL that have proved useful. From
    /// level 1 on.
    Used = 2,
}

impl Shelf {
    fn of(turn: u64) -> Self {
        match turn {
            0 => Self::Pinned,
            1..FIRST_USED => Self::Sent,
            FIRST_USED.. => Self::Used,
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Sources {
    /// Each text with its turn.
    texts: CowMap<Sha, (u64, Bytes)>,
    /// The texts of each shelf by their turns, but for the pinned ones.
    turns: [CowMap<u64, Sha>; SHELVES],
    /// The counted size of each shelf.
    bytes: [usize; SHELVES],
    digest: u128,
    pub(crate) libraries: Libraries,
}

impl Sources {
    pub(crate) fn digest(&self) -> u128 {
        self.digest.wrapping_add(self.libraries.digest)
    }

    /// The numbers of scripts, libraries and functions.
    pub(in crate::kv) fn counts(&self) -> [usize; 3] {
        let [libraries, functions] = self.libraries.counts();
        [self.texts.len(), libraries, functions]
    }

    pub(in crate::kv) fn forget_scripts(&mut self) {
        *self = Self { libraries: self.libraries.clone(), ..Self::default() };
    }

    pub(crate) fn get(&self, sha: &Sha) -> Option<&Bytes> {
        self.texts.get(sha).map(|(_, text)| text)
    }

    /// The shelf of a text, and whether it is halfway to its eviction.
    pub(crate) fn place(&self, sha: &Sha) -> Option<(Shelf, bool)> {
        let turn = self.texts.get(sha)?.0;
        let shelf = Shelf::of(turn);
        let age = self.last_turn(shelf).map_or(0, |last| last.saturating_sub(turn));
        Some((shelf, age >= if shelf == Shelf::Used { MAX_BYTES } else { MAX_SENT } as u64 / 2))
    }

    fn last_turn(&self, shelf: Shelf) -> Option<u64> {
        self.turns[shelf as usize].last().map(|(turn, _)| *turn)
    }

    pub(crate) fn has_room_to_pin(&self, text: &[u8]) -> bool {
        self.bytes[Shelf::Pinned as usize] + text.len() + PER_TEXT <= MAX_BYTES
    }

    pub(in crate::kv) fn remember(&mut self, text: &[u8], shelf: Shelf) {
        let last = self.last_turn(shelf);
        let (turn, most) = match shelf {
            Shelf::Pinned if !self.has_room_to_pin(text) => return,
            Shelf::Pinned => (0, usize::MAX),
            Shelf::Sent => (last.unwrap_or(0) + 1, MAX_SENT),
            Shelf::Used => {
                (last.unwrap_or(FIRST_USED).saturating_add((text.len() + PER_TEXT) as u64), usize::MAX)
            }
        };
        self.insert(turn, text);
        while let turns = &self.turns[shelf as usize]
            && (turns.len() > most || self.bytes[shelf as usize] > MAX_BYTES)
            && let Some(&(turn, oldest)) = turns.first()
        {
            self.turns[shelf as usize].remove(&turn);
            self.remove(&oldest);
        }
    }

    /// All scripts with their shelves, in the order of their hashes.
    pub(crate) fn scripts(&self) -> impl Iterator<Item = (&Sha, Shelf, &Bytes)> {
        self.texts.iter().map(|(sha, (turn, text))| (sha, Shelf::of(*turn), text))
    }

    /// Takes a text from the shelf with this number of another group, unless that would evict a text of this one.
    pub(crate) fn adopt(&mut self, text: &[u8], shelf: u8) {
        let has_room = |shelf: &Shelf| {
            self.bytes[*shelf as usize] + text.len() + PER_TEXT <= MAX_BYTES
                && (*shelf != Shelf::Sent || self.turns[Shelf::Sent as usize].len() < MAX_SENT)
        };
        let known = self.place(&sha_of(text)).map(|(shelf, _)| shelf);
        let shelf =
            [Shelf::Sent, Shelf::Pinned, Shelf::Used].get(usize::from(shelf)).copied().filter(has_room);
        if let Some(shelf) = shelf.filter(|it| known.is_none_or(|known| known == Shelf::Sent && *it != known))
        {
            self.remember(text, shelf);
        }
    }

    fn insert(&mut self, turn: u64, text: &[u8]) {
        let (sha, shelf) = (sha_of(text), Shelf::of(turn));
        self.remove(&sha);
        if shelf != Shelf::Pinned {
            self.turns[shelf as usize].insert(turn, sha);
        }
        self.bytes[shelf as usize] += text.len() + PER_TEXT;
        self.digest = self.digest.wrapping_add(checksum::wide(&sha, turn));
        self.texts.insert(sha, (turn, Bytes::copy_from_slice(text)));
    }

    fn remove(&mut self, sha: &Sha) {
        let Some((turn, text)) = self.texts.remove(sha) else { return };
        let shelf = Shelf::of(turn) as usize;
        self.turns[shelf].remove(&turn);
        self.bytes[shelf] -= text.len() + PER_TEXT;
        self.digest = self.digest.wrapping_sub(checksum::wide(sha, turn));
    }

    pub(in crate::kv::store) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let libraries = self.libraries.iter().map(|library| (&LIBRARY, &library.encoded));
        for (turn, text) in self.texts.iter().map(|(_, (turn, text))| (turn, text)).chain(libraries) {
            out.put_u64_le(*turn);
            out.put_u32_le(text.len() as u32);
            out.put_slice(text);
        }
        out
    }

    pub(in crate::kv::store) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut sources = Self::default();
        while !bytes.is_empty() {
            let (turn, len) = (bytes.try_get_u64_le().ok()?, bytes.try_get_u32_le().ok()?);
            match bytes.split_off(..len as usize)? {
                library if turn == LIBRARY => sources.libraries.insert(Library::decode(library)?)?,
                text => sources.insert(turn, text),
            }
        }
        Some(sources)
    }
}
