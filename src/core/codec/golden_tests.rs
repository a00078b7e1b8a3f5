//! Holds letters and handshakes to the bytes of the releases. They carry the names of their fields and variants, so a
//! renaming would break a cluster with two builds.

use bytes::Bytes;

use super::announcement::Announcement;
use super::card::{Card, Enclosure, Memory};
use super::forward::Answered;
use super::frame::Frame;
use super::letter::{Application, Content, Decision, Letter, Order, Receipt, Terms, Wish};
use super::peer::{Facts, PeerMessage, Severity};
use super::vitals::Vitals;
use crate::raft::{
    Change, ChangeRefused, DiskId, LogId, Member, MemberChange, Message, NodeId, TransferFailed, Version,
};
use crate::replica::{Fingerprint, Outcome, Outline, RaiseRefused, Refused, SessionError};

/// Returns the line for `frame`, after it has checked that the frame decodes to `message`.
fn line(frame: &Frame, message: &PeerMessage) -> String {
    let frame: Bytes = frame.0.iter().flatten().copied().collect();
    assert_eq!(&PeerMessage::open(&frame.slice(8..)).unwrap().0, message);
    format!("{frame:x}\n")
}

fn lines(letters: impl Iterator<Item = Content>, others: impl IntoIterator<Item = PeerMessage>) -> String {
    let messages = letters.map(|it| PeerMessage::Letter(Box::new(Letter(it)))).chain(others);
    messages.map(|it| line(&it.seal(|_| Bytes::new()), &it)).collect()
}

/// Returns the frames that the last release sends. The file of each release has those that it has added.
fn released() -> String {
    let read = |release| {
        std::fs::read_to_string(format!(
            "{}/../../tests/golden/{release}/peers.txt",
            env!("CARGO_MANIFEST_DIR")
        ))
    };
    ["0.1.8", "0.1.9", "0.2.0"].map(|it| read(it).unwrap()).concat()
}

/// Returns the payload in a released `line`, without the parts that release 0.2.0 sends but does not read.
fn needed_part(line: &str) -> String {
    let hex = |bytes: &'static [u8]| format!("{:x}", Bytes::from(bytes));
    let changes: [(&[u8], &[u8]); 4] = [
        (b"QUOR\0\x06", b"QUOR\0\0"),
        (b"\xdaRPAI", b""),
        (b"Decision\xa4", b"Decision\xa3"),
        (b"\x66leader\xf6\x67members", b"\x67members"),
    ];
    changes.into_iter().fold(line[16..].into(), |line, (from, to)| line.replace(&hex(from), &hex(to)))
}

fn payload(line: &str) -> Bytes {
    (16..line.len()).step_by(2).map(|at| u8::from_str_radix(&line[at..at + 2], 16).unwrap()).collect()
}

/// Asserts that the last release sends each frame that was `found`, and that this build reads the release's form of it.
#[track_caller]
fn assert_released(found: &str) {
    let (released, mut new) = (released(), Vec::new());
    let read = |line| (PeerMessage::open(&payload(line)).unwrap(), Announcement::decode(&payload(line)));
    for line in found.lines() {
        match released.lines().find(|it| needed_part(it) == line[16..]) {
            Some(theirs) => assert_eq!(read(theirs), read(line)),
            None => new.push(line),
        }
    }
    assert!(new.is_empty(), "no release has sent these frames:\n{}\n", new.join("\n"));
}

fn letters() -> impl Iterator<Item = Content> {
    let (id, disk, version) = (NodeId(4), DiskId(1 << 100), Version { cluster: 9, machine: 4 });
    let member = Member { disk, peer_address: "peer".into(), client_address: "client".into() };
    let changes = [
        MemberChange::AddLearner { id, member },
        MemberChange::Promote(id),
        MemberChange::Demote(id),
        MemberChange::Remove(id),
        MemberChange::Readdress { id, peer_address: "peer".into(), client_address: "client".into() },
    ];
    let orders =
        [Order::AddLearner { id, address: "peer".into() }, Order::Transfer(Some(id)), Order::Raise(version)];
    let orders = changes.map(Change::one).map(Order::Change).into_iter().chain(orders);
    let receipts = [
        Receipt::Reconfigured(7),
        Receipt::Transferred,
        Receipt::Raised(version),
        Receipt::Refused(Refused::NotLeader(id)),
        Receipt::Refused(Refused::Change(ChangeRefused::NotCaughtUp {
            node: id,
            matched: 1,
            last: 2,
            bytes: 3,
        })),
        Receipt::Refused(Refused::Transfer(TransferFailed::TimedOut(id))),
        Receipt::Refused(Refused::Raise(RaiseRefused::Outdated(id, version))),
        Receipt::Undetermined,
    ];
    orders
        .map(|order| Content::Order { id: 1, term: 2, timeout: 3, order })
        .chain(receipts.map(|receipt| Content::Receipt { id: 1, receipt }))
}

#[test]
fn orders_and_receipts_keep_their_bytes() {
    assert_released(&lines(letters(), [PeerMessage::Replies { after: 7, last: 4096, hash: u64::MAX }]));
}

#[test]
fn decisions_keep_their_names() {
    let decisions = [
        Decision::Refused(Refused::Busy),
        Decision::Settled,
        Decision::Removed,
        Decision::Rejected("why".into()),
    ];
    for decision in decisions {
        let mut bytes = Vec::new();
        ciborium::into_writer(&decision, &mut bytes).unwrap();
        assert!(released().contains(&format!("{:x}", Bytes::from(bytes))), "{decision:?}");
    }
}

#[test]
fn handshakes_of_release_0_1_9_are_refused() {
    let released = released();
    let handshakes = Vec::from_iter(released.lines().map(payload).filter(|it| it.get(4..8) == Some(b"QUOR")));
    assert!(handshakes.len() >= 3 && handshakes.iter().all(|it| Announcement::read(it).is_none()));
}

/// No released frame with a name has this variant.
#[test]
fn memory_of_a_stranger_keeps_its_name() {
    assert_eq!(ciborium::from_reader(&b"\x68Stranger"[..]).ok(), Some(Memory::Stranger));
}

fn full_card(memory: Memory) -> Card {
    Card {
        node: NodeId(4),
        name: "shop".into(),
        settings: 1 << 90,
        address: "peer".into(),
        cluster: Some(1 << 127),
        seeks: Some(1 << 126),
        leader: Some((NodeId(1), "leader".into())),
        dialled: Some((NodeId(2), "dialled".into())),
        is_learner: true,
        memory,
        stored: "stored".into(),
        program: Outline::new(&["Put", "Delete"], &["rows"]),
    }
}

fn application_with_terms(wish: Wish) -> Application {
    let terms = Terms {
        name: "shop".into(),
        seeks: Some(1 << 126),
        wish,
        client_address: "client".into(),
        repairs: true,
        was_member: false,
        waited: 2_500_000,
        old_disks: vec![7, u64::MAX],
    };
    Application {
        node: NodeId(4),
        disk: DiskId(1 << 100),
        cluster: None,
        process: 5,
        term: 6,
        can_do: Version::new(10, 4),
        address: "peer".into(),
        is_leaving: false,
        has_lost_data: true,
        terms,
    }
}

fn letters_of_members() -> impl Iterator<Item = Content> {
    let wishes = [Wish::Nothing, Wish::Learner, Wish::Voter];
    let fingerprint = Fingerprint { content: u64::MAX, order: 2, lists: 3, work: 4, fields: Vec::new() };
    wishes.map(application_with_terms).map(Content::Application).into_iter().chain([
        Content::Decision {
            decision: Decision::Settled,
            members: Vec::new(),
            card: full_card(Memory::Member),
        },
        Content::CallMe("peer".into()),
        Content::Readable { id: 1, problem: None },
        Content::Readable { id: 1, problem: Some("why".into()) },
        Content::Compare(4096),
        Content::Fingerprint {
            index: 4096,
            fingerprint,
            has_changed: true,
            is_doubted: false,
            was_repaired: false,
            is_unanswered: false,
        },
        Content::Aligned(4096),
    ])
}

/// Returns the lines of a `Hello` and a `Refuse`, each with an enclosure.
fn handshakes() -> String {
    let (node, disk) = (NodeId(4), DiskId(1 << 100));
    let facts = Facts { node, disk, cluster: Some(5), boots: 4, last: 99, founders: 1 << 90, complete: true };
    let refusal = PeerMessage::Refuse { text: "no".into(), severity: Severity::Proof };
    let handshakes = [
        (
            PeerMessage::Hello(facts),
            full_card(Memory::Founder),
            Some(application_with_terms(Wish::Voter)),
            None,
        ),
        (refusal, full_card(Memory::Met(1 << 80)), None, Some(Decision::Wait("why".into()))),
    ];
    let said = Announcement { can_do: Version::new(10, 4), process: 5, amendment: Some(LogId::new(2, 9)) };
    let mut found = String::new();
    for (message, card, application, decision) in handshakes {
        let enclosure = Enclosure { card, application, decision };
        let frame = said.seal(&message, &enclosure);
        let payload: Bytes = frame.0.iter().flatten().copied().skip(8).collect();
        assert_eq!(Announcement::decode(&payload), Some((said, enclosure)));
        found += &line(&frame, &message);
    }
    found
}

#[test]
fn applications_handshakes_and_comparisons_keep_their_bytes() {
    let vitals = Vitals {
        build: "0.1.9".into(),
        headroom: Some((1 << 30, 1 << 20)),
        ailment: Some("is stalled".into()),
        is_unready: true,
        unheard: vec![NodeId(2), NodeId(3)],
        engine: Some("SQLite 3".into()),
        has_damaged_database: true,
        ..Vitals::default()
    };
    let others = [
        PeerMessage::CanRead { id: 1, cluster_version: 10, command: Bytes::from_static(b"\x63put") },
        PeerMessage::Raft(Message::Retiring { term: 3 }),
        PeerMessage::ForwardReply(vec![Answered { id: 1, outcome: Outcome::Unreadable("why".into()) }]),
        PeerMessage::Vitals(Box::new(vitals)),
    ];
    assert_released(&(lines(letters_of_members(), others) + &handshakes()));
}

#[test]
fn messages_of_cluster_version_11_keep_their_bytes() {
    let fingerprint = Fingerprint { content: 1, order: 2, lists: 3, work: 4, fields: Vec::new() };
    let letters = [
        Content::Amended(LogId::new(2, 9)),
        Content::Fingerprint {
            index: 7,
            fingerprint,
            has_changed: false,
            is_doubted: true,
            was_repaired: true,
            is_unanswered: false,
        },
    ];
    let outcomes = [
        Outcome::Session(SessionError::KeyReused),
        Outcome::Session(SessionError::KeysFull),
        Outcome::Refused(Refused::Split),
    ];
    let others = [
        PeerMessage::ForwardReply(outcomes.map(|outcome| Answered { id: 1, outcome }).into()),
        PeerMessage::Vitals(Box::new(Vitals {
            build: "0.2.0".into(),
            lacks_space: true,
            ..Vitals::default()
        })),
    ];
    assert_released(&lines(letters.into_iter(), others));
}
