//! What a driver sees of a door or a client: the actions of its steps, and the bytes of its sockets.

use alloc::string::String;
use core::fmt;

use bytes::Bytes;

use super::Order;
#[cfg(doc)]
use super::{Client, Door};
use crate::clerk::{Call, CallError};
use crate::node::LinkId;
use crate::node::embedded::Embedded;
use crate::replica::{Outcome, StateMachine};

/// An output of a step of a [`Client`] or a [`Door`].
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action<T = u64> {
    /// A client's call has ended.
    Done {
        /// The tag with which the call was made.
        tag: T,
        /// The reply, or the reason why the call has failed.
        result: Result<Outcome, CallError>,
    },
    /// Make this [call](Embedded::call) at the door's node, and pass its result to [`Door::answer`].
    Call {
        /// The tag with which to pass the result.
        tag: T,
        /// What to ask of the node.
        call: Call,
    },
    /// Carry out an administrator's order at the door's node, and pass its result to [`Door::finish_order`]. A door has this
    /// action only if its `Access` has an [administrator](super::Access::admin_token).
    Order {
        /// The administrator's connection, which has no other order in progress.
        link: LinkId,
        /// What to do.
        order: Order,
    },
    /// Open a connection, and report it as [`connected`](Endpoint::connected) or [`closed`](Endpoint::closed).
    Connect {
        /// The id of the new link.
        link: LinkId,
        /// One of the client's addresses.
        address: String,
    },
    /// The [`output`](Endpoint::output) of this link has grown.
    Write(LinkId),
    /// Drop the socket of this link, or the attempt to open it. The machine has forgotten the link.
    Close(LinkId),
    /// Write a warning to the operator's log.
    Warn(String),
    /// The machine has ended. Write the links' output one last time, and drop the sockets.
    Ended,
}

/// A machine that takes the bytes of sockets, so that one part of a driver serves nodes, doors and clients. Each method
/// means what its namesake of [`Embedded`] means, and ignores a link that the machine has forgotten.
pub trait Endpoint {
    /// The most connections to accept between two steps. A node takes one, so that a flood cannot delay its heartbeats.
    const ACCEPTS_PER_STEP: usize = 1;

    /// Returns the id for an incoming connection, or `None` if the driver must drop it.
    fn accept(&mut self) -> Option<LinkId>;

    /// Reports that the other side has accepted a connection, whose TLS handshake is still to come.
    fn reached(&mut self, link: LinkId) {
        let _ = link;
    }

    /// Reports that a connection is ready for bytes.
    fn connected(&mut self, link: LinkId);

    /// Like `connected`, for a caller that has shown no credential although this side has one.
    fn connected_in_plain(&mut self, link: LinkId) {
        self.closed(link, "it is plain text");
    }

    /// Reports that a link has ended or could not be opened, for the reason `why`.
    fn closed(&mut self, link: LinkId, why: impl fmt::Display);

    /// Like [`closed`](Self::closed), for a reason that another attempt would meet too, such as a wrong certificate.
    fn refused(&mut self, link: LinkId, why: impl fmt::Display) {
        self.closed(link, why);
    }

    /// Returns the buffer into which to read from a link's socket. After `None`, try again before each step.
    fn input(&mut self, link: LinkId) -> Option<&mut [u8]>;

    /// Reports that `len` bytes were read into the [`input`](Self::input), where 0 means the end of the stream.
    fn received(&mut self, link: LinkId, len: usize);

    /// Returns the bytes to write to a link's socket, in order. No chunk is empty.
    fn output(&self, link: LinkId) -> impl Iterator<Item = &Bytes>;

    /// Reports that the socket has taken the first `len` bytes of the [`output`](Self::output).
    fn written(&mut self, link: LinkId, len: usize);
}

impl<S: StateMachine, T> Endpoint for Embedded<S, T> {
    fn reached(&mut self, link: LinkId) {
        Self::reached(self, link);
    }

    fn connected_in_plain(&mut self, link: LinkId) {
        Self::connected_in_plain(self, link);
    }

    fn accept(&mut self) -> Option<LinkId> {
        Self::accept(self)
    }

    fn connected(&mut self, link: LinkId) {
        Self::connected(self, link);
    }

    fn closed(&mut self, link: LinkId, why: impl fmt::Display) {
        Self::closed(self, link, why);
    }

    fn input(&mut self, link: LinkId) -> Option<&mut [u8]> {
        Self::input(self, link)
    }

    fn received(&mut self, link: LinkId, len: usize) {
        Self::received(self, link, len);
    }

    fn output(&self, link: LinkId) -> impl Iterator<Item = &Bytes> {
        Self::output(self, link)
    }

    fn written(&mut self, link: LinkId, len: usize) {
        Self::written(self, link, len);
    }
}
