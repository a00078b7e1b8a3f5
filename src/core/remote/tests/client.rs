use alloc::collections::BTreeMap;
use alloc::format;

use super::*;
use crate::remote::{Client, Config};
use crate::typed::calls::Interface;

/// A client whose doors the test plays.
pub(super) struct Caller {
    pub(super) client: Client,
    now: Micros,
    /// The latest link to each address.
    pub(super) links: BTreeMap<String, LinkId>,
    pub(super) results: Vec<Result<Outcome, CallError>>,
    has_ended: bool,
}

impl Caller {
    fn new() -> Self {
        Self::with(Config::new("shop", ["a", "b"]))
    }

    pub(super) fn with(config: Config) -> Self {
        let client = Client::new(config, 1).expect("valid settings");
        Self { client, now: 0, links: BTreeMap::new(), results: Vec::new(), has_ended: false }
    }

    /// Runs the client for `time`.
    pub(super) fn run(&mut self, time: Micros) {
        let end = self.now + time;
        while let Some(at) = self.client.deadline().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            let mut actions = Vec::new();
            self.client.step_into(self.now, &mut actions);
            for action in actions {
                match action {
                    Action::Connect { link, address } => _ = self.links.insert(address, link),
                    Action::Close(link) => self.links.retain(|_, it| *it != link),
                    Action::Done { result, .. } => self.results.push(result),
                    Action::Ended => self.has_ended = true,
                    _ => {}
                }
            }
        }
        self.now = end;
    }

    pub(super) fn call(&mut self, call: Call) {
        self.client.call(0, call);
        self.run(0);
    }

    pub(super) fn tell(&mut self, address: &str, notice: Notice) {
        feed(&mut self.client, self.links[address], &encoded(notice));
        self.run(0);
    }

    fn connect(&mut self, address: &str) {
        self.client.connected(self.links[address]);
        assert_eq!(drain(&mut self.client, self.links[address]), greeting("shop", ""));
    }

    pub(super) fn welcome(&mut self, address: &str, cluster: u128) {
        self.connect(address);
        self.tell(address, Notice::Welcome { version: 1, cluster, max_command: 10 });
    }

    #[track_caller]
    fn question(&mut self, address: &str) -> Question {
        let [frame] = &frames(&drain(&mut self.client, self.links[address]))[..] else {
            panic!("not one request")
        };
        Question::decode(frame.clone()).expect("a request")
    }

    pub(super) fn answer(&mut self, address: &str, answer: Answer) -> Ask {
        let Question { id, ask } = self.question(address);
        self.tell(address, Notice::Answer(id, answer));
        ask
    }

    /// Returns a client whose write has reached the door `a`, and that request.
    fn writing() -> (Self, Ask) {
        let mut it = Self::new();
        it.call(Call::Write(number(2)));
        it.welcome("a", 7);
        it.answer("a", Answer::Outcome(Outcome::SessionOpened(9)));
        let ask = it.question("a").ask;
        (it, ask)
    }
}

#[test]
fn write_goes_to_the_next_address_with_its_number_after_two_seconds_without_a_pulse() {
    let (mut it, first) = Caller::writing();
    it.run(1_500_000);
    it.tell("a", Notice::Pulse);
    it.run(1_900_000);
    assert_eq!(Vec::from_iter(it.links.keys()), ["a"]);
    it.run(300_000);
    it.welcome("b", 7);
    assert_eq!(it.answer("b", Answer::Outcome(reply(b"\x01"))), first);
    assert_eq!(it.results, [Ok(reply(b"\x01"))]);
}

#[test]
fn denial_is_final_and_keeps_the_node_but_leaves_an_earlier_doubt() {
    let denial = CallError::Denied("why".into());
    let (mut it, _) = Caller::writing();
    it.client.closed(it.links["a"], "reset");
    it.run(0);
    it.welcome("b", 7);
    it.answer("b", Answer::Rejected(denial.clone()));
    it.run(200_000);
    it.call(Call::Write(number(2)));
    it.answer("b", Answer::Rejected(denial.clone()));
    assert_eq!(it.results, [Err(CallError::Undetermined), Err(denial)]);
}

#[test]
fn doubted_write_that_an_older_node_cannot_read_goes_on_to_a_newer_node() {
    let (mut it, first) = Caller::writing();
    it.client.closed(it.links["a"], "reset");
    it.run(200_000);
    it.welcome("b", 7);
    it.answer("b", Answer::Unreadable(0, "why".into()));
    it.run(10_000);
    it.welcome("a", 7);
    assert_eq!((it.question("a").ask, it.results.len()), (first, 0));
}

#[test]
fn command_above_the_level_of_the_cluster_is_not_upgraded_even_if_its_node_cannot_read_it() {
    struct Levels;
    impl Interface for Levels {
        type Command = u8;
        type Query = u8;
        type Reply = u8;

        fn level_of(command: &u8) -> u64 {
            (*command).into()
        }
    }
    let cases = [
        (1, CallError::NotUpgraded { needed: 2, cluster: 1 }),
        (2, CallError::UnreadableCommand("why".into())),
    ];
    for (level, error) in cases {
        let config = Config::new("shop", ["a"]).with_levels_of::<Levels>();
        let mut it = Caller { client: Client::new(config, 1).expect("valid settings"), ..Caller::new() };
        it.call(Call::Write(number(2)));
        it.welcome("a", 7);
        it.answer("a", Answer::Outcome(Outcome::SessionOpened(9)));
        it.answer("a", Answer::Unreadable(level, "why".into()));
        assert_eq!(it.results, [Err(error)]);
    }
}

#[test]
fn call_fails_at_once_if_every_address_refuses_the_client() {
    let mut it = Caller::new();
    it.call(Call::Write(number(2)));
    for address in ["a", "b"] {
        assert!(it.results.is_empty());
        it.connect(address);
        it.tell(address, Notice::Farewell(Reason::Denied, "why".into()));
    }
    assert_eq!(it.results, [Err(CallError::Denied("b: why".into()))]);
    it.run(1_000_000);
    it.call(Call::Read(number(2)));
    it.welcome("b", 7);
    assert_eq!(it.question("b").ask, Ask::Read { query: number(2) });
}

#[test]
fn call_without_a_connection_is_not_done_and_names_each_address() {
    let mut it = Caller::new();
    it.call(Call::Write(number(2)));
    while it.results.is_empty() {
        if let Some(link) = it.links.get("b") {
            it.client.closed(*link, "connection refused");
        }
        it.run(10_000);
    }
    assert_eq!(
        it.results,
        [Err(CallError::Unreachable("a: it does not answer; b: connection refused".into()))]
    );
}

#[test]
fn own_node_that_is_down_is_named_beside_a_node_of_another_cluster() {
    let (mut it, _) = Caller::writing();
    it.run(0);
    it.client.closed(it.links["a"], "reset");
    it.call(Call::Read(number(2)));
    while it.results.len() < 2 {
        if let Some(link) = it.links.get("a") {
            it.client.closed(*link, "connection refused");
        }
        if it.links.contains_key("b") {
            it.welcome("b", 8);
        }
        it.run(10_000);
    }
    let is_clear = |why: &str| why.contains("a: connection refused") && why.contains("b: the node is not in");
    assert!(it.results.iter().any(|it| matches!(it, Err(CallError::Unreachable(why)) if is_clear(why))));
}

#[test]
fn slow_dial_goes_on_while_the_call_tries_other_addresses() {
    let mut it = Caller::new();
    it.call(Call::Read(number(2)));
    let first = it.links["a"];
    it.run(5_000_000);
    assert!(it.links["a"] != first && it.links.contains_key("b"));
    it.links.insert("a".into(), first);
    it.welcome("a", 7);
    it.run(200_000);
    assert_eq!(it.question("a").ask, Ask::Read { query: number(2) });
}

#[test]
fn command_above_the_limit_of_the_door_is_not_sent() {
    let mut it = Caller::new();
    it.call(Call::Read(alloc::vec![0; 11].into()));
    it.welcome("a", 7);
    assert_eq!(it.results, [Err(CallError::Refused(Refused::TooLarge))]);
    assert!(drain(&mut it.client, it.links["a"]).is_empty());
}

#[test]
fn answer_of_the_wrong_kind_ends_the_connection() {
    let mut it = Caller::new();
    it.call(Call::Write(number(2)));
    it.welcome("a", 7);
    it.answer("a", Answer::Outcome(reply(b"\x01")));
    assert_eq!((Vec::from_iter(it.links.keys().map(String::as_str)), it.results.len()), (["b"].into(), 0));
}

#[test]
fn closing_frees_the_session_and_waits_for_no_watch() {
    let mut it = Caller::new();
    it.call(Call::Write(number(2)));
    it.welcome("a", 7);
    for outcome in [Outcome::SessionOpened(9), reply(b"\x01")] {
        it.answer("a", Answer::Outcome(outcome));
    }
    it.client.watch(0, &number(2), b"\x01");
    it.run(0);
    assert!(matches!(it.question("a").ask, Ask::Watch { wait: 2_500_000, .. }));
    it.client.close();
    it.run(0);
    assert_eq!(it.answer("a", Answer::Outcome(Outcome::SessionClosed)), Ask::Close { session: 9 });
    assert!(it.has_ended && it.results[1] == Err(CallError::Refused(Refused::Stopping)));
}

#[test]
fn closing_takes_at_most_a_second() {
    let (mut it, _) = Caller::writing();
    it.client.close();
    it.run(1_000_000);
    assert!(it.has_ended && it.results == [Err(CallError::Undetermined)] && it.client.deadline().is_none());
}

#[test]
fn settings_are_checked_and_never_show_the_token() {
    let config = Config { token: "hunter2".into(), ..Config::new("shop", ["a"]) };
    assert!(!format!("{config:?}").contains("hunter2"));
    let flawed = [
        Config { addresses: Vec::new(), ..config.clone() },
        Config { cluster: "n".repeat(256), ..config.clone() },
        Config { token: "t".repeat(8193), ..config.clone() },
        Config { call_timeout: 0, ..config },
    ];
    assert!(flawed.into_iter().all(|it| Client::<u64>::new(it, 1).is_err()));
}

#[test]
fn client_with_one_address_dials_again_when_its_node_only_pulses() {
    let client = Client::new(Config::new("shop", ["a"]), 1).expect("valid settings");
    let mut it = Caller { client, ..Caller::new() };
    it.call(Call::Read(number(1)));
    it.welcome("a", 7);
    let (stuck, first) = (it.links["a"], it.question("a").ask);
    for second in 1..=5 {
        it.run(1_000_000);
        it.tell("a", Notice::Pulse);
        if second == 4 {
            it.call(Call::Read(number(2)));
        }
    }
    let slow = it.question("a").id;
    it.run(200_000);
    assert_ne!(it.links["a"], stuck);
    it.welcome("a", 7);
    assert_eq!(it.answer("a", Answer::Outcome(reply(b"\x01"))), first);

    // The old connection stays for the call that is still within its time.
    feed(&mut it.client, stuck, &encoded(Notice::Answer(slow, Answer::Outcome(reply(b"\x02")))));
    it.run(0);
    assert_eq!(it.results, [Ok(reply(b"\x01")), Ok(reply(b"\x02"))]);
    assert!(it.client.input(stuck).is_none());
}

#[test]
fn write_goes_on_at_new_addresses_and_an_address_that_stays_keeps_its_connection() {
    let (mut it, first) = Caller::writing();
    let old = it.links["a"];
    it.client.reconfigure(Config::new("shop", ["c", "a"])).expect("valid settings");
    it.call(Call::Read(number(2)));
    it.answer("a", Answer::Outcome(reply(b"\x01")));
    assert!(it.client.reconfigure(Config::new("shop", [""; 0])).is_err());

    it.client.reconfigure(Config::new("shop", ["d"])).expect("valid settings");
    it.client.closed(old, "reset");
    it.run(0);
    it.welcome("d", 7);
    assert_eq!(it.question("d").ask, first);
}

#[test]
fn call_that_is_denied_with_the_old_token_goes_on_with_the_new_token() {
    let client = Client::new(Config { token: "old".into(), ..Config::new("shop", ["a"]) }, 1);
    let mut it = Caller { client: client.expect("valid settings"), ..Caller::new() };
    it.call(Call::Read(number(2)));
    it.client.connected(it.links["a"]);
    assert_eq!(drain(&mut it.client, it.links["a"]), greeting("shop", "old"));
    it.tell("a", Notice::Welcome { version: 1, cluster: 7, max_command: 10 });
    it.client.reconfigure(Config::new("shop", ["a"])).expect("valid settings");
    it.answer("a", Answer::Rejected(CallError::Denied("why".into())));
    it.welcome("a", 7);
    it.answer("a", Answer::Outcome(reply(b"\x01")));
    assert_eq!(it.results, [Ok(reply(b"\x01"))]);
}

#[test]
fn write_after_a_rest_is_not_sent_until_its_session_is_confirmed() {
    for confirmed in [9, 8] {
        let mut it = Caller::new();
        it.call(Call::Write(number(2)));
        it.welcome("a", 7);
        let opening = it.answer("a", Answer::Outcome(Outcome::SessionOpened(9)));
        it.answer("a", Answer::Outcome(reply(b"\x01")));
        it.run(5_000_000);
        it.call(Call::Write(number(2)));
        assert_eq!(it.question("a").ask, opening);
        it.client.closed(it.links["a"], "reset");
        it.run(0);
        it.welcome("b", 7);
        assert_eq!(it.answer("b", Answer::Outcome(Outcome::SessionOpened(confirmed))), opening);
        let write = Ask::Write { session: confirmed, seq: 2, ack: 2, command: number(2) };
        assert_eq!(it.answer("b", Answer::Outcome(reply(b"\x02"))), write);
        assert_eq!(it.results[1], Ok(reply(b"\x02")));
    }
}
