//! Bounds the calls that one party has in progress, by their number and by the expected bytes of their replies.
//!
//! The length of a reply is known only when the node has made it. So each call *reserves* the length of the party's recent
//! replies, and a new party begins with one call at a time.

/// The most calls in progress.
const CALLS: usize = 1 << 10;

/// The most bytes of unwritten and reserved replies.
pub(crate) const REPLY_BYTES: usize = 4 << 20;

/// The calls of one connection to a door, or the reads for all watches together.
pub(crate) struct Window {
    calls: usize,
    /// The most calls in progress. Each answer adds one.
    size: usize,
    expected: usize,
    reserved: usize,
}

impl Window {
    pub(crate) const fn new() -> Self {
        Self { calls: 0, size: 1, expected: 0, reserved: 0 }
    }

    /// Returns the number of calls in progress.
    pub(crate) const fn calls(&self) -> usize {
        self.calls
    }

    /// Returns the bytes that the next call reserves.
    pub(crate) const fn expected(&self) -> usize {
        self.expected
    }

    /// Returns the bytes that the calls in progress have reserved.
    pub(crate) const fn reserved(&self) -> usize {
        self.reserved
    }

    /// Counts a new call, and returns the bytes that it reserves.
    pub(crate) const fn begin_call(&mut self) -> usize {
        self.calls += 1;
        self.reserved += self.expected;
        self.expected
    }

    /// Ends a call that had `reserved` some bytes, and whose reply has `len`.
    pub(crate) fn end_call(&mut self, reserved: usize, len: usize) {
        self.calls -= 1;
        self.reserved -= reserved;
        self.size = CALLS.min(self.size + 1);
        self.expect(len);
    }

    /// Notes that a reply had `len` bytes.
    pub(crate) fn expect(&mut self, len: usize) {
        self.expected = len.max(self.expected - self.expected / 8);
    }

    /// Returns whether another call fits, beside `held` bytes of unwritten replies.
    pub(crate) const fn has_room(&self, held: usize) -> bool {
        self.calls < self.size && held + self.reserved < REPLY_BYTES
    }
}
