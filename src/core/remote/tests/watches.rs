use super::*;
use crate::planted::assert_fails;
use crate::watches::hash;

pub(super) fn watch(seen: &[u8], query: u8) -> Ask {
    Ask::Watch { seen: hash(seen), wait: 2_000_000, query: number(query) }
}

fn change(rig: &mut Rig) {
    rig.standing.applied += 1;
    rig.wait(1);
}

#[test]
fn watch_reads_again_only_after_a_change_even_one_during_its_read() {
    let test = || {
        let mut rig = Rig::new(Access::anyone());
        let link = rig.open("");
        rig.ask(link, Ask::Watch { seen: hash(b"\x01"), wait: 2_000_000, query: number(2) });
        rig.standing.applied += 1;
        assert_eq!(rig.answer(&reply(b"\x01")), 1);
        rig.wait(1);
        assert_eq!(rig.answer(&reply(b"\x01")), 1);
        rig.wait(5);
        assert_eq!(rig.answer(&reply(b"\x02")), 0);
        rig.standing.applied += 1;
        rig.wait(1);
        rig.answer(&reply(b"\x02"));
        assert_eq!(rig.only_answer(link), Answer::Outcome(reply(b"\x02")));

        rig.ask(link, Ask::Watch { seen: hash(b"\x02"), wait: 2_000_000, query: number(2) });
        rig.answer(&reply(b"\x02"));
        rig.wait(23);
        rig.answer(&reply(b"\x02"));
        rig.wait(2);
        assert_eq!((rig.only_answer(link), rig.door.memory()), (Answer::Outcome(reply(b"")), 0));
    };
    test();
    assert_fails("watch-misses-a-change-during-its-read", test);
}

#[test]
fn equal_watches_share_one_read_but_not_their_rights() {
    let asked = alloc::sync::Arc::new(core::sync::atomic::AtomicBool::new(true));
    let is_open_to_all = asked.clone();
    let rule =
        move |user: &str, _: &u8| user == "ann" || is_open_to_all.load(core::sync::atomic::Ordering::Relaxed);
    let mut rig = Rig::new(Access::new(|token| Some(token.into())).queries(rule));
    let links = Vec::from_iter((0..1_000).map(|at| rig.open(if at == 0 { "bob" } else { "ann" })));
    links.iter().for_each(|link| rig.ask(*link, watch(b"\x01", 2)));
    assert_eq!(rig.answer(&reply(b"\x01")), 1);
    asked.store(false, core::sync::atomic::Ordering::Relaxed);
    change(&mut rig);
    assert_eq!(rig.answer(&reply(b"\x02")), 1);
    rig.settle();
    assert!(matches!(rig.only_answer(links[0]), Answer::Rejected(CallError::Denied(_))));
    for link in &links[1..] {
        assert_eq!(rig.only_answer(*link), Answer::Outcome(reply(b"\x02")));
        rig.ask(*link, watch(b"\x02", 2));
    }
    rig.wait(15);
    assert!(rig.at_node.is_empty(), "a watch of the known reply needs no read");
}

#[test]
fn watch_is_not_answered_from_a_read_that_has_begun_before_it() {
    let test = || {
        let mut rig = Rig::new(Access::anyone());
        let (early, late) = (rig.open(""), rig.open(""));
        rig.ask(early, watch(b"\x01", 2));
        // This client has got the reply 3 from another node.
        rig.ask(late, watch(b"\x03", 2));
        rig.answer(&reply(b"\x02"));
        assert_eq!(
            (rig.only_answer(early), rig.notices(late)),
            (Answer::Outcome(reply(b"\x02")), Vec::new())
        );
        rig.wait(1);
        rig.answer(&reply(b"\x04"));
        assert_eq!(rig.only_answer(late), Answer::Outcome(reply(b"\x04")));
    };
    test();
    assert_fails("watch-takes-an-earlier-read", test);
}

#[test]
fn first_change_after_a_quiet_time_is_read_at_once() {
    let mut rig = Rig::new(Access::anyone());
    let link = rig.open("");
    rig.ask(link, watch(b"\x01", 2));
    rig.answer(&reply(b"\x01"));
    rig.wait(2);
    assert!(rig.door.awaits_change());
    rig.standing.applied += 1;
    rig.step();
    assert_eq!(rig.answer(&reply(b"\x01")), 1);
    rig.standing.applied += 1;
    rig.step();
    assert_eq!((rig.at_node.len(), rig.door.deadline()), (0, Some(rig.now + 20_000)));
}

#[test]
fn nobody_is_told_that_nothing_has_changed_while_reads_hang() {
    let mut rig = Rig::new(Access::anyone());
    let link = rig.open("");
    rig.wait(1);
    (0..10).for_each(|query| rig.ask(link, watch(b"\x01", query)));
    for _ in 0..50 {
        rig.wait(1);
        assert!(rig.notices(link).iter().all(|it| *it == Notice::Pulse));
    }
}

#[test]
fn watches_of_a_closed_connection_are_forgotten() {
    let mut rig = Rig::new(Access::anyone());
    let link = rig.open("");
    (0..10).for_each(|query| rig.ask(link, watch(b"\x01", query)));
    rig.door.closed(link, "reset");
    rig.wait(1);
    assert_eq!(rig.answer(&reply(b"\x01")), 1);
    rig.wait(1);
    assert_eq!((rig.door.memory(), rig.door.deadline()), (0, None));
}

#[test]
fn long_reply_to_a_crowd_that_does_not_read_takes_bounded_memory() {
    let mut rig = Rig::new(Access::anyone());
    let links = Vec::from_iter((0..3_000).map(|_| rig.open("")));
    links.iter().for_each(|link| rig.ask(*link, watch(b"\x01", 2)));
    rig.answer(&reply(b"\x01"));
    change(&mut rig);
    let long = Outcome::Reply(alloc::vec![7; 60_000].into());
    rig.answer(&long);
    rig.settle();
    assert!(rig.door.memory() < 70 << 20, "{}", rig.door.memory());
    assert_eq!(rig.only_answer(links[0]), Answer::Outcome(long));
    assert_eq!(rig.only_answer(links[2_999]), Answer::Outcome(reply(b"")), "the client asks again");
}

#[test]
fn one_read_behind_a_slow_command_causes_no_pause_but_two_slow_reads_do() {
    let mut rig = Rig::new(Access::anyone());
    let link = rig.open("");
    rig.ask(link, Ask::Watch { seen: hash(b"\x01"), wait: 60_000_000, query: number(2) });
    rig.answer(&reply(b"\x01"));
    change(&mut rig);
    for reads_at_once in [true, false] {
        rig.wait(10);
        rig.answer(&reply(b"\x01"));
        change(&mut rig);
        assert_eq!(rig.at_node.len(), usize::from(reads_at_once));
    }
    rig.wait(9);
    assert_eq!(rig.at_node.len(), 1);
}
