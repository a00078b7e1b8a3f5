use super::*;
use crate::planted::assert_fails;

const MIB: usize = 1 << 20;

fn reads(count: u64) -> Vec<u8> {
    (1..=count).flat_map(|id| encoded(Question { id, ask: Ask::Read { query: number(2) } })).collect()
}

#[test]
fn thousand_clients_that_never_read_hold_bounded_memory_and_delay_nobody_for_long() {
    let test = || {
        let (mut rig, long) = (Rig::new(Access::anyone()), Outcome::Reply(alloc::vec![0; MIB].into()));
        let (quick, greedy, requests) = (rig.open(""), rig.open(""), reads(20));
        rig.ask(greedy, Ask::Read { query: number(2) });
        rig.answer(&long);
        rig.notices(greedy);
        for _ in 0..1_000 {
            let link = rig.open("");
            rig.send(link, &requests);
        }
        let mut served_after = None;
        for tick in 0..200 {
            rig.answer(&long);
            assert!(rig.door.memory() < 140 * MIB, "{} MiB", rig.door.memory() / MIB);
            let stalled = core::mem::take(&mut rig.at_node);
            rig.ask(quick, write(number(2)));
            let own = rig.at_node.extract_if(.., |it| it.1.is_command()).next().expect("it does not wait");
            rig.door.answer(own.0, Ok(reply(b"\x01")));
            rig.at_node.extend(stalled);
            if tick == 0 {
                rig.ask(greedy, Ask::Read { query: number(2) });
            }
            rig.wait(1);
            assert_eq!(rig.only_answer(quick), Answer::Outcome(reply(b"\x01")));
            if rig.notices(greedy).contains(&Notice::Answer(1, Answer::Outcome(long.clone()))) {
                served_after = Some(tick);
            }
        }
        assert!(served_after.is_some_and(|ticks| ticks < 50), "{served_after:?}");
    };
    test();
    assert_fails("door-has-no-limits", test);
    assert_fails("door-keeps-stalled-clients", test);
}

#[test]
fn window_of_a_connection_doubles_up_to_its_limit() {
    let mut rig = Rig::new(Access::anyone());
    let (link, requests, mut taken) = (rig.open(""), reads(5_000), 0);
    let mut round = || {
        for _ in 0..3 {
            taken += rig.send(link, &requests[taken..]);
            rig.settle();
        }
        rig.notices(link);
        rig.answer(&reply(b"\x01"))
    };
    assert_eq!([(); 12].map(|()| round()), [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 1024]);
}

#[test]
fn long_reply_far_above_the_budget_is_dropped_as_busy_or_undetermined() {
    let mut rig = Rig::new(Access::anyone());
    let links = [(); 3].map(|()| rig.open(""));
    for (link, ask) in
        links.into_iter().zip([write(number(2)), write(number(2)), Ask::Read { query: number(2) }])
    {
        rig.ask(link, ask);
    }
    rig.answer(&Outcome::Reply(alloc::vec![0; 128 * MIB].into()));
    assert_eq!(rig.only_answer(links[1]), Answer::Outcome(Outcome::Undetermined));
    assert_eq!(rig.only_answer(links[2]), Answer::Outcome(Outcome::Refused(Refused::Busy)));
}

#[test]
fn connection_whose_replies_suddenly_grow_holds_a_few_of_them() {
    let mut rig = Rig::new(Access::anyone());
    let (link, requests, mut taken) = (rig.open(""), reads(5_000), 0);
    for _ in 0..9 {
        taken += rig.send(link, &requests[taken..]);
        rig.notices(link);
        rig.answer(&reply(b"\x01"));
    }
    assert!(rig.answer(&Outcome::Reply(alloc::vec![0; MIB].into())) > 200);
    assert!(rig.door.memory() < 18 * MIB, "{} MiB", rig.door.memory() / MIB);
}

#[test]
fn long_requests_take_turns_and_short_ones_pass_them() {
    let mut rig = Rig::new(Access::anyone());
    let request = encoded(Question { id: 1, ask: write(alloc::vec![0; MAX_COMMAND].into()) });
    let links = [(); 6].map(|()| rig.open(""));
    let mut taken = links.map(|link| rig.send(link, &request[..MIB]));
    let mut offer = |rig: &mut Rig, at: usize, end: usize| {
        taken[at] += rig.send(links[at], &request[taken[at]..end]);
        taken[at] == end
    };
    assert_eq!([0, 1, 2, 3, 4, 5].map(|at| offer(&mut rig, at, MIB)), [true, true, true, true, false, false]);
    let other = rig.open("");
    rig.ask(other, write(number(2)));
    assert_eq!(rig.at_node.len(), 1);

    assert!(offer(&mut rig, 0, request.len()));
    assert!(matches!(rig.only_answer(links[0]), Answer::Unreadable(..)));
    assert_eq!([4, 5].map(|at| offer(&mut rig, at, MIB)), [true, false]);
    rig.wait(13);
    assert!(offer(&mut rig, 5, MIB), "the stalled senders have been dropped");
}

#[test]
fn watches_of_one_connection_are_limited() {
    let mut rig = Rig::new(Access::anyone());
    let (link, seen) = (rig.open(""), crate::watches::hash(b"\x01"));
    let accepted = (0..10_000).take_while(|_| {
        rig.ask(link, Ask::Watch { seen, wait: 1_000_000, query: number(2) });
        rig.door.output(link).next().is_none()
    });
    assert_eq!(accepted.count(), MIB.div_ceil(129));
    assert_eq!(rig.only_answer(link), Answer::Outcome(Outcome::Refused(Refused::Busy)));
}

#[test]
fn client_above_the_limit_is_told_so_and_silent_connections_keep_nobody_out() {
    let mut rig = Rig::new(Access::anyone().max_connections(2));
    rig.open("");
    let silent = Vec::from_iter((0..100).map(|_| rig.dial(b"")));
    rig.open("");
    assert_eq!(rig.closed, silent[..36]);
    let third = rig.dial(&greeting("shop", ""));
    assert!(
        matches!(&rig.notices(third)[..], [Notice::Farewell(Reason::Unavailable, why)] if why.contains("limit of 2"))
    );
}
