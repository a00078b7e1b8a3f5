//! The server commands for publish and subscribe.
//!
//! | file | purpose |
//! | --- | --- |
//! | `pubsub.rs` | the specs of all pub/sub commands, and the handlers that subscribe and unsubscribe |
//! | `counting.rs` | builds the PUBSUB replies, and keeps cluster clients from counting a subscriber twice |

pub(super) mod counting;
pub(super) mod pubsub;
