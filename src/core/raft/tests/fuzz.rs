//! Runs the fuzz harness on seeded inputs, and checks that it sends every kind of event and of message.

use std::collections::BTreeSet;

use super::super::*;
use crate::rng::Rng;

/// Defines the list of an enum's variants, and a function that names a value's variant. The match is exhaustive, so a
/// new variant does not compile until it is in the list.
macro_rules! census {
    ($list:ident, $name:ident, $type:ident: $($variant:ident)*) => {
        const $list: &[&str] = &[$(stringify!($variant)),*];

        fn $name(value: &$type) -> &'static str {
            match value {
                $($type::$variant { .. } => stringify!($variant),)*
            }
        }
    };
}

census! { EVENTS, event_name, Event:
    Receive Propose ProposeAll Reconfigure Raise Transfer Read Persisted Snapshotted Checkpointed SnapshotChunkWritten
    SnapshotInstalled SnapshotFailed SnapshotLost SnapshotUnreadable EntriesRead Unreachable Restarted Contact DiskRoom
    Campaign Wake
}

census! { MESSAGES, message_name, Message:
    PreVote PreVoteReply Vote VoteReply VoteGranted Append AppendAccepted AppendRejected Heartbeat TimedHeartbeat
    HeartbeatReply Lease LeaseGranted TimeoutNow ReadIndex ReadIndexReply TimedReadIndexReply SnapshotChunk
    SnapshotReply Sleep Asleep Takeover Retiring Inquiry InquiryReply SnapshotRequest
}

#[test]
fn fuzz_harness_sends_every_kind_of_event_and_message() {
    let (mut met, seeds) =
        (BTreeSet::new(), std::env::var("QUORATE_SEEDS").map_or(3_000, |it| it.parse().unwrap()));
    for seed in 0..seeds {
        let mut rng = Rng::new(seed);
        let data: Vec<u8> = (0..2_000).map(|_| rng.below(256) as u8).collect();
        testing::fuzz::run(&data, |event| {
            met.insert(event_name(event));
            if let Event::Receive { message, .. } = event {
                met.insert(message_name(message));
            }
        });
    }
    let missed: Vec<_> = EVENTS.iter().chain(MESSAGES).filter(|it| !met.contains(*it)).collect();
    assert!(missed.is_empty(), "never sent: {missed:?}");
}
