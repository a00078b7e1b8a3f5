//! Fingerprints, which let `import` and `verify` compare a key on two servers without keeping both values in
//! memory.
//!
//! A fingerprint depends neither on the server's internal encoding nor on how the value was split into pages
//! for reading.

use std::hash::{DefaultHasher, Hash, Hasher};

use quorate::time::Millis;

use crate::cli::store::dump::{Entry, Kind, Value};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Type {
    String,
    Collection(Kind),
    Stream,
    /// A type that Quorate does not support.
    Other,
    /// The key was deleted or replaced while it was read.
    Torn,
}

impl Type {
    const NAMES: [(&str, Self); 6] = [
        ("string", Self::String),
        ("list", Self::Collection(Kind::List)),
        ("set", Self::Collection(Kind::Set)),
        ("zset", Self::Collection(Kind::SortedSet)),
        ("hash", Self::Collection(Kind::Hash)),
        ("stream", Self::Stream),
    ];

    /// Parses the reply to TYPE. Returns `None` if the key does not exist.
    pub(super) fn named(name: &[u8]) -> Option<Self> {
        (name != b"none")
            .then(|| Self::NAMES.iter().find(|it| it.0.as_bytes() == name).map_or(Self::Other, |it| it.1))
    }

    fn name(self) -> &'static str {
        Self::NAMES.iter().find(|it| it.1 == self).map_or("unknown", |it| it.0)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Fingerprint {
    pub(super) kind: Type,
    pub(super) expires_at: Option<Millis>,
    /// The length of the value: bytes of a string, elements of a collection, or entries of a stream.
    len: u64,
    /// The sum of the hashes of the value's elements. `extras` is the same for the expiry times of hash fields,
    /// or for the consumer groups of a stream.
    contents: u64,
    extras: u64,
}

/// The block size in which strings are hashed. Every page of a string except the last must be a multiple of
/// this size, so that the hash does not depend on the paging.
pub(super) const BLOCK: usize = 16 << 10;

pub(super) fn add_hash(sum: &mut u64, of: impl Hash) {
    let mut hasher = DefaultHasher::new();
    of.hash(&mut hasher);
    *sum = sum.wrapping_add(hasher.finish());
}

impl Fingerprint {
    pub(super) fn new(kind: Type) -> Self {
        Self { kind, expires_at: None, len: 0, contents: 0, extras: 0 }
    }

    /// Computes the fingerprint of a complete entry, ignoring hash fields that have expired at `now`.
    pub(super) fn of(entry: Entry<'_>, now: Millis) -> Self {
        let mut it = Self::new(match entry.value {
            Value::String(_) => Type::String,
            Value::Collection(all) => Type::Collection(all.kind),
            Value::Stream(_) => Type::Stream,
            Value::Library(_) | Value::Other(_) => Type::Other,
        });
        it.add(entry.value, true, now);
        Self { expires_at: entry.expires_at, ..it }
    }

    /// Adds one page of the value to the fingerprint. For a stream, the last page must carry the stream's last
    /// id and all consumer groups.
    pub(super) fn add(&mut self, page: Value<'_>, is_last: bool, now: Millis) {
        match page {
            Value::String(bytes) => {
                let registers = (self.len == 0 && bytes.len() < BLOCK).then(|| registers(bytes)).flatten();
                for block in registers.as_deref().unwrap_or(bytes).chunks(BLOCK) {
                    add_hash(&mut self.contents, (self.len, block));
                    self.len += block.len() as u64;
                }
            }
            Value::Collection(all) => {
                for it in all.alive(now) {
                    // Adding 0.0 turns a score of -0 into 0, as some encodings do.
                    let rank = if all.kind == Kind::List { self.len } else { (it.score + 0.0).to_bits() };
                    add_hash(&mut self.contents, (rank, it.name, it.value));
                    it.expires_at.inspect(|at| add_hash(&mut self.extras, (it.name, at)));
                    self.len += 1;
                }
            }
            Value::Stream(all) => {
                all.entries().for_each(|(id, argv)| add_hash(&mut self.contents, (id.ms, id.seq, argv)));
                self.len += all.len() as u64;
                for (group, consumer) in
                    all.groups.iter().flat_map(|it| it.consumers.iter().map(move |one| (it, one)))
                {
                    for (id, _, deliveries) in &consumer.pending {
                        add_hash(&mut self.extras, (&group.name, &consumer.name, id.ms, id.seq, deliveries));
                    }
                }
                if is_last {
                    all.groups
                        .iter()
                        .for_each(|it| add_hash(&mut self.extras, (&it.name, it.last.ms, it.last.seq)));
                    add_hash(&mut self.extras, (all.last.ms, all.last.seq));
                }
            }
            Value::Library(_) | Value::Other(_) => {}
        }
    }

    /// Returns whether this is a collection without elements, which means that it was emptied while being read.
    pub(super) fn is_emptied(&self) -> bool {
        matches!(self.kind, Type::Collection(_)) && self.len == 0
    }
}

/// Describes how the key in the cluster differs from the key in the source, or returns `None` if they match.
/// Expiry times may differ by up to `slack` milliseconds.
pub(super) fn difference(
    source: Option<Fingerprint>,
    cluster: Option<Fingerprint>,
    slack: Millis,
) -> Option<String> {
    let (theirs, ours) = match (source, cluster) {
        (None, None) => return None,
        (Some(_), None) => return Some("is missing in the cluster".into()),
        (None, Some(_)) => return Some("is surplus: only the cluster has it".into()),
        (Some(theirs), Some(ours)) => (theirs, ours),
    };
    let other = |what, show: &dyn Fn(Fingerprint) -> String| {
        format!("has {what}: {} in the source, {} in the cluster", show(theirs), show(ours))
    };
    let [their_end, our_end] = [theirs, ours].map(|it| it.expires_at.unwrap_or(Millis::MAX));
    Some(match theirs.kind {
        kind if kind != ours.kind || kind == Type::Torn => other("another type", &|it| it.kind.name().into()),
        _ if theirs.len != ours.len => other("contents of another length", &|it| it.len.to_string()),
        _ if theirs.contents != ours.contents => "has other contents".into(),
        Type::Stream if theirs.extras != ours.extras => {
            "has other pending entries, groups or last ids".into()
        }
        _ if theirs.extras != ours.extras => "has other expiry times of fields".into(),
        _ if their_end.abs_diff(our_end) > slack => {
            other("another expiry time", &|it| it.expires_at.map_or("none".into(), |at| at.to_string()))
        }
        _ => return None,
    })
}

/// Decodes the registers of a HyperLogLog, or returns `None` if `string` is not a HyperLogLog.
///
/// The raw bytes cannot be compared, because they also depend on the cached count and on when a server switched
/// to the dense encoding.
fn registers(string: &[u8]) -> Option<Vec<u8>> {
    const COUNT: usize = 16_384;
    let ([b'H', b'Y', b'L', b'L', is_sparse @ (0 | 1), ..], mut rest) = string.split_first_chunk::<16>()?
    else {
        return None;
    };
    let mut all = Vec::new();
    while !rest.is_empty() && all.len() <= COUNT {
        let mut next = || rest.split_off_first().map(|byte| usize::from(*byte));
        let (value, run) = match next()? {
            low if *is_sparse == 0 => {
                let bits = low | next()? << 8 | next()? << 16;
                all.extend([0, 6, 12, 18].map(|shift| (bits >> shift & 63) as u8));
                continue;
            }
            code @ 128.. => ((code >> 2 & 31) + 1, code & 3),
            code @ 64.. => (0, (code & 63) << 8 | next()?),
            code => (0, code),
        };
        all.resize(all.len() + run + 1, value as u8);
    }
    (all.len() == COUNT).then_some(all)
}
