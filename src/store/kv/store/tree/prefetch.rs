//! Loads the records of many keys into the CPU cache, with searches that take turns so that their cache misses
//! overlap.

use core::hint::black_box;
use core::mem;

use smallvec::SmallVec;
use triomphe::Arc;

use super::{Child, Node, SearchByHash, Span, Tree, child_of};
use crate::kv::store::record::{Record, RecordRef};

/// The maximum number of searches that a prefetch interleaves. A CPU can overlap about this many cache misses.
const WAVE: usize = 32;

/// The state of one of the interleaved searches.
#[derive(Clone, Copy)]
struct Search<'a> {
    hash: u64,
    subtree: &'a Child,
    /// The range of hashes that `subtree` can contain.
    span: Span,
    /// Once the search has reached a leaf: the index of the first slot whose hash is at least `hash`.
    at: usize,
}

impl Tree {
    /// Loads the records with these hashes into the CPU cache.
    pub(in crate::kv::store) fn prefetch(&self, hashes: impl Iterator<Item = u64>) {
        let mut last = 0;
        let mut hashes = hashes.filter(|hash| mem::replace(&mut last, *hash) != *hash);
        let start = Search { hash: 0, subtree: &self.root, span: Span::ALL, at: 0 };
        let mut searches = [start; WAVE];
        loop {
            let mut count = 0;
            for (search, hash) in searches.iter_mut().zip(&mut hashes) {
                *search = Search { hash, ..start };
                count += 1;
            }
            match searches.get_mut(..count) {
                Some(searches) if count > 1 => follow(searches),
                // A single search has no other search to overlap with, so prefetching it would gain nothing.
                _ => return,
            }
        }
    }

    /// Looks up `keys`, each with its hash, and passes each to `found` in order, with its record if it has one. Stops
    /// at the first error. This is faster than a prefetch and single lookups, which would search twice.
    pub(in crate::kv::store) fn get_each<'t, 'k, E>(
        &'t self,
        mut keys: impl Iterator<Item = (u64, &'k [u8])>,
        mut found: impl FnMut(u64, &'k [u8], Option<RecordRef<'t>>) -> Result<(), E>,
    ) -> Result<(), E> {
        let start = Search { hash: 0, subtree: &self.root, span: Span::ALL, at: 0 };
        let (mut searches, mut names) = ([start; WAVE], [&[][..]; WAVE]);
        loop {
            let mut count = 0;
            for (hash, key) in keys.by_ref().take(WAVE) {
                (searches[count], names[count]) = (Search { hash, ..start }, key);
                count += 1;
            }
            follow(&mut searches[..count]);
            for (&Search { hash, subtree, at, .. }, key) in searches[..count].iter().zip(names) {
                let Node::Leaf(leaf) = &subtree.node else { unreachable!("every search ends at a leaf") };
                found(hash, key, leaf.search_from(at, hash, key).ok().map(|at| leaf.record(at)))?;
            }
            if count < WAVE {
                return Ok(());
            }
        }
    }
}

/// Advances all `searches` from the root to their records.
///
/// Each step first works out which bytes every search needs next, and then loads them all in a loop of its own. A CPU
/// overlaps only the cache misses within a few hundred instructions, and none behind a mispredicted branch.
fn follow(searches: &mut [Search<'_>]) {
    let mut wanted = [&[][..]; 2 * WAVE];
    // All leaves are at the same depth, so all searches reach their leaves in the same iteration.
    while searches.first().is_some_and(|first| matches!(first.subtree.node, Node::Inner(_))) {
        for search in &mut *searches {
            let Node::Inner(inner) = &search.subtree.node else { continue };
            let at;
            (at, search.span) = child_of(inner, search.span, search.hash);
            search.subtree = &inner[at];
        }
        if let Node::Inner(_) = searches[0].subtree.node {
            load_inner_nodes(searches);
        }
    }
    for (Search { hash, subtree, span, .. }, wanted) in searches.iter().zip(&mut wanted) {
        let Node::Leaf(leaf) = &subtree.node else { continue };
        *wanted = leaf.front(span.guess(*hash, subtree.records));
    }
    load(&wanted[..searches.len()]);
    let (mut count, mut apart) = (0, SmallVec::<[&Record; WAVE]>::new());
    for Search { hash, subtree, span, at } in searches {
        let Node::Leaf(leaf) = &subtree.node else { continue };
        *at = leaf.first_at(*span, *hash);
        if *at == leaf.len() || leaf.sort_key(*at) != *hash {
            wanted[count..count + 2].copy_from_slice(&leaf.gap(*at));
            count += 2;
        } else if let Some(record) = leaf.apart(*at) {
            apart.push(record);
        } else {
            wanted[count] = leaf.record(*at).front();
            count += 1;
        }
    }
    black_box(apart.iter().fold(0, |sum, record| sum ^ record.owners()));
    for (wanted, record) in wanted[count..].iter_mut().zip(&apart) {
        *wanted = record.as_ref().front();
    }
    count += apart.len();
    load(&wanted[..count]);
}

/// Loads the length and the reference count of each search's inner node, and the child at which the search will begin.
fn load_inner_nodes(searches: &[Search<'_>]) {
    let inner_nodes = || {
        searches.iter().filter_map(|search| match &search.subtree.node {
            Node::Inner(inner) => Some((search, inner)),
            Node::Leaf(_) => None,
        })
    };
    black_box(inner_nodes().fold(0, |sum, (_, inner)| sum ^ inner.len() ^ Arc::count(inner)));
    let guessed = inner_nodes().filter_map(|(it, inner)| inner.get(it.span.guess(it.hash, inner.len())));
    black_box(guessed.fold(0, |sum, child| sum ^ child.low));
}

/// Loads the first, the middle and the last cache line of each slice.
#[inline]
fn load(slices: &[&[u8]]) {
    let ends = |bytes: &&[u8]| Some(bytes.first()? ^ bytes[bytes.len() / 2] ^ bytes.last()?);
    black_box(slices.iter().filter_map(ends).fold(0, |sum, byte| sum ^ byte));
}
