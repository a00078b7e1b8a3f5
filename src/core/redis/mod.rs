//! The parts of this crate that serve only Redis clients.
//!
//! | module | purpose |
//! | --- | --- |
//! | `pubsub` | the types for `PUBLISH`, `SUBSCRIBE` and `CLIENT TRACKING` |
//! | `subscribers` | internal: encodes the reports that nodes exchange about their subscribers |
//! | `glob` | internal: Redis's glob patterns |

pub(crate) mod glob;
pub mod pubsub;

pub(crate) mod subscribers;
