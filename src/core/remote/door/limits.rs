//! Bounds the memory that clients can make a door hold. At a limit, the door stops reading from a connection.
//!
//! Each connection has a [`Window`], in which a call reserves the length of its reply. If 1,000 clients ask for a
//! megabyte each and never read, each gets one call, and then waits. The guess may still be wrong, so far above the
//! budget a long reply is dropped. Its client asks again, which is safe for a write too.
//!
//! A connection with short replies may always have a few calls, so stalled clients delay only those with long replies, and
//! only until they are dropped (`connection.rs`).

use core::mem;

use super::Door;
use super::connection::{Connection, Stage};
use crate::node::LinkId;
use crate::remote::pipe::CHUNK;
use crate::watches::{REPLY_BYTES as OWN_REPLIES, Window};

/// The most calls in progress for all connections. The node takes twice as many, so its own callers go on.
const ALL_CALLS: usize = 1 << 15;

/// The bytes of unwritten and reserved replies for all connections.
const ALL_REPLIES: usize = 64 << 20;

/// The length up to which a reply is short, and the bytes of such replies that a connection may always have.
const SHORT: usize = 1 << 10;
const LEAST_REPLIES: usize = 16 << 10;

/// The bytes of the long requests that are being received.
const ALL_UPLOADS: usize = 64 << 20;

/// The bytes of the watches of one connection.
const OWN_WATCHES: usize = 1 << 20;

fn has_limits() -> bool {
    !planted!("door-has-no-limits")
}

/// What all connections hold together, in bytes.
#[derive(Default)]
pub(super) struct Totals {
    pub(super) output: usize,
    pub(super) reserved: usize,
    uploads: usize,
}

impl Totals {
    /// Returns whether a reply of `len` bytes must be dropped, if its connection has `held` bytes of unwritten replies.
    pub(super) fn must_drop(&self, len: usize, held: usize) -> bool {
        let is_far_above = self.output >= 2 * ALL_REPLIES || held >= 4 * OWN_REPLIES;
        len > SHORT && is_far_above && has_limits()
    }
}

/// What one connection holds.
pub(super) struct Share {
    pub(super) window: Window,
    /// The length of the long request that the connection may receive, or 0.
    pub(super) upload: usize,
    /// The bytes of its watches.
    pub(super) watches: usize,
    is_starved: bool,
    wants_upload: bool,
}

impl Share {
    pub(super) const fn new() -> Self {
        Self { window: Window::new(), upload: 0, watches: 0, is_starved: false, wants_upload: false }
    }
}

impl Door {
    fn has_shared_room(&self) -> bool {
        self.calls.len() < ALL_CALLS && self.totals.output + self.totals.reserved < ALL_REPLIES
    }

    pub(super) fn is_under_pressure(&self) -> bool {
        self.totals.output >= ALL_REPLIES / 2 || !self.uploads.is_empty()
    }

    /// Returns whether `connection` may begin another call. If only other clients are in its way, it joins the starved.
    pub(super) fn has_room(&mut self, connection: &mut Connection) -> bool {
        if !has_limits() {
            return true;
        }
        let share = &mut connection.share;
        let held = connection.pipe.held() + share.window.reserved();
        if !share.window.has_room(connection.pipe.held()) {
            return false;
        }
        let may_call = share.window.calls() == 0 || self.calls.len() < ALL_CALLS;
        if self.has_shared_room() || (may_call && share.window.expected() <= SHORT && held < LEAST_REPLIES) {
            return true;
        }
        if !mem::replace(&mut share.is_starved, true) {
            self.starved.push_back(connection.link);
        }
        false
    }

    pub(super) fn has_room_to_watch(&self, connection: &Connection) -> bool {
        connection.share.watches < OWN_WATCHES && self.topics.has_room()
    }

    /// Returns whether a watch may be told a reply of `len` bytes. Half of a connection's share stays for its calls.
    pub(super) fn has_room_to_tell(&self, connection: &Connection, len: usize) -> bool {
        let held = connection.pipe.held();
        held < OWN_REPLIES / 2 && (self.has_shared_room() || (len <= SHORT && held < LEAST_REPLIES))
    }

    /// Returns whether a step would let a waiting connection go on.
    pub(super) fn can_serve_waiting(&self) -> bool {
        (!self.starved.is_empty() && self.has_shared_room())
            || (!self.uploads.is_empty() && self.totals.uploads < ALL_UPLOADS)
    }

    /// Returns the connection that has waited longest for other clients, if it can go on.
    pub(super) fn next_starved(&mut self) -> Option<LinkId> {
        while self.has_shared_room() {
            let link = self.starved.pop_front()?;
            let Some(connection) = self.connections.get_mut(&link) else { continue };
            connection.share.is_starved = false;
            if !connection.is_in_line {
                return Some(link);
            }
        }
        None
    }

    /// Queues `connection` if its next request does not fit into the buffer that every connection has.
    pub(super) fn ask_for_upload(&mut self, connection: &mut Connection) {
        if let Stage::Closing(discarded) = &mut connection.stage {
            *discarded = 0;
        }
        let is_long = connection.pipe.decoder.announced().is_some_and(|len| len > CHUNK);
        if is_long && connection.share.upload == 0 && !mem::replace(&mut connection.share.wants_upload, true)
        {
            self.uploads.push_back(connection.link);
        }
    }

    /// Lets the first of the queued connections receive their long requests. Returns whether any may.
    pub(super) fn grant_uploads(&mut self) -> bool {
        while self.totals.uploads < ALL_UPLOADS
            && let Some(link) = self.uploads.pop_front()
        {
            if let Some(connection) = self.connections.get_mut(&link) {
                connection.share.wants_upload = false;
                connection.share.upload = connection.pipe.decoder.announced().unwrap_or(0);
                self.totals.uploads += connection.share.upload;
                self.stir(link);
            }
        }
        !self.stirred.is_empty()
    }

    pub(super) const fn end_upload(&mut self, connection: &mut Connection) {
        self.totals.uploads -= connection.share.upload;
        connection.share.upload = 0;
    }

    /// Gives back what a connection holds that takes no further requests.
    pub(super) fn release(&mut self, connection: &mut Connection) {
        self.end_upload(connection);
        if mem::take(&mut connection.share.watches) > 0 {
            self.topics.forget(connection.link);
        }
        if mem::take(&mut connection.share.is_starved) {
            self.starved.retain(|it| *it != connection.link);
        }
        if mem::take(&mut connection.share.wants_upload) {
            self.uploads.retain(|it| *it != connection.link);
        }
    }
}
