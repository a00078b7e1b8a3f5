//! Holds a list, set, sorted set or hash of a dump in memory.
//!
//! A collection may be too large for one command, so it is rebuilt in chunks of bounded size. Each chunk
//! becomes an RPUSH, SADD, ZADD or HSET, followed by HPEXPIREAT for hash fields that expire.

use alloc::format;
use alloc::string::ToString;
use alloc::vec;
use alloc::vec::Vec;

use alloc::borrow::Cow;
use core::iter;

use crate::kv::MAX_VALUE;
use crate::time::Millis;

/// The maximum number of elements in one chunk. `CHUNK_BYTES` limits the size of a chunk, unless the chunk has
/// only one element.
const CHUNK_ELEMENTS: usize = 4096;
pub(super) const CHUNK_BYTES: usize = 512 << 10;

/// The maximum combined size of a hash field and its value below feature level 2, in bytes.
const MAX_ELEMENT: usize = 15 << 20;

/// The latest expiry time that HPEXPIREAT accepts, in Unix milliseconds.
const LAST_DEADLINE: Millis = (1 << 46) - 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    List,
    Set,
    SortedSet,
    Hash,
}

impl Kind {
    pub const fn plural(self) -> &'static str {
        match self {
            Self::List => "lists",
            Self::Set => "sets",
            Self::SortedSet => "sorted sets",
            Self::Hash => "hashes",
        }
    }
}

/// A list element, a member of a set or sorted set, or a hash field. Struct fields that do not apply to the
/// collection's type keep their default values.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Element<'a> {
    pub name: &'a [u8],
    pub value: &'a [u8],
    pub score: f64,
    pub expires_at: Option<Millis>,
}

impl<'a> Element<'a> {
    pub fn named(name: &'a [u8]) -> Self {
        Self { name, ..Self::default() }
    }
}

/// The elements of a collection, in the order of the dump. All names and values share one buffer, so each
/// element has an overhead of only 16 bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Collection {
    pub kind: Kind,
    bytes: Vec<u8>,
    /// The header of each element: the name length, the value length, and either the bits of the score (sorted
    /// set) or the expiry time (hash). An expiry time of 0 means that the field does not expire.
    heads: Vec<(u32, u32, u64)>,
    /// The reason why the collection cannot be imported, if any, as a plural noun phrase for an error message.
    pub flaw: Option<&'static str>,
    /// Whether an element exceeds the size limits of feature level 1.
    pub(super) has_long: bool,
}

impl Collection {
    pub const fn new(kind: Kind) -> Self {
        Self { kind, bytes: Vec::new(), heads: Vec::new(), flaw: None, has_long: false }
    }

    pub fn push(&mut self, Element { name, value, score, expires_at }: Element<'_>) {
        self.has_long |= name.len().max(value.len()) > MAX_VALUE || name.len() + value.len() > MAX_ELEMENT;
        if name.len().max(value.len()) > crate::kv::MAX_BULK_LEN {
            self.flaw = Some("collections with an element longer than 512 MiB");
        } else if expires_at > Some(LAST_DEADLINE) {
            self.flaw = Some("hashes with a field that expires after the year 4199");
        }
        if let (Ok(name_len), Ok(value_len)) = (name.len().try_into(), value.len().try_into()) {
            self.bytes.extend_from_slice(name);
            self.bytes.extend_from_slice(value);
            self.heads.push((name_len, value_len, expires_at.map_or(score.to_bits(), |at| at.max(1))));
        }
    }

    pub const fn len(&self) -> usize {
        self.heads.len()
    }

    pub const fn is_empty(&self) -> bool {
        self.heads.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = Element<'_>> {
        let mut rest = &self.bytes[..];
        self.heads.iter().map(move |&(name_len, value_len, number)| {
            let mut take = |len| rest.split_off(..len as usize).unwrap_or_default();
            let element = Element { name: take(name_len), value: take(value_len), ..Element::default() };
            match self.kind {
                Kind::List | Kind::Set => element,
                Kind::SortedSet => Element { score: f64::from_bits(number), ..element },
                Kind::Hash => Element { expires_at: Some(number).filter(|at| *at != 0), ..element },
            }
        })
    }

    /// Returns the elements that have not expired at `now`.
    pub fn alive(&self, now: Millis) -> impl Iterator<Item = Element<'_>> {
        self.iter().filter(move |element| element.expires_at.is_none_or(|at| at > now))
    }

    /// Returns a lower bound on the bytes that the unexpired elements count toward `maxmemory`. Scores, indexes
    /// and tree nodes are not included.
    pub fn counted(&self, now: Millis) -> u64 {
        self.alive(now).map(|element| (1 + element.name.len() + element.value.len()) as u64).sum()
    }

    /// Splits the elements that have not expired at `now` into chunks, each small enough for one transaction.
    pub fn chunks(&self, now: Millis) -> impl Iterator<Item = Piece<'_>> {
        let mut rest = self.alive(now).peekable();
        iter::from_fn(move || {
            let size = |element: &Element<'_>| element.name.len() + element.value.len();
            let first = rest.next()?;
            let mut bytes = size(&first);
            let more = iter::from_fn(|| {
                rest.next_if(|next| {
                    bytes += size(next);
                    bytes <= CHUNK_BYTES
                })
            });
            Some(Piece::Elements(self.kind, iter::once(first).chain(more).take(CHUNK_ELEMENTS).collect()))
        })
    }
}

/// A command without its key: the words before the key, such as "XGROUP CREATE", and the arguments after the
/// key.
pub(super) type Command<'a> = (&'static str, Vec<Cow<'a, [u8]>>);

pub enum Piece<'a> {
    /// Consecutive elements of a collection.
    Elements(Kind, Vec<Element<'a>>),
    /// Consecutive commands from the sequence that rebuilds a stream.
    Commands(Vec<Command<'a>>),
}

impl Piece<'_> {
    /// Calls `run` for each command that is needed to add this chunk to `key`.
    pub fn commands(&self, key: &[u8], run: &mut dyn FnMut(&[&[u8]])) {
        let (kind, elements) = match self {
            Self::Elements(kind, elements) => (*kind, elements),
            Self::Commands(all) => {
                return all.iter().for_each(|(name, rest)| {
                    let front = name.split(' ').map(str::as_bytes).chain([key]);
                    run(&front.chain(rest.iter().map(|word| &**word)).collect::<Vec<_>>());
                });
            }
        };
        let scores: Vec<_>;
        let all = elements.iter();
        let mut argv = vec![&[][..], key];
        argv[0] = match kind {
            Kind::List | Kind::Set => {
                argv.extend(all.map(|it| it.name));
                if kind == Kind::List { b"RPUSH" } else { b"SADD" }
            }
            Kind::SortedSet => {
                scores = all.clone().map(|it| format!("{:?}", it.score)).collect();
                argv.extend(all.zip(&scores).flat_map(|(it, score)| [score.as_bytes(), it.name]));
                b"ZADD"
            }
            Kind::Hash => {
                argv.extend(all.flat_map(|it| [it.name, it.value]));
                b"HSET"
            }
        };
        run(&argv);
        for alike in elements.chunk_by(|a, b| a.expires_at == b.expires_at) {
            if let Some(at) = alike[0].expires_at {
                let (at, count) = (at.to_string(), alike.len().to_string());
                let mut argv = vec![b"HPEXPIREAT", key, at.as_bytes(), b"FIELDS", count.as_bytes()];
                argv.extend(alike.iter().map(|it| it.name));
                run(&argv);
            }
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn chunks_respect_size_limits_and_preserve_element_order() {
        let (mut list, long) = (Collection::new(Kind::List), vec![0; CHUNK_BYTES]);
        (0..=CHUNK_ELEMENTS).for_each(|n| list.push(Element::named(&n.to_le_bytes())));
        [&long[..], b"a", b"b"].into_iter().for_each(|name| list.push(Element::named(name)));
        let elements = |chunk| if let Piece::Elements(_, all) = chunk { all } else { Vec::new() };
        let lens: Vec<_> = list.chunks(0).map(|chunk| elements(chunk).len()).collect();
        assert_eq!(lens, [CHUNK_ELEMENTS, 1, 1, 2]);
        assert!(list.chunks(0).flat_map(elements).eq(list.iter()));
    }

    #[test]
    fn hash_chunks_set_field_expiry_times_and_omit_expired_fields() {
        let mut hash = Collection::new(Kind::Hash);
        for (name, expires_at) in [(b"a", Some(9)), (b"b", Some(5)), (b"c", Some(9)), (b"d", None)] {
            hash.push(Element { value: b"v", expires_at, ..Element::named(name) });
        }
        let mut lines = Vec::new();
        let mut note = |argv: &[&[u8]]| lines.push(String::from_utf8(argv.join(&b' ')).unwrap());
        hash.chunks(5).for_each(|chunk| chunk.commands(b"k", &mut note));
        assert_eq!(lines, ["HSET k a v c v d v", "HPEXPIREAT k 9 FIELDS 2 a c"]);
        assert_eq!(hash.flaw, None);
        hash.push(Element { expires_at: Some(LAST_DEADLINE + 1), ..Element::default() });
        assert!(hash.flaw.is_some());
    }
}
