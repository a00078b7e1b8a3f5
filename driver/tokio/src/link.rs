//! One connection to another node: frames from its stream, and frames to it.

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

/// The most bytes that are read from one link in one turn, so that the others get their share.
const READ_PER_TURN: usize = 1 << 20;

/// The least space for one read, in bytes.
const READ_SPACE: usize = 4096;

/// The most slices of one vectored write.
const MAX_SLICES: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The first frame must arrive before this time. Otherwise silent strangers could use up all links.
    Greeting(Micros),
    Open,
    /// The link ends when its output is written, or at this time.
    Closing(Micros),
}

/// A link has ended. It has an error if the peer's bytes were no valid frames.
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
    /// Whether the stream may still hold written bytes in a buffer of its own, as TLS does.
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

    /// Turns the bytes that have arrived into events.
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

    /// Queues a frame. Nothing is written before [`write`](Self::write).
    pub(crate) fn queue(&mut self, frame: Frame) {
        self.output_bytes += frame.wire_len();
        self.output.extend(frame.0.into_iter().filter(|chunk| !chunk.is_empty()));
    }

    /// Writes as much as the stream takes.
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
