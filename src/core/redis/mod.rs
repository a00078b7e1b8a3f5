//! The parts of this crate that serve only Redis clients.
//!
//! | module | purpose |
//! | --- | --- |
//! | `resp` | parses and writes RESP, the protocol of Redis |
//! | `client` | a retrying, exactly-once client that speaks RESP |
//! | `pubsub` | the types for `PUBLISH`, `SUBSCRIBE` and `CLIENT TRACKING` |
//! | `subscribers` | internal: encodes the reports that nodes exchange about their subscribers |
//! | `glob` | internal: Redis's glob patterns |

pub mod client;
#[doc(hidden)]
pub mod glob;
pub mod pubsub;
pub mod resp;
pub(crate) mod subscribers;
