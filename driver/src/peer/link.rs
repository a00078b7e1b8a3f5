//! One connection to another node: frames from its socket, and frames to it.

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

/// Bytes read from one connection in one turn.
const READ_PER_TURN: usize = 1 << 20;

/// Least space for one read.
const READ_SPACE: usize = 4096;

/// Space is prepared in idle time for frames of this many bytes or more.
const LONG_FRAME: usize = 32 << 10;

/// Most slices of one vectored write.
const MAX_SLICES: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// This node is connecting.
    Dialling,
    /// Connected, without a complete frame so far.
    Greeting,
    /// Open.
    Open,
    /// Closes when all output is written.
    Closing,
}

#[derive(Debug)]
pub(super) struct Link {
    pub(super) stream: Stream,
    pub(super) dialled: Option<NodeId>,
    pub(super) stage: Stage,
    /// When the stage must be over.
    pub(super) deadline: Option<Micros>,
    pub(super) decoder: Decoder,
    pub(super) output: VecDeque<Bytes>,
    pub(super) output_bytes: usize,
    /// Whether the link is in the list for reading, and in that for writing.
    pub(super) in_ready: bool,
    pub(super) in_dirty: bool,
    pub(super) writable: bool,
    pub(super) read_size: ReadSize,
    /// The poll has reported a hang-up, so reading continues after a short read, up to the end.
    pub(super) ending: bool,
}

/// How a connection ended.
pub(super) enum End {
    /// The other node closed the connection, or the network broke it.
    Gone,
    /// The received bytes are invalid.
    Refused(FrameError),
    /// TLS failed. A refusal of our certificate arrives only after our part of the handshake.
    Tls(io::Error),
}

impl Link {
    /// Reads and decodes up to the limit of a turn. Returns whether there may be more.
    pub(super) fn read<S: StateMachine>(
        &mut self,
        key: LinkId,
        events: &mut Vec<Event<S>>,
    ) -> Result<bool, End> {
        let (mut left, mut frames, mut bytes) = (READ_PER_TURN, 0, 0);
        let mut more = true;
        while more && left > 0 {
            // The decoder knows the length of a frame that has begun to arrive.
            let begun = self.decoder.unfinished();
            let expected = if begun == 0 { self.read_size.get() } else { 0 };
            // A read that fills its space needs another one, to learn that nothing follows.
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
            // It follows the frames, because a heartbeat among them makes an answer needless.
            events.push(Event::LinkProgress { link: key });
        }
        Ok(more)
    }

    /// Allocates and clears space in idle time, if a long frame is likely to come next.
    pub(super) fn prepare(&mut self) {
        if self.read_size.get() >= LONG_FRAME && self.decoder.unfinished() == 0 {
            self.decoder.space(self.read_size.get() + READ_SPACE);
        }
    }

    pub(super) fn write(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            // The usual output is one piece, which needs no array of slices.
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
