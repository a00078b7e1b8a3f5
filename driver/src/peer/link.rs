//! One connection to another node: frames from its socket, and frames to it.

use std::collections::VecDeque;
use std::io::{self, IoSlice, Read, Write};

use bytes::Bytes;
use quorate::codec::frame::{Decoder, FrameError};
use quorate::node::{Event, LinkId};
use quorate::raft::NodeId;
use quorate::replica::StateMachine;
use quorate::time::Micros;

use crate::net::read_size::Appetite;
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
    /// Our dial is on its way.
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
    /// Whether it stands in the list of those to read from, or to write to.
    pub(super) in_ready: bool,
    pub(super) in_dirty: bool,
    pub(super) writable: bool,
    pub(super) appetite: Appetite,
    /// The poll has told of the end: a short read does not mean that nothing follows.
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
    /// Reads and decodes; `true` if there may be more than this turn's share.
    pub(super) fn read<S: StateMachine>(
        &mut self,
        name: LinkId,
        events: &mut Vec<Event<S>>,
    ) -> Result<bool, End> {
        let (mut left, mut frames, mut bytes) = (READ_PER_TURN, 0, 0);
        let mut more = true;
        while more && left > 0 {
            // Of a frame that has begun to arrive the length is known.
            let begun = self.decoder.unfinished();
            let expected = if begun == 0 { self.appetite.get() } else { 0 };
            // A read that fills its space needs another one, to learn that nothing follows.
            let space = self.decoder.space(expected + READ_SPACE);
            let room = space.len();
            match self.stream.read(space) {
                Ok(0) => return Err(End::Gone),
                Ok(n) => {
                    self.appetite.had_after(begun, n);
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
                    events.push(Event::LinkFrame { link: name, frame });
                }
            }
        }
        if frames > 0 && self.stage == Stage::Greeting {
            self.stage = Stage::Open;
            self.deadline = None;
        } else if frames == 0 && bytes > 0 && self.stage == Stage::Open {
            events.push(Event::LinkProgress { link: name });
        }
        Ok(more)
    }

    /// If a long frame is likely to come next, allocates and clears its space now, when nobody waits for that.
    pub(super) fn prepare(&mut self) {
        if self.appetite.get() >= LONG_FRAME && self.decoder.unfinished() == 0 {
            self.decoder.space(self.appetite.get() + READ_SPACE);
        }
    }

    pub(super) fn write(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            // Mostly one frame of one piece: no use in clearing the array for it.
            let (result, length) = match (self.output.front(), self.output.len()) {
                (Some(only), 1) => (self.stream.write(only), only.len()),
                _ => {
                    let mut slices = [IoSlice::new(&[]); MAX_SLICES];
                    let filled = slices.iter_mut().zip(&self.output);
                    let (mut count, mut length) = (0, 0);
                    for (slice, piece) in filled {
                        *slice = IoSlice::new(piece);
                        count += 1;
                        length += piece.len();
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
