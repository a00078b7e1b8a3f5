//! The streams: opening them, their bytes and their windows.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::{Buf, Bytes};
use smallvec::SmallVec;

use super::frames::{Frame, Gathered, Target};
use super::{CONGESTED, MAX_DATA, Multiplexer};
use crate::node::LinkId;

/// The bytes that a stream may send before its reader has taken them. Over a round trip of 10 ms, that allows 25 MB a second.
pub(super) const WINDOW: usize = 512 << 10;

/// The longest write that a congested connection takes. Heartbeats and votes are shorter, so they overtake snapshots.
const SHORT_WRITE: usize = 4 << 10;

/// The most streams that another host may open on one connection.
const MAX_STREAMS: usize = 1 << 18;

/// The id of one end of a stream. No two ends in a process have the same id.
pub type StreamId = u64;

/// The other end of a stream.
#[derive(Debug)]
pub(super) enum Far {
    /// The stream waits for a connection.
    Pending,
    /// The stream has this number on that connection.
    Remote(LinkId, u64),
    Local(StreamId),
    /// The stream has ended for this reason. Its last input can still be read.
    Gone(String),
}

#[derive(Debug)]
pub(super) struct Stream<O> {
    owner: Option<O>,
    pub(super) far: Far,
    is_accepted: bool,
    /// Whether the stream is in the list of those that are ready.
    is_ready: bool,
    input: VecDeque<Bytes>,
    /// The bytes that have arrived and were not given back as credit, and the part of them that was read.
    owed: usize,
    read: usize,
    /// The bytes that this end may still send.
    credit: usize,
}

impl<O: Copy> Multiplexer<O> {
    fn add_stream(&mut self, owner: Option<O>, far: Far, is_accepted: bool) -> StreamId {
        self.last_stream += 1;
        let (input, credit) = (VecDeque::new(), WINDOW);
        let stream = Stream { owner, far, is_accepted, is_ready: false, input, owed: 0, read: 0, credit };
        self.streams.insert(self.last_stream, stream);
        self.last_stream
    }

    /// Opens a stream to `target` at the host with this `address`. It becomes ready when it is accepted or has ended.
    pub(in crate::groups) fn open(&mut self, address: &str, target: Target, owner: O) -> StreamId {
        let id = self.add_stream(Some(owner), Far::Pending, false);
        match self.connection_to(address) {
            Some(link) => self.send_open(link, id, target),
            None => self.await_connection(address, id, target),
        }
        id
    }

    pub(super) fn send_open(&mut self, link: LinkId, id: StreamId, target: Target) {
        if let Some((stream, connection)) = self.streams.get_mut(&id).zip(self.connections.get_mut(&link)) {
            stream.far = Far::Remote(link, id);
            connection.streams.insert(id, id);
            self.send(link, Frame::Open(id, target));
        }
    }

    /// Returns both ends of a stream within this host. The second end still needs its [owner](Self::assign).
    pub(in crate::groups) fn pair(&mut self, owner: impl FnOnce(StreamId) -> O) -> [StreamId; 2] {
        let first = self.last_stream + 1;
        self.add_stream(Some(owner(first)), Far::Local(first + 1), true);
        self.note_ready(first);
        [first, self.add_stream(None, Far::Local(first), true)]
    }

    /// Gives the stream to `owner`, and accepts it if another host has just opened it.
    pub(in crate::groups) fn assign(&mut self, id: StreamId, owner: O) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        stream.owner = Some(owner);
        if let (false, Far::Remote(link, number)) =
            (core::mem::replace(&mut stream.is_accepted, true), &stream.far)
        {
            let (link, frame) = (*link, Frame::Accept(*number));
            self.send(link, frame);
        }
        self.note_ready(id);
    }

    /// Forgets this end of a stream. The other end can read what was sent, and then learns `why` the stream has ended.
    pub(in crate::groups) fn close(&mut self, id: StreamId, why: &str) {
        match self.streams.remove(&id).map(|it| it.far) {
            Some(Far::Remote(link, number)) => {
                self.connections.get_mut(&link).map(|it| it.streams.remove(&number));
                self.send(link, Frame::Close(number, why.into()));
            }
            Some(Far::Local(other)) => self.end_stream(other, why),
            Some(Far::Pending | Far::Gone(_)) | None => {}
        }
    }

    pub(super) fn end_stream(&mut self, id: StreamId, why: &str) {
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.far = Far::Gone(why.into());
            self.note_ready(id);
        }
    }

    pub(super) fn note_ready(&mut self, id: StreamId) {
        if let Some(stream) = self.streams.get_mut(&id).filter(|it| !it.is_ready) {
            stream.is_ready = true;
            self.ready.push_back(id);
        }
    }

    /// Returns the owner of a stream that was accepted, has input, takes output again or has ended.
    pub(in crate::groups) fn next_ready(&mut self) -> Option<O> {
        loop {
            if let Some(stream) = self.streams.get_mut(&self.ready.pop_front()?) {
                stream.is_ready = false;
                if stream.owner.is_some() {
                    return stream.owner;
                }
            }
        }
    }

    pub(in crate::groups) fn is_accepted(&self, id: StreamId) -> bool {
        self.streams.get(&id).is_some_and(|it| it.is_accepted)
    }

    /// Returns why the other end has gone, if it has. Input may be left.
    pub(in crate::groups) fn end_of(&self, id: StreamId) -> Option<&str> {
        match self.streams.get(&id).map(|it| &it.far) {
            Some(Far::Gone(why)) => Some(why),
            Some(Far::Pending | Far::Remote(..) | Far::Local(_)) => None,
            None => Some("the stream is closed"),
        }
    }

    /// Returns the bytes that have arrived and were not [taken](Self::take). No chunk is empty.
    pub(in crate::groups) fn unread(&self, id: StreamId) -> impl Iterator<Item = &Bytes> {
        self.streams.get(&id).map(|it| it.input.iter()).unwrap_or_default()
    }

    /// Drops the first `len` bytes of the first unread chunk, and lets the other end send more.
    pub(in crate::groups) fn take(&mut self, id: StreamId, len: usize) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if stream.input.pop_front_if(|first| first.len() <= len).is_none()
            && let Some(first) = stream.input.front_mut()
        {
            first.advance(len);
        }
        stream.read += len;
        if stream.read < WINDOW / 2 {
            return;
        }
        let read = core::mem::take(&mut stream.read);
        stream.owed -= read;
        match stream.far {
            Far::Remote(link, number) => self.send(link, Frame::Credit(number, read as u32)),
            Far::Local(other) => self.add_credit(other, read),
            Far::Pending | Far::Gone(_) => {}
        }
    }

    fn add_credit(&mut self, id: StreamId, len: usize) {
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.credit = stream.credit.saturating_add(len).min(WINDOW);
            self.note_ready(id);
        }
    }

    /// Sends the first bytes of `chunks`, and returns their number. After 0, the stream becomes ready when it takes more.
    pub(in crate::groups) fn write<'a>(
        &mut self,
        id: StreamId,
        chunks: impl Iterator<Item = &'a Bytes>,
    ) -> usize {
        let Some(stream) = self.streams.get_mut(&id).filter(|it| it.is_accepted) else { return 0 };
        let (most, mut len) = (stream.credit.min(MAX_DATA), 0);
        let parts = chunks.map_while(|chunk| {
            let part = chunk.len().min(most - len);
            len += part;
            (part > 0).then_some((chunk, part))
        });
        let parts = SmallVec::<[(&Bytes, usize); 8]>::from_iter(parts);
        match stream.far {
            Far::Remote(link, number) if len > 0 => {
                let Some(connection) = self.connections.get_mut(&link) else { return 0 };
                if connection.pipe.held() >= CONGESTED && len > SHORT_WRITE {
                    connection.blocked.insert(id);
                    return 0;
                }
                stream.credit -= len;
                let slices =
                    SmallVec::<[&[u8]; 8]>::from_iter(parts.iter().map(|(chunk, len)| &chunk[..*len]));
                self.send(link, Gathered(number, &slices));
            }
            Far::Local(other) => {
                stream.credit -= len;
                parts.into_iter().for_each(|(chunk, len)| _ = self.deliver(other, chunk.slice(..len)));
            }
            Far::Remote(..) | Far::Pending | Far::Gone(_) => return 0,
        }
        len
    }

    /// Adds `bytes` to the input of a stream. Returns `false` if they exceed its window.
    fn deliver(&mut self, id: StreamId, bytes: Bytes) -> bool {
        let Some(stream) = self.streams.get_mut(&id).filter(|_| !bytes.is_empty()) else { return true };
        stream.owed += bytes.len();
        stream.input.push_back(bytes);
        let is_allowed = stream.owed <= WINDOW;
        self.note_ready(id);
        is_allowed
    }

    /// Handles a frame that concerns a stream of the connection `link`. Returns `false` if it breaks the protocol.
    pub(super) fn take_frame(&mut self, link: LinkId, frame: Frame) -> bool {
        let Some(connection) = self.connections.get_mut(&link) else { return true };
        // A frame can cross the end of its stream. No stream has the id 0.
        let find = |number| connection.streams.get(&number).copied().unwrap_or(0);
        match frame {
            Frame::Hello(_) => return false,
            Frame::Heartbeat => {}
            Frame::Open(number, _) if connection.address.is_some() || find(number) != 0 => return false,
            Frame::Open(number, _) if connection.streams.len() >= MAX_STREAMS => {
                self.send(link, Frame::Close(number, "the host has too many streams".into()));
            }
            Frame::Open(number, target) => {
                connection.streams.insert(number, self.last_stream + 1);
                let id = self.add_stream(None, Far::Remote(link, number), false);
                self.incoming.push((id, target));
            }
            Frame::Accept(number) => {
                let id = find(number);
                self.streams.entry(id).and_modify(|it| it.is_accepted = true);
                self.note_ready(id);
            }
            Frame::Data(number, bytes) => {
                let id = find(number);
                return self.deliver(id, bytes);
            }
            Frame::Credit(number, len) => {
                let id = find(number);
                self.add_credit(id, len as usize);
            }
            Frame::Close(number, why) => {
                let id = connection.streams.remove(&number).unwrap_or(0);
                self.end_stream(id, &why);
            }
        }
        true
    }

    /// Returns the streams that other hosts have opened. [Assign](Self::assign) or [close](Self::close) each.
    pub(in crate::groups) fn take_incoming(&mut self) -> Vec<(StreamId, Target)> {
        core::mem::take(&mut self.incoming)
    }
}
