//! A long string, stored in copy-on-write pages.
//!
//! While a fork or a snapshot shares a string, changing one byte would otherwise copy the whole string. With
//! pages, a change copies only one page and a few pointers.
//!
//! Pages of zeros are shared, so a string with gaps, such as a bitmap with one high bit, takes little memory. A
//! snapshot contains all those zeros. [`PageWriter`] shares them again, because a node could otherwise need far
//! more memory to restart than it has needed to run.
//!
//! Replies, the digest and snapshots do not reveal whether a string is stored in pages, so nodes may differ in
//! that.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;
use core::ops::Range;

use once_cell::race::OnceBox;

use super::PAGED_FROM;

/// The size of a page in bytes. Together with the reference counts of its `Arc`, a page fills an allocation of
/// 8 KiB.
const PAGE: usize = (8 << 10) - 16;
const PER_GROUP: usize = 64;

const ZEROS: &[u8] = &[0; PAGE];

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
        let mut writer = PageWriter::default();
        writer.push(bytes);
        writer.finish()
    }

    /// Returns `bytes` as pages if they are long enough for that, and at least an eighth of them are in pages
    /// of zeros.
    ///
    /// Other strings are better kept contiguous, so that a GET can share them. Such a string takes at most 8/7
    /// of the memory of its pages, which matches the eighth of its memory limit that a node keeps free.
    pub(in crate::kv::store) fn of_sparse(bytes: &[u8]) -> Option<Self> {
        let zeros = || bytes.as_chunks::<PAGE>().0.iter().filter(|page| **page == ZEROS).count() * PAGE;
        (bytes.len() >= PAGED_FROM && zeros() >= bytes.len() / 8).then(|| Self::of(bytes))
    }

    /// Adds `page` as the page with the number `number`, which must be the number of pages so far.
    fn push(&mut self, number: usize, page: Page) {
        self.groups.resize_with(number / PER_GROUP + 1, Arc::default);
        Arc::make_mut(&mut self.groups[number / PER_GROUP]).push(page);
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
            self.push(page, zeros.get_or_insert_with(|| Page::from(ZEROS)).clone());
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

/// Builds [`Pages`] from chunks of any length. All pages that contain only zeros share one allocation.
#[derive(Default)]
pub(super) struct PageWriter {
    pages: Pages,
    /// The bytes of the page that is not full yet.
    tail: Vec<u8>,
    zeros: Option<Page>,
}

impl PageWriter {
    pub(super) fn push(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (part, rest) = bytes.split_at(bytes.len().min(PAGE - self.tail.len()));
            bytes = rest;
            if part.len() == PAGE {
                self.add(part);
                continue;
            }
            self.tail.extend_from_slice(part);
            if self.tail.len() == PAGE {
                let tail = mem::take(&mut self.tail);
                self.add(&tail);
            }
        }
    }

    pub(super) fn finish(mut self) -> Pages {
        let len = self.pages.len + self.tail.len();
        self.push(&ZEROS[..len.next_multiple_of(PAGE) - len]);
        Pages { len, ..self.pages }
    }

    fn add(&mut self, page: &[u8]) {
        let page =
            if page == ZEROS { self.zeros.get_or_insert_with(|| page.into()).clone() } else { page.into() };
        self.pages.push(self.pages.len / PAGE, page);
        self.pages.len += PAGE;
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
    fn writer_shares_the_pages_of_zeros_for_every_split_of_its_input() {
        let mut all = vec![0; 3 * PAGE + 7];
        all[2 * PAGE - 1] = 1;
        for split in 0..=all.len() {
            let mut writer = PageWriter::default();
            writer.push(&all[..split]);
            writer.push(&all[split..]);
            let mut pages = writer.finish();
            let is_shared = pages.groups[0].iter().map(|page| Arc::ptr_eq(page, &pages.groups[0][0]));
            assert!(is_shared.eq([true, false, true, true]) && pages.to_vec() == all, "{split}");
            pages.write(0, &[9]);
            assert!(pages.to_vec()[1..] == all[1..], "a write must not reach the other pages of zeros");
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
