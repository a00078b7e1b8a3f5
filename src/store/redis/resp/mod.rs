//! Parses and writes RESP, the protocol of Redis clients. The gateway (the server side) parses requests and
//! writes replies. The clerk (the client side) and the tests write requests and parse replies.
//!
//! # Why not `redis-protocol`
//!
//! The crate `redis-protocol` 6.0 is designed to parse *replies*, and does not suit a server:
//!
//! * It rejects inline commands (`PING\r\n`), and accepts requests that Redis refuses, such as arrays of
//!   integers.
//! * It has no limits: `*9999999999` and `$536870913` make it wait for more input.
//! * Its errors differ from those of Redis, such as `Protocol error: invalid multibulk length`, which clients
//!   look for.
//! * It parses an incomplete request again from the start after every read. 10 MB of 1 KiB arguments take 105
//!   ms in reads of 16 KiB, but 7 ms in a single read.
//! * 200,000 nested arrays (800 KB) overflow the stack and abort the process.
//!
//! The grammar is small, so it is implemented here.
//!
//! # The files
//!
//! * `request.rs` parses requests, and `inline.rs` splits inline commands into arguments.
//! * `reply.rs` parses replies into a `Value`, and `value.rs` converts Rust types into a `Value`.
//! * `element.rs` reads a single RESP element, for `reply.rs` and `resp2.rs`.
//! * `write.rs` writes RESP3 elements, and `resp2.rs` converts RESP3 replies to RESP2.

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
