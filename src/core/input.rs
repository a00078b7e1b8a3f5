//! The input buffer of a connection. The driver reads from a socket into it, and a parser takes complete
//! messages out of it without copying.

use alloc::vec::Vec;
use core::mem;

use bytes::{Buf, Bytes, BytesMut};

/// How many chunks of a large buffer are zeroed ahead of the received bytes, ready for the next read.
const AHEAD: usize = 8;

/// Once this number of bytes of a message have arrived, the buffer grows to the message's full announced length
/// at once. Growing it again later would copy too much data and stall the event loop.
const TRUSTED: usize = 2 << 20;

/// A buffer between a socket and a parser.
///
/// Bytes that are taken out share the buffer's allocation. The buffer allocates `chunk` bytes at a time, and
/// grows beyond two chunks only if a message needs that much or the caller asks for it. Such a large allocation
/// grows with the bytes that actually arrive, so a peer cannot use up memory just by announcing a large length.
/// It is released as soon as its bytes have been taken out.
#[derive(Debug)]
pub struct Input {
    /// The initialised memory. The first `filled` bytes are received data, and the rest is free space for the
    /// next read.
    buffer: BytesMut,
    filled: usize,
    chunk: usize,
    /// Whether the allocation is larger than two chunks, and should be released once it is nearly empty.
    large: bool,
}

impl Input {
    /// Creates an empty buffer. Memory is allocated on first use, `chunk` bytes at a time.
    pub fn new(chunk: usize) -> Self {
        Self { buffer: BytesMut::new(), filled: 0, chunk: chunk.max(1), large: false }
    }

    /// Returns free space to read into: at least `min` bytes, and never empty. `needed` is the total length of
    /// the message that the parser is waiting for, or 0 if that is unknown. The buffer grows towards `needed`
    /// in steps of eight times the bytes received so far, so a message of a few chunks is copied only once.
    pub fn space(&mut self, min: usize, needed: usize) -> &mut [u8] {
        let step = if self.filled < TRUSTED { self.filled.saturating_mul(8).max(self.chunk) } else { needed };
        let least = self.filled.saturating_add(min.max(1));
        let whole = least.max(needed.min(step));
        if self.buffer.len() < whole {
            // When the buffer grows to the full message length, reserve `min` extra bytes. Otherwise the last
            // read, which again asks for `min` bytes, would reallocate and copy the whole message.
            let is_last = whole == needed && whole > self.buffer.capacity();
            self.reserve(if is_last { whole.saturating_add(min) } else { whole });
            // Zero only the part of a large buffer that the next reads may fill, because touching fresh memory
            // for the first time is slow.
            let ahead = self.filled.saturating_add(AHEAD * self.chunk);
            let usable = self.buffer.capacity().min(ahead).max(least);
            self.buffer.resize(usable.max(self.buffer.len()), 0);
        }
        self.buffer.get_mut(self.filled..).unwrap_or_default()
    }

    /// Appends a copy of `bytes`.
    pub fn push(&mut self, bytes: &[u8]) {
        let whole = self.filled.saturating_add(bytes.len());
        if let Some(space) = self.buffer.get_mut(self.filled..whole) {
            space.copy_from_slice(bytes);
        } else {
            // Grow the buffer directly. `space` would first zero the bytes that are about to be overwritten.
            self.buffer.truncate(self.filled);
            self.reserve(whole);
            self.buffer.extend_from_slice(bytes);
        }
        self.filled = whole;
    }

    /// Appends `bytes`, without copying if the buffer is empty and the bytes are not shared.
    pub(crate) fn give(&mut self, bytes: Bytes) {
        match bytes.try_into_mut() {
            Ok(bytes) if self.filled == 0 => {
                self.filled = bytes.len();
                self.large = bytes.capacity() > self.chunk.saturating_mul(2);
                self.buffer = bytes;
            }
            Ok(bytes) => self.push(&bytes),
            Err(bytes) => self.push(&bytes),
        }
    }

    /// Makes sure that the buffer has a capacity of at least `whole` bytes, and reallocates if necessary.
    fn reserve(&mut self, whole: usize) {
        if self.buffer.capacity() >= whole {
            return;
        }
        let more = whole.saturating_sub(self.buffer.len());
        let large = whole > self.chunk.saturating_mul(2);
        if !self.large && !large && self.buffer.try_reclaim(more) {
            return;
        }
        // Doubling the capacity keeps the total cost of copying linear in the bytes received, however small the
        // reads are.
        let room = if large { self.filled.saturating_mul(2) } else { self.chunk };
        let mut fresh = BytesMut::with_capacity(whole.max(room));
        fresh.extend_from_slice(self.filled());
        self.large = large;
        self.buffer = fresh;
    }

    /// Records that `n` bytes were written to the slice that [`space`](Self::space) last returned. `n` is
    /// clamped to the length of that slice.
    pub fn advance(&mut self, n: usize) {
        self.filled = self.filled.saturating_add(n).min(self.buffer.len());
    }

    /// Returns the received bytes that have not been taken out yet.
    pub fn filled(&self) -> &[u8] {
        self.buffer.get(..self.filled).unwrap_or_default()
    }

    /// Removes and returns the first `n` bytes, or all if there are fewer, without copying.
    pub fn take(&mut self, n: usize) -> Bytes {
        let n = n.min(self.filled);
        let taken = self.buffer.split_to(n).freeze();
        self.filled -= n;
        self.shrink();
        taken
    }

    /// Removes the first `n` bytes, or all if there are fewer.
    pub fn skip(&mut self, n: usize) {
        let n = n.min(self.filled);
        self.buffer.advance(n);
        self.filled -= n;
        self.shrink();
    }

    /// Releases a large allocation once at most one chunk of data is left in it. The remaining data is copied
    /// to a small buffer.
    fn shrink(&mut self) {
        if self.large && self.filled <= self.chunk {
            let mut fresh = BytesMut::with_capacity(if self.filled == 0 { 0 } else { self.chunk });
            fresh.extend_from_slice(self.filled());
            self.buffer = fresh;
            self.large = false;
        }
    }

    /// Takes an allocation from the pool `spares`, if this buffer has none.
    pub(crate) fn lend(&mut self, spares: &mut Vec<BytesMut>) {
        if self.buffer.capacity() == 0
            && let Some(spare) = spares.pop()
        {
            self.buffer = spare;
        }
    }

    /// Returns this buffer's allocation to the pool `spares`, if the buffer is empty. The allocation is dropped
    /// instead if it is large, or if the pool already has `most` elements. Bytes that were taken out earlier
    /// stay valid.
    pub(crate) fn give_back(&mut self, spares: &mut Vec<BytesMut>, most: usize) {
        if self.filled == 0 && self.buffer.capacity() > 0 {
            let spare = mem::take(&mut self.buffer);
            if !mem::take(&mut self.large) && spares.len() < most {
                spares.push(spare);
            }
        }
    }

    /// Frees the allocation if the buffer is empty.
    pub fn release(&mut self) {
        if self.filled == 0 {
            self.buffer = BytesMut::new();
            self.large = false;
        }
    }

    /// Returns the capacity of the buffer, in bytes.
    pub(crate) fn capacity(&self) -> usize {
        self.buffer.capacity()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parsed_bytes_stay_valid_when_the_read_buffer_is_reused() {
        let (mut one, mut other) = (Input::new(64), Input::new(64));
        let mut spares = Vec::new();
        fill(&mut one, b"helloyou");
        let hello = one.take(5);
        one.give_back(&mut spares, 1);
        assert!(spares.is_empty(), "bytes wait");
        one.skip(3);
        one.give_back(&mut spares, 1);
        assert_eq!((spares.len(), one.capacity()), (1, 0));
        other.lend(&mut spares);
        fill(&mut other, b"WORLD");
        assert_eq!((&hello[..], other.filled()), (&b"hello"[..], &b"WORLD"[..]));
        // A buffer that already has an allocation takes nothing from the pool, and a full pool accepts no more
        // allocations.
        spares.push(BytesMut::with_capacity(8));
        other.lend(&mut spares);
        assert_eq!((other.filled(), spares.len()), (&b"WORLD"[..], 1));
        other.skip(5);
        other.give_back(&mut spares, 1);
        other.give_back(&mut spares, 1);
        assert_eq!((spares.len(), other.capacity()), (1, 0), "no more than are wanted are kept");
    }

    #[test]
    fn large_allocation_is_not_returned_to_the_pool() {
        let (mut input, mut spares) = (Input::new(64), Vec::new());
        input.space(1000, 0);
        input.give_back(&mut spares, 1);
        assert_eq!((spares.len(), input.capacity()), (0, 0));
    }

    fn fill(input: &mut Input, bytes: &[u8]) {
        let mut rest = bytes;
        while !rest.is_empty() {
            let space = input.space(1, 0);
            let n = space.len().min(rest.len());
            space[..n].copy_from_slice(&rest[..n]);
            input.advance(n);
            rest = &rest[n..];
        }
    }

    #[test]
    fn input_returns_bytes_in_the_order_they_were_received() {
        let mut input = Input::new(8);
        fill(&mut input, b"hello, ");
        fill(&mut input, b"world");
        assert_eq!(input.take(2), b"he"[..]);
        input.skip(3);
        assert_eq!(input.filled(), b", world");
        fill(&mut input, b"!");
        assert_eq!(input.take(100), b", world!"[..]);
        assert!(input.filled().is_empty());
    }

    #[test]
    fn push_appends_after_the_bytes_already_received() {
        let mut input = Input::new(8);
        fill(&mut input, b"he");
        input.push(b"llo");
        input.push(b", everybody out there");
        fill(&mut input, b"!");
        assert_eq!(input.take(5), b"hello"[..]);
        assert_eq!(input.take(100), b", everybody out there!"[..]);
        input.push(b"");
        assert!(input.filled().is_empty());
    }

    #[test]
    fn empty_read_buffer_takes_ownership_of_bytes_without_copying() {
        let mut input = Input::new(8);
        input.give(Bytes::from(b"alone".to_vec()));
        input.give(Bytes::from_static(b", shared"));
        assert_eq!(input.take(100), b"alone, shared"[..]);
        let long = Bytes::from(vec![b'x'; 100]);
        let at = long.as_ptr();
        input.give(long);
        assert_eq!(input.take(99).as_ptr(), at);
        assert!(input.capacity() <= 8, "one byte keeps the whole allocation alive");
        assert_eq!(input.take(100), b"x"[..]);
        input.give(Bytes::from(b"again".to_vec()));
        assert_eq!(input.filled(), b"again");
    }

    #[test]
    fn taking_bytes_from_the_read_buffer_does_not_copy_them() {
        let mut input = Input::new(64);
        fill(&mut input, b"abcdef");
        let at = input.filled().as_ptr();
        assert_eq!(input.take(3).as_ptr(), at);
        drop(input.take(3));
        fill(&mut input, &[b'x'; 64]);
        assert!(input.capacity() <= 128);
    }

    #[test]
    fn read_buffer_does_not_preallocate_a_huge_declared_length() {
        let mut input = Input::new(64);
        assert!(input.space(1, 1 << 30).len() <= 64);
        fill(&mut input, &[b'x'; 1000]);
        assert!(input.space(1, 1 << 30).len() <= 3000);
        assert!(input.capacity() <= 8000);
    }

    #[test]
    fn message_of_a_few_chunks_causes_only_one_reallocation() {
        let mut input = Input::new(64);
        fill(&mut input, &[b'x'; 64]);
        input.space(1, 200);
        let at = input.filled().as_ptr();
        while input.filled().len() < 200 {
            input.space(1, 200)[0] = b'y';
            input.advance(1);
        }
        assert_eq!(input.filled().as_ptr(), at);
    }

    #[test]
    fn long_message_of_unknown_length_causes_few_reallocations() {
        let mut input = Input::new(64);
        let mut capacities = alloc::collections::BTreeSet::new();
        for _ in 0..10_000 {
            input.space(100, 0)[..100].fill(b'x');
            input.advance(100);
            capacities.insert(input.capacity());
        }
        assert_eq!(input.filled().len(), 1_000_000);
        assert!(capacities.len() < 20, "{capacities:?}");
        assert!(input.capacity() <= 2_000_200);
    }

    #[test]
    fn large_allocation_is_freed_when_drained() {
        let mut input = Input::new(64);
        fill(&mut input, &[b'x'; 100_000]);
        assert!(input.capacity() >= 100_000);
        let large = input.take(99_990);
        assert!(input.capacity() <= 64, "{}", input.capacity());
        assert_eq!(input.filled(), [b'x'; 10]);
        let behind = large.as_ptr().wrapping_add(large.len());
        assert_ne!(input.filled().as_ptr(), behind, "ten bytes keep the whole allocation alive");
        drop(large);
        fill(&mut input, b"y");
        assert!(input.capacity() <= 64);
    }

    #[test]
    fn read_buffer_never_advances_past_its_available_space() {
        let mut input = Input::new(8);
        let n = input.space(1, 0).len();
        input.advance(n + 100);
        assert_eq!(input.filled().len(), n);
    }

    /// Regression test: a message between one and two chunks long was read in many reads of the minimum size.
    #[test]
    fn read_buffer_grows_enough_to_fit_the_rest_of_a_message() {
        for len in (1_100..8_000).step_by(100) {
            let mut input = Input::new(1_000);
            let first = input.space(64, 0).len();
            input.advance(first);
            assert!(input.space(64, len).len() > len - first, "{len}");
            input.advance(len - first - 1);
            let address = input.filled().as_ptr();
            input.space(64, len);
            assert_eq!(input.filled().as_ptr(), address, "{len}");
        }
    }
}
