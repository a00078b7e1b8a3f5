//! Joins the links of a node, a door or a client to streams, as a driver joins them to sockets.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;

use super::Streams;
use crate::groups::StreamId;
use crate::node::LinkId;
use crate::node::embedded::Embedded;
use crate::remote::{Client, Door, Endpoint};
use crate::replica::StateMachine;

/// A machine that takes bytes from memory.
pub(super) trait Sink: Endpoint {
    /// Takes the first of `bytes`, and returns their number.
    fn take(&mut self, link: LinkId, bytes: &[u8]) -> usize {
        let Some(space) = self.input(link) else { return 0 };
        let len = space.len().min(bytes.len());
        space[..len].copy_from_slice(&bytes[..len]);
        self.received(link, len);
        len
    }
}

impl Sink for Door {}

impl<C> Sink for Client<C> {}

/// The window of a stream limits what a step gets.
impl<S: StateMachine, T> Sink for Embedded<S, T> {
    fn take(&mut self, link: LinkId, bytes: &[u8]) -> usize {
        self.receive(link, bytes);
        bytes.len()
    }
}

#[derive(Debug)]
struct Wire {
    stream: StreamId,
    is_connected: bool,
}

#[derive(Debug, Default)]
pub(super) struct Wires {
    all: BTreeMap<LinkId, Wire>,
    /// The links that may have input, and those that may have output.
    to_read: Vec<LinkId>,
    to_write: Vec<LinkId>,
}

impl Wires {
    pub(super) fn add(&mut self, link: LinkId, stream: StreamId) {
        self.all.insert(link, Wire { stream, is_connected: false });
    }

    pub(super) fn note_ready(&mut self, link: LinkId) {
        self.to_read.push(link);
        self.note_output(link);
    }

    pub(super) fn note_output(&mut self, link: LinkId) {
        if self.to_write.last() != Some(&link) {
            self.to_write.push(link);
        }
    }

    pub(super) fn close(&mut self, link: LinkId, streams: &mut Streams) {
        if let Some(wire) = self.all.remove(&link) {
            streams.close(wire.stream, "the other side has closed the connection");
        }
    }

    pub(super) fn close_all(&mut self, streams: &mut Streams) {
        mem::take(&mut self.all)
            .into_values()
            .for_each(|it| streams.close(it.stream, "the member has ended"));
    }

    /// Passes on what has arrived, as far as `machine` takes it.
    pub(super) fn read(&mut self, machine: &mut impl Sink, streams: &mut Streams) {
        self.to_read.sort_unstable();
        self.to_read.dedup();
        self.to_read.retain(|&link| {
            let Some(wire) = self.all.get_mut(&link) else { return false };
            if !wire.is_connected && streams.is_accepted(wire.stream) {
                wire.is_connected = true;
                machine.connected(link);
            }
            loop {
                let taken = streams.unread(wire.stream).next().map(|bytes| machine.take(link, bytes));
                match taken {
                    Some(0) => return true,
                    Some(len) => streams.take(wire.stream, len),
                    None => break,
                }
            }
            if let Some(why) = streams.end_of(wire.stream) {
                machine.closed(link, why);
                self.all.remove(&link).inspect(|it| streams.close(it.stream, ""));
            }
            false
        });
    }

    /// Sends the output of `machine`, as far as the streams take it.
    pub(super) fn write(&mut self, machine: &mut impl Endpoint, streams: &mut Streams) {
        for link in self.to_write.drain(..) {
            while let Some(wire) = self.all.get(&link)
                && let len @ 1.. = streams.write(wire.stream, machine.output(link))
            {
                machine.written(link, len);
            }
        }
    }
}
