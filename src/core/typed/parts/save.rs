//! Writes the snapshot of a model one batch at a time, and checks each batch as a part.
//!
//! Serde cannot pause a serialization. To go on with a clone, the writer serializes it again and passes over the elements
//! that it has written. A round's batches wait in memory, so each round adds about an eighth of the whole snapshot. An
//! element is then passed over about four times, which costs less than encoding it once.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem;

use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_128};

use super::estimate::{Survey, costly_clone};
use super::skeleton::Skeleton;
use super::split::{Collection, Item, Sink, split};
use super::{LONG, Name, types};
use crate::replica::{Fingerprint, StateError, View};
use crate::typed::problem::Problem;
use crate::typed::quick::append_head;
use crate::typed::shape::{self, Shape};
use crate::typed::skipped::Search;
use crate::typed::snapshot::{self, Rules};
use crate::typed::unused::{Defaults, marks};
use crate::typed::watch::Parsed;
use crate::typed::{SNAPSHOT_FORMAT, builds, cbor, fields};

const MERGED: &str = "two keys would come back as one; check what their `Deserialize` changes or skips";

/// Produces the same bytes as a [`snapshot::Writer`] of the format's number and the model.
pub(in crate::typed) struct Writer<M> {
    stage: Stage<M>,
    search: Search,
}

enum Stage<M> {
    /// The first `read` chooses among the other two.
    Cloned(Option<M>),
    InParts(Box<InParts<M>>),
    Whole(snapshot::Writer<(u32, M)>),
}

impl<M: Clone + Serialize + DeserializeOwned> Writer<M> {
    /// Takes the smaller copy of `model`: its clone or its encoding. `has_hook` says whether it rebuilds its skipped fields.
    pub(in crate::typed) fn new(model: &M, has_hook: bool) -> Self {
        let encoded =
            costly_clone(model).and_then(|cloned| InParts::encoded(model, cloned.saturating_mul(2)));
        let stage = encoded.map_or_else(|| Stage::Cloned(Some(model.clone())), Stage::InParts);
        Self { stage, search: Search::new::<M>(has_hook, None) }
    }
}

impl<M: Serialize + DeserializeOwned + Send + 'static> View for Writer<M> {
    fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        loop {
            self.stage = match &mut self.stage {
                Stage::Cloned(model) => {
                    let Some(model) = model.take() else { return false };
                    match Survey::total(&model).and_then(|it| Some((it.encoded, InParts::of_clone(&model)?)))
                    {
                        Some((expected_len, parts)) => {
                            Stage::InParts(Box::new(InParts { model: Some(model), expected_len, ..parts }))
                        }
                        None => Stage::Whole(match self.search.walk(&model).finish() {
                            Ok(()) => snapshot::Writer::new((SNAPSHOT_FORMAT, model), Rules::Strict),
                            Err(problem) => snapshot::Writer::failed(&problem),
                        }),
                    }
                }
                Stage::InParts(parts) => match parts.read(target, out, &mut self.search) {
                    Ok(is_more) => return is_more,
                    Err(problem) => Stage::Whole(snapshot::Writer::failed(&problem.without_data())),
                },
                Stage::Whole(writer) => return writer.read(target, out),
            };
        }
    }

    fn take_error(&mut self) -> Option<StateError> {
        if let Stage::Whole(writer) = &mut self.stage { writer.take_error() } else { None }
    }

    fn fingerprint(&self) -> Option<Fingerprint> {
        let Stage::Cloned(Some(model)) = &self.stage else { return None };
        Some(builds::fingerprint_of_pair(SNAPSHOT_FORMAT, model))
    }
}

/// A model's skeleton, with what is needed to check it and to fill its holes.
struct Plan {
    skeleton: Skeleton,
    /// The path and the number of elements of each hole.
    holes: Vec<(Vec<Name>, u64)>,
    /// Whether each hole is a map or a set.
    has_keys: Vec<bool>,
    /// The shape of the values in the skeleton. `None` if one of them cannot be encoded.
    shape: Option<Shape>,
    /// The paths of the fields that `skip_serializing_if` has left out.
    skipped: Vec<Vec<Name>>,
}

impl Plan {
    fn of<M: Serialize + DeserializeOwned>(model: &M) -> Option<Self> {
        Defaults::with(model, |defaults| {
            let (skeleton, shape) = (Skeleton::new(), Some(Shape::default()));
            let mut plan =
                Self { skeleton, holes: Vec::new(), has_keys: Vec::new(), shape, skipped: Vec::new() };
            split(model, &mut Planner { plan: &mut plan, defaults }).map(|()| plan)
        })
    }

    /// Returns `Some` if the skeleton of `model` comes back as it is, and if each hole can be checked in its parts.
    fn check<M: Serialize + DeserializeOwned>(&self, model: &M) -> Option<()> {
        let Parsed { value, has_guessed, .. } =
            cbor::read_exactly::<(u32, M)>(&self.skeleton.part(0, 0, &[])).ok()?;
        let decoded = Self::of(&value.1)?;
        let is_same = self.shape.as_ref()?.survives_as(&decoded.shape?, has_guessed)
            && self.skipped.iter().all(|path| decoded.skipped.contains(path));
        let is_checkable = |(number, (path, len)): (usize, &(Vec<Name>, u64))| {
            *len == 0
                || decoded.holes.iter().any(|it| it.0 == *path)
                || self.shows(number, model) == Some(true)
        };
        (is_same && self.holes.iter().enumerate().all(is_checkable)).then_some(())
    }

    /// Returns whether a part with one element in the hole `number` still has that hole when it is encoded again.
    /// `skip_serializing_if` may leave out a whole struct because another of its collections is empty.
    fn shows<M: Serialize + DeserializeOwned>(&self, number: usize, model: &M) -> Option<bool> {
        let path = &self.holes[number].0;
        let first = Encoder::run(model, path, 0, 1, 1).ok()?.pop_front()?;
        let part = cbor::read_exactly::<(u32, M)>(&self.skeleton.part(number, 1, &first.bytes)).ok()?;
        Some(Self::of(&part.value.1)?.holes.iter().any(|it| it.0 == *path))
    }
}

struct Planner<'a> {
    plan: &'a mut Plan,
    defaults: &'a Defaults,
}

impl Sink for Planner<'_> {
    fn structure(&mut self, len: usize) {
        append_head(fields::MAP, len as u64, &mut self.plan.skeleton.bytes);
    }

    fn field(&mut self, name: Name, is_unused: &dyn Fn(&Defaults) -> bool) {
        let out = &mut self.plan.skeleton.bytes;
        let start = out.len();
        append_head(fields::TEXT, name.len() as u64, out);
        out.extend_from_slice(name.as_bytes());
        if is_unused(self.defaults) {
            marks::mark(out, start);
        }
    }

    fn skipped_field(&mut self, parent: &[Name], name: Name) {
        self.plan.skipped.push([parent, &[name]].concat());
    }

    fn other(&mut self, value: &dyn Item) {
        let shapes =
            self.plan.shape.take().zip(value.write(self.defaults, &mut self.plan.skeleton.bytes).ok());
        self.plan.shape = shapes.map(|(all, own)| all.with(&own));
    }

    fn collection(&mut self, collection: Collection<'_>) -> bool {
        self.plan.skeleton.add_hole(collection.major);
        self.plan.holes.push((collection.path.into(), collection.len));
        self.plan.has_keys.push(collection.major == fields::MAP || types::is_set(collection.type_name));
        false
    }
}

/// Returns a test for whether a path may lead to a hole in any value of the type of `model`.
pub(super) fn paths_of<M: Serialize + DeserializeOwned>(model: &M) -> impl Fn(&[&str]) -> bool + use<M> {
    let (holes, skipped) = Plan::of(model).map(|it| (it.holes, it.skipped)).unwrap_or_default();
    move |path| {
        holes.iter().any(|it| it.0.starts_with(path))
            || skipped.iter().any(|it| it.starts_with(path) || path.starts_with(it))
    }
}

/// Consecutive elements of one hole.
#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    shape: Shape,
    /// For each element, a hash of its key and its shape, by which an error can name the element.
    marks: Vec<u16>,
}

/// Encodes elements of the hole at `path`.
struct Encoder<'a> {
    path: &'a [Name],
    defaults: &'a Defaults,
    /// The position of the next element, and of the first that is wanted.
    position: u64,
    first: u64,
    batch_len: usize,
    /// The number of bytes after which the encoder stops.
    budget: u64,
    batches: VecDeque<Batch>,
    problem: Option<Problem>,
}

impl Encoder<'_> {
    fn run<M: Serialize + DeserializeOwned>(
        model: &M,
        path: &[Name],
        first: u64,
        batch_len: usize,
        budget: u64,
    ) -> Result<VecDeque<Batch>, Problem> {
        Defaults::with(model, |defaults| {
            let batches = VecDeque::new();
            let mut encoder =
                Encoder { path, defaults, position: 0, first, batch_len, budget, batches, problem: None };
            split(model, &mut encoder);
            encoder.problem.map_or(Ok(encoder.batches), Err)
        })
    }

    fn add(&mut self, key: Option<&dyn Item>, value: &dyn Item) -> Result<(), Problem> {
        if self.batches.back().is_none_or(|it| it.bytes.len() >= self.batch_len) {
            if let Some(full) = self.batches.back_mut() {
                full.bytes.shrink_to_fit();
                full.marks.shrink_to_fit();
            }
            let bytes = Vec::with_capacity(self.batch_len + self.batch_len / 16);
            self.batches.push_back(Batch { bytes, ..Batch::default() });
        }
        let batch = self.batches.back_mut().expect("it has just been added");
        let start = batch.bytes.len();
        let key_shape = key
            .map(|it| it.write(self.defaults, &mut batch.bytes))
            .transpose()
            .map_err(|it| it.in_element("a key"))?;
        let key = start..batch.bytes.len();
        let shape = value
            .write(self.defaults, &mut batch.bytes)
            .map_err(|problem| in_member(problem, &batch.bytes[key.clone()], self.position))?
            .with(&key_shape.unwrap_or_default());
        batch.marks.push((xxh3_64(&batch.bytes[key]) ^ shape.hash()) as u16);
        batch.shape = mem::take(&mut batch.shape).with(&shape);
        self.budget = self.budget.saturating_sub((batch.bytes.len() - start) as u64);
        Ok(())
    }
}

impl Sink for Encoder<'_> {
    fn collection(&mut self, collection: Collection<'_>) -> bool {
        collection.path == self.path
    }

    fn element(&mut self, key: Option<&dyn Item>, value: &dyn Item) -> bool {
        if self.position >= self.first {
            self.problem = self.add(key, value).err().map(|it| in_hole(it, self.path));
        }
        self.position += 1;
        self.budget > 0 && self.problem.is_none()
    }
}

/// Adds an encoded `key` to the front of the path of `problem`, or the `position` if there is no key.
fn in_member(problem: Problem, key: &[u8], position: u64) -> Problem {
    if key.is_empty() { problem.in_element(position) } else { fields::under_key(problem, key) }
}

fn in_hole(problem: Problem, path: &[Name]) -> Problem {
    path.iter().rfold(problem, |problem, name| problem.in_field(name))
}

struct InParts<M> {
    plan: Plan,
    /// The clone from which the remaining batches are encoded.
    model: Option<M>,
    /// The estimated length of the clone's encoding.
    expected_len: u64,
    /// The next batches, of one hole or of several.
    batches: VecDeque<Batch>,
    /// The number of the current hole, and of its elements that are written. `None` before its head.
    hole: usize,
    position: Option<u64>,
    /// The hashes of the current hole's keys as they have come back, for the batches in which a value can be lost. Two keys
    /// that become equal may be in different batches.
    keys: Vec<u128>,
    /// The bytes that are checked, and the number of them that `read` has returned.
    ready: Vec<u8>,
    offset: usize,
    len: u64,
    checksum: Xxh3,
}

impl<M: Serialize + DeserializeOwned> InParts<M> {
    /// Returns `None` if anything is wrong with the skeleton. The check of the whole state then says what.
    fn planned(model: &M) -> Option<Self> {
        let plan = Plan::of(model)?;
        plan.check(model)?;
        let (batches, hole, position, keys, ready, offset, len, checksum) = Default::default();
        Some(Self {
            plan,
            model: None,
            expected_len: 0,
            batches,
            hole,
            position,
            keys,
            ready,
            offset,
            len,
            checksum,
        })
    }

    /// Encodes all batches at once. Gives up after `budget` bytes, because the first elements may have been the smallest.
    fn encoded(model: &M, mut budget: u64) -> Option<Box<Self>> {
        let mut parts = Box::new(Self::planned(model)?);
        for (hole, (path, len)) in parts.plan.holes.clone().iter().enumerate() {
            let batches = Encoder::run(model, path, 0, parts.plan.skeleton.batch_len(), budget).ok()?;
            budget = budget.checked_sub(batches.iter().map(|it| it.bytes.len() as u64).sum())?;
            (batches.iter().map(|it| it.marks.len() as u64).sum::<u64>() == *len).then_some(())?;
            // Only a whole state has the tagged form, and the choice must be made before the first byte leaves.
            parts.hole = hole;
            batches
                .iter()
                .filter(|it| it.shape.nulls_in_some > 0)
                .try_for_each(|it| parts.check(it, 0).map(drop))
                .ok()?;
            parts.batches.extend(batches);
        }
        parts.hole = 0;
        parts.keys.clear();
        Some(parts)
    }

    /// Plans the parts of a clone. If it has a null within a `Some`, they are all encoded and checked at once.
    fn of_clone(model: &M) -> Option<Self> {
        let has_null_in_some = shape::of(model).is_ok_and(|it| it.nulls_in_some > 0);
        if has_null_in_some { Self::encoded(model, u64::MAX).map(|it| *it) } else { Self::planned(model) }
    }

    fn read(&mut self, target: usize, out: &mut Vec<u8>, search: &mut Search) -> Result<bool, Problem> {
        while self.offset == self.ready.len() {
            let Some(bytes) = self.next_bytes(search)? else { return Ok(false) };
            self.checksum.update(&bytes);
            self.len += bytes.len() as u64;
            (self.ready, self.offset) = (bytes, 0);
            if self.hole > self.plan.holes.len() {
                self.ready.extend(self.checksum.digest128().to_le_bytes());
            }
        }
        let rest = &self.ready[self.offset..];
        let chunk = &rest[..target.clamp(1, rest.len())];
        out.extend_from_slice(chunk);
        self.offset += chunk.len();
        Ok(true)
    }

    /// Returns the next batch, or the skeleton up to the content of the next hole.
    fn next_bytes(&mut self, search: &mut Search) -> Result<Option<Vec<u8>>, Problem> {
        let Plan { skeleton, holes, .. } = &self.plan;
        let Some((path, len)) = holes.get(self.hole) else {
            if self.hole == holes.len() {
                search.finish()?;
            }
            self.model = None;
            self.hole += 1;
            return Ok((self.hole == holes.len() + 1).then(|| skeleton.before(holes.len()).into()));
        };
        let Some(position) = self.position else {
            let mut bytes = skeleton.before(self.hole).to_vec();
            append_head(skeleton.holes[self.hole].major, *len, &mut bytes);
            self.position = Some(0);
            return Ok(Some(bytes));
        };
        if position == *len {
            let mut keys = mem::take(&mut self.keys);
            keys.sort_unstable();
            if keys.windows(2).any(|pair| pair[0] == pair[1]) {
                return Err(in_hole(Problem::new(MERGED), path));
            }
            (self.hole, self.position) = (self.hole + 1, None);
            return Ok(Some(Vec::new()));
        }
        if let Some(model) = self.model.as_ref().filter(|_| self.batches.is_empty()) {
            // The estimate comes from a few elements, so a round adds at most as much as all earlier rounds.
            let budget = (self.expected_len / 8).clamp(self.len / 8, self.len).max(LONG);
            self.batches = Encoder::run(model, path, position, skeleton.batch_len(), budget)?;
        }
        let batch = self.batches.pop_front().filter(|it| position + it.marks.len() as u64 <= *len);
        let batch = batch
            .ok_or_else(|| in_hole(Problem::new("a collection has changed while it was saved"), path))?;
        search.walk(&self.check(&batch, position)?);
        self.position = Some(position + batch.marks.len() as u64);
        Ok(Some(batch.bytes))
    }

    /// Checks that `batch` comes back as it is, and returns its part. It begins at the position `first` of the current hole.
    fn check(&mut self, batch: &Batch, first: u64) -> Result<M, Problem> {
        let (skeleton, path) = (&self.plan.skeleton, &self.plan.holes[self.hole].0);
        let is_map = skeleton.holes[self.hole].major == fields::MAP;
        let part = skeleton.part(self.hole, batch.marks.len() as u64, &batch.bytes);
        let Parsed { value, has_guessed, .. } = cbor::read_exactly::<(u32, M)>(&part)
            .map_err(|problem| problem.unwrapped().shifted(path.len(), if is_map { 0 } else { first }))?;
        if !batch.shape.can_be_lost(has_guessed) {
            return Ok(value.1);
        }
        let decoded = Encoder::run(&value.1, path, 0, skeleton.batch_len(), u64::MAX)?;
        let shape = decoded.iter().fold(Shape::default(), |all, it| all.with(&it.shape));
        if batch.shape.survives_as(&shape, has_guessed) {
            if self.plan.has_keys[self.hole] {
                self.keys.extend(decoded.iter().flat_map(|it| it.keys(is_map)).map(xxh3_128));
            }
            return Ok(value.1);
        }
        let why =
            if shape.nulls_in_some < batch.shape.nulls_in_some { shape::LOST_SOME } else { shape::CHANGED };
        let problem = match batch.first_missing(decoded.iter().flat_map(|it| &it.marks).copied().collect()) {
            Some(at) => {
                let key = batch.keys(is_map).nth(at).filter(|_| is_map);
                in_member(Problem::new(why), key.unwrap_or_default(), first + at as u64)
            }
            None => Problem::new(why),
        };
        Err(in_hole(problem, path))
    }
}

impl Batch {
    /// Returns the position of the first element whose mark is not among the `decoded` marks.
    #[cold]
    fn first_missing(&self, decoded: Vec<u16>) -> Option<usize> {
        let mut counts = alloc::vec![0u32; 1 << 16];
        decoded.into_iter().for_each(|mark| counts[usize::from(mark)] += 1);
        self.marks.iter().position(|mark| {
            let count = &mut counts[usize::from(*mark)];
            count.checked_sub(1).map(|left| *count = left).is_none()
        })
    }

    /// Returns the encoded keys of a map, or the elements of any other collection.
    fn keys(&self, is_map: bool) -> impl Iterator<Item = &[u8]> {
        let mut end = 0;
        let items = core::iter::from_fn(move || {
            let start = end;
            end = fields::end_of(&self.bytes, start, 0)?;
            Some(&self.bytes[start..end])
        });
        items.step_by(if is_map { 2 } else { 1 })
    }
}
