//! Tests of single transitions of requests, on a node whose peer is played by the test. `node/tests/` has the
//! failovers of whole clusters, and `writes/tests.rs` the retries of writes.
//!
//! | file | what it tests |
//! | --- | --- |
//! | `admission` | which requests a node refuses, and when it counts as busy |
//! | `blocking` | blocking commands at a follower and at its leader |
//! | `delegation` | the leader's answers to forwarded requests |
//! | `reads` | when a follower forwards its reads, and what follows from the answers |
//! | `runs` | calls that a follower forwards as one request |
//! | `uploads` | commands that are longer than a log entry |

mod admission;
mod blocking;
mod delegation;
mod reads;
mod runs;
mod uploads;

use super::*;
use crate::codec::peer::PeerMessage;
use crate::node::Event;
use crate::node::tests::lone::*;

impl Requests {
    pub(in crate::node) fn with_queued_reads(count: u64) -> Self {
        let mut requests = Self::default();
        for number in 0..count {
            let id = RequestId { connection: 1, number };
            requests.reads.queue.push(Asked {
                id,
                epoch: 0,
                deadline: Micros::MAX,
                since: 0,
                request: read(),
            });
        }
        requests
    }
}
