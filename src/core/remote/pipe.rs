//! The bytes of one connection in both directions. An idle connection holds no buffer.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::{mem, slice};

use bytes::{Buf, Bytes};

use super::wire::{MAX_GREETING, Message};
use crate::codec::frame::{self, Decoder, FRAME_HEADER};

/// The bytes that are allocated for input at a time.
pub(crate) const CHUNK: usize = 16 << 10;

/// The least space for one read, in bytes.
const READ_SPACE: usize = 4 << 10;

/// The length from which a command or a reply is sent from its own buffer. A shorter one is copied, which saves a slice
/// of the write, and does not keep alive the large buffer of which it may be a part.
const LONG: usize = 64 << 10;

pub(crate) struct Pipe {
    pub(crate) decoder: Decoder,
    /// The frames since the last flush.
    open: Vec<u8>,
    output: VecDeque<Bytes>,
    /// The bytes of both. A buffer counts in full until its last byte is written, because only then is it freed.
    held: usize,
    /// The bytes that are written of the first buffer.
    begun: usize,
}

impl Pipe {
    pub(crate) fn new() -> Self {
        Self::with(Decoder::with_chunk(MAX_GREETING, CHUNK))
    }

    pub(crate) const fn with(decoder: Decoder) -> Self {
        Self { decoder, open: Vec::new(), output: VecDeque::new(), held: 0, begun: 0 }
    }

    pub(crate) fn space(&mut self) -> &mut [u8] {
        self.decoder.space(READ_SPACE)
    }

    /// Appends a frame, and returns its length.
    pub(crate) fn send(&mut self, message: impl Message) -> usize {
        let start = self.open.len();
        self.open.extend([0; FRAME_HEADER]);
        let mut rest = message.encode(&mut self.open);
        if rest.len() < LONG {
            self.open.extend_from_slice(&mem::take(&mut rest));
        }
        let apart = if rest.is_empty() { &[] } else { slice::from_ref(&rest) };
        let (header, payload) = self.open[start..].split_at_mut(FRAME_HEADER);
        header.copy_from_slice(&frame::header(payload, apart));
        let len = self.open.len() - start + rest.len();
        self.held += len;
        if self.open.len() >= LONG || !rest.is_empty() {
            self.flush();
            self.output.extend(Some(rest).filter(|it| !it.is_empty()));
        }
        len
    }

    /// Makes all frames part of the output, and returns whether there is any output.
    pub(crate) fn flush(&mut self) -> bool {
        if !self.open.is_empty() {
            self.output.push_back(mem::take(&mut self.open).into_boxed_slice().into());
        }
        !self.output.is_empty()
    }

    /// Returns the memory of the frames that are not written yet, in bytes.
    pub(crate) const fn held(&self) -> usize {
        self.held
    }

    pub(crate) fn output(&self) -> impl Iterator<Item = &Bytes> {
        self.output.iter()
    }

    /// Drops the first `len` bytes of the output, or all if there are fewer. Returns the bytes of memory that this frees.
    pub(crate) fn written(&mut self, mut len: usize) -> usize {
        let mut freed = 0;
        while let Some(first) = self.output.front_mut() {
            if first.len() > len {
                first.advance(len);
                self.begun += len;
                break;
            }
            len -= first.len();
            freed += first.len() + mem::take(&mut self.begun);
            self.output.pop_front();
        }
        self.held -= freed;
        freed
    }
}
