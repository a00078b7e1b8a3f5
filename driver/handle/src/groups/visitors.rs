//! The runner's side of the remote clients: joins each connection at the [door](super::door) to a stream of the host.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use quorate_core::bytes::{Buf, Bytes};
use quorate_core::groups::StreamId;
use quorate_core::node::LinkId;

use super::door::{Letterbox, News, WINDOW};
use super::runner::PureHost;

pub(super) struct Visitors {
    door: Arc<Letterbox>,
    streams: BTreeMap<LinkId, StreamId>,
    all: BTreeMap<StreamId, Visitor>,
    /// What the door has not been told yet.
    news: Vec<(LinkId, News)>,
}

struct Visitor {
    link: LinkId,
    /// The bytes that the stream has not taken.
    input: VecDeque<Bytes>,
    /// The number of bytes that the door has not written to its socket.
    unwritten: usize,
}

impl Visitors {
    pub(super) const fn new(door: Arc<Letterbox>) -> Self {
        Self { door, streams: BTreeMap::new(), all: BTreeMap::new(), news: Vec::new() }
    }

    pub(super) fn take(&mut self, link: LinkId, news: News, host: &mut PureHost) {
        if matches!(news, News::Arrived) {
            let stream = host.admit();
            self.streams.insert(link, stream);
            self.all.insert(stream, Visitor { link, input: VecDeque::new(), unwritten: 0 });
        }
        let Some((stream, visitor)) =
            self.streams.get(&link).and_then(|it| Some((*it, self.all.get_mut(it)?)))
        else {
            return;
        };
        match news {
            News::Arrived => {}
            News::Bytes(bytes) => visitor.input.push_back(bytes),
            News::Credit(len) => visitor.unwritten -= len,
            News::Ended => return self.dismiss(link, stream, host),
        }
        self.pump(stream, host);
    }

    /// Moves the bytes of `stream` in both directions, as far as each side takes them.
    pub(super) fn pump(&mut self, stream: StreamId, host: &mut PureHost) {
        let Some(Visitor { link, input, unwritten }) = self.all.get_mut(&stream) else { return };
        let (link, mut taken) = (*link, 0);
        while let Some(first) = input.front_mut()
            && let len @ 1.. = host.write_to(stream, first)
        {
            first.advance(len);
            taken += len;
            input.pop_front_if(|it| it.is_empty());
        }
        self.news.extend((taken > 0).then_some((link, News::Credit(taken))));
        while *unwritten < WINDOW
            && let Some(bytes) = host.read_from(stream)
        {
            if bytes.is_empty() {
                self.news.push((link, News::Ended));
                return self.dismiss(link, stream, host);
            }
            *unwritten += bytes.len();
            self.news.push((link, News::Bytes(bytes)));
        }
    }

    fn dismiss(&mut self, link: LinkId, stream: StreamId, host: &mut PureHost) {
        self.streams.remove(&link);
        self.all.remove(&stream);
        host.dismiss(stream);
    }

    pub(super) fn flush(&mut self) {
        self.door.post(&mut self.news);
    }
}

impl Drop for Visitors {
    fn drop(&mut self) {
        self.door.close();
    }
}
