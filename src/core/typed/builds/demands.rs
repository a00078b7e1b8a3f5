//! Lists what a build must know to read a command: each variant, each field, and the kind of value in each place.
//!
//! For example, `Pay { cents: 70_000, memo: None }` demands the variant `Pay`, a number of 17 to 31 bits in its field
//! `cents`, and a null in its field `memo`. A place is named by the nearest struct or variant. So a program has about as
//! many demands as its types have fields, however its commands combine and nest them.
//!
//! An unused field is one demand, whatever its value has. A build that does not know the field meets that demand, but no other
//! in that place.

use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::walk::{Container, Content, Field, Leaf, RustType, Sink, walk};
use super::{mix, width};
use crate::replica::{Demands, FieldUse, Names};
use crate::typed::cbor;
use crate::typed::fields::{BYTES, Hashes, Head, TEXT, have_same_content, head};
use crate::typed::unused::{Defaults, marks};

/// The number of nested collections that have places of their own. A `serde_json::Value` would have ever more.
const NESTING: u8 = 4;

/// The kind of value of an unused field.
const UNUSED: u64 = 10;

/// Returns the demands of `command`, which was decoded from `bytes`.
pub(super) fn of<C: Serialize + DeserializeOwned>(command: &C, bytes: &[u8]) -> Result<Demands, String> {
    Defaults::with(command, |defaults| list(command, bytes, defaults))
}

fn list<C: Serialize>(command: &C, bytes: &[u8], defaults: &Defaults) -> Result<Demands, String> {
    let (open, all, mut again) = (Vec::new(), BTreeSet::new(), Vec::with_capacity(bytes.len()));
    let mut list = List { defaults, open, all, names: Some(Names::default()) };
    walk(command, &mut list)
        .and_then(|()| cbor::write(command, Some(defaults), &mut again))
        .map_err(|problem| problem.to_string())?;
    let dialect = if again == bytes || have_same_content(bytes, &again) { 0 } else { dialect(bytes, &again) };
    let all = list.all.into_iter().map(|it| it ^ dialect).collect();
    // Another build may have spelled the names otherwise.
    let names = list.names.filter(|it| dialect == 0 || it.is_empty());
    Ok(Demands { all, names, sample_len: bytes.len() })
}

/// Hashes how another build's encoding of a command differs from this build's, apart from its order.
///
/// The voters answer for the bytes that they get. If an old build has left out a new field or its mark, or has used an `alias`,
/// their answer must not count for this build's encoding of the same value.
fn dialect(theirs: &[u8], ours: &[u8]) -> u64 {
    // Texts are compared by their hashes, and other items only by their kinds.
    let [theirs, ours] = [theirs, ours].map(|bytes| {
        let (mut at, mut kinds) = (0, [0_usize; 8]);
        let texts = Hashes::of(|add| {
            while let Some(Head { major, argument, end }) = head(bytes, at) {
                let is_marked = marks::marked_name(&bytes[at..]).is_some();
                let len = argument.filter(|_| matches!(major, BYTES | TEXT)).unwrap_or(0);
                at = end.saturating_add(usize::try_from(len).unwrap_or(usize::MAX));
                match bytes.get(end..at).filter(|_| major == TEXT) {
                    Some(text) => add(xxh3_64_with_seed(text, is_marked.into())),
                    None => kinds[usize::from(major)] += 1,
                }
            }
        });
        (texts, kinds)
    });
    let surplus = |(texts, kinds): &(Hashes, [usize; 8]), other: &(Hashes, [usize; 8])| {
        let texts = texts.distinct().filter(|&(hash, count)| count > other.0.count(hash)).map(|it| it.0);
        texts
            .chain((0..8).filter(|&major| kinds[major] > other.1[major]).map(|major| major as u64))
            .fold(0, mix)
    };
    match [surplus(&theirs, &ours), surplus(&ours, &theirs)] {
        [0, 0] => 0,
        [more, fewer] => mix(more, fewer),
    }
}

/// A container whose end has not come yet.
struct Open {
    container: Container,
    place: u64,
    nesting: u8,
    count: u64,
    /// A hash of the name of the next value.
    field: Option<u64>,
    /// Whether the container lies within an unused field, and whether its current field is unused.
    is_unused: bool,
    is_field_unused: bool,
}

struct List<'a> {
    defaults: &'a Defaults,
    open: Vec<Open>,
    all: BTreeSet<u64>,
    /// The names that stand in the place of values, or `None` if a skeleton cannot show one of them.
    names: Option<Names>,
}

impl List<'_> {
    fn is_within_unused_field(&self) -> bool {
        self.open.last().is_some_and(|it| it.is_unused || it.is_field_unused)
    }

    fn add_name(&mut self, name: &str) {
        self.names.take_if(|it| !it.add(name.as_bytes()));
    }

    /// Adds the demand for a value of this `kind` in the next place, and returns that demand.
    fn add(&mut self, kind: u64) -> u64 {
        let place = self.open.last_mut().map_or(0, |open| {
            open.count += 1;
            let position = match open.container {
                Container::Sequence => 0,
                Container::Map => open.count % 2,
                Container::Some | Container::Variant(..) | Container::Struct(_) | Container::Tuple => {
                    open.count
                }
            };
            mix(open.place, open.field.take().unwrap_or(position))
        });
        let demand = mix(place, kind);
        if !self.is_within_unused_field() {
            self.all.insert(demand);
        }
        demand
    }
}

impl Sink for List<'_> {
    fn leaf(&mut self, leaf: Leaf<'_>, of: RustType) {
        // Serde passes a tag and the name of a flattened field as a `str`. A user's type of one byte is an enum that
        // writes itself as a text or a number.
        let is_name = of.name == "str" || (of.size == 1 && !matches!(of.name, "u8" | "i8"));
        let (kind, name) = match leaf {
            Leaf::Null => (1, None),
            Leaf::Bool(_) => (2, None),
            Leaf::Float(_) => (3, None),
            Leaf::Bytes(_) => (4, None),
            Leaf::Text(text) => (5, is_name.then(|| xxh3_64(text.as_bytes()))),
            Leaf::Integer(is_negative, magnitude) => {
                let width = u64::try_from(magnitude).map_or(8, width);
                (mix(is_negative.into(), width), is_name.then_some(magnitude as u64))
            }
        };
        self.add(name.map_or(kind, |name| mix(kind, name)));
        match leaf {
            Leaf::Text(text) if is_name => self.add_name(text),
            _ if name.is_some() => self.names = None,
            _ => {}
        }
        match (name, self.open.last_mut()) {
            (Some(_), Some(open)) if open.container == Container::Map && open.count % 2 == 1 => {
                open.field = name
            }
            // The fields after a tag belong to its variant.
            (Some(tag), Some(open)) if of.name == "str" => open.place = mix(open.place, tag),
            _ => {}
        }
    }

    fn open(&mut self, container: Container, _: Content, of: RustType) {
        let named = |name: &str| xxh3_64_with_seed(name.as_bytes(), xxh3_64(of.name.as_bytes()));
        let kind = match container {
            Container::Some => 6,
            Container::Tuple => 7,
            Container::Sequence => 8,
            Container::Map => 9,
            Container::Variant(_, name) | Container::Struct(name) => named(name),
        };
        let demand = self.add(kind);
        // With `tag` and `content`, an enum is a struct of its own name, whose first field is the variant.
        if let (Container::Variant(name, _), Some(outer)) = (container, self.open.last_mut())
            && outer.container == Container::Struct(name)
        {
            outer.place = demand;
        }
        let (place, nesting) = match (container, self.open.last()) {
            (Container::Variant(..) | Container::Struct(_), _) | (_, None) => (kind, 0),
            (_, Some(outer)) if outer.nesting < NESTING => (demand, outer.nesting + 1),
            (_, Some(outer)) => (outer.place, NESTING),
        };
        let is_unused = self.is_within_unused_field();
        self.open.push(Open {
            container,
            place,
            nesting,
            count: 0,
            field: None,
            is_unused,
            is_field_unused: false,
        });
    }

    fn field(&mut self, field: &Field<'_>) {
        let Some(open) = self.open.last_mut() else { return };
        open.field = field.name.map(|_| field.name_hash);
        open.is_field_unused = self.defaults.usage(field.member, field.hash) == FieldUse::Unused;
        if open.is_field_unused && !open.is_unused {
            self.all.insert(mix(mix(open.place, field.name_hash), UNUSED));
        }
    }

    /// Another build may require the field.
    fn skipped_field(&mut self, name: &'static str) {
        if let Some(open) = self.open.last_mut() {
            open.field = Some(xxh3_64(name.as_bytes()));
            open.is_field_unused = false;
        }
        self.add(0);
    }

    fn close(&mut self) {
        // CBOR writes a variant without content as a text.
        if let Some(Open { container: Container::Variant(_, name), count: 0, .. }) = self.open.pop() {
            self.add_name(name);
        }
    }
}
