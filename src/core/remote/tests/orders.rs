use super::*;
use crate::raft::NodeId;
use crate::remote::admin::Conversation;
use crate::replica::{Key, Request};

fn all_orders() -> [Order; 15] {
    use Order::*;
    let id = NodeId(2);
    [
        Status,
        Found,
        Add(id, "b:1".into()),
        Promote(id),
        Demote(id),
        Remove(id),
        Move(id, "b:1".into()),
        Priority(id, 3),
        Transfer(None),
        Upgrade,
        Align,
        AlignTime,
        Skip(7),
        Backup { is_stale: true },
        More,
    ]
}

/// Greets as an administrator, and returns the result.
fn greet(rig: &mut Rig, cluster: &str, token: &str) -> Result<(LinkId, Conversation), String> {
    let mut conversation = Conversation::new(cluster, token).unwrap();
    let link = rig.dial(&conversation.take_output());
    conversation.receive(&drain(&mut rig.door, link)).expect("an answer").map_err(|it| it.text)?;
    Ok((link, conversation))
}

#[test]
fn no_access_lets_a_client_give_an_order() {
    let accesses = [
        Access::anyone(),
        Access::token("t"),
        Access::token("t").admin_token("ops"),
        Access::anyone().admin_token(" "),
    ];
    for access in accesses {
        let mut rig = Rig::new(access);
        assert!(["t", "", " "].iter().all(|token| greet(&mut rig, "", token).is_err()));
        let link = rig.open("t");
        for order in all_orders() {
            rig.ask(link, Ask::Order(encode_checked(&order).unwrap()));
            assert!(matches!(rig.only_answer(link), Answer::Rejected(CallError::Denied(_))));
        }
        assert!(rig.orders.is_empty() && rig.at_node.is_empty());
    }
}

#[test]
fn administrator_is_served_before_the_founding_and_without_a_leader() {
    let mut rig = Rig::new(Access::token("t\n").admin_token("\u{feff}ops\r\n"));
    rig.standing = Standing::default();
    let (link, mut conversation) = greet(&mut rig, "", "ops").unwrap();
    for (order, result) in [(Order::Found, Ok(number(1))), (Order::Upgrade, Err(OrderError::not_done("why")))]
    {
        conversation.give(&order);
        rig.send(link, &conversation.take_output());
        assert_eq!(rig.orders.pop(), Some((link, order)));
        rig.standing.cluster = Some(7);
        rig.wait(30);
        assert_eq!(conversation.receive(&drain(&mut rig.door, link)), None, "pulses are no result");
        rig.door.finish_order(link, result.clone());
        rig.settle();
        assert_eq!(conversation.receive(&drain(&mut rig.door, link)), Some(result));
    }
}

#[test]
fn administrator_gets_into_a_full_door_but_not_into_another_cluster() {
    let mut rig = Rig::new(Access::token("t").admin_token("ops").max_connections(1));
    rig.open("t");
    assert!(greet(&mut rig, "shop", "ops").is_ok());
    assert!(greet(&mut rig, "bank", "ops").unwrap_err().contains("has the name \"shop\""));
}

#[test]
fn administrator_makes_no_calls_and_gives_one_order_at_a_time() {
    let mut rig = Rig::new(Access::token("t").admin_token("ops"));
    let (link, _) = greet(&mut rig, "", "ops").unwrap();
    rig.ask(link, write(number(1)));
    assert!(matches!(rig.only_answer(link), Answer::Rejected(CallError::Denied(_))));
    for _ in 0..2 {
        rig.ask(link, Ask::Order(encode_checked(&Order::Align).unwrap()));
    }
    assert!(matches!(rig.only_answer(link), Answer::Failed(OrderError { may_have_run: false, .. })));
    assert_eq!((rig.orders.len(), rig.at_node.len()), (1, 0));
}

/// Released command lines and clients send these bytes for ever.
#[test]
fn orders_and_keyed_writes_have_their_golden_bytes() {
    let mut conversation = Conversation::new("shop", "ops").unwrap();
    let of_version_1 = Greeting { version: 1, cluster: "shop".into(), token: "ops".into(), is_admin: true };
    let (mut all, present) = (Vec::from([encoded(of_version_1)]), conversation.take_output());
    for order in all_orders() {
        conversation.give(&order);
        all.push(conversation.take_output());
    }
    all.push(encoded(Notice::Answer(0, Answer::Failed(OrderError::not_done("why")))));
    let Request::Once { session, seq, ack, command } = Key::new(b"k").request(number(1)) else {
        unreachable!()
    };
    all.push(encoded(Question { id: 1, ask: Ask::Write { session, seq, ack, command } }));
    let hex = |frame: &Vec<u8>| frame.iter().map(|it| alloc::format!("{it:02x}")).collect::<String>() + "\n";
    let text: String = all.iter().map(hex).collect();
    assert!(include_str!("../golden.txt").contains(&text), "the frames are now:\n{text}");
    assert!(include_str!("../golden.txt").contains(&hex(&present)), "the greeting is now {}", hex(&present));
}
