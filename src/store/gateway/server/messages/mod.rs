//! Publish and subscribe.

pub(super) mod counting;
pub(super) mod pubsub;
