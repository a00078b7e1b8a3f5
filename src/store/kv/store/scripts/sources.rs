//! The script cache: the source texts of scripts, by their SHA-1.
//!
//! The cache is replicated state. A client that has sent EVAL once keeps sending EVALSHA for as long as its
//! connection lasts, and a connection to a follower survives a failover.
//!
//! Each script is in one of three cache tiers, called [shelves](Shelf), and is evicted only by newer scripts of
//! the same tier. A program that keeps generating new scripts therefore cannot evict the scripts that another
//! program has loaded earlier, or keeps using.
//!
//! A text of `EVAL` moves to the tier [`Shelf::Used`] if it is used again after 250 other texts have arrived.
//! A text stays there if `EVAL`, `EVALSHA` or `SCRIPT LOAD` uses it at least once for every 7 MiB of other
//! texts. `EVALSHA_RO` does not count as a use, because reads are not in the log.
//!
//! For a text in that tier, `SCRIPT EXISTS` answers 0 as soon as the text is halfway to being evicted. Client
//! libraries ask that before a pipeline or a transaction. The early 0 makes them load the text again, so that
//! they do not meet `NOSCRIPT` in the middle.
//!
//! The *turn* of a script is a sequence number that gives its position in the eviction order of its tier. In a
//! snapshot, the turn also encodes the tier, or marks a function library:
//!
//! ```text
//! snapshot = (turn u64 · length u32 · text)*        (little-endian)
//! ```

use alloc::vec::Vec;

use bytes::{Buf, BufMut, Bytes};
use sha1::{Digest, Sha1};

use super::libraries::{Libraries, Library};
use crate::internal::checksum;
use crate::internal::cow_map::CowMap;

/// The SHA-1 of a script.
pub(crate) type Sha = [u8; 20];

/// The maximum number of scripts that are cached because of EVAL. Beyond it, the oldest script is evicted. This
/// constant and the next two are part of cluster version 5, and cannot change.
const MAX_SENT: usize = 500;

/// The maximum total size of the scripts in each cache tier (`Shelf`), in bytes.
const MAX_BYTES: usize = 16 << 20;

/// The overhead in bytes that is counted for each cached script, in addition to its length.
const PER_TEXT: usize = 128;

const SHELVES: usize = 3;
pub(in crate::kv::store) const MAX_ENCODED: usize = SHELVES * MAX_BYTES + Libraries::MAX_BYTES;
/// The value that a snapshot has in place of a script's sequence number (turn), to mark the following bytes as
/// an encoded [`Library`].
const LIBRARY: u64 = FIRST_USED - 1;

/// The first sequence number (turn) of the tier [`Shelf::Used`]. From here on, the numbers advance by the size
/// of each script in bytes. Lower numbers advance by 1 for each script.
const FIRST_USED: u64 = 1 << 63;

pub(crate) fn sha_of(text: &[u8]) -> Sha {
    Sha1::digest(text).into()
}

/// A tier of the script cache, which determines how long a script is kept. The discriminants are written to the
/// log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shelf {
    /// Scripts that were sent with EVAL. Only the newest of them are kept.
    Sent = 0,
    /// Scripts from SCRIPT LOAD, for as long as this tier has free space. They are kept until SCRIPT FLUSH.
    Pinned = 1,
    /// Scripts that are kept while they are in use: those from SCRIPT LOAD once `Pinned` is full, and those
    /// from EVAL that are used again when they are close to eviction. This tier exists from feature level 1 on.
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
    /// Maps each SHA-1 to the script's sequence number in the eviction order (its turn), and to its source
    /// text.
    texts: CowMap<Sha, (u64, Bytes)>,
    /// The scripts of each tier in eviction order, keyed by their sequence numbers. Pinned scripts are never
    /// evicted, and are not listed.
    turns: [CowMap<u64, Sha>; SHELVES],
    /// The total size of the scripts in each tier, in bytes, including the overhead `PER_TEXT`.
    bytes: [usize; SHELVES],
    digest: u128,
    pub(crate) libraries: Libraries,
}

impl Sources {
    pub(crate) fn digest(&self) -> u128 {
        self.digest.wrapping_add(self.libraries.digest)
    }

    /// Returns the numbers of cached scripts, of libraries and of functions.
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

    /// Returns the cache tier of the script `sha`, and whether the script is at least halfway to being evicted.
    /// Returns `None` if the script is not cached.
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

    /// Iterates over all cached scripts in the order of their SHA-1, each with its cache tier and its source
    /// text.
    pub(crate) fn scripts(&self) -> impl Iterator<Item = (&Sha, Shelf, &Bytes)> {
        self.texts.iter().map(|(sha, (turn, text))| (sha, Shelf::of(*turn), text))
    }

    /// Caches a script that a slot migration has brought from another group, in the tier with the number
    /// `shelf`. Does nothing if that would evict one of this group's own scripts.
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
