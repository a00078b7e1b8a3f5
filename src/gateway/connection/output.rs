//! The output buffer of a connection.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::{Buf, Bytes};

use crate::codec::resp::{ReplyError, downgrade_piece};
use crate::gateway::reply::{Protocol, Reply};

/// Capacity that an empty buffer keeps.
const KEEP: usize = 4 * 1024;

/// A buffer that grows at its end and is written from its start.
#[derive(Debug, Default)]
pub(super) struct Output {
    /// What precedes the buffer, once a long message was shared, and its length.
    pieces: VecDeque<Bytes>,
    in_pieces: usize,
    /// Whether all that waits is one piece with a long reply.
    is_alone: bool,
    buffer: Vec<u8>,
    written: usize,
}

impl Output {
    /// Appends a reply in the version `protocol`.
    #[inline]
    pub(super) fn add(&mut self, reply: Reply, protocol: Protocol) {
        match reply {
            // Strings and integers are the same in both versions.
            Reply::Canonical(bytes) if matches!(bytes.first(), Some(b'$' | b'+' | b':')) => self.push(bytes),
            Reply::Encoded(bytes) => self.share(&bytes),
            other => other.render(protocol, self.end()),
        }
    }

    /// Appends a piece of a long reply in the version `protocol`.
    pub(super) fn add_piece(&mut self, piece: Bytes, protocol: Protocol) -> Result<(), ReplyError> {
        match protocol {
            Protocol::Resp2 => return downgrade_piece(&piece, self.end()),
            Protocol::Resp3 => self.push(piece),
        }
        Ok(())
    }

    /// The buffer to append to.
    fn end(&mut self) -> &mut Vec<u8> {
        if self.is_alone {
            self.gather();
        }
        &mut self.buffer
    }

    /// Moves a long reply into the buffer: drivers may rely on getting all replies in one slice.
    #[cold]
    fn gather(&mut self) {
        (self.is_alone, self.in_pieces) = (false, 0);
        if let Some(reply) = self.pieces.pop_front() {
            self.buffer = reply.into();
        }
    }

    /// Appends `bytes`. If they are long and nothing waits, they are not copied.
    #[inline]
    fn push(&mut self, bytes: Bytes) {
        if bytes.len() > KEEP && self.len() == 0 {
            (self.is_alone, self.in_pieces) = (true, bytes.len());
            self.pieces.push_back(bytes);
        } else {
            self.end().extend_from_slice(&bytes);
        }
    }

    /// Appends bytes that many connections get. Long ones are not copied.
    pub(super) fn share(&mut self, bytes: &Bytes) {
        if bytes.len() <= KEEP {
            return self.end().extend_from_slice(bytes);
        }
        self.is_alone = false;
        let before =
            Bytes::from(core::mem::take(&mut self.buffer)).slice(core::mem::take(&mut self.written)..);
        self.in_pieces += before.len() + bytes.len();
        self.pieces.extend([before, bytes.clone()].into_iter().filter(|piece| !piece.is_empty()));
    }

    /// The next bytes to write.
    pub(super) fn waiting(&self) -> &[u8] {
        match self.pieces.front() {
            Some(piece) => piece,
            None => self.buffer.get(self.written..).unwrap_or_default(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.buffer.len().saturating_sub(self.written) + self.in_pieces
    }

    /// Removes the first `n` bytes. Moving the others takes no longer than writing them took.
    pub(super) fn written(&mut self, n: usize) {
        if let Some(piece) = self.pieces.front_mut() {
            let n = n.min(piece.len());
            piece.advance(n);
            self.in_pieces -= n;
            if piece.is_empty() {
                self.pieces.pop_front();
            }
            return;
        }
        self.written = self.written.saturating_add(n).min(self.buffer.len());
        if self.written == self.buffer.len() {
            self.clear();
        } else if self.written > self.buffer.len() / 2 {
            self.buffer.drain(..self.written);
            self.written = 0;
        }
    }

    /// Removes and returns all bytes.
    pub(super) fn take(&mut self) -> Vec<u8> {
        let mut taken = core::mem::take(self.end());
        taken.drain(..core::mem::take(&mut self.written));
        if core::mem::take(&mut self.in_pieces) > 0 {
            taken.splice(..0, self.pieces.drain(..).flatten());
        }
        taken
    }

    /// Empties the buffer.
    fn clear(&mut self) {
        if self.buffer.capacity() > KEEP {
            // Shrinking would leave a hole that is a little too short for the next long reply.
            self.buffer = Vec::with_capacity(KEEP);
        }
        self.buffer.clear();
        self.written = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_appended_is_written_in_order_and_memory_is_freed() {
        let mut output = Output::default();
        let all: Vec<u8> = (0..200_000u32).map(|i| i as u8).collect();
        output.end().extend_from_slice(&all);
        let mut seen = Vec::new();
        while output.len() > 0 {
            let n = output.len().min(777);
            seen.extend_from_slice(&output.waiting()[..n]);
            output.written(n);
        }
        assert_eq!(seen, all);
        assert!(output.end().capacity() <= KEEP);
        output.written(5);
        assert!(output.waiting().is_empty());
        output.end().extend_from_slice(b"hello");
        output.written(2);
        assert_eq!((output.take(), output.len()), (b"llo".to_vec(), 0));
    }

    #[test]
    fn a_long_reply_is_not_copied_and_keeps_its_place() {
        let long = |byte| Bytes::from(alloc::vec![byte; 2 * KEEP]);
        let (mut output, first) = (Output::default(), long(1));
        let address = first.as_ptr();
        output.push(first.clone());
        assert_eq!(output.waiting().as_ptr(), address);
        output.written(3);
        output.push(long(2));
        assert_eq!(output.waiting(), [&long(1)[3..], &long(2)].concat());
    }
}
