//! Builds the reply to `EXEC`.
//!
//! The node answers the commands for data, and the gateway answers the server commands between them. For example,
//! after `MULTI`, `SET k v`, `PING` and `GET k` the node replies with two elements, and `PONG` is inserted between them.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::codec::resp::{reply_length, write};
use crate::gateway::reply::{Protocol, Reply};
use crate::kv::{self, Prefix};

/// The parts of the reply to EXEC, and the protocol version for it.
#[derive(Debug)]
pub(crate) struct Assembly {
    /// The number of the node's replies, and the others, each behind so many of those.
    pub(in crate::gateway::connection) calls: usize,
    pub(in crate::gateway::connection) parts: Vec<(usize, Reply)>,
    pub(in crate::gateway::connection) protocol: Protocol,
    pub(in crate::gateway::connection) is_once: bool,
    /// The database after the transaction, if that is another one.
    pub(in crate::gateway::connection) selects: Option<Prefix>,
    /// Whether the subscriptions of the connection were changed.
    pub(in crate::gateway::connection) subscribes: bool,
    /// The bytes of `parts`.
    pub(in crate::gateway::connection) memory: usize,
}

impl Assembly {
    /// Builds the reply to EXEC from the node's reply.
    pub(in crate::gateway::connection) fn assemble(self, node: &Bytes) -> Reply {
        match node.first() {
            // A watched key has changed. In RESP2, Redis sends the null of arrays here.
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

    pub(in crate::gateway::connection) fn interleave(&self, node: &[u8]) -> Reply {
        let head = node.iter().position(|byte| *byte == b'\n').map_or(node.len(), |at| at + 1);
        let mut rest = node.get(head..).unwrap_or_default();
        // A SUBSCRIBE has a confirmation for each channel, so the whole is not one value that could be converted.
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

/// Splits off the first reply. `None` if there is none.
pub(in crate::gateway::connection) fn split_reply(replies: &[u8]) -> Option<(&[u8], &[u8])> {
    replies.split_at_checked(reply_length(replies).ok()??)
}
