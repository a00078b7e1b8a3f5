//! A long string in shared pages. A change copies one page and a few pointers, also beside a fork or a snapshot.
//!
//! Neither replies, nor the digest, nor snapshots show whether a string has pages. So nodes may differ in that.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use once_cell::race::OnceBox;

/// With the counts of its `Arc`, a page fills 8 KiB of the allocator.
const PAGE: usize = (8 << 10) - 16;
const PER_GROUP: usize = 64;

type Page = Arc<[u8]>;

/// The bytes of the last page behind the end are zeros.
#[derive(Default)]
pub(crate) struct Pages {
    len: usize,
    groups: Vec<Arc<Vec<Page>>>,
    /// A copy for the few commands that need one slice. It lives until the next change.
    whole: OnceBox<Vec<u8>>,
}

impl Clone for Pages {
    fn clone(&self) -> Self {
        Self { len: self.len, groups: self.groups.clone(), whole: OnceBox::new() }
    }
}

impl Pages {
    pub(super) fn of(bytes: &[u8]) -> Self {
        let (full, rest) = bytes.split_at(bytes.len() / PAGE * PAGE);
        let group = |bytes: &[u8]| Arc::new(bytes.chunks(PAGE).map(Page::from).collect());
        let groups = full.chunks(PAGE * PER_GROUP).map(group).collect();
        let mut pages = Self { len: full.len(), groups, whole: OnceBox::new() };
        pages.write(full.len(), rest);
        pages
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// The beginning of `range`, as far as it lies in one page.
    pub(crate) fn chunk(&self, Range { start, end }: Range<usize>) -> &[u8] {
        let (page, len) = (start / PAGE, end.min(self.len).saturating_sub(start));
        if len == 0 {
            return &[];
        }
        let rest = &self.groups[page / PER_GROUP][page % PER_GROUP][start % PAGE..];
        &rest[..len.min(rest.len())]
    }

    pub(crate) fn to_vec(&self) -> Vec<u8> {
        let mut all = Vec::with_capacity(self.len);
        while let chunk @ [_, ..] = self.chunk(all.len()..self.len) {
            all.extend_from_slice(chunk);
        }
        all
    }

    #[cold]
    pub(crate) fn whole(&self) -> &[u8] {
        self.whole.get_or_init(|| Box::new(self.to_vec()))
    }

    /// Writes `part` at byte `at`. The pages of a gap before it are all the same one.
    pub(super) fn write(&mut self, mut at: usize, mut part: &[u8]) {
        let (len, mut zeros) = (self.len.max(at + part.len()), None);
        for page in self.len.div_ceil(PAGE)..len.div_ceil(PAGE) {
            self.groups.resize_with(page / PER_GROUP + 1, Arc::default);
            let zeros = zeros.get_or_insert_with(|| Page::from([0; PAGE]));
            Arc::make_mut(&mut self.groups[page / PER_GROUP]).push(zeros.clone());
        }
        drop(zeros);
        (self.len, self.whole) = (len, OnceBox::new());
        while !part.is_empty() {
            let (page, len) = (at / PAGE, part.len().min(PAGE - at % PAGE));
            let page = &mut Arc::make_mut(&mut self.groups[page / PER_GROUP])[page % PER_GROUP];
            Arc::make_mut(page)[at % PAGE..][..len].copy_from_slice(&part[..len]);
            (at, part) = (at + len, &part[len..]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    #[test]
    fn pages_behave_as_a_vector_and_leave_their_clones_alone() {
        let mut rng = Rng::new(1);
        for len in [0, 1, PAGE, PAGE + 1, PAGE * PER_GROUP] {
            let mut model = vec![1; len];
            let mut pages = Pages::of(&model);
            for round in 2..40 {
                let before = (pages.clone(), model.clone());
                let at = rng.below(model.len() as u64 + 100_000) as usize;
                let part = vec![round; 1 + rng.below(3 * PAGE as u64) as usize];
                model.resize(model.len().max(at + part.len()), 0);
                model[at..][..part.len()].copy_from_slice(&part);
                pages.write(at, &part);
                assert!(pages.whole() == model && before.0.to_vec() == before.1, "{len}, round {round}");
            }
        }
    }

    #[test]
    fn a_byte_beside_a_clone_copies_one_page() {
        let old = Pages::of(&vec![1; 200 * PAGE]);
        let mut new = old.clone();
        new.write(70 * PAGE + 5, &[2]);
        let address = |pages: &Pages, page| pages.chunk(page * PAGE..usize::MAX).as_ptr();
        assert!((0..200).filter(|page| address(&old, *page) != address(&new, *page)).eq([70]));
    }
}
