//! A simulated client that behaves like most Redis libraries: it pipelines batches of commands on one
//! connection, and receives the replies in order.
//!
//! The client never retries, so each reply says what happened to its command. The client relies on the order of
//! its connection: each reply must reflect every command that was answered before it.
//!
//! The client ends some transactions with DISCARD, and puts an invalid command into others, so that EXEC must
//! abort. Neither kind may take effect, even if the connection breaks. Sometimes the client waits until all
//! commands of a transaction are queued before it sends EXEC. If the connection breaks before that, the
//! transaction must not take effect either.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::input::Input;
use crate::kv::parse;
use crate::redis::client::{Action, CallId, CallKind, ClerkError, Event, LinkId};
use crate::redis::resp::{ReplyParser, Value, write};
use crate::rng::Rng;
use crate::sim::census::met;
use crate::time::Micros;

/// How long the client waits for a reply before it disconnects, in microseconds. This is longer than the
/// servers' own timeouts.
const PATIENCE: Micros = 8_000_000;

/// The number of consecutive refusals after which the client disconnects, so that it can try another node.
const REFUSALS: u32 = 12;

const MAX_REPLY: usize = 16 << 20;
const CHUNK: usize = 4 << 10;

/// The odds (one in this number) that the client discards a transaction. With the same odds, it adds an invalid
/// command to a transaction.
const GIVEN_UP_ONE_IN: u64 = 6;

/// The request that a simulated client sends in one call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ask {
    /// A single command, with its name and arguments.
    Command(CallKind, Vec<Bytes>),
    /// A transaction: MULTI, the given commands, and EXEC. The result of the call is the reply to EXEC.
    Transaction(CallKind, Vec<Vec<Bytes>>),
}

impl Ask {
    /// Returns the request as a flat list of arguments, for display in traces.
    pub(super) fn words(&self) -> Vec<Bytes> {
        match self {
            Self::Command(_, argv) => argv.clone(),
            Self::Transaction(_, commands) => {
                [Bytes::from_static(b"EXEC")].into_iter().chain(commands.concat()).collect()
            }
        }
    }
}

/// The role of a sent command within its call, which determines how its reply is interpreted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// A plain command, whose reply is the result of the call. `unfit` marks an invalid command, which gets its
    /// own error even if an earlier command was refused.
    Command { unfit: bool },
    /// A WATCH command, on which the following EXEC depends.
    Watch,
    /// MULTI or a queued command. Its reply is not part of the call's result.
    Queued,
    /// An EXEC command. `spoilt` means that the transaction contains an invalid command, so EXEC must abort.
    Exec { spoilt: bool },
    /// A DISCARD command, which ends the transaction without executing anything.
    Discard,
}

/// A command that was sent and is waiting for its reply.
#[derive(Debug)]
struct Sent {
    call: CallId,
    role: Role,
    kind: CallKind,
    at: Micros,
    batch: u64,
    /// Whether no other call was in flight when this command was sent.
    alone: bool,
}

/// A transaction for which MULTI was sent, but neither EXEC nor DISCARD yet.
#[derive(Debug)]
struct Begun {
    call: CallId,
    kind: CallKind,
    batch: u64,
    /// Whether the transaction contains an invalid command that cannot be queued.
    spoilt: bool,
}

/// A client that pipelines commands on a single connection, and checks the order of the replies.
#[derive(Debug)]
pub(super) struct Pipeline {
    endpoints: Vec<String>,
    rng: Rng,
    link: Option<LinkId>,
    is_open: bool,
    input: Input,
    replies: ReplyParser,
    last_link: LinkId,
    last_call: CallId,
    last_batch: u64,
    /// The encoded commands that have not been written yet, for example because the connection is still being
    /// opened.
    waiting: Vec<u8>,
    sent: VecDeque<Sent>,
    /// The open transaction, whose EXEC or DISCARD is sent once all earlier commands are answered.
    begun: Option<Begun>,
    /// The last call that was executed on this connection.
    done: Option<CallId>,
    /// The writes on this connection that were answered with `UNDETERMINED`, so that their outcome is unknown.
    doubtful: Vec<CallId>,
    /// Whether the last reply refused a write or a WATCH. Once the client has seen the refusal, the server must
    /// not refuse a new pipeline because of it.
    is_told: bool,
    /// `Some` if a command after MULTI could not be queued. The value is true if the cause was a MOVED
    /// redirect.
    unqueued: Option<bool>,
    /// The batch in which a write or a WATCH was refused. No later command of that batch may execute.
    refused_batch: Option<u64>,
    refusals: u32,
    /// The address for the next connection, taken from a MOVED reply.
    preferred: Option<String>,
}

/// The result of a finished call, with what the client knows about its order.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Ended {
    pub(super) call: CallId,
    pub(super) result: Result<Value, ClerkError>,
    /// The last call that was executed on the same connection before this call.
    pub(super) behind: Option<CallId>,
    /// Earlier writes on the same connection whose outcome is unknown. They must not take effect after this
    /// call.
    pub(super) settles: Vec<CallId>,
    /// A description of the rule that the server violated with this reply, if any.
    pub(super) broken: Option<&'static str>,
    /// The name of an event counter to increment, if any.
    pub(super) met: Option<&'static str>,
}

impl Ended {
    /// Creates the result of a call about whose order relative to other calls nothing is known.
    pub(super) const fn alone(call: CallId, result: Result<Value, ClerkError>) -> Self {
        Self { call, result, behind: None, settles: Vec::new(), broken: None, met: None }
    }
}

impl Pipeline {
    pub(super) fn new(endpoints: Vec<String>, seed: u64) -> Self {
        Self {
            endpoints,
            rng: Rng::new(seed),
            link: None,
            is_open: false,
            input: Input::new(CHUNK),
            replies: ReplyParser::new(MAX_REPLY),
            last_link: 0,
            last_call: 0,
            last_batch: 0,
            waiting: Vec::new(),
            sent: VecDeque::new(),
            begun: None,
            done: None,
            doubtful: Vec::new(),
            is_told: false,
            unqueued: None,
            refused_batch: None,
            refusals: 0,
            preferred: None,
        }
    }

    /// Sends `asks` as one pipelined batch in a single write, and returns the ids of the calls.
    pub(super) fn send(&mut self, now: Micros, asks: &[Ask], out: &mut Vec<Action>) -> Vec<CallId> {
        self.last_batch += 1;
        // If a transaction is still open when new commands are requested, discard it first.
        if let Some(begun) = self.begun.take() {
            self.end(&begun, true, now);
        }
        let calls = asks.iter().zip(1..).map(|(ask, place)| {
            self.last_call += 1;
            match ask {
                Ask::Command(kind, argv) => {
                    let is_watch = argv.first().is_some_and(|name| name == "WATCH");
                    let role =
                        if is_watch { Role::Watch } else { Role::Command { unfit: parse(argv).is_err() } };
                    self.say(self.last_call, argv, role, *kind, now);
                }
                Ask::Transaction(kind, commands) => {
                    let begun = self.begin(commands, *kind, now);
                    if place == asks.len() && self.rng.chance(1, 2) {
                        self.begun = Some(begun);
                    } else {
                        let gives_up = !begun.spoilt && self.rng.chance(1, GIVEN_UP_ONE_IN);
                        self.end(&begun, gives_up, now);
                    }
                }
            }
            self.last_call
        });
        let calls = calls.collect();
        match self.link {
            None => self.connect(out),
            Some(link) if self.is_open => self.flush(link, out),
            Some(_) => {}
        }
        self.wake(out);
        calls
    }

    fn say(&mut self, call: CallId, argv: &[Bytes], role: Role, kind: CallKind, at: Micros) {
        write::request(&mut self.waiting, argv);
        let (batch, alone) = (self.last_batch, self.sent.iter().all(|sent| sent.call == call));
        self.sent.push_back(Sent { call, role, kind, at, batch, alone });
    }

    /// Appends MULTI and `commands` to the output. Sometimes adds an invalid command, so that EXEC must abort.
    fn begin(&mut self, commands: &[Vec<Bytes>], kind: CallKind, at: Micros) -> Begun {
        let (call, spoilt) = (self.last_call, self.rng.chance(1, GIVEN_UP_ONE_IN));
        let (multi, wrong) = ([Bytes::from_static(b"MULTI")], [Bytes::from_static(b"GET")]);
        let commands = commands.iter().map(|argv| &argv[..]);
        for argv in [&multi[..]].into_iter().chain(commands).chain(spoilt.then_some(&wrong[..])) {
            self.say(call, argv, Role::Queued, kind, at);
        }
        Begun { call, kind, batch: self.last_batch, spoilt }
    }

    /// Appends DISCARD to the output if `gives_up` is set, and otherwise EXEC.
    fn end(&mut self, begun: &Begun, gives_up: bool, at: Micros) {
        let (word, role) =
            if gives_up { ("DISCARD", Role::Discard) } else { ("EXEC", Role::Exec { spoilt: begun.spoilt }) };
        self.say(begun.call, &[Bytes::from_static(word.as_bytes())], role, begun.kind, at);
    }

    /// Ends the open transaction once all its queued commands are answered. Sends DISCARD if a WATCH or write
    /// of the same batch was refused, and sometimes at random. Otherwise sends EXEC.
    fn end_begun(&mut self, now: Micros, out: &mut Vec<Action>) {
        let Some(link) = self.link.filter(|_| self.sent.is_empty()) else { return };
        let Some(begun) = self.begun.take() else { return };
        let gives_up = self.refused_batch == Some(begun.batch) || self.rng.chance(1, GIVEN_UP_ONE_IN);
        self.last_batch += 1;
        self.end(&begun, gives_up, now);
        self.flush(link, out);
    }

    /// Handles a connection event or a timer event, and returns the calls that it finished.
    pub(super) fn step(&mut self, now: Micros, event: Event, out: &mut Vec<Action>) -> Vec<Ended> {
        let mut ended = Vec::new();
        match event {
            Event::Connected { link } if self.link == Some(link) => {
                self.is_open = true;
                self.flush(link, out);
            }
            Event::Received { link, bytes } if self.link == Some(link) => {
                self.input.space(bytes.len(), 0)[..bytes.len()].copy_from_slice(&bytes);
                self.input.advance(bytes.len());
                while self.link.is_some() {
                    match self.replies.next_reply(&mut self.input) {
                        Ok(Some(reply)) => ended.extend(self.answered(reply)),
                        Ok(None) => break,
                        Err(_) => self.leave(out, &mut ended),
                    }
                }
                if self.refusals >= REFUSALS && self.sent.is_empty() {
                    self.leave(out, &mut ended);
                }
                self.end_begun(now, out);
            }
            Event::Disconnected { link } if self.link == Some(link) => self.lost(&mut ended),
            Event::Wake if self.sent.front().is_some_and(|sent| sent.at + PATIENCE <= now) => {
                self.leave(out, &mut ended);
            }
            _ => {}
        }
        self.wake(out);
        ended
    }

    fn answered(&mut self, reply: Value) -> Option<Ended> {
        let sent = self.sent.pop_front()?;
        let text = match &reply {
            Value::Error(text) => text.clone(),
            _ => Bytes::new(),
        };
        let code = text.split(|&b| b == b' ').next().unwrap_or_default();
        match sent.role {
            Role::Queued => {
                self.queued(code, &text);
                return None;
            }
            Role::Discard | Role::Exec { .. } if self.is_undone(sent.role) => {
                return Some(self.undone(&sent, code));
            }
            _ => {}
        }
        let is_covered = self.refused_batch == Some(sent.batch);
        // A command that follows a refused write in its batch is never executed. If the server answers it with
        // UNDETERMINED, because the refusal did not arrive in time, it still counts as refused.
        let is_refused = matches!(code, b"MOVED" | b"CLUSTERDOWN" | b"TRYAGAIN" | b"MISCONF")
            || is_covered && code == b"UNDETERMINED";
        let broken = if sent.alone && self.is_told && text.starts_with(b"TRYAGAIN an earlier command") {
            Some("pipeline: refused for an earlier command, of which the refusal was told")
        } else if !is_refused && is_covered && sent.role != (Role::Command { unfit: true }) {
            Some("pipeline: done behind a write that was refused")
        } else {
            None
        };
        let (behind, mut settles) = (self.done, Vec::new());
        let is_relied_on = sent.kind == CallKind::Write || sent.role == Role::Watch;
        self.is_told = is_refused && is_relied_on;
        let met = match (sent.role, &reply) {
            (Role::Exec { .. }, Value::Null) => Some(met::GIVEN_UP),
            (Role::Exec { .. }, Value::Array(_)) => Some(met::EXECUTED),
            _ => None,
        };
        let result = match code {
            _ if is_refused => Err(ClerkError::TimedOut),
            b"UNDETERMINED" => Err(ClerkError::Undetermined),
            b"" => Ok(reply),
            _ => Err(ClerkError::Command(text.clone())),
        };
        if is_refused {
            self.refused(code, &text);
        } else {
            self.refusals = 0;
            match (code == b"UNDETERMINED", sent.kind) {
                (true, CallKind::Write) => self.doubtful.push(sent.call),
                (true, CallKind::Read) => {}
                (false, kind) => {
                    self.done = Some(sent.call);
                    if kind == CallKind::Write {
                        settles = core::mem::take(&mut self.doubtful);
                    }
                }
            }
        }
        if is_relied_on && (is_refused || sent.role == Role::Watch && !text.is_empty()) {
            self.refused_batch = Some(sent.batch);
        }
        Some(Ended { call: sent.call, result, behind, settles, broken, met })
    }

    /// Counts a refusal toward leaving this node, and remembers the target of a MOVED redirect.
    fn refused(&mut self, code: &[u8], text: &Bytes) {
        // Leave the node after one such reply. A node without a leader may never find one again, and a node
        // that redirects would only redirect again.
        let is_final = matches!(code, b"CLUSTERDOWN" | b"MOVED");
        self.refusals += if is_final { REFUSALS } else { 1 };
        if code == b"MOVED" {
            let endpoint = text.rsplit(|&b| b == b' ').next();
            self.preferred = endpoint.and_then(|endpoint| String::from_utf8(endpoint.to_vec()).ok());
        }
    }

    /// Handles the reply to MULTI or to a queued command, and remembers if it is an error.
    fn queued(&mut self, code: &[u8], text: &Bytes) {
        if code.is_empty() {
            return;
        }
        let is_refused = code == b"MOVED";
        if is_refused {
            self.refused(code, text);
        }
        self.unqueued = Some(is_refused || self.unqueued == Some(true));
    }

    /// Returns whether the open transaction must have no effect, given that it ends with the command `end`.
    const fn is_undone(&self, end: Role) -> bool {
        self.unqueued.is_some() || matches!(end, Role::Discard | Role::Exec { spoilt: true })
    }

    /// Handles the final reply of a transaction that must have no effect. DISCARD must succeed, and EXEC must
    /// fail with EXECABORT.
    fn undone(&mut self, sent: &Sent, code: &[u8]) -> Ended {
        let was_refused = self.unqueued.take() == Some(true);
        if was_refused && sent.kind == CallKind::Write && sent.role != Role::Discard {
            self.refused_batch = Some(sent.batch);
        }
        let (right, what, broken): (&[u8], _, _) = match sent.role {
            Role::Discard => (b"", met::DISCARDED, "transactions: DISCARD finds none"),
            _ => (b"EXECABORT", met::ABORTED, "transactions: EXEC runs though a command was not queued"),
        };
        Ended {
            broken: (code != right).then_some(broken),
            met: Some(what),
            ..Ended::alone(sent.call, Err(ClerkError::TimedOut))
        }
    }

    fn connect(&mut self, out: &mut Vec<Action>) {
        self.last_link += 1;
        let link = self.last_link;
        let chosen = self.rng.below(self.endpoints.len() as u64) as usize;
        let endpoint = self.preferred.take().or_else(|| self.endpoints.get(chosen).cloned());
        let Some(endpoint) = endpoint else { return };
        (self.link, self.is_open) = (Some(link), false);
        out.push(Action::Connect { link, endpoint });
    }

    fn flush(&mut self, link: LinkId, out: &mut Vec<Action>) {
        if !self.waiting.is_empty() {
            let bytes = core::mem::take(&mut self.waiting).into();
            out.push(Action::Send { link, bytes });
        }
    }

    fn leave(&mut self, out: &mut Vec<Action>, ended: &mut Vec<Ended>) {
        if let Some(link) = self.link {
            out.push(Action::Close { link });
        }
        self.lost(ended);
    }

    /// Ends all open calls because the connection was lost, and resets the connection state. A command that was
    /// sent has an unknown outcome. A command that was never sent, or a transaction that could not have
    /// executed, ends as not done (`TimedOut`).
    fn lost(&mut self, ended: &mut Vec<Ended>) {
        let error = if self.is_open { ClerkError::Undetermined } else { ClerkError::TimedOut };
        ended.extend(self.begun.take().map(|begun| Ended::alone(begun.call, Err(ClerkError::TimedOut))));
        let sent = core::mem::take(&mut self.sent);
        for sent in sent.into_iter().filter(|sent| sent.role != Role::Queued) {
            let is_undone = matches!(sent.role, Role::Discard | Role::Exec { spoilt: true });
            let error = if is_undone { ClerkError::TimedOut } else { error.clone() };
            ended.push(Ended::alone(sent.call, Err(error)));
        }
        self.link = None;
        self.is_open = false;
        self.waiting.clear();
        self.input = Input::new(CHUNK);
        self.replies = ReplyParser::new(MAX_REPLY);
        self.done = None;
        self.doubtful.clear();
        self.is_told = false;
        self.unqueued = None;
        self.refused_batch = None;
        self.refusals = 0;
    }

    fn wake(&self, out: &mut Vec<Action>) {
        if let Some(first) = self.sent.front() {
            out.push(Action::WakeAt(first.at + PATIENCE));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<Bytes> {
        line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
    }

    fn get(key: &str) -> Ask {
        Ask::Command(CallKind::Read, words(&format!("GET {key}")))
    }

    fn del(key: &str) -> Ask {
        Ask::Command(CallKind::Write, words(&format!("DEL {key}")))
    }

    struct Scene(Pipeline, Vec<Action>);

    impl Scene {
        fn connected(batch: &[Ask]) -> Self {
            let mut scene = Self(Pipeline::new(vec!["n1:1".into()], 1), Vec::new());
            scene.0.send(0, batch, &mut scene.1);
            assert!(matches!(scene.1[..], [Action::Connect { link: 1, .. }, Action::WakeAt(PATIENCE)]));
            scene.0.step(1, Event::Connected { link: 1 }, &mut scene.1);
            scene
        }

        fn hears(&mut self, text: &'static str) -> Vec<Ended> {
            let bytes = Bytes::from_static(text.as_bytes());
            self.0.step(2, Event::Received { link: 1, bytes }, &mut self.1)
        }

        /// Feeds the replies in `text` to the client, and asserts that they succeed. Returns each finished call
        /// with the call that preceded it.
        fn done(&mut self, text: &'static str) -> Vec<(CallId, Option<CallId>)> {
            let ended = self.hears(text);
            assert!(ended.iter().all(|ended| ended.result.is_ok() && ended.broken.is_none()), "{ended:?}");
            ended.iter().map(|ended| (ended.call, ended.behind)).collect()
        }

        fn broken(&mut self, text: &'static str) -> Vec<Option<&'static str>> {
            self.hears(text).iter().map(|ended| ended.broken).collect()
        }
    }

    const REFUSED: &str = "-TRYAGAIN too many commands wait already\r\n";
    const BEHIND: &str = "-TRYAGAIN an earlier command of this pipeline was refused\r\n";

    #[test]
    fn simulated_client_sends_a_pipeline_in_one_socket_write() {
        let mut scene = Scene::connected(&[get("a"), del("a")]);
        let sent = scene.1.iter().filter(|action| matches!(action, Action::Send { .. })).count();
        assert_eq!(sent, 1);
        assert_eq!(scene.done("$1\r\nx\r\n:1\r\n"), [(1, None), (2, Some(1))]);
        scene.0.send(3, &[get("b")], &mut scene.1);
        assert_eq!(scene.done("$-1\r\n"), [(3, Some(2))]);
    }

    #[test]
    fn checker_detects_a_pipeline_that_continues_after_a_refused_write() {
        let mut scene = Scene::connected(&[del("a"), del("b"), del("c")]);
        assert_eq!(scene.broken(REFUSED), [None]);
        assert_eq!(scene.broken(BEHIND), [None]);
        assert!(scene.broken(":1\r\n")[0].is_some());
    }

    /// Regression test: the refusal of a write was still in transit when the leader was lost. Found by seed 7
    /// of the planted-bug scenario in which leaders are re-elected.
    #[test]
    fn checker_counts_an_unknown_outcome_after_a_refusal_as_not_executed() {
        let mut scene = Scene::connected(&[del("a"), del("b"), del("c")]);
        let ended = scene.hears("-TRYAGAIN x\r\n-UNDETERMINED x\r\n");
        assert!(
            ended.iter().all(|ended| ended.broken.is_none() && ended.result == Err(ClerkError::TimedOut))
        );
        assert!(scene.0.doubtful.is_empty());
    }

    #[test]
    fn checker_detects_a_refusal_that_carries_over_to_the_next_pipeline() {
        let mut scene = Scene::connected(&[del("a")]);
        assert_eq!(scene.broken(REFUSED), [None]);
        scene.0.send(3, &[del("b"), del("c")], &mut scene.1);
        assert!(scene.broken(BEHIND)[0].is_some(), "nothing is before it");
        assert_eq!(scene.broken(BEHIND), [None], "that one is");
    }

    #[test]
    fn checker_assumes_earlier_writes_cannot_run_after_a_confirmed_write() {
        let mut scene = Scene::connected(&[del("a"), get("a"), del("b")]);
        let ended = scene.hears("-UNDETERMINED x\r\n$-1\r\n:1\r\n");
        let settles: Vec<_> = ended.iter().map(|ended| &ended.settles[..]).collect();
        assert_eq!(settles, [&[][..], &[], &[1]]);
    }

    /// Returns a client that has sent a transaction and one more write, and the bytes that it sent. Tries seeds
    /// until the transaction ends with exactly the commands in `end`.
    fn transaction(end: &[&str]) -> (Scene, String) {
        let ask = [Ask::Transaction(CallKind::Write, vec![words("DEL a"), words("DEL b")]), del("c")];
        (0..64)
            .map(|seed| {
                let mut scene = Scene(Pipeline::new(vec!["n1:1".into()], seed), Vec::new());
                scene.0.send(0, &ask, &mut scene.1);
                scene.0.step(1, Event::Connected { link: 1 }, &mut scene.1);
                let sent = scene.1.iter().find_map(|action| match action {
                    Action::Send { bytes, .. } => Some(String::from_utf8_lossy(bytes).into_owned()),
                    _ => None,
                });
                (scene, sent.expect("it is connected"))
            })
            .find(|(_, sent)| {
                ["GET", "DISCARD", "EXEC"].iter().all(|word| end.contains(word) == sent.contains(word))
            })
            .expect("one of them ends so")
    }

    #[test]
    fn simulated_client_records_a_transaction_as_one_operation() {
        let (mut scene, _) = transaction(&["EXEC"]);
        assert!(scene.hears("+OK\r\n+QUEUED\r\n+QUEUED\r\n").is_empty());
        let ended = scene.hears("*2\r\n:1\r\n:0\r\n:1\r\n");
        assert_eq!(ended[0].result, Ok(Value::Array(vec![Value::Integer(1), Value::Integer(0)])));
        assert_eq!((ended[0].call, ended[1].call, ended[1].behind), (1, 2, Some(1)));
    }

    #[test]
    fn checker_counts_a_discarded_or_invalid_transaction_as_not_executed() {
        for end in [&["DISCARD"][..], &["GET", "EXEC"]] {
            let (mut scene, _) = transaction(end);
            let ended = scene.0.step(2, Event::Disconnected { link: 1 }, &mut scene.1);
            assert_eq!((ended.len(), &ended[0].result), (2, &Err(ClerkError::TimedOut)), "{end:?}");
            assert_eq!(ended[1].result, Err(ClerkError::Undetermined));
        }
        let (mut scene, _) = transaction(&["DISCARD"]);
        let ended = scene.hears("+OK\r\n+QUEUED\r\n+QUEUED\r\n+OK\r\n:1\r\n");
        assert_eq!((&ended[0].result, ended[0].broken), (&Err(ClerkError::TimedOut), None));
        assert_eq!(ended[1].result, Ok(Value::Integer(1)));
    }

    #[test]
    fn exec_after_a_queueing_error_must_reply_execabort() {
        let queued = "+OK\r\n+QUEUED\r\n+QUEUED\r\n-ERR wrong\r\n";
        let (mut scene, _) = transaction(&["GET", "EXEC"]);
        scene.hears(queued);
        let ended = scene.hears("-EXECABORT x\r\n:1\r\n");
        assert!(ended.iter().all(|ended| ended.broken.is_none()), "{ended:?}");
        let (mut scene, _) = transaction(&["GET", "EXEC"]);
        scene.hears(queued);
        assert!(scene.broken("*2\r\n:1\r\n:0\r\n")[0].is_some());
    }

    /// Runs many seeds in which the client holds back the end of its transaction. Returns what each client
    /// sends after it receives `answers`.
    fn end_of(batch: &[Ask], answers: &'static str) -> Vec<String> {
        let begun = |seed| {
            let mut scene = Scene(Pipeline::new(vec!["n1:1".into()], seed), Vec::new());
            scene.0.send(0, batch, &mut scene.1);
            scene.0.step(1, Event::Connected { link: 1 }, &mut scene.1);
            scene.0.begun.as_ref().is_some_and(|begun| !begun.spoilt).then_some(scene)
        };
        let ends = (0..64).filter_map(begun).map(|mut scene| {
            scene.1.clear();
            scene.hears(answers);
            assert!(scene.0.begun.is_none());
            let sent = scene.1.iter().filter_map(|action| match action {
                Action::Send { bytes, .. } => Some(String::from_utf8_lossy(bytes).into_owned()),
                _ => None,
            });
            sent.collect::<String>()
        });
        ends.collect()
    }

    #[test]
    fn simulated_client_discards_its_transaction_if_watch_is_refused() {
        let watch = Ask::Command(CallKind::Read, words("WATCH a"));
        let batch = [watch, Ask::Transaction(CallKind::Write, vec![words("DEL a")])];
        let ends = end_of(&batch, "+OK\r\n+OK\r\n+QUEUED\r\n");
        let executed = ends.iter().filter(|end| end.contains("EXEC")).count();
        assert!(executed > 5 && executed < ends.len(), "{executed} of {}", ends.len());
        let ends = end_of(&batch, "-TRYAGAIN x\r\n+OK\r\n+QUEUED\r\n");
        assert!(ends.len() > 5 && ends.iter().all(|end| end.contains("DISCARD")), "{ends:?}");
    }

    #[test]
    fn open_transaction_is_abandoned_on_disconnect_or_when_a_new_command_is_sent() {
        let mut begun = (0..64).map(|seed| {
            let mut scene = Scene(Pipeline::new(vec!["n1:1".into()], seed), Vec::new());
            let ask = Ask::Transaction(CallKind::Write, vec![words("DEL a")]);
            scene.0.send(0, &[ask], &mut scene.1);
            scene.0.step(1, Event::Connected { link: 1 }, &mut scene.1);
            scene
        });
        let mut begun = || begun.find(|scene| scene.0.begun.is_some()).expect("some wait");
        let mut scene = begun();
        let ended = scene.0.step(2, Event::Disconnected { link: 1 }, &mut scene.1);
        assert_eq!(ended, [Ended::alone(1, Err(ClerkError::TimedOut))]);
        let mut scene = begun();
        scene.0.send(2, &[get("a")], &mut scene.1);
        let Some(Action::Send { bytes, .. }) =
            scene.1.iter().rev().find(|a| matches!(a, Action::Send { .. }))
        else {
            panic!("it sends")
        };
        assert!(bytes.windows(7).any(|word| word == b"DISCARD") && bytes.ends_with(b"GET\r\n$1\r\na\r\n"));
    }

    #[test]
    fn checker_detects_a_pipeline_that_continues_after_a_redirect() {
        let (mut scene, _) = transaction(&["EXEC"]);
        scene.hears("+OK\r\n-MOVED 1 n2:1\r\n-MOVED 1 n2:1\r\n");
        assert_eq!(scene.broken("-EXECABORT x\r\n"), [None]);
        assert!(scene.broken(":1\r\n")[0].is_some());
    }

    #[test]
    fn checker_detects_a_pipeline_that_continues_after_a_refused_watch() {
        let watch = Ask::Command(CallKind::Read, words("WATCH a"));
        for refusal in [REFUSED, "-UNDETERMINED x\r\n"] {
            let mut scene = Scene::connected(&[watch.clone(), del("a"), del("b")]);
            assert_eq!(scene.broken(refusal), [None]);
            assert_eq!(scene.broken(BEHIND), [None]);
            assert!(scene.broken(":1\r\n")[0].is_some());
        }
        let mut scene = Scene::connected(&[watch, del("a")]);
        assert_eq!(scene.done("+OK\r\n:1\r\n"), [(1, None), (2, Some(1))]);
    }

    #[test]
    fn disconnect_leaves_the_outcome_unknown_only_for_sent_writes() {
        let mut scene = Scene::connected(&[del("a")]);
        let ended = scene.0.step(3, Event::Disconnected { link: 1 }, &mut scene.1);
        assert_eq!(ended[0].result, Err(ClerkError::Undetermined));
        scene.0.send(4, &[del("a")], &mut scene.1);
        let ended = scene.0.step(5, Event::Disconnected { link: 2 }, &mut scene.1);
        assert_eq!(ended[0].result, Err(ClerkError::TimedOut), "it never left");
    }
}
