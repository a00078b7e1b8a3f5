//! Loads a model from the bytes of its snapshot, and frees those as the model grows.
//!
//! The strict checks read their input more than once, so they run first, on the parts.

use alloc::vec::Vec;
use core::ops::Range;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::probe::{self, Form};
use super::save::paths_of;
use super::skeleton::Skeleton;
use super::{LONG, PREFIX, is_worthwhile};
use crate::replica::RestoreError;
use crate::typed::cbor;
use crate::typed::fields::{self, Head};
use crate::typed::snapshot::{self, Rules};

/// Verifies and decodes a snapshot. Returns its format and its model.
pub(in crate::typed) fn load<M: Default + Serialize + DeserializeOwned>(
    mut bytes: Vec<u8>,
    rules: Rules,
) -> Result<(u32, M), RestoreError> {
    let (body, read) = (snapshot::verified(&bytes)?, rules.reader::<(u32, M)>());
    let is_checked = body.len() as u64 >= LONG && {
        // The default value shows which types `split.rs` would leave alone.
        let may_have_hole = paths_of(&M::default());
        let find = |path: &[&str]| Some(may_have_hole(path).then(|| probe::find::<M>(path))??.0);
        Layout::of(body, &find)
            .is_some_and(|layout| layout.parts().all(|part| read(&part).is_ok_and(|it| !it.is_extended)))
    };
    // After a failed check, the whole state has the last word, and gives the exact place.
    let decoded = if is_checked {
        bytes.truncate(body.len());
        cbor::read_and_free(bytes)
    } else {
        read(body).map(|it| it.value)
    };
    decoded.map_err(snapshot::incompatible)
}

/// Where the holes are in the encoding of a model.
struct Layout<'a> {
    body: &'a [u8],
    find: &'a dyn Fn(&[&str]) -> Option<Form>,
    skeleton: Skeleton,
    /// The number and the offsets of each hole's elements.
    contents: Vec<(u64, Range<usize>)>,
}

impl<'a> Layout<'a> {
    /// Returns `None` if the model is not worth taking apart, or if `body` is not its encoding.
    fn of(body: &'a [u8], find: &'a dyn Fn(&[&str]) -> Option<Form>) -> Option<Self> {
        if !body.starts_with(&PREFIX) {
            return None;
        }
        let mut layout = Self { body, find, skeleton: Skeleton::new(), contents: Vec::new() };
        let end = layout.add_value(PREFIX.len(), &mut Vec::new())?;
        (end == body.len()).then_some(layout)
    }

    /// Adds the value at the offset `at`, which has this `path`. Returns the offset after it.
    fn add_value(&mut self, at: usize, path: &mut Vec<&'a str>) -> Option<usize> {
        let Head { major, argument, end: content } = fields::head(self.body, at)?;
        match ((self.find)(path), major, argument) {
            (Some(Form::Collection), fields::LIST | fields::MAP, Some(len)) => {
                let end = fields::end_of(self.body, at, 0)?;
                self.skeleton.add_hole(major);
                self.contents.push((len, content..end));
                Some(end)
            }
            (Some(Form::Struct), fields::MAP, Some(len)) => {
                self.copy(at..content)?;
                (0..len).try_fold(content, |key, _| {
                    let name = fields::head(self.body, key).filter(|it| it.major == fields::TEXT)?.end;
                    let value = self.copy(key..fields::end_of(self.body, key, 0)?)?;
                    path.push(str::from_utf8(&self.body[name..value]).ok()?);
                    let end = self.add_value(value, path);
                    path.pop();
                    end
                })
            }
            _ => self.copy(at..fields::end_of(self.body, at, 0)?),
        }
    }

    /// Copies `range` into the skeleton and returns its end, unless the skeleton would become too long.
    fn copy(&mut self, range: Range<usize>) -> Option<usize> {
        is_worthwhile(self.body.len() as u64, (self.skeleton.bytes.len() + range.len()) as u64)
            .then_some(())?;
        self.skeleton.bytes.extend_from_slice(&self.body[range.clone()]);
        Some(range.end)
    }

    /// Returns parts that together have all elements.
    fn parts(&self) -> impl Iterator<Item = Vec<u8>> {
        self.contents.iter().enumerate().flat_map(move |(number, (len, content))| {
            let items = if self.skeleton.holes[number].major == fields::MAP { 2 } else { 1 };
            let (mut left, mut end) = (*len, content.start);
            core::iter::from_fn(move || {
                let (start, mut count) = (end, 0);
                while count < left && end - start < self.skeleton.batch_len() {
                    end = (0..items)
                        .try_fold(end, |at, _| fields::end_of(self.body, at, 0))
                        .expect("`add_value` has passed over the same items");
                    count += 1;
                }
                left -= count;
                (count > 0).then(|| self.skeleton.part(number, count, &self.body[start..end]))
            })
        })
    }
}
