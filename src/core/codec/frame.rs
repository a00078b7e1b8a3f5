//! Splits the byte stream between two nodes into frames. Each frame has a length, a checksum and a payload:
//!
//! ```text
//! ┌─────────────┬──────────────────────────────────┬───────────┐
//! │ length: u32 │ checksum: u32                    │ payload … │   little-endian; length of the payload
//! │             │ (lower half of its XXH3)         │           │
//! └─────────────┴──────────────────────────────────┴───────────┘
//! ```
//!
//! TCP's own checksum is weak, and does not protect the data between the network card and the program. The
//! frame's checksum covers the whole path. It detects accidental corruption, but not deliberate tampering.

use alloc::vec::Vec;
use core::fmt;

use bytes::{BufMut, Bytes, BytesMut};
use smallvec::SmallVec;

use crate::checksum;
use crate::input::Input;
use crate::raft::Packed;

/// Size of the header before the payload, in bytes.
pub const FRAME_HEADER: usize = 8;

/// The maximum length of a payload's first part that is copied into the header's buffer, in bytes. A short
/// message then needs only one write and one allocation.
const INLINE: usize = 1024;

/// The number of bytes that a decoder allocates at a time.
const CHUNK: usize = 64 * 1024;

/// An encoded frame, as a list of buffers that must be written to the connection in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame(pub SmallVec<[Bytes; 2]>);

impl Frame {
    /// Encodes a frame whose payload is the concatenation of `parts`. Long parts are not copied. The payload
    /// must be shorter than 4 GiB, which every valid configuration ensures; decoders reject a longer frame.
    pub(crate) fn seal(parts: impl IntoIterator<Item = Bytes>) -> Self {
        let mut chunks: SmallVec<[Bytes; 2]> = SmallVec::new();
        chunks.push(Bytes::new());
        chunks.extend(parts);
        let header = match chunks.get(1..).and_then(<[Bytes]>::split_first) {
            Some((first, rest)) => header(first, rest),
            None => header(&[], &[]),
        };
        let inline = chunks.get(1).map_or(0, Bytes::len);
        let inline = if inline <= INLINE { inline } else { 0 };
        let mut head = BytesMut::with_capacity(FRAME_HEADER + inline);
        head.put_slice(&header);
        if inline > 0 {
            head.extend_from_slice(&chunks.remove(1));
        }
        if let Some(first) = chunks.first_mut() {
            *first = head.freeze();
        }
        Self(chunks)
    }

    /// Encodes a frame without copying. `bytes` must hold [`FRAME_HEADER`] spare bytes, which are overwritten
    /// with the header, followed by the start of the payload. `rest` is the remainder of the payload.
    pub(super) fn seal_in_place(mut bytes: Vec<u8>, rest: Packed) -> Self {
        if let Some((head, payload)) = bytes.split_first_chunk_mut() {
            *head = header(payload, rest.chunks());
        }
        Self(rest.behind(bytes.into()))
    }

    /// Returns the size of the encoded frame, in bytes.
    pub fn wire_len(&self) -> usize {
        self.0.iter().map(Bytes::len).fold(0, usize::saturating_add)
    }
}

/// Returns the frame header (length and checksum) for a payload that consists of `first` followed by `rest`.
pub(crate) fn header(first: &[u8], rest: &[Bytes]) -> [u8; FRAME_HEADER] {
    let checksum = checksum::of_chunks(first, rest, 0);
    let length = rest.iter().map(Bytes::len).fold(first.len(), usize::saturating_add);
    let mut header = [0; FRAME_HEADER];
    let mut space = &mut header[..];
    space.put_u32_le(u32::try_from(length).unwrap_or(u32::MAX));
    space.put_u32_le(checksum as u32);
    header
}

/// Splits the bytes received on a connection into frames, and verifies their checksums.
///
/// The returned payloads are slices of the input buffer, not copies. Apart from the [space](Self::space) that
/// the caller requests, the decoder uses at most twice the size of the longest frame plus 64 KiB.
#[derive(Debug)]
pub struct Decoder {
    input: Input,
    max_frame: usize,
    failed: Option<FrameError>,
}

/// The reason why data received from another node cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum FrameError {
    /// The length in the header exceeds the limit.
    TooLong(u64),
    /// The checksum does not match the payload.
    Checksum,
    /// The payload is not a valid message.
    Malformed(&'static str),
    /// The frame has a version that this build does not support.
    Version(u16),
    /// A log entry has a kind that this build does not support.
    EntryKind(u32),
}

impl fmt::Display for FrameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLong(len) => write!(f, "a frame of {len} bytes exceeds the limit"),
            Self::Checksum => f.write_str("a frame's checksum does not match its payload"),
            Self::Malformed(what) => write!(f, "a frame is malformed: {what}"),
            Self::Version(v) => write!(f, "a frame has version {v}, which this build does not know"),
            Self::EntryKind(kind) => write!(f, "an entry has kind {kind}, which this build does not know"),
        }
    }
}

impl core::error::Error for FrameError {}

impl Decoder {
    /// Creates a decoder for a new connection. Payloads of more than `max_frame` bytes are an
    /// error.
    pub fn new(max_frame: usize) -> Self {
        Self { input: Input::new(CHUNK), max_frame, failed: None }
    }

    /// Like [`new`](Self::new), but allocates `chunk` bytes at a time.
    pub(crate) fn with_chunk(max_frame: usize, chunk: usize) -> Self {
        Self { input: Input::new(chunk), max_frame, failed: None }
    }

    /// Sets the longest payload of the frames that have not been returned yet.
    pub(crate) const fn set_limit(&mut self, max_frame: usize) {
        self.max_frame = max_frame;
    }

    /// Returns the buffer, so that connections can share a pool of allocations.
    pub(crate) const fn input(&mut self) -> &mut Input {
        &mut self.input
    }

    /// Returns the whole length of the next frame, if its header has arrived and is within the limit.
    pub(crate) fn announced(&self) -> Option<usize> {
        let (length, _) = self.header().filter(|it| it.0 <= self.max_frame)?;
        Some(FRAME_HEADER.saturating_add(length))
    }

    /// Returns whether [`next_frame`](Self::next_frame) needs no further input to give a frame or an error.
    pub(crate) fn has_frame(&self) -> bool {
        self.header().is_some() && self.announced().is_none_or(|whole| whole <= self.unfinished())
    }

    /// Returns a buffer of at least `min` bytes. Read from the socket into it, then call
    /// [`advance`](Self::advance).
    pub fn space(&mut self, min: usize) -> &mut [u8] {
        let needed = match self.header() {
            Some((length, _)) if length <= self.max_frame => FRAME_HEADER.saturating_add(length),
            _ => 0,
        };
        self.input.space(min, needed)
    }

    /// Records that `n` bytes were written to the buffer that [`space`](Self::space) last returned.
    pub fn advance(&mut self, n: usize) {
        self.input.advance(n);
    }

    /// Appends a copy of `bytes`, for callers that do not read from a socket.
    pub fn push(&mut self, bytes: &[u8]) {
        self.input.push(bytes);
    }

    /// Returns the payload of the next complete frame, or `None` if more input is needed. After an
    /// error, the connection must be closed. Every later call returns the same error.
    pub fn next_frame(&mut self) -> Result<Option<Bytes>, FrameError> {
        if let Some(error) = self.failed {
            return Err(error);
        }
        let Some((length, checksum)) = self.header() else { return Ok(None) };
        if length > self.max_frame {
            return Err(self.fail(FrameError::TooLong(length as u64)));
        }
        let whole = FRAME_HEADER.saturating_add(length);
        if self.input.filled().len() < whole {
            return Ok(None);
        }
        let mut payload = self.input.take(whole);
        let payload = payload.split_off(FRAME_HEADER);
        if checksum::of(&payload, 0) as u32 != checksum {
            return Err(self.fail(FrameError::Checksum));
        }
        Ok(Some(payload))
    }

    /// Returns how many bytes of an incomplete frame have arrived. Call this after
    /// [`next_frame`](Self::next_frame) has returned `None`. A growing number shows that the peer is alive,
    /// even while a long frame is still in transit.
    pub fn unfinished(&self) -> usize {
        self.input.filled().len()
    }

    fn header(&self) -> Option<(usize, u32)> {
        let (length, rest) = self.input.filled().split_first_chunk::<4>()?;
        let (checksum, _) = rest.split_first_chunk::<4>()?;
        Some((u32::from_le_bytes(*length) as usize, u32::from_le_bytes(*checksum)))
    }

    fn fail(&mut self, error: FrameError) -> FrameError {
        self.failed = Some(error);
        self.input = Input::new(CHUNK);
        error
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::rng::Rng;

    fn wire(frame: &Frame) -> Vec<u8> {
        frame.0.concat()
    }

    /// Feeds `bytes` to a decoder in chunks whose lengths `cut` chooses. Returns the decoded payloads, and the
    /// error that stopped the decoder, if any.
    fn decode(bytes: &[u8], mut cut: impl FnMut() -> usize) -> (Vec<Bytes>, Option<FrameError>) {
        let mut decoder = Decoder::new(1 << 20);
        let mut frames = Vec::new();
        let mut rest = bytes;
        while !rest.is_empty() {
            let n = cut().clamp(1, rest.len());
            let space = decoder.space(n);
            space[..n].copy_from_slice(&rest[..n]);
            decoder.advance(n);
            rest = &rest[n..];
            loop {
                match decoder.next_frame() {
                    Ok(Some(frame)) => frames.push(frame),
                    Ok(None) => break,
                    Err(error) => {
                        assert_eq!(decoder.next_frame(), Err(error), "an error is final");
                        return (frames, Some(error));
                    }
                }
            }
        }
        (frames, None)
    }

    fn samples() -> (Vec<Vec<u8>>, Vec<u8>) {
        let payloads: Vec<Vec<u8>> = [0, 1, 7, 8, 9, 300, 70_000]
            .iter()
            .map(|&n| (0..n).map(|i| (i * 7 + n) as u8).collect())
            .collect();
        let stream = payloads.iter().flat_map(|p| wire(&Frame::seal([Bytes::copy_from_slice(p)]))).collect();
        (payloads, stream)
    }

    #[test]
    fn frame_is_encoded_as_length_then_checksum_then_payload() {
        let frame = Frame::seal([Bytes::from_static(b"abc")]);
        let mut expected = vec![3, 0, 0, 0];
        expected.extend_from_slice(&(xxhash_rust::xxh3::xxh3_64(b"abc") as u32).to_le_bytes());
        expected.extend_from_slice(b"abc");
        assert_eq!(wire(&frame), expected);
        assert_eq!(frame.wire_len(), expected.len());
    }

    #[test]
    fn frame_encoding_does_not_depend_on_how_the_payload_is_split() {
        let whole: Bytes = (0..5000u32).map(|i| i as u8).collect::<Vec<_>>().into();
        let one = wire(&Frame::seal([whole.clone()]));
        for cut in [0, 1, INLINE, INLINE + 1, 4999, 5000] {
            let parts = [whole.slice(..cut), whole.slice(cut..)];
            assert_eq!(wire(&Frame::seal(parts)), one, "cut at {cut}");
        }
        let long = Frame::seal([Bytes::from_static(b"head"), whole.clone()]);
        assert_eq!(long.0.len(), 2);
        assert_eq!(long.0[1].as_ptr(), whole.as_ptr());
        assert_eq!(wire(&Frame::seal([])), wire(&Frame::seal([Bytes::new(), Bytes::new()])));
    }

    #[test]
    fn decoder_returns_the_same_frames_for_any_read_sizes() {
        let (payloads, stream) = samples();
        for step in [1, 2, 3, 7, 8, 9, 64, 4096, 100_000] {
            let (frames, error) = decode(&stream, || step);
            assert_eq!((frames, error), (payloads.iter().map(|p| Bytes::copy_from_slice(p)).collect(), None));
        }
        for seed in 0..50 {
            let mut rng = Rng::new(seed);
            let (frames, error) = decode(&stream, || rng.below(3000) as usize);
            assert_eq!(error, None);
            assert!(frames.iter().zip(&payloads).all(|(a, b)| a == b) && frames.len() == payloads.len());
        }
    }

    #[test]
    fn frame_with_a_flipped_bit_is_rejected_or_stays_incomplete() {
        let payload: Bytes = (0..100u8).collect::<Vec<_>>().into();
        let good = wire(&Frame::seal([payload.clone()]));
        for byte in 0..good.len() {
            for bit in 0..8 {
                let mut bad = good.clone();
                bad[byte] ^= 1 << bit;
                let (frames, error) = decode(&bad, || usize::MAX);
                assert!(frames.is_empty(), "byte {byte} bit {bit}: a corrupt frame came through");
                let longer = byte < 4 && bad[byte] > good[byte];
                assert!(
                    error.is_some() || longer,
                    "byte {byte} bit {bit}: neither an error nor a longer frame"
                );
            }
        }
    }

    #[test]
    fn frame_over_the_length_limit_is_rejected_before_any_allocation() {
        let mut decoder = Decoder::new(1000);
        let space = decoder.space(8);
        space[..4].copy_from_slice(&1001u32.to_le_bytes());
        decoder.advance(8);
        assert_eq!(decoder.next_frame(), Err(FrameError::TooLong(1001)));
        let mut decoder = Decoder::new(1 << 30);
        let space = decoder.space(8);
        space[..4].copy_from_slice(&(1u32 << 30).to_le_bytes());
        decoder.advance(8);
        assert_eq!(decoder.next_frame(), Ok(None));
        assert!(decoder.space(1).len() <= CHUNK, "a promise of 1 GiB made the decoder allocate");
    }

    #[test]
    fn memory_is_released_after_a_large_frame() {
        let large = wire(&Frame::seal([Bytes::from(vec![9; 900_000])]));
        let mut decoder = Decoder::new(1 << 20);
        let mut rest = &large[..];
        while !rest.is_empty() {
            let space = decoder.space(1);
            let n = space.len().min(rest.len());
            space[..n].copy_from_slice(&rest[..n]);
            decoder.advance(n);
            rest = &rest[n..];
        }
        assert!(decoder.unfinished() == large.len() && decoder.input.capacity() <= 2 * large.len() + CHUNK);
        assert!(matches!(decoder.next_frame(), Ok(Some(frame)) if frame.len() == 900_000));
        assert!(decoder.input.capacity() <= CHUNK);
    }

    #[test]
    fn arbitrary_bytes_do_not_panic() {
        for seed in 0..300 {
            let mut rng = Rng::new(seed);
            let length = rng.below(2000) as usize;
            let small = rng.chance(1, 2);
            let bytes: Vec<u8> =
                (0..length).map(|i| if small && i % 8 > 1 { 0 } else { rng.next_u64() as u8 }).collect();
            let mut cuts = Rng::new(seed ^ 1);
            let (frames, _) = decode(&bytes, || cuts.below(50) as usize);
            assert!(frames.iter().all(|f| f.len() <= bytes.len()));
        }
    }
}
