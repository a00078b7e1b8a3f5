//! The output buffer of a connection.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem;

use bytes::{Buf, Bytes};

use crate::codec::resp::{Downgrade, ReplyError};
use crate::gateway::reply::{Protocol, Reply};

/// Capacity that an empty buffer keeps.
const KEEP: usize = 4 * 1024;

/// If pieces are allowed, a reply or a buffer of this many bytes becomes one.
const CHUNK: usize = 256 << 10;

/// A buffer that grows at its end and is written from its start.
#[derive(Debug, Default)]
pub(in crate::gateway::connection) struct Output {
    /// What precedes the buffer, each with the memory that it keeps until it is written.
    chunks: VecDeque<(Bytes, usize)>,
    /// The sums of their lengths and of their memory.
    in_chunks: usize,
    kept: usize,
    /// Whether replies may be in several pieces. Messages always may.
    allows_chunks: bool,
    /// Whether all that waits is one piece with a long reply.
    is_alone: bool,
    /// The ends of the pieces that are RESP3 still. Such a piece is converted bit by bit, as it is written.
    unconverted: VecDeque<usize>,
    /// Where that conversion stands, and that of the pieces that the node gives.
    downgrades: [Downgrade; 2],
    buffer: Vec<u8>,
    written: usize,
    /// How many of the waiting bytes reach up to the end of the last reply to a write.
    owed: usize,
}

impl Output {
    pub(in crate::gateway::connection) fn allow_chunks(&mut self) {
        self.allows_chunks = true;
    }

    /// Appends a reply in the version `protocol`.
    #[inline]
    pub(in crate::gateway::connection) fn add(&mut self, reply: Reply, protocol: Protocol) {
        match reply {
            // Strings and integers are the same in both versions.
            Reply::Canonical(bytes) if matches!(bytes.first(), Some(b'$' | b'+' | b':')) => self.push(bytes),
            Reply::Canonical(bytes) if bytes.len() > 4 * CHUNK && self.allows_chunks => {
                self.add_long(bytes, protocol)
            }
            Reply::Encoded(bytes) => self.share(&bytes),
            other => other.render(protocol, self.end()),
        }
    }

    /// Appends a piece of a long reply in the version `protocol`.
    pub(in crate::gateway::connection) fn add_chunk(
        &mut self,
        chunk: Bytes,
        protocol: Protocol,
    ) -> Result<(), ReplyError> {
        match protocol {
            Protocol::Resp2 if self.downgrades[1].passes(chunk.len()) => self.push(chunk),
            Protocol::Resp2 => {
                self.end();
                if self.downgrades[1].convert(&chunk, &mut self.buffer)? < chunk.len() {
                    return Err(ReplyError::Malformed);
                }
            }
            Protocol::Resp3 => self.push(chunk),
        }
        Ok(())
    }

    /// Appends a reply that would take too long to copy.
    #[cold]
    fn add_long(&mut self, reply: Bytes, protocol: Protocol) {
        self.share(&reply);
        self.unconverted.extend((protocol == Protocol::Resp2).then_some(reply.as_ptr_range().end.addr()));
        self.convert_first();
    }

    /// Makes sure that the first piece can be written.
    fn convert_first(&mut self) {
        let is_unconverted = |(chunk, _): &&mut (Bytes, usize)| {
            self.unconverted.front() == Some(&chunk.as_ptr_range().end.addr())
        };
        let Some((rest, kept)) = self.chunks.front_mut().filter(is_unconverted) else { return };
        let mut first = Vec::with_capacity(CHUNK);
        // Only a bulk string can be divided.
        let len = [CHUNK.min(rest.len()), rest.len()]
            .into_iter()
            .find_map(|len| self.downgrades[0].convert(&rest[..len], &mut first).ok().filter(|len| *len > 0));
        let len = len.unwrap_or(rest.len());
        rest.advance(len);
        (self.in_chunks, self.kept) = (self.in_chunks - len + first.len(), self.kept + CHUNK);
        // The piece is the first one, so it lies within the owed bytes if there are any.
        if self.owed > 0 {
            self.owed = self.owed.saturating_sub(len) + first.len();
        }
        if rest.is_empty() {
            self.kept -= *kept;
            self.chunks.pop_front();
            self.unconverted.pop_front();
        }
        self.chunks.push_front((first.into(), CHUNK));
    }

    /// The buffer to append to.
    fn end(&mut self) -> &mut Vec<u8> {
        if self.is_alone || self.buffer.len() >= CHUNK {
            self.rearrange();
        }
        &mut self.buffer
    }

    /// Ends a long buffer. Or moves a long reply into it: drivers may rely on getting all replies in one slice.
    #[cold]
    fn rearrange(&mut self) {
        if self.allows_chunks && self.len() >= CHUNK {
            self.seal();
        } else if mem::take(&mut self.is_alone)
            && let Some((reply, _)) = self.chunks.pop_front()
        {
            (self.buffer, self.in_chunks, self.kept) = (reply.into(), 0, 0);
        }
    }

    /// Makes the buffer a piece.
    fn seal(&mut self) {
        self.is_alone = false;
        if !self.buffer.is_empty() {
            let kept = self.buffer.capacity();
            let rest = Bytes::from(mem::take(&mut self.buffer)).slice(mem::take(&mut self.written)..);
            self.push_chunk(kept, rest);
        }
    }

    fn push_chunk(&mut self, kept: usize, chunk: Bytes) {
        self.in_chunks += chunk.len();
        self.kept += kept;
        self.chunks.push_back((chunk, kept));
    }

    #[inline]
    fn push(&mut self, bytes: Bytes) {
        if bytes.len() > KEEP { self.push_long(bytes) } else { self.end().extend_from_slice(&bytes) }
    }

    /// Appends a long reply, without a copy if that is possible.
    #[inline(never)]
    fn push_long(&mut self, bytes: Bytes) {
        if self.len() == 0 {
            self.is_alone = true;
            self.push_chunk(bytes.len(), bytes);
        } else if self.allows_chunks && bytes.len() >= CHUNK {
            self.share(&bytes);
        } else {
            self.end().extend_from_slice(&bytes);
        }
    }

    /// Appends bytes that many connections get. Long ones are not copied.
    pub(in crate::gateway::connection) fn share(&mut self, bytes: &Bytes) {
        if bytes.len() <= KEEP {
            return self.end().extend_from_slice(bytes);
        }
        self.seal();
        self.push_chunk(bytes.len(), bytes.clone());
    }

    /// Notes that all waiting bytes belong to the reply to a write, or precede one.
    #[inline]
    pub(in crate::gateway::connection) fn mark_owed(&mut self) {
        self.owed = self.len();
    }

    /// Whether bytes that were [marked](Self::mark_owed) are still waiting.
    pub(in crate::gateway::connection) fn has_owed(&self) -> bool {
        self.owed > 0
    }

    pub(in crate::gateway::connection) fn memory(&self) -> usize {
        self.kept + self.buffer.capacity()
    }

    /// The address of each piece's end, which is the same in all connections that share it, and its memory.
    pub(in crate::gateway::connection) fn chunks(&self) -> impl Iterator<Item = (usize, usize)> {
        self.chunks.iter().map(|(chunk, kept)| (chunk.as_ptr_range().end.addr(), *kept))
    }

    /// The next bytes to write.
    pub(in crate::gateway::connection) fn waiting(&self) -> &[u8] {
        match self.chunks.front() {
            Some((chunk, _)) => chunk,
            None => self.buffer.get(self.written..).unwrap_or_default(),
        }
    }

    pub(in crate::gateway::connection) fn len(&self) -> usize {
        self.buffer.len().saturating_sub(self.written) + self.in_chunks
    }

    /// Removes the first `n` bytes. Moving the others takes no longer than writing them took.
    pub(in crate::gateway::connection) fn written(&mut self, n: usize) {
        if let Some((chunk, kept)) = self.chunks.front_mut() {
            let n = n.min(chunk.len());
            chunk.advance(n);
            self.in_chunks -= n;
            self.owed = self.owed.saturating_sub(n);
            if chunk.is_empty() {
                self.kept -= *kept;
                self.chunks.pop_front();
                self.convert_first();
            }
            return;
        }
        self.owed = self.owed.saturating_sub(n);
        self.written = self.written.saturating_add(n).min(self.buffer.len());
        if self.written == self.buffer.len() {
            self.clear();
        } else if self.written > self.buffer.len() / 2 {
            self.buffer.drain(..self.written);
            self.written = 0;
        }
    }

    /// Removes and returns all bytes.
    pub(in crate::gateway::connection) fn take(&mut self) -> Vec<u8> {
        self.end();
        let mut front = Vec::new();
        while let Some((chunk, _)) = self.chunks.front() {
            front.extend_from_slice(chunk);
            self.written(chunk.len());
        }
        self.owed = 0;
        let mut taken = mem::take(&mut self.buffer);
        taken.splice(..mem::take(&mut self.written), front);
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
        let long = |byte| Bytes::from(vec![byte; 2 * KEEP]);
        let (mut output, first) = (Output::default(), long(1));
        let address = first.as_ptr();
        output.push(first.clone());
        assert_eq!(output.waiting().as_ptr(), address);
        output.written(3);
        output.push(long(2));
        assert_eq!(output.waiting(), [&long(1)[3..], &long(2)].concat());
    }
}
