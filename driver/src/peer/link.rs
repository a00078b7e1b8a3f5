//! A single link to another node: decodes frames from its socket, and writes queued frames to it.

use std::collections::VecDeque;
use std::io::{self, IoSlice, Read, Write};

use bytes::Bytes;
use quorate::codec::frame::{Decoder, FrameError};
use quorate::node::{Event, LinkId};
use quorate::raft::NodeId;
use quorate::replica::StateMachine;
use quorate::time::Micros;

use crate::net::read_size::ReadSize;
use crate::tls::{self, Stream};

/// The maximum bytes to read from one link in one turn of the event loop.
const READ_PER_TURN: usize = 1 << 20;

/// The minimum buffer space for one read, in bytes.
const READ_SPACE: usize = 4096;

/// If the next frame is expected to have at least this many bytes, its buffer is allocated in advance while the
/// event loop is idle.
const LONG_FRAME: usize = 32 << 10;

/// The maximum number of slices in one vectored write.
const MAX_SLICES: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// This node's outgoing TCP connection is not established yet.
    Dialling,
    /// The connection is established, but no complete frame has arrived yet.
    Greeting,
    /// At least one complete frame has arrived, and the link is in normal use.
    Open,
    /// The link closes as soon as all its output has been written.
    Closing,
}

#[derive(Debug)]
pub(super) struct Link {
    pub(super) stream: Stream,
    pub(super) dialled: Option<NodeId>,
    pub(super) stage: Stage,
    /// The time at which the link is closed if it is still in its current stage. `None` while the link is
    /// `Open`.
    pub(super) deadline: Option<Micros>,
    pub(super) decoder: Decoder,
    pub(super) output: VecDeque<Bytes>,
    pub(super) output_bytes: usize,
    /// Whether the link is in the work list for reading. `in_dirty` is the equivalent for writing.
    pub(super) in_ready: bool,
    pub(super) in_dirty: bool,
    pub(super) writable: bool,
    pub(super) read_size: ReadSize,
    /// Whether the poll has reported a hang-up or an error. If so, reading continues after a short read, until
    /// the end of the stream.
    pub(super) ending: bool,
}

/// The reason why a link has ended.
pub(super) enum End {
    /// The other node closed the connection, or the network broke it.
    Gone,
    /// The received bytes are not a valid frame.
    Refused(FrameError),
    /// TLS has failed. This can happen on an established link, because the peer's rejection of our certificate
    /// arrives only after our side of the handshake is complete.
    Tls(io::Error),
}

impl Link {
    /// Reads up to `READ_PER_TURN` bytes, and pushes an event for each complete frame. Returns whether the
    /// socket may have more input.
    pub(super) fn read<S: StateMachine>(
        &mut self,
        key: LinkId,
        events: &mut Vec<Event<S>>,
    ) -> Result<bool, End> {
        let (mut left, mut frames, mut bytes) = (READ_PER_TURN, 0, 0);
        let mut more = true;
        while more && left > 0 {
            // Use the predicted size only between frames. Once a frame has begun to arrive, the decoder knows
            // its length.
            let begun = self.decoder.unfinished();
            let expected = if begun == 0 { self.read_size.get() } else { 0 };
            // Offer more space than expected. A read that fills its buffer must be followed by another read,
            // just to learn that no more input is waiting.
            let space = self.decoder.space(expected + READ_SPACE);
            let room = space.len();
            match self.stream.read(space) {
                Ok(0) => return Err(End::Gone),
                Ok(n) => {
                    self.read_size.record_continued(begun, n);
                    self.decoder.advance(n);
                    bytes += n;
                    left = left.saturating_sub(n);
                    more = n == room || self.ending || self.stream.has_more();
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => more = false,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if tls::is_refusal(&error) => return Err(End::Tls(error)),
                Err(_) => return Err(End::Gone),
            }
            while let Some(frame) = self.decoder.next_frame().map_err(End::Refused)? {
                frames += 1;
                if self.stage != Stage::Closing {
                    events.push(Event::LinkFrame { link: key, frame });
                }
            }
        }
        if frames > 0 && self.stage == Stage::Greeting {
            self.stage = Stage::Open;
            self.deadline = None;
        } else if bytes > 0 && self.stage == Stage::Open && (more || self.decoder.unfinished() > 0) {
            // Report the backlog after the frames. If they include a heartbeat, the node has already responded,
            // and needs no extra message to show that it is alive.
            events.push(Event::LinkProgress { link: key });
        }
        Ok(more)
    }

    /// Allocates and zeroes the read buffer in advance if a large frame is likely to come next. Called when the
    /// event loop is idle.
    pub(super) fn prepare(&mut self) {
        if self.read_size.get() >= LONG_FRAME && self.decoder.unfinished() == 0 {
            self.decoder.space(self.read_size.get() + READ_SPACE);
        }
    }

    pub(super) fn write(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            // Fast path: the output is usually a single buffer, which needs no array of slices.
            let (result, length) = match (self.output.front(), self.output.len()) {
                (Some(only), 1) => (self.stream.write(only), only.len()),
                _ => {
                    let mut slices = [IoSlice::new(&[]); MAX_SLICES];
                    let filled = slices.iter_mut().zip(&self.output);
                    let (mut count, mut length) = (0, 0);
                    for (slice, chunk) in filled {
                        *slice = IoSlice::new(chunk);
                        count += 1;
                        length += chunk.len();
                    }
                    (self.stream.write_vectored(&slices[..count]), length)
                }
            };
            match result {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(n) => {
                    self.written(n);
                    if n < length {
                        self.writable = false;
                        return Ok(());
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.writable = false;
                    return Ok(());
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn written(&mut self, mut n: usize) {
        self.output_bytes = self.output_bytes.saturating_sub(n);
        while let Some(first) = self.output.front_mut() {
            if first.len() > n {
                let _ = first.split_to(n);
                return;
            }
            n -= first.len();
            self.output.pop_front();
        }
    }
}
