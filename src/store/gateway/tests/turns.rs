//! Tests of the run queue: no event starts a command, and each turn has one budget for all connections.

use super::*;
use crate::gateway::RunQueue;

/// Connections that share one run queue. The id of each is its position.
struct Server {
    runs: RunQueue,
    clients: Vec<Harness>,
}

impl Server {
    fn of(count: u64) -> Self {
        let mut runs = RunQueue::default();
        let connect = |id| {
            let mut h = Harness::new();
            (h.connection.id, h.process.delivers) = (id, true);
            runs.manage(&mut h.connection);
            h
        };
        Self { clients: (0..count).map(connect).collect(), runs }
    }

    fn unparsed(&self) -> usize {
        self.clients.iter().map(|h| h.connection.input_bytes()).sum()
    }

    /// Runs one turn, and returns the number of bytes that it has parsed.
    fn turn(&mut self) -> usize {
        let before = self.unparsed();
        self.clients.iter_mut().for_each(|h| self.runs.follow(&mut h.connection));
        self.runs.begin_turn();
        while let Some(id) = self.runs.pop() {
            let h = &mut self.clients[id as usize];
            let context = Context { node: &&h.status, process: &h.process };
            self.runs.run(&mut h.connection, h.now, &context, &mut h.actions);
            h.perform();
            self.runs.follow(&mut h.connection);
        }
        before - self.unparsed()
    }
}

/// Lets 60 clients send `first` and 1,000 further commands, which wait until `release`.
fn assert_released_in_turns(first: &str, hold: fn(&mut Harness), release: fn(&mut Harness)) {
    let (mut server, pings) = (Server::of(60), "PING\r\n".repeat(1_000));
    for h in &mut server.clients {
        hold(h);
        h.feed([first, &pings].concat().as_bytes());
    }
    server.turn();
    server.clients.iter_mut().for_each(release);
    assert_eq!(server.unparsed(), 60 * pings.len(), "the event itself starts nothing");
    while server.unparsed() > 0 {
        let commands = server.turn() / "PING\r\n".len();
        assert!((1..26_000).contains(&commands), "{commands} commands in one turn");
    }
    assert!(
        server.clients.iter_mut().all(|h| h.text().matches("PONG").count() == 1_000)
            && server.runs.is_empty()
    );
}

#[test]
fn pipelines_behind_blocked_commands_share_the_budget_of_a_turn() {
    assert_released_in_turns(
        "BLPOP jobs 0\r\n",
        |_| {},
        |h| h.answer(Outcome::Reply("*2\r\n+a\r\n+b\r\n".into())),
    );
}

#[test]
fn pipelines_behind_a_pause_share_the_budget_of_a_turn() {
    let release = |h: &mut Harness| {
        h.now.mono += 1_000;
        h.step(Event::Wake);
        assert_eq!(h.connection.wake_at(), None, "a runnable connection needs no timer");
    };
    assert_released_in_turns(
        "ECHO a\r\n",
        |h| h.process.watchers.pause(h.now.mono, h.now.mono + 1_000, true),
        release,
    );
}

/// A client that sends a whole pipeline before it reads leaves megabytes of input in the connection. Running
/// all of that at once could cost the leader an election.
#[test]
fn backlog_of_a_client_that_starts_reading_runs_in_short_turns() {
    const COMMANDS: usize = 400_000;
    let mut server = Server::of(1);
    server.clients[0].feed(&b"PING\r\n".repeat(COMMANDS));
    while server.turn() > 0 {}
    let mut answered = server.clients[0].output().len() / "+PONG\r\n".len();
    assert!(answered < COMMANDS / 2, "the output limit leaves a backlog");
    assert_eq!(server.clients[0].connection.wake_at(), Some(0));
    server.clients[0].step(Event::Wake);
    assert_eq!(server.clients[0].output().len(), 0, "the wake-up itself starts nothing");
    while server.turn() > 0 {
        let in_turn = server.clients[0].output().len() / "+PONG\r\n".len();
        assert!((1..26_000).contains(&in_turn), "{in_turn} commands in one turn");
        answered += in_turn;
    }
    assert_eq!(answered, COMMANDS);
}

#[test]
fn backlog_without_replies_takes_several_turns_and_delays_no_other_client() {
    let mut server = Server::of(2);
    server.clients[0].feed(["CLIENT REPLY OFF\r\n", &"PING\r\n".repeat(60_000)].concat().as_bytes());
    server.clients[0].step(Event::InputEnded);
    server.clients[1].feed(b"PING\r\n");
    server.turn();
    assert_eq!((server.clients[1].text().as_str(), server.clients[0].closed), ("+PONG\r\n", false));
    while server.turn() > 0 {}
    assert_eq!((server.clients[0].connection.commands_answered(), server.clients[0].closed), (60_001, true));
}

#[test]
fn only_long_input_waits_while_the_node_is_congested() {
    let mut server = Server::of(2);
    server.clients[0].feed(format!("SET a {}\r\n", "x".repeat(20_000)).as_bytes());
    server.clients[1].feed(b"DEL a\r\n");
    for (is_congested, expected) in [(true, ["", "W"]), (false, ["W", "W"])] {
        server.runs.set_congested(is_congested);
        server.turn();
        assert_eq!([0, 1].map(|id| server.clients[id].waiting()), expected);
        assert!(server.runs.is_empty() && server.clients[0].connection.wants_input() != is_congested);
    }
}

#[test]
fn long_subscribe_takes_a_turn_for_each_round_and_confirms_all_channels_first() {
    let mut server = Server::of(1);
    let names: String = (0..1_200).map(|n| format!(" {n}")).collect();
    server.clients[0].feed(format!("SUBSCRIBE news{names}\r\n").as_bytes());
    for rounds in [&[512][..], &[512, 512], &[512, 512, 177]] {
        server.turn();
        let h = &mut server.clients[0];
        h.answer(Outcome::ReadIndex(1));
        assert!(subscribers::deliver(h, 0, 1));
        assert_eq!(h.listens, rounds);
    }
    let text = String::from_utf8(server.clients[0].connection.take_output()).expect("ASCII");
    let (_, messages) = text.split_once(":1201\r\n").expect("the last confirmation");
    assert_eq!((text.matches("subscribe").count(), messages.matches("message").count()), (1_201, 3));
}
