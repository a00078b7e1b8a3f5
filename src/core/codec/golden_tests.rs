//! Holds the messages of link level 5 to the bytes of release 0.1.8. Letters carry the names of their fields and variants,
//! so a renaming would break a cluster with two builds. `QUORATE_UPDATE=0.1.8` has written the file.

use bytes::Bytes;

use super::letter::{Application, Content, Decision, Letter, Order, Receipt};
use super::peer::PeerMessage;
use crate::raft::{Change, ChangeRefused, DiskId, Member, MemberChange, NodeId, TransferFailed, Version};
use crate::replica::{RaiseRefused, Refused};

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
    let decisions = [
        Decision::Wait("why".into()),
        Decision::Refused(Refused::Busy),
        Decision::Settled,
        Decision::Removed,
        Decision::Rejected("why".into()),
    ];
    let application = Application {
        node: id,
        disk,
        cluster: Some(1 << 127),
        process: 5,
        term: 6,
        can_do: version,
        address: "peer".into(),
        is_leaving: true,
        has_lost_data: false,
        terms: None,
    };
    orders
        .map(|order| Content::Order { id: 1, term: 2, timeout: 3, order })
        .chain(receipts.map(|receipt| Content::Receipt { id: 1, receipt }))
        .chain(decisions.map(|decision| Content::Decision {
            decision,
            leader: Some(id),
            members: vec![(id, "peer".into())],
            card: None,
        }))
        .chain([Content::Application(application), Content::WhoIsThere])
}

#[test]
fn messages_of_link_level_5_keep_their_bytes() {
    let others = [
        PeerMessage::Replies { after: 7, last: 4096, hash: u64::MAX },
        PeerMessage::Claim { node: NodeId(1), cluster: 1 << 127 },
    ];
    let mut found = String::new();
    for message in letters().map(|it| PeerMessage::Letter(Box::new(Letter(it)))).chain(others) {
        let frame: Bytes = message.seal(|_| Bytes::new()).0.iter().flatten().copied().collect();
        assert_eq!(PeerMessage::open(&frame.slice(8..)).unwrap().0, message);
        found += &format!("{frame:x}\n");
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/0.1.8/peers.txt");
    if std::env::var("QUORATE_UPDATE").is_ok_and(|it| it == "0.1.8") {
        std::fs::write(path, &found).unwrap();
    }
    assert_eq!(found, std::fs::read_to_string(path).unwrap());
}
