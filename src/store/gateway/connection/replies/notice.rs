//! Messages from one connection to another, and output that is not the reply to a command, such as MONITOR
//! lines and cache invalidations.

use alloc::vec::Vec;

use bytes::Bytes;

use super::queue::Stamp;
use crate::gateway::connection::step::Phase;
use crate::gateway::connection::{Action, Connection, Step};
use crate::gateway::reply::{Protocol, Reply};

/// The maximum buffered output of a MONITOR client, in bytes. Above it, the connection is evicted.
const HARD_LIMIT: usize = 32 << 20;

/// A message from one connection to another, which the driver delivers: see [`Action::Tell`].
#[derive(Debug)]
pub struct Notice(Content);

#[derive(Debug)]
pub(in crate::gateway) enum Content {
    /// Invalidated keys, sent to the connection that CLIENT TRACKING named with REDIRECT. `None` stands for all
    /// keys.
    Invalidation(Option<Vec<Bytes>>),
    /// A formatted command line for a MONITOR client.
    Command(Bytes),
    /// A message without content. It makes the driver step the receiver, so that a connection delayed by CLIENT
    /// PAUSE resumes.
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

    /// Sends bytes that are not the reply to a command.
    ///
    /// A RESP3 push message overtakes pending replies, while other bytes are queued after them. Nothing is
    /// inserted in the middle of a chunked reply. A MONITOR client that reads too slowly is closed, like a slow
    /// subscriber.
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
