//! What a connection sends to its client, and in which order.

pub(super) mod chunks;
pub(super) mod notice;
pub(super) mod output;
pub(super) mod queue;
pub(super) mod tracking;
