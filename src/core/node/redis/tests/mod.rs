//! Tests of Pub/Sub and of `CLIENT TRACKING` on a single node.

mod subscriptions;
mod tracking;

use bytes::Bytes;

use crate::node::Event;
use crate::node::tests::lone::*;
use crate::redis::pubsub::Interest;
use crate::replica::{Outcome, Request};

fn observe(lone: &mut Lone, connection: u64, interest: Interest) -> Output {
    lone.call(|node| node.listeners.observe(connection, interest, &mut lend!(node)))
}
