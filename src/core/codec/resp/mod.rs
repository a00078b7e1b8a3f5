//! RESP, the protocol of Redis clients. The gateway parses requests and writes replies. The clerk
//! and the tests write requests and parse replies.
//!
//! # Why not `redis-protocol`
//!
//! The crate `redis-protocol` 6.0 parses *replies*. Inline commands (`PING\r\n`) are an error, and
//! requests that Redis refuses, such as arrays of integers, are accepted. It has no limits:
//! `*9999999999` and `$536870913` wait for more input. Its errors are not those of Redis, such as
//! `Protocol error: invalid multibulk length`, which clients look for. It parses an incomplete
//! request again from its start after every read: 10 MB of 1 KiB arguments in reads of 16 KiB take
//! 105 ms, and 7 ms in one piece. And 200,000 nested arrays (800 KB) overflow the stack and abort
//! the process. The grammar is small, so it is implemented here.

mod element;
mod inline;
mod reply;
mod request;
mod resp2;
mod value;
pub mod write;

pub use inline::split_inline;
pub use reply::{ReplyError, ReplyParser, Value};
pub use request::{ProtocolError, RequestLimits, RequestParser, parse_integer};
#[doc(hidden)]
pub use resp2::Downgrade;
pub use resp2::{downgrade, is_whole_reply, reply_length};
