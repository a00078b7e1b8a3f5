//! Tests of single transitions of requests, on a node whose peer is played by the test. `node/tests/` has the
//! failovers of whole clusters, and `writes/tests.rs` the retries of writes.
//!
//! | file | what it tests |
//! | --- | --- |
//! | `admission` | which requests a node refuses, and when it counts as busy |
//! | `blocking` | blocking commands at a follower and at its leader |
//! | `delegation` | the leader's answers to forwarded requests |
//! | `reads` | when a follower forwards its reads, and what follows from the answers |
//! | `uploads` | commands that are longer than a log entry |

mod admission;
mod blocking;
mod delegation;
mod reads;
mod uploads;

use super::*;
use crate::codec::peer::PeerMessage;
use crate::node::Event;
use crate::node::tests::lone::*;
