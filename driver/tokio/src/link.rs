//! A single connection ("link") to another node. Decodes incoming bytes into frames, and buffers outgoing
//! frames until the stream accepts them.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use quorate_core::bytes::{Buf, Bytes};
use quorate_core::codec::frame::{Decoder, Frame, FrameError};
use quorate_core::node::{Event, LinkId};
use quorate_core::replica::StateMachine;
use quorate_core::time::Micros;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The maximum number of bytes read from one connection per iteration of the node's task, so that a busy peer
/// cannot starve the others.
const READ_PER_TURN: usize = 1 << 20;

/// The minimum free space in the input buffer for one read, in bytes.
const READ_SPACE: usize = 4096;

/// The maximum number of slices passed to one vectored write.
const MAX_SLICES: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Waiting for the peer's first frame, which must arrive before the given time. Without this timeout, idle
    /// connections from unknown hosts could exhaust the connection limit.
    Greeting(Micros),
    Open,
    /// The connection closes as soon as its queued output is written, or at the given time at the latest.
    Closing(Micros),
}

/// Signals that a connection has closed. Contains an error if the cause was an invalid frame from the peer.
#[derive(Debug)]
pub(crate) struct Ended(pub(crate) Option<FrameError>);

#[derive(Debug)]
pub(crate) struct Link<T> {
    pub(crate) id: LinkId,
    pub(crate) stage: Stage,
    stream: T,
    decoder: Decoder,
    output: VecDeque<Bytes>,
    pub(crate) output_bytes: usize,
    /// Whether the stream must still be flushed. Some streams, such as TLS, buffer written bytes internally.
    needs_flush: bool,
}

impl<T: AsyncRead + AsyncWrite + Unpin> Link<T> {
    pub(crate) fn new(id: LinkId, stream: T, max_frame: usize, greeting_by: Micros) -> Self {
        Self {
            id,
            stage: Stage::Greeting(greeting_by),
            stream,
            decoder: Decoder::new(max_frame),
            output: VecDeque::new(),
            output_bytes: 0,
            needs_flush: false,
        }
    }

    /// Reads the available bytes from the stream, and pushes an event for each complete frame.
    pub(crate) fn read<S: StateMachine>(
        &mut self,
        cx: &mut Context<'_>,
        events: &mut Vec<Event<S>>,
    ) -> Result<(), Ended> {
        if matches!(self.stage, Stage::Closing(_)) {
            return Ok(());
        }
        let mut bytes = 0;
        while bytes < READ_PER_TURN {
            let mut buffer = ReadBuf::new(self.decoder.space(READ_SPACE));
            let len = match Pin::new(&mut self.stream).poll_read(cx, &mut buffer) {
                Poll::Pending => break,
                Poll::Ready(Ok(())) if !buffer.filled().is_empty() => buffer.filled().len(),
                Poll::Ready(Ok(())) => return Err(Ended(None)),
                Poll::Ready(Err(error)) => return Err(self.broken(&error)),
            };
            self.decoder.advance(len);
            bytes += len;
            while let Some(frame) = self.decoder.next_frame().map_err(|error| Ended(Some(error)))? {
                self.stage = Stage::Open;
                events.push(Event::LinkFrame { link: self.id, frame });
            }
        }
        let has_more = bytes >= READ_PER_TURN;
        if has_more {
            cx.waker().wake_by_ref();
        }
        if bytes > 0 && self.stage == Stage::Open && (has_more || self.decoder.unfinished() > 0) {
            events.push(Event::LinkProgress { link: self.id });
        }
        Ok(())
    }

    /// Queues a frame for sending. Nothing is written until [`write`](Self::write) is called.
    pub(crate) fn queue(&mut self, frame: Frame) {
        self.output_bytes += frame.wire_len();
        self.output.extend(frame.0.into_iter().filter(|chunk| !chunk.is_empty()));
    }

    /// Writes as much of the queued output as the stream accepts without blocking.
    pub(crate) fn write(&mut self, cx: &mut Context<'_>) -> Result<(), Ended> {
        match self.poll_write(cx) {
            Poll::Ready(Err(error)) => Err(self.broken(&error)),
            Poll::Ready(Ok(())) if matches!(self.stage, Stage::Closing(_)) => Err(Ended(None)),
            Poll::Ready(Ok(())) | Poll::Pending => Ok(()),
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.output.is_empty() {
            let mut slices = [IoSlice::new(&[]); MAX_SLICES];
            let count = self.output.len().min(MAX_SLICES);
            slices.iter_mut().zip(&self.output).for_each(|(slice, chunk)| *slice = IoSlice::new(chunk));
            match ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, &slices[..count]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.advance(written),
            }
        }
        if self.needs_flush {
            ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
            self.needs_flush = false;
        }
        if matches!(self.stage, Stage::Closing(_)) {
            return Pin::new(&mut self.stream).poll_shutdown(cx);
        }
        Poll::Ready(Ok(()))
    }

    fn advance(&mut self, mut written: usize) {
        self.needs_flush = true;
        self.output_bytes -= written;
        while let Some(first) = self.output.front_mut() {
            if first.len() > written {
                return first.advance(written);
            }
            written -= first.len();
            self.output.pop_front();
        }
    }

    fn broken(&self, error: &io::Error) -> Ended {
        tracing::debug!(link = self.id, %error, "a connection to a peer has broken");
        Ended(None)
    }
}
