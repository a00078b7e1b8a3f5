use alloc::sync::Arc;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::*;
use crate::planted::assert_fails;
use crate::replica::Request;
use crate::watches::hash;

fn is_denied(answer: &Answer) -> bool {
    matches!(answer, Answer::Rejected(CallError::Denied(_)))
}

#[test]
fn each_bad_beginning_gets_its_farewell_and_no_warning_quotes_it() {
    let mut rig = Rig::new(Access::token("secret"));
    let cases = [
        (greeting("shop", "hunter2"), Reason::Denied, "does not know this token"),
        (greeting("shop", "secre"), Reason::Denied, "does not know this token"),
        (greeting("shop", "secretsecret"), Reason::Denied, "does not know this token"),
        (greeting("shop", ""), Reason::Denied, "wants a token"),
        (greeting("hunter2", "secret"), Reason::OtherCluster, "has the name \"shop\""),
        (b"GET /hunter2 HTTP/1.1\r\n".into(), Reason::Malformed, "no greeting"),
        (encoded(Question { id: 1, ask: write(number(2)) }), Reason::Malformed, "no greeting"),
    ];
    for (bytes, expected, text) in cases {
        let link = rig.dial(&bytes);
        rig.ask(link, write(number(2)));
        let notices = rig.notices(link);
        assert!(
            matches!(&notices[..], [Notice::Farewell(reason, why)] if *reason == expected && why.contains(text))
        );
        rig.wait(11);
        assert_eq!((rig.closed.pop(), rig.at_node.len()), (Some(link), 0));
    }
    assert_eq!(rig.warnings.len(), 3, "each comes once a minute");
    assert!(!rig.warnings.concat().contains("hunter2"));
}

#[test]
fn client_without_a_name_is_refused() {
    let mut rig = Rig::new(Access::anyone());
    let link = rig.dial(&greeting("", ""));
    assert!(matches!(rig.notices(link)[..], [Notice::Farewell(Reason::OtherCluster, _)]));
}

#[test]
fn empty_secret_admits_nobody() {
    let mut rig = Rig::new(Access::token(""));
    let link = rig.dial(&greeting("shop", ""));
    assert!(matches!(rig.notices(link)[..], [Notice::Farewell(Reason::Denied, _)]));
}

#[test]
fn newer_client_is_welcomed_with_this_version() {
    let mut rig = Rig::new(Access::anyone());
    let link = rig.dial(&framed(b"\0quorate\x09\0\x04\0shop\0\0later fields"));
    assert!(matches!(rig.notices(link)[..], [Notice::Welcome { version: VERSION, .. }]));
}

#[test]
fn bad_frame_of_a_client_ends_its_connection_before_the_node() {
    let mut damaged = encoded(Question { id: 1, ask: write(number(2)) });
    *damaged.last_mut().expect("a byte") ^= 2;
    let cases = [
        ([(17u32 << 20).to_le_bytes(), [0; 4]].concat(), "a request has 17825792 bytes"),
        (damaged, "checksum"),
        (framed(&[7; 40]), "unknown kind"),
        (framed(&[3; 20]), "ends early"),
        (encoded(Question { id: 1, ask: Ask::Open { nonce: Bytes::new() } }), "malformed"),
    ];
    for (bytes, text) in cases {
        let mut rig = Rig::new(Access::anyone());
        let link = rig.open("");
        rig.send(link, &bytes);
        let notices = rig.notices(link);
        assert!(
            matches!(&notices[..], [Notice::Farewell(Reason::Malformed, why)] if why.contains(text)),
            "{notices:?}"
        );
        assert!(rig.at_node.is_empty());
    }
}

#[test]
fn whatever_is_not_allowed_is_denied() {
    let nonce = Bytes::from_static(&[1; 24]);
    let asks =
        [Ask::Open { nonce }, Ask::Close { session: 9 }, write(number(2)), Ask::Read { query: number(2) }];
    let mut rig = Rig::new(Access::new(|_| Some("ann".into())));
    let link = rig.open("");
    for ask in asks.into_iter().chain([Ask::Watch { seen: 0, wait: 1, query: number(2) }]) {
        rig.ask(link, ask);
        assert!(is_denied(&rig.only_answer(link)) && rig.at_node.is_empty());
    }
}

#[test]
fn rule_decides_each_request_and_its_panic_denies() {
    let rule = |user: &str, value: &u8| user == "ann" && 10 / value == 5;
    let mut rig = Rig::new(Access::new(|token| Some(token.into())).commands(rule).queries(rule));
    for (token, value, is_allowed) in
        [("ann", 2, true), ("bob", 2, false), ("ann", 3, false), ("ann", 0, false)]
    {
        let link = rig.open(token);
        for ask in [write(number(value)), Ask::Read { query: number(value) }] {
            rig.ask(link, ask);
            assert_eq!(
                (rig.answer(&reply(b"\x01")) == 1, !is_denied(&rig.only_answer(link))),
                (is_allowed, is_allowed)
            );
        }
    }
}

#[test]
fn revoked_token_ends_calls_and_watches_of_an_open_connection() {
    let is_valid = Arc::new(AtomicBool::new(true));
    let seen = Arc::clone(&is_valid);
    let mut rig = Rig::new(Access::new(move |_| seen.load(Relaxed).then(String::new)).queries(|_, _| true));
    let link = rig.open("");
    rig.ask(link, Ask::Watch { seen: hash(b"\x01"), wait: 9_000_000, query: number(2) });
    rig.answer(&reply(b"\x01"));
    is_valid.store(false, Relaxed);
    rig.standing.applied += 1;
    rig.wait(1);
    rig.answer(&reply(b"\x02"));
    assert!(is_denied(&rig.only_answer(link)));
    rig.ask(link, Ask::Read { query: number(2) });
    assert!(is_denied(&rig.only_answer(link)) && rig.at_node.is_empty());
}

#[test]
fn command_above_the_level_waits_for_a_barrier_that_may_bring_the_upgrade() {
    let test = || {
        for level in [0, 1] {
            let mut rig = Rig::new(Access::anyone());
            let link = rig.open("");
            rig.ask(link, write(number(100)));
            assert_eq!(rig.at_node[0].1, Call::Other(Request::Barrier));
            rig.standing.version.machine = level;
            rig.answer(&Outcome::Applied(5));
            assert_eq!(rig.answer(&reply(b"\x01")), level as usize);
            let refusal = Answer::Rejected(CallError::NotUpgraded { needed: 1, cluster: 0 });
            assert_eq!(
                rig.only_answer(link),
                if level == 0 { refusal } else { Answer::Outcome(reply(b"\x01")) }
            );
        }
    };
    test();
    assert_fails("door-ignores-the-level", test);
}

#[test]
fn door_pulses_during_a_slow_call_and_hangs_up_after_a_second_without_a_leader() {
    let mut rig = Rig::new(Access::anyone());
    let (busy, idle) = (rig.open(""), rig.open(""));
    rig.ask(busy, Ask::Read { query: number(2) });
    rig.standing.has_leader = false;
    rig.wait(10);
    assert_eq!((rig.notices(busy), rig.notices(idle)), ([Notice::Pulse].into(), Vec::new()));
    rig.wait(1);
    let late = rig.dial(&greeting("shop", ""));
    for link in [busy, idle, late] {
        assert!(
            matches!(&rig.notices(link)[..], [Notice::Farewell(Reason::Unavailable, why)] if why.contains("no leader"))
        );
    }
}

#[test]
fn silent_stalled_and_idle_connections_end_in_their_time() {
    let mut rig = Rig::new(Access::anyone());
    let [silent, half, deaf, idle] = [rig.dial(b""), rig.open(""), rig.open(""), rig.open("")];
    rig.send(half, &encoded(Question { id: 1, ask: write(number(2)) })[..20]);
    rig.ask(deaf, Ask::Read { query: number(2) });
    rig.answer(&reply(b"\x01"));
    for (ticks, expected) in
        [(45, &[][..]), (10, &[silent]), (40, &[]), (10, &[half, deaf]), (2_890, &[]), (10, &[idle])]
    {
        rig.wait(ticks);
        assert_eq!(core::mem::take(&mut rig.closed), expected);
    }
    assert_eq!(rig.door.deadline(), None);
}

#[test]
fn hindered_node_keeps_its_clients_and_turns_new_ones_away() {
    let mut rig = Rig::new(Access::anyone());
    let old = rig.open("");
    rig.standing.hindrance = Some("it is stuck");
    rig.wait(30);
    let new = rig.dial(&greeting("shop", ""));
    assert_eq!(rig.notices(new), [Notice::Farewell(Reason::Unavailable, "it is stuck".into())]);
    assert_eq!(rig.notices(old), []);
}

#[test]
fn metrics_count_clients_watches_and_refusals() {
    let mut rig = Rig::new(Access::token("secret").commands(|_, _| false));
    let link = rig.open("secret");
    rig.dial(&greeting("shop", "wrong"));
    rig.ask(link, write(number(2)));
    rig.ask(link, Ask::Watch { seen: 0, wait: 1, query: number(2) });
    let page = crate::remote::door::DoorCounts::metrics(&[rig.door.counts(); 2]);
    let samples = page.lines().filter(|it| !it.starts_with('#') && !it.ends_with(" 0"));
    assert_eq!(
        Vec::from_iter(samples),
        [
            "quorate_door_clients 2",
            "quorate_door_watches 2",
            "quorate_door_refusals_total{reason=\"denied\"} 4"
        ]
    );
}
