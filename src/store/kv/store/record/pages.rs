//! A long string, stored in copy-on-write pages.
//!
//! While a fork or a snapshot shares a string, changing one byte would otherwise copy the whole string. With
//! pages, a change copies only one page and a few pointers.
//!
//! Replies, the digest and snapshots do not reveal whether a string is stored in pages, so nodes may differ in
//! that.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use once_cell::race::OnceBox;

/// The size of a page in bytes. Together with the reference counts of its `Arc`, a page fills an allocation of
/// 8 KiB.
const PAGE: usize = (8 << 10) - 16;
const PER_GROUP: usize = 64;

type Page = Arc<[u8]>;

/// A string that is split into pages of equal size. The unused bytes at the end of the last page are zeros.
#[derive(Default)]
pub(crate) struct Pages {
    len: usize,
    groups: Vec<Arc<Vec<Page>>>,
    /// A contiguous copy of the string, made on demand for the few commands that need a single slice. The next
    /// change discards it.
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

    /// Returns the bytes from the start of the range to the end of the range, the page or the string, whichever
    /// comes first.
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

    /// Writes `part` at the byte offset `at`, and extends the string if necessary. All new pages in a gap
    /// before `at` share one page of zeros.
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
    fn paged_string_matches_a_vec_and_writes_do_not_affect_its_clones() {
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
    fn writing_one_byte_of_a_shared_string_copies_only_one_page() {
        let old = Pages::of(&vec![1; 200 * PAGE]);
        let mut new = old.clone();
        new.write(70 * PAGE + 5, &[2]);
        let address = |pages: &Pages, page| pages.chunk(page * PAGE..usize::MAX).as_ptr();
        assert!((0..200).filter(|page| address(&old, *page) != address(&new, *page)).eq([70]));
    }
}
