//! What connections tell each other, and output that answers no command.

use alloc::vec::Vec;

use bytes::Bytes;

use super::queue::Stamp;
use crate::gateway::connection::step::Phase;
use crate::gateway::connection::{Action, Connection, Step};
use crate::gateway::reply::{Protocol, Reply};

/// The most bytes that wait for a monitor.
const HARD_LIMIT: usize = 32 << 20;

/// What one connection has for another: see [`Action::Tell`].
#[derive(Debug)]
pub struct Notice(Content);

#[derive(Debug)]
pub(in crate::gateway) enum Content {
    /// For the connection that CLIENT TRACKING has named with REDIRECT.
    Invalidation(Option<Vec<Bytes>>),
    /// A line for a MONITOR.
    Command(Bytes),
    /// Nothing but a step, in which a paused connection goes on.
    Wake,
}

impl Content {
    pub(in crate::gateway) fn tell(self, to: u64, step: &mut Step<'_>) {
        step.out.push(Action::Tell { to, notice: Notice(self) });
    }
}

impl Connection {
    pub(in crate::gateway::connection) fn on_notice(&mut self, Notice(content): Notice, step: &mut Step<'_>) {
        match content {
            Content::Invalidation(keys) => self.push_invalidation(keys, step),
            Content::Command(line) if self.modes.is_monitor => self.push(line, step),
            Content::Command(_) | Content::Wake => {}
        }
    }

    /// Sends bytes that answer no command. In RESP3 they overtake pending replies. A monitor that reads too slowly is
    /// closed, as a subscriber is.
    pub(in crate::gateway::connection) fn push(&mut self, bytes: Bytes, step: &mut Step<'_>) {
        if self.phase != Phase::Open {
            return;
        }
        match self.queue.first_in_chunks() {
            Some(_) => self.queue.push_behind_chunks(&bytes),
            None if self.protocol == Protocol::Resp3 && bytes.starts_with(b">") => self.output.share(&bytes),
            None => self.queue.answered(self.protocol, Stamp::default(), Reply::Encoded(bytes)),
        }
        if self.modes.is_monitor && self.output.len() + self.queue.reply_bytes() > HARD_LIMIT {
            self.evict_now(step);
        }
    }
}
