//! Builds the reply to `EXEC`.
//!
//! The node answers the data commands of a transaction, and the gateway answers the server commands between
//! them. For example, after `MULTI`, `SET k v`, `PING` and `GET k`, the node replies with two elements, and the
//! gateway inserts `PONG` between them.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::gateway::reply::{Protocol, Reply};
use crate::kv::{self, Prefix};
use crate::redis::resp::{reply_length, write};

/// What is needed to build the reply to EXEC once the node has answered: the gateway's own replies, their
/// positions and the protocol version.
#[derive(Debug)]
pub(crate) struct Assembly {
    /// The number of commands that the node answers. `parts` holds the gateway's own replies, each with the
    /// number of node replies that precede it.
    pub(in crate::gateway::connection) calls: usize,
    pub(in crate::gateway::connection) parts: Vec<(usize, Reply)>,
    pub(in crate::gateway::connection) protocol: Protocol,
    pub(in crate::gateway::connection) is_once: bool,
    /// The database that is selected after the transaction, if a SELECT within it changes the database.
    pub(in crate::gateway::connection) selects: Option<Prefix>,
    /// Whether the transaction contains pub/sub commands, which have already changed the connection's
    /// subscriptions.
    pub(in crate::gateway::connection) subscribes: bool,
    /// The memory that `parts` uses, in bytes.
    pub(in crate::gateway::connection) memory: usize,
}

impl Assembly {
    /// Builds the reply to EXEC from the node's reply.
    pub(in crate::gateway::connection) fn assemble(self, node: &Bytes) -> Reply {
        match node.first() {
            // The transaction was aborted because a watched key changed. In RESP2, Redis replies with a null
            // array, not a null string.
            Some(b'_') if self.protocol == Protocol::Resp2 => {
                Reply::of(|out| out.extend_from_slice(b"*-1\r\n"))
            }
            Some(b'*') if !self.parts.is_empty() => self.interleave(node),
            Some(b'-') if !self.is_once && node.starts_with(b"-OOM ") => {
                Reply::error(&kv::discarded(kv::OOM))
            }
            _ => Reply::Canonical(node.clone()),
        }
    }

    /// Merges the elements of the node's array reply with the gateway's own replies, in the order of the queued
    /// commands.
    pub(in crate::gateway::connection) fn interleave(&self, node: &[u8]) -> Reply {
        let head = node.iter().position(|byte| *byte == b'\n').map_or(node.len(), |at| at + 1);
        let mut rest = node.get(head..).unwrap_or_default();
        // A SUBSCRIBE produces one confirmation per channel, so the EXEC reply is then not a single RESP value
        // that could be converted to RESP2 later. Convert each part here instead.
        let protocol = if self.subscribes { self.protocol } else { Protocol::Resp3 };
        let whole = Reply::of(|out| {
            write::array(out, self.calls + self.parts.len());
            let mut parts = self.parts.iter().enumerate().peekable();
            for place in 0..self.calls + self.parts.len() {
                match parts.next_if(|(nth, (calls, _))| nth + calls == place).map(|(_, (_, reply))| reply) {
                    Some(Reply::Encoded(bytes)) => out.extend_from_slice(bytes),
                    Some(reply) => reply.render(protocol, out),
                    None => {
                        let Some((first, after)) = split_reply(rest) else {
                            write::error(
                                out,
                                "ERR the transaction ran, and the reply to it has too few parts",
                            );
                            continue;
                        };
                        match protocol {
                            Protocol::Resp3 => out.extend_from_slice(first),
                            Protocol::Resp2 => Reply::Own(first.into()).render(protocol, out),
                        }
                        rest = after;
                    }
                }
            }
        });
        if self.subscribes { Reply::Encoded(Bytes::copy_from_slice(whole.bytes())) } else { whole }
    }
}

/// Splits `replies` into the first RESP value and the rest. Returns `None` if there is no complete value.
pub(in crate::gateway::connection) fn split_reply(replies: &[u8]) -> Option<(&[u8], &[u8])> {
    replies.split_at_checked(reply_length(replies).ok()??)
}
