//! Checks that a state machine follows the rules of the [`StateMachine`] trait, by running generated requests
//! on it without a cluster.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use crate::replica::{Context, Request, Restorer, StateMachine, View};
use crate::rng::Rng;
use crate::time::Millis;

/// The number of requests in the main part of the test.
const COMMANDS: usize = 10_000;

/// The number of requests between two snapshots.
const BETWEEN_SNAPSHOTS: usize = 1_500;

/// The number of requests that are replayed on a restored state, to compare it with the original.
const AFTERWARDS: usize = 1_000;

/// The number of random or corrupted commands that the machine must handle without a panic.
const NOISE: usize = 2_000;

/// The number of consecutive `expire` calls without progress (same next expiry time, same digest) after which
/// the check fails.
const PATIENCE: usize = 100;

/// The time limit for one call of `digest`. A slower digest is assumed to hash the whole state on every call.
const SLOW_DIGEST: Duration = Duration::from_micros(20);

/// Checks that a state machine is deterministic, restores correctly from its snapshots, handles arbitrary bytes
/// without a panic, and makes progress when an expiry time is due.
///
/// `draw` generates random client requests, both writes and reads.
///
/// This crate has no clock and cannot catch a panic. `quorate::sim::check_machine` runs the same check with `std`:
/// it also finds a slow digest, and prints the bytes at which the machine has panicked.
///
/// # Panics
///
/// Panics if the state machine breaks a rule. The message names the rule and suggests a fix.
pub fn check_machine<S: StateMachine>(draw: impl FnMut(&mut Rng) -> Request) {
    let survives = |work: &mut dyn FnMut()| {
        work();
        true
    };
    check_machine_with::<S>(draw, Aids { pause: || {}, time: |_| Duration::ZERO, survives });
}

/// The functions that a caller with `std` lends to the check.
#[derive(Debug, Clone, Copy)]
pub struct Aids {
    /// Lets the system clock advance.
    pub pause: fn(),
    /// Returns how long the work takes.
    pub time: fn(&dyn Fn()) -> Duration,
    /// Runs the work, and returns `false` if it panics.
    pub survives: fn(&mut dyn FnMut()) -> bool,
}

/// Like [`check_machine`], with the `aids` of a program that has `std`.
pub fn check_machine_with<S: StateMachine>(mut draw: impl FnMut(&mut Rng) -> Request, aids: Aids) {
    let mut rng = Rng::new(1);
    let requests: Vec<Request> = (0..COMMANDS + AFTERWARDS).map(|_| draw(&mut rng)).collect();
    // Check this first: the other checks compute the digest after every request, so a slow digest would make
    // them take very long.
    has_a_cheap_digest::<S>(&requests, aids);
    let seen = is_deterministic::<S>(&requests, aids);
    comes_back::<S>(&requests, &seen);
    takes_noise::<S>(&requests, aids);
}

/// A state machine together with the log index and log time of the last command that it applied.
struct Runner<S> {
    machine: S,
    at: Context,
}

/// The observable result of a request: its reply, and the digest of the state afterwards.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Seen {
    reply: Vec<u8>,
    digest: u128,
}

impl<S: StateMachine> Runner<S> {
    fn new() -> Self {
        Self { machine: S::empty(7), at: Context::at(1, 1_700_000_000_000) }
    }

    /// Runs request number `n` the way a node does. Each write first advances the log time by 0 to 90 seconds
    /// and expires what is due.
    fn run(&mut self, n: usize, request: &Request) -> Seen {
        let pause = [0, 1, 7, 40, 1_000, 90_000][n * 7 % 6];
        let mut reply = Vec::new();
        match request {
            Request::Write(command) | Request::Once { command, .. } => {
                self.at = Context::at(self.at.index + 1, self.at.unix_ms + pause);
                self.expire(n);
                assert!(
                    self.machine.understands(command),
                    "understands() returns false for {}, which clients send",
                    shown(command, (S::KIND.words)(command))
                );
                self.machine.apply(self.at, command, &mut reply);
            }
            Request::Read(query) | Request::ReadLocal(query) => {
                let before = self.machine.digest();
                self.machine.query(self.at, query, &mut reply);
                assert!(
                    before == self.machine.digest(),
                    "query() has changed the digest with {}. A query runs on one node only, so it must leave the \
                     state as it is, also behind a Cell or a lock",
                    shown(query, (S::KIND.words)(query))
                );
            }
            _ => {}
        }
        Seen { reply, digest: self.machine.digest() }
    }

    /// Calls `expire` in small batches until nothing is due at the current log time. Panics if the machine
    /// makes no progress.
    fn expire(&mut self, n: usize) {
        let before = self.machine.digest();
        self.machine.expire(self.at, 0);
        assert!(
            before == self.machine.digest(),
            "expire() has changed the digest, although it was called with most = 0: it may only remember the time"
        );
        let mut in_vain = 0;
        while let Some(due) = self.machine.next_deadline().filter(|due| *due <= self.at.unix_ms) {
            let before = (due, self.machine.digest());
            self.machine.expire(self.at, 8);
            let is_same =
                self.machine.next_deadline().map(|due| (due, self.machine.digest())) == Some(before);
            in_vain = if is_same { in_vain + 1 } else { 0 };
            assert!(
                in_vain < PATIENCE,
                "next_deadline() stays at {due} after expire() was called at {} (command {n}): do what is due \
                 there, or return a later time. Otherwise the leader appends entries for ever",
                self.at.unix_ms
            );
        }
    }
}

/// Runs all requests on two fresh machines, asserts that replies and digests match, and returns them. The runs
/// have a pause between them, so that a machine that reads the system clock is caught.
fn is_deterministic<S: StateMachine>(requests: &[Request], aids: Aids) -> Vec<Seen> {
    let run = || {
        let mut runner = Runner::<S>::new();
        let mut all = Vec::with_capacity(requests.len());
        all.extend(requests.iter().enumerate().map(|(n, request)| runner.run(n, request)));
        all
    };
    let first = run();
    (aids.pause)();
    let second = run();
    for (n, (one, other)) in first.iter().zip(&second).enumerate() {
        let what = if one.reply != other.reply { "replied differently" } else { "left another digest" };
        assert!(
            one == other,
            "two machines {what} at the same command, {}{}. Every node must come to the same state: use no clock \
             but Context, no random numbers, no global state, and no order of a HashMap",
            named::<S>(&requests[n]),
            replies(one, other)
        );
    }
    let has_digest = first.iter().any(|seen| seen.digest != first[0].digest);
    let has_writes = requests.iter().any(|request| matches!(request, Request::Write(_)));
    assert!(
        has_digest || !has_writes,
        "digest() never changes, so nodes whose states differ are not found: keep a hash that each command changes"
    );
    first
}

/// Checks snapshots: takes a snapshot at regular intervals, restores it, and asserts that the restored machine
/// continues exactly like the original. Also checks that later commands do not change a snapshot view.
fn comes_back<S: StateMachine>(requests: &[Request], seen: &[Seen]) {
    let mut rng = Rng::new(2);
    let mut runner = Runner::<S>::new();
    let mut taken: Option<(usize, Context, S::View, Vec<u8>)> = None;
    for (n, request) in requests.iter().enumerate() {
        if let Some((from, at, view, bytes)) = taken.take_if(|(from, ..)| n >= *from + 100) {
            let late = read(view, &mut rng);
            assert!(
                late == bytes,
                "a view shows what commands changed after it was taken (command {from}): it must be a picture of \
                 one moment, such as a clone"
            );
            restored::<S>(&bytes, from, at, requests, seen, &mut rng);
        }
        if n > 0 && n.is_multiple_of(BETWEEN_SNAPSHOTS) && n + AFTERWARDS <= requests.len() {
            let bytes = read(runner.machine.view(), &mut rng);
            taken = Some((n, runner.at, runner.machine.view(), bytes));
        }
        runner.run(n, request);
    }
    let empty = S::empty(7);
    restored::<S>(&read(empty.view(), &mut rng), 0, Runner::<S>::new().at, requests, seen, &mut rng);
}

/// Restores the snapshot `bytes`, which was taken before request number `from`, and asserts that the following
/// requests produce the results recorded in `seen`.
fn restored<S: StateMachine>(
    bytes: &[u8],
    from: usize,
    at: Context,
    requests: &[Request],
    seen: &[Seen],
    rng: &mut Rng,
) {
    let mut restorer = S::restorer();
    let mut rest = bytes;
    while !rest.is_empty() {
        let (chunk, after) = rest.split_at(rest.len().min(1 + rng.below(5_000) as usize));
        let pushed = restorer.push(chunk);
        assert!(pushed.is_ok(), "push() refuses what the view wrote (command {from}): {pushed:?}");
        rest = after;
    }
    let machine: S = restorer.finish().unwrap_or_else(|error| {
        panic!("finish() refuses what the view wrote (command {from}): {error}");
    });
    let expected =
        from.checked_sub(1).and_then(|last| seen.get(last)).map_or(S::empty(7).digest(), |seen| seen.digest);
    assert!(
        machine.digest() == expected,
        "a restored state has another digest than the state that was saved (command {from}): everything that the \
         digest covers must be in the view, and the digest itself or what it is computed from"
    );
    let mut runner = Runner { machine, at };
    runner.machine.expire(at, 0);
    for (n, request) in requests.iter().enumerate().skip(from).take(AFTERWARDS) {
        let now = runner.run(n, request);
        assert!(
            now == seen[n],
            "a restored state does something else than the one that was saved, at {}, {} commands after the \
             snapshot{}. The view leaves something out",
            named::<S>(request),
            n - from,
            replies(&seen[n], &now)
        );
    }
}

/// Reads all bytes of a snapshot view, in chunks of random size.
fn read(mut view: impl View, rng: &mut Rng) -> Vec<u8> {
    let (mut all, mut chunk) = (Vec::new(), Vec::new());
    while view.read(1 + rng.below(10_000) as usize, &mut chunk) {
        assert!(!chunk.is_empty(), "read() returned true and appended nothing: return false at the end");
        all.append(&mut chunk);
    }
    all
}

/// Checks that malformed commands and queries do not make the machine panic. No client of this version sends
/// such bytes, but they can still end up in the log.
fn takes_noise<S: StateMachine>(requests: &[Request], aids: Aids) {
    let mut rng = Rng::new(3);
    let mut runner = Runner::<S>::new();
    for n in 0..NOISE {
        let bytes = noise(&requests[n % requests.len()], &mut rng);
        let at = Context::at(runner.at.index + 1, runner.at.unix_ms);
        runner.at = at;
        let has_survived = (aids.survives)(&mut || {
            let mut out = Vec::new();
            runner.machine.query(at, &bytes, &mut out);
            if runner.machine.understands(&bytes) {
                runner.machine.apply(at, &bytes, &mut out);
            }
        });
        assert!(
            has_survived,
            "the machine panics at the bytes {}. A panic ends the node, and the same bytes in its log end it again at \
             every start: reply with an error instead",
            shown(&bytes, Vec::new())
        );
    }
}

/// Returns random bytes, or the bytes of `request` with some of them changed or cut off.
fn noise(request: &Request, rng: &mut Rng) -> Bytes {
    let mut bytes = match request {
        Request::Write(bytes) | Request::Read(bytes) if rng.chance(2, 3) => bytes.to_vec(),
        _ => (0..rng.below(30)).map(|_| rng.next_u64() as u8).collect(),
    };
    for _ in 0..rng.below(4) {
        if let Some(byte) = bytes.get_mut(rng.below(40) as usize) {
            *byte = rng.next_u64() as u8;
        }
    }
    bytes.truncate(rng.below(80) as usize + 1);
    bytes.into()
}

/// Checks that `digest` is fast on a populated state, because nodes call it after every step.
fn has_a_cheap_digest<S: StateMachine>(requests: &[Request], aids: Aids) {
    let mut machine = S::empty(7);
    let mut out = Vec::new();
    for (index, request) in (1..).zip(requests) {
        if let Request::Write(command) = request {
            machine.apply(Context::at(index, 0), command, &mut out);
            out.clear();
        }
    }
    // Use the fastest of 100 measurements, so that a stall of the test process does not fail the check.
    let once = || _ = core::hint::black_box(machine.digest());
    let shortest = (0..100).map(|_| (aids.time)(&once)).min().unwrap_or_default();
    assert!(
        shortest < SLOW_DIGEST,
        "digest() takes {shortest:?} after {COMMANDS} commands, and nodes ask for it after every step: update a hash \
         with each change instead of hashing the whole state"
    );
}

fn named<S: StateMachine>(request: &Request) -> String {
    match request {
        Request::Write(bytes) | Request::Read(bytes) | Request::ReadLocal(bytes) => {
            shown(bytes, (S::KIND.words)(bytes))
        }
        other => format!("{other:?}"),
    }
}

/// Formats a request for an error message: as its arguments (`words`) if there are any, otherwise as escaped
/// raw bytes.
fn shown(bytes: &[u8], words: Vec<Bytes>) -> String {
    if words.is_empty() {
        return format!("'{}'", bytes.escape_ascii());
    }
    let words: Vec<String> = words.iter().map(|word| word.escape_ascii().to_string()).collect();
    format!("'{}'", words.join(" "))
}

fn replies(one: &Seen, other: &Seen) -> String {
    if one.reply == other.reply {
        return String::new();
    }
    format!(": '{}' and '{}'", one.reply.escape_ascii(), other.reply.escape_ascii())
}

/// Asserts at compile time that [`Context::unix_ms`] has the type `Millis`.
const _: fn(Context) -> Millis = |at| at.unix_ms;
