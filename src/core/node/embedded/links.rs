//! The connections ("links") to peers: decodes their bytes into frames, and keeps outgoing frames until a socket
//! has taken them. No peer or stranger can hold a link or its memory for ever.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::ToString;
use alloc::vec::Vec;
use core::{fmt, mem};

use bytes::{Buf, Bytes};

use super::{Action, Embedded};
use crate::codec::frame::{Decoder, Frame, FrameError};
use crate::node::{Event, LinkId};
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::time::Micros;

/// The number of links from which no incoming connection is accepted.
const MAX_LINKS: usize = 256;

/// The limit on a link's unwritten output in bytes, on top of two of the longest frames. Raft's flow control stays far
/// below it, so reaching it means that the peer has stopped reading.
const MAX_OUTPUT: usize = 64 << 20;

/// The bytes that one link may bring into a step, so that a busy peer cannot starve the others.
const INPUT_PER_STEP: usize = 1 << 20;

/// The least space for one read, in bytes.
const READ_SPACE: usize = 4096;

/// The bytes that a member of a group allocates for the input of a link at a time. Its host has a thousand such links.
const HOSTED_CHUNK: usize = 2048;

/// The time for the transport's handshake of an incoming connection. The node limits its own handshake, which follows.
const HANDSHAKE_TIMEOUT: Micros = 3_000_000;

/// The time for writing the last output of a link that the node has closed.
const CLOSING_TIMEOUT: Micros = 1_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The transport's handshake must end by this time, which the next step sets. The node does not know the link yet.
    Accepted(Option<Micros>),
    Open,
    /// The link ends when its output is written, or at this time.
    Closing(Micros),
}

#[derive(Debug)]
struct Link {
    stage: Stage,
    /// Whether the link is plain, and its first frame has yet to show that it may be. See `plain.rs`.
    needs_proof: bool,
    decoder: Decoder,
    /// The bytes that have arrived since the last step.
    received: usize,
    output: VecDeque<Bytes>,
    output_bytes: usize,
}

impl Link {
    const fn deadline(&self) -> Option<Micros> {
        match self.stage {
            Stage::Accepted(by) => by,
            Stage::Open => None,
            Stage::Closing(by) => Some(by),
        }
    }
}

#[derive(Debug)]
pub(super) struct Links {
    all: BTreeMap<LinkId, Link>,
    last_id: LinkId,
    max_frame: usize,
    is_hosted: bool,
    pub(super) is_listening: bool,
    /// Whether a link has brought all that one step allows, so that its socket may have more.
    has_input_left: bool,
}

impl Links {
    pub(super) const fn new(max_frame: usize, is_hosted: bool) -> Self {
        Self {
            all: BTreeMap::new(),
            last_id: 0,
            max_frame,
            is_hosted,
            is_listening: false,
            has_input_left: false,
        }
    }

    pub(super) const fn next_id(&mut self) -> LinkId {
        self.last_id += 1;
        self.last_id
    }

    fn insert(&mut self, id: LinkId, stage: Stage) {
        let decoder = if self.is_hosted {
            Decoder::with_chunk(self.max_frame, HOSTED_CHUNK)
        } else {
            Decoder::new(self.max_frame)
        };
        let needs_proof = self.all.get(&id).is_some_and(|it| it.needs_proof);
        self.all.insert(
            id,
            Link { stage, needs_proof, decoder, received: 0, output: VecDeque::new(), output_bytes: 0 },
        );
    }

    pub(super) fn await_proof(&mut self, id: LinkId) {
        if let Some(link) = self.all.get_mut(&id) {
            link.needs_proof = true;
        }
    }

    /// Opens the link `id`, and returns the event that tells the node.
    pub(super) fn open<S: StateMachine>(&mut self, id: LinkId, dialled: Option<NodeId>) -> Event<S> {
        self.insert(id, Stage::Open);
        Event::LinkOpened { link: id, dialled }
    }

    /// Forgets the link `id`, and tells the node if that knows the link. Returns the action that drops the socket.
    pub(super) fn end<S: StateMachine, T>(
        &mut self,
        id: LinkId,
        error: Option<FrameError>,
        events: &mut Vec<Event<S>>,
    ) -> Option<Action<S, T>> {
        if !matches!(self.all.remove(&id)?.stage, Stage::Accepted(_)) {
            events.push(Event::LinkClosed { link: id, error });
        }
        Some(Action::Close(id))
    }

    fn find_open(&mut self, id: LinkId) -> Option<&mut Link> {
        self.all.get_mut(&id).filter(|link| link.stage == Stage::Open)
    }

    pub(super) fn send<S: StateMachine, T>(
        &mut self,
        id: LinkId,
        frame: Frame,
        events: &mut Vec<Event<S>>,
    ) -> Option<Action<S, T>> {
        let (len, most) = (frame.wire_len(), MAX_OUTPUT.saturating_add(self.max_frame.saturating_mul(2)));
        let link = self.find_open(id)?;
        if link.output_bytes > most {
            return self.end(id, None, events);
        }
        link.output_bytes += len;
        link.output.extend(frame.0.into_iter().filter(|chunk| !chunk.is_empty()));
        Some(Action::Write { link: id, len })
    }

    pub(super) fn close<S: StateMachine, T>(
        &mut self,
        id: LinkId,
        now: Micros,
        events: &mut Vec<Event<S>>,
    ) -> Option<Action<S, T>> {
        let link = self.find_open(id)?;
        link.stage = Stage::Closing(now.saturating_add(CLOSING_TIMEOUT));
        if link.output.is_empty() { self.end(id, None, events) } else { None }
    }

    pub(super) fn wake_at(&self) -> Option<Micros> {
        if self.has_input_left { Some(0) } else { self.all.values().filter_map(Link::deadline).min() }
    }
}

/// The input and the output of sockets. All these methods ignore a link that the machine has forgotten.
impl<S: StateMachine, T> Embedded<S, T> {
    /// Returns the id for a connection that a peer has opened. Report it as [`connected`](Self::connected) after the
    /// transport's handshake, if it has one.
    ///
    /// Returns `None` before [`Action::Listen`], or if 256 links are open. Drop the connection in that case.
    pub fn accept(&mut self) -> Option<LinkId> {
        (self.links.is_listening && self.links.all.len() < MAX_LINKS).then(|| {
            let id = self.links.next_id();
            self.links.insert(id, Stage::Accepted(None));
            self.is_stirred = true;
            id
        })
    }

    /// Reports that an [accepted](Self::accept) connection, or that of an [`Action::Connect`], is ready for bytes.
    /// If it is no longer wanted, an [`Action::Close`] follows.
    pub fn connected(&mut self, link: LinkId) {
        match self.links.all.get(&link).map(|it| it.stage) {
            Some(Stage::Accepted(_)) => self.events.push(self.links.open(link, None)),
            Some(Stage::Open | Stage::Closing(_)) => {}
            None if self.probe_connected(link) => {}
            None => self.attempt_succeeded(link),
        }
    }

    /// Reports that a link has ended or could not be opened, for the reason `why`. An [`Action::Close`] follows.
    pub fn closed(&mut self, link: LinkId, why: impl fmt::Display) {
        self.probe_closed(link, &why);
        match self.links.all.get(&link).map(|it| it.stage) {
            Some(Stage::Accepted(_)) => {
                self.early.extend(self.dials.warn(self.now.mono, None, &why.to_string()))
            }
            Some(Stage::Open | Stage::Closing(_)) => {}
            None => self.attempt_failed(link, &why.to_string()),
        }
        self.early.extend(self.links.end(link, None, &mut self.events));
    }

    /// Returns the buffer into which to read from a link's socket. Then call [`received`](Self::received), and
    /// repeat both until the socket has no more.
    ///
    /// Returns `None` if the link takes no input before the next step. The [`deadline`](Self::deadline) allows for
    /// that, so try again before each step.
    pub fn input(&mut self, link: LinkId) -> Option<&mut [u8]> {
        self.links
            .find_open(link)
            .filter(|it| it.received < INPUT_PER_STEP)
            .map(|it| it.decoder.space(READ_SPACE))
    }

    /// Reports that `len` bytes were read into the [`input`](Self::input) of a link. As for a socket, 0 means that the
    /// peer has closed the connection.
    pub fn received(&mut self, link: LinkId, len: usize) {
        let Some(it) = self.links.find_open(link).filter(|_| len > 0) else {
            return self.closed(link, "end of stream");
        };
        it.decoder.advance(len);
        it.received += len;
        self.decode(link);
    }

    /// Takes a copy of `bytes` as the input of a link, for a driver that has its own buffers. Such a driver must limit
    /// by itself how much it passes to one step.
    pub fn receive(&mut self, link: LinkId, bytes: &[u8]) {
        let Some(it) = self.links.find_open(link) else { return };
        it.decoder.push(bytes);
        it.received = it.received.max(1);
        self.decode(link);
    }

    fn decode(&mut self, link: LinkId) {
        self.is_stirred = true;
        let Some(it) = self.links.find_open(link) else { return };
        loop {
            match it.decoder.next_frame() {
                Ok(Some(frame)) if it.needs_proof => return self.take_proof(link, frame),
                Ok(Some(frame)) => self.events.push(Event::LinkFrame { link, frame }),
                Ok(None) => return,
                Err(error) => return self.early.extend(self.links.end(link, Some(error), &mut self.events)),
            }
        }
    }

    /// Handles the first `frame` of a plain connection.
    #[cold]
    fn take_proof(&mut self, link: LinkId, frame: Bytes) {
        if !self.proves_plain_peer(&frame) {
            self.early.extend(self.dials.warn(self.now.mono, None, super::plain::REFUSAL));
            return self.closed(link, super::plain::REFUSAL);
        }
        if let Some(it) = self.links.find_open(link) {
            it.needs_proof = false;
        }
        self.events.push(Event::LinkFrame { link, frame });
        self.decode(link);
    }

    /// Returns the bytes to write to a link's socket, in order. No chunk is empty.
    pub fn output(&self, link: LinkId) -> impl Iterator<Item = &Bytes> {
        self.links.all.get(&link).map(|it| it.output.iter()).unwrap_or_default()
    }

    /// Reports that the socket has taken the first `len` bytes of the [`output`](Self::output).
    pub fn written(&mut self, link: LinkId, mut len: usize) {
        let Some(it) = self.links.all.get_mut(&link) else { return };
        it.output_bytes = it.output_bytes.saturating_sub(len);
        while let Some(first) = it.output.front_mut() {
            if first.len() > len {
                return first.advance(len);
            }
            len -= first.len();
            it.output.pop_front();
        }
        if matches!(it.stage, Stage::Closing(_)) {
            self.early.extend(self.links.end(link, None, &mut self.events));
        }
    }

    /// Tells the node of peers whose frames are still arriving, and ends the links that have timed out.
    pub(super) fn tend_links(&mut self, is_woken: bool, out: &mut Vec<Action<S, T>>) {
        let (now, mut late) = (self.now.mono, Vec::new());
        self.links.has_input_left = false;
        for (&id, link) in &mut self.links.all {
            let received = mem::take(&mut link.received);
            self.links.has_input_left |= received >= INPUT_PER_STEP;
            if received >= INPUT_PER_STEP || (received > 0 && link.decoder.unfinished() > 0) {
                self.events.push(Event::LinkProgress { link: id });
            }
            if let Stage::Accepted(by) = &mut link.stage {
                by.get_or_insert(now.saturating_add(HANDSHAKE_TIMEOUT));
            }
            late.extend(link.deadline().filter(|by| is_woken && *by <= now).map(|_| id));
        }
        late.into_iter().for_each(|id| self.closed(id, "timed out"));
        out.append(&mut self.early);
    }
}
