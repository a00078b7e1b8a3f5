//! The name of a cluster, in the form in which an identity file keeps it.

use core::fmt;

use xxhash_rust::xxh3::xxh3_64;

/// The number of a name's bytes that fit into an identity block.
const KEPT: usize = 40;

/// A hash of a cluster's name, which identifies it, and the beginning of the name, which is for messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct StoredName {
    /// Never 0, which is what releases before 0.2 have left in this place.
    pub(super) hash: u64,
    /// Padded with zeros.
    pub(super) start: [u8; KEPT],
}

impl StoredName {
    /// Returns the stored form of `name`.
    pub fn of(name: &str) -> Self {
        let (mut start, len) = ([0; KEPT], name.len().min(KEPT));
        start[..len].copy_from_slice(&name.as_bytes()[..len]);
        Self { hash: xxh3_64(name.as_bytes()).max(1), start }
    }

    /// Returns the name that the fields of a block hold, if they hold any.
    pub(super) fn read(hash: u64, start: [u8; KEPT]) -> Option<Self> {
        (hash != 0).then_some(Self { hash, start })
    }
}

/// Shows the name in quotes. A name that is too long to be kept ends with an ellipsis.
impl fmt::Debug for StoredName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = self.start.utf8_chunks().next().map_or("", |it| it.valid()).trim_end_matches('\0');
        let rest = if Self::of(text) == *self { "" } else { "…" };
        write!(f, "\"{}{rest}\"", text.escape_debug())
    }
}

#[test]
fn long_name_is_told_apart_by_its_hash_and_shown_by_its_beginning() {
    let [one, other] = ["1", "2"].map(|end| StoredName::of(&format!("x{}{end}", "é".repeat(30))));
    assert_ne!(one, other);
    assert_eq!(format!("{one:?}"), format!("\"x{}…\"", "é".repeat(19)));
    assert_eq!(format!("{:?}", StoredName::of("shop")), "\"shop\"");
}
