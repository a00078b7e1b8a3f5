//! The output buffer of a connection.
//!
//! Short replies are copied into one growing buffer, so that a single system call writes many of them. Long
//! replies and shared pub/sub messages are kept as separate reference-counted chunks in front of that buffer,
//! which avoids copying them. Replies are converted from RESP3 for RESP2 clients; a very long reply is
//! converted incrementally as it is written.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem;

use bytes::{Buf, Bytes};

use crate::gateway::reply::{Protocol, Reply};
use crate::redis::resp::{Downgrade, ReplyError};

/// The capacity that an empty buffer keeps, in bytes. Replies and messages up to this size are always copied
/// into the buffer.
const KEEP: usize = 4 * 1024;

/// The size, in bytes, from which a reply or the buffer becomes a separate chunk, if the driver allows chunks.
const CHUNK: usize = 256 << 10;

/// The bytes that are waiting to be written to the client: first all `chunks`, then `buffer` from the offset
/// `written`.
#[derive(Debug, Default)]
pub(in crate::gateway::connection) struct Output {
    /// The chunks that are written before `buffer`, each with the size of the allocation that it keeps alive.
    chunks: VecDeque<(Bytes, usize)>,
    /// The total length of `chunks`, in bytes. `kept` is the total size of their allocations.
    in_chunks: usize,
    kept: usize,
    /// Whether the driver accepts replies that are split over several chunks. Pub/sub messages may be separate
    /// chunks in any case.
    allows_chunks: bool,
    /// Whether the entire output is a single chunk with a long reply, which was stored without copying.
    is_alone: bool,
    /// The end addresses of the chunks that still have to be converted from RESP3 to RESP2. Such a chunk is
    /// converted incrementally as it is written.
    unconverted: VecDeque<usize>,
    /// The state of two incremental conversions to RESP2: index 0 for the `unconverted` chunks, and index 1 for
    /// a reply that the node streams.
    downgrades: [Downgrade; 2],
    buffer: Vec<u8>,
    written: usize,
    /// The number of buffered bytes up to the end of the last reply to a write. These bytes must not be
    /// dropped.
    owed: usize,
}

impl Output {
    pub(in crate::gateway::connection) fn allow_chunks(&mut self) {
        self.allows_chunks = true;
    }

    /// Appends a reply, converting it to the client's `protocol` version.
    #[inline]
    pub(in crate::gateway::connection) fn add(&mut self, reply: Reply, protocol: Protocol) {
        match reply {
            // Fast path: strings and integers are encoded identically in RESP2 and RESP3, so they need no
            // conversion.
            Reply::Canonical(bytes) if matches!(bytes.first(), Some(b'$' | b'+' | b':')) => self.push(bytes),
            Reply::Canonical(bytes) if bytes.len() > 4 * CHUNK && self.allows_chunks => {
                self.add_long(bytes, protocol)
            }
            Reply::Encoded(bytes) => self.share(&bytes),
            other => other.render(protocol, self.end()),
        }
    }

    /// Appends one chunk of a streamed reply, converting it to the client's `protocol` version. Fails if the
    /// chunk cannot be converted.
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

    /// Appends a reply that is too long to copy in one step. It becomes a separate chunk, and any conversion to
    /// RESP2 is deferred until it is written.
    #[cold]
    fn add_long(&mut self, reply: Bytes, protocol: Protocol) {
        self.share(&reply);
        self.unconverted.extend((protocol == Protocol::Resp2).then_some(reply.as_ptr_range().end.addr()));
        self.convert_first();
    }

    /// If the first chunk is still RESP3 for a RESP2 client, converts its next portion and puts the result in
    /// front of it. This keeps the start of the output ready to write.
    fn convert_first(&mut self) {
        let is_unconverted = |(chunk, _): &&mut (Bytes, usize)| {
            self.unconverted.front() == Some(&chunk.as_ptr_range().end.addr())
        };
        let Some((rest, kept)) = self.chunks.front_mut().filter(is_unconverted) else { return };
        let mut first = Vec::with_capacity(CHUNK);
        // Try to convert `CHUNK` bytes. The converter can split only a bulk string, so if the first element is
        // something longer, convert the whole rest.
        let len = [CHUNK.min(rest.len()), rest.len()]
            .into_iter()
            .find_map(|len| self.downgrades[0].convert(&rest[..len], &mut first).ok().filter(|len| *len > 0));
        let len = len.unwrap_or(rest.len());
        rest.advance(len);
        (self.in_chunks, self.kept) = (self.in_chunks - len + first.len(), self.kept + CHUNK);
        // Conversion changes the length of the first chunk. If any bytes are owed, they include that chunk, so
        // adjust their count.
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

    /// Returns the buffer to which new bytes are appended.
    fn end(&mut self) -> &mut Vec<u8> {
        if self.is_alone || self.buffer.len() >= CHUNK {
            self.rearrange();
        }
        &mut self.buffer
    }

    /// Prepares the buffer for appending. If chunks are allowed and the output is long, turns the buffer into a
    /// chunk. Otherwise moves a lone long reply into the buffer, because a driver may rely on getting all
    /// replies in one slice.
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

    /// Turns the unwritten part of the buffer into a chunk, and starts a new, empty buffer.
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

    /// Appends a long reply, without copying it if possible.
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

    /// Appends bytes that may be shared with other connections, such as a pub/sub message. Long data is
    /// referenced instead of copied.
    pub(in crate::gateway::connection) fn share(&mut self, bytes: &Bytes) {
        if bytes.len() <= KEEP {
            return self.end().extend_from_slice(bytes);
        }
        self.seal();
        self.push_chunk(bytes.len(), bytes.clone());
    }

    /// Marks all buffered bytes as owed: they are the reply to a write or precede such a reply, and must not be
    /// dropped.
    #[inline]
    pub(in crate::gateway::connection) fn mark_owed(&mut self) {
        self.owed = self.len();
    }

    /// Returns whether any bytes that were [marked as owed](Self::mark_owed) have not been written yet.
    pub(in crate::gateway::connection) fn has_owed(&self) -> bool {
        self.owed > 0
    }

    pub(in crate::gateway::connection) fn memory(&self) -> usize {
        self.kept + self.buffer.capacity()
    }

    /// Returns the end address and the allocation size of each chunk. The address identifies a chunk that
    /// several connections share.
    pub(in crate::gateway::connection) fn chunks(&self) -> impl Iterator<Item = (usize, usize)> {
        self.chunks.iter().map(|(chunk, kept)| (chunk.as_ptr_range().end.addr(), *kept))
    }

    /// Returns the next bytes to write: the first chunk, or else the unwritten part of the buffer.
    pub(in crate::gateway::connection) fn waiting(&self) -> &[u8] {
        match self.chunks.front() {
            Some((chunk, _)) => chunk,
            None => self.buffer.get(self.written..).unwrap_or_default(),
        }
    }

    pub(in crate::gateway::connection) fn len(&self) -> usize {
        self.buffer.len().saturating_sub(self.written) + self.in_chunks
    }

    /// Removes the first `n` bytes after they were written. The buffer is compacted only when more than half of
    /// it is written, so the copying cost is amortized.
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

    /// Removes and returns all buffered bytes.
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

    /// Empties the buffer, and releases its memory if it has grown beyond `KEEP`.
    fn clear(&mut self) {
        if self.buffer.capacity() > KEEP {
            // Allocate a new buffer instead of shrinking in place. Shrinking would leave a hole in the heap
            // that is slightly too small for the next long reply.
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
    fn output_buffer_keeps_byte_order_and_frees_memory_when_drained() {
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
    fn output_buffer_stores_a_long_reply_without_copying_it() {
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
