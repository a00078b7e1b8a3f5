use alloc::format;

use super::*;
use crate::replica::SessionError;

fn questions() -> Vec<Question> {
    let query = Bytes::from_static(b"\x63get");
    let asks = [
        Ask::Open { nonce: Bytes::from_static(b"0123456789abcdef") },
        Ask::Close { session: 9 },
        Ask::Write { session: 9, seq: 3, ack: 2, command: Bytes::from_static(b"\x63put") },
        Ask::Read { query: query.clone() },
        Ask::Watch { seen: crate::watches::hash(b"\x01"), wait: 2_500_000, query },
    ];
    (1..).zip(asks).map(|(id, ask)| Question { id, ask }).collect()
}

fn notices() -> Vec<Notice> {
    use Refused::{Busy, DiskFull, NoLeader, NotRaised, Stopping, TimedOut, TooLarge, Transferring};
    use SessionError::{BeyondWindow, Expired, RepliesFull, ReplyDropped, Stale, TooMany};
    let outcomes = [reply(b"\x01"), Outcome::SessionOpened(9), Outcome::SessionClosed, Outcome::Undetermined]
        .into_iter()
        .chain([Expired, Stale, BeyondWindow, RepliesFull, TooMany, ReplyDropped].map(Outcome::Session))
        .chain(
            [NoLeader, Busy, TooLarge, DiskFull, Stopping, TimedOut, Transferring, NotRaised]
                .map(Outcome::Refused),
        );
    let errors = [
        CallError::Denied("why".into()),
        CallError::NotUpgraded { needed: 2, cluster: 1 },
        CallError::Panicked("why".into()),
    ];
    let reasons = [Reason::Unavailable, Reason::Malformed, Reason::OtherCluster, Reason::Denied];
    [Notice::Welcome { version: 1, cluster: 1 << 100, max_command: 16 << 20 }, Notice::Pulse]
        .into_iter()
        .chain(reasons.map(|it| Notice::Farewell(it, "why".into())))
        .chain(
            outcomes
                .map(Answer::Outcome)
                .chain(errors.map(Answer::Rejected))
                .chain([Answer::Unreadable(1, "why".into())])
                .map(|it| Notice::Answer(1, it)),
        )
        .collect()
}

/// Released clients and nodes send these bytes for ever. Add lines for a new version, and change none.
#[test]
fn messages_of_version_1_have_their_golden_bytes() {
    let first = Greeting { version: 1, cluster: "shop".into(), token: "secret".into(), is_admin: false };
    let all = [encoded(first.clone())].into_iter().chain(questions().into_iter().map(encoded));
    let hex = |frame: Vec<u8>| frame.iter().map(|it| format!("{it:02x}")).collect::<String>() + "\n";
    let text: String = all.chain(notices().into_iter().map(encoded)).map(hex).collect();
    assert!(include_str!("../golden.txt").starts_with(&text), "the frames are now:\n{text}");

    let payload = |frame: Vec<u8>| frames(&frame).remove(0);
    assert!(Greeting::decode(payload(encoded(first.clone()))) == Some(first));
    for question in questions() {
        assert_eq!(Question::decode(payload(encoded(question.clone()))), Some(question));
    }
    for notice in notices() {
        assert_eq!(Notice::decode(payload(encoded(notice.clone()))), Some(notice));
    }
}

#[test]
fn text_of_the_other_side_stays_on_one_line() {
    let farewell = Notice::decode(Bytes::from_static(b"\x01\x77one\ntwo\x1b"));
    assert_eq!(farewell, Some(Notice::Farewell(Reason::Unavailable, "one?two?".into())));
}
