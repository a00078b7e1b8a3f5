//! The protocol of Redis.
//!
//! | module | purpose |
//! | --- | --- |
//! | `resp` | parses and writes RESP |
//! | `client` | a retrying, exactly-once client that speaks RESP |
//! | `pubsub` | the types for `PUBLISH`, `SUBSCRIBE` and `CLIENT TRACKING`, which a node's events and actions carry |

pub mod client;
pub mod resp;

pub use quorate_core::internal::pubsub;
