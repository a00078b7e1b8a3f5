//! A fuzz target that sends arbitrary bytes to a client connection, split into random chunks.

use super::server::{Server, replies};
use crate::gateway::{Event, Settings};
use crate::input::Input;
use crate::internal::Hooks;
use crate::raft::NodeId;
use crate::redis::resp::{RequestLimits, RequestParser, Value};
use crate::replica::{Outcome, Refused};
use crate::rng::Rng;

/// The limit, in bytes, on stored data and on output, above which a run is abandoned. A few bytes of input can
/// request gigabytes.
const MOST_BYTES: usize = 256 << 10;

/// How the client and the node behave in a run. In every mode, the node answers after a random delay.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pace {
    /// All input arrives at once, and all pending output is written at once.
    Whole,
    /// Input arrives, and output is written, in chunks of random size.
    Ragged,
    /// Like `Ragged`, but some requests to the node also fail.
    Failing,
}

/// Sends `data` through a client connection three times, once with each `Pace`. The first two bytes select the
/// limits and the timing.
///
/// # Panics
/// Panics if the connection panics or gets stuck, if a reply is missing or incomplete, or if the replies depend
/// on the limits, the timing or how the input is split.
pub fn connection(data: &[u8]) {
    let [limits, seed, bytes @ ..] = data else { return };
    let choice = |shift: u8| usize::from(limits >> shift & 3);
    let tight = Settings {
        max_pipeline: [1024, 1, 2, 5][choice(0)],
        max_joined: [16 << 10, 0, 20, 100][choice(2)],
        output_soft_limit: [1 << 20, 1, 30, 500][choice(4)],
        redirect: choice(6) == 3,
        ..Settings::default()
    };
    let rng = &mut Rng::new((*seed).into());
    let Some(whole) = run(bytes, &Settings::default(), Pace::Whole, rng) else { return };
    let Some(ragged) = run(bytes, &tight, Pace::Ragged, rng) else { return };
    assert_eq!(whole, ragged, "the replies depend on limits, timing or chunks");
    run(bytes, &tight, Pace::Failing, rng);
}

/// Feeds `bytes` to a new connection, and returns all replies until it closes. Returns `None` if the run
/// exceeds `MOST_BYTES`.
fn run(bytes: &[u8], settings: &Settings, pace: Pace, rng: &mut Rng) -> Option<Vec<Value>> {
    let (mut server, mut rest, mut output) = (Server::new(settings), bytes, Vec::new());
    let chunk = |rng: &mut Rng, len: usize| match pace {
        Pace::Whole => len,
        Pace::Ragged | Pace::Failing => {
            let most = [1, 8, 64, 4096][rng.below(4) as usize];
            len.min(1 + rng.below(most) as usize)
        }
    };
    loop {
        let can_read = !rest.is_empty() && server.connection.wants_input();
        let can_write = !server.connection.output().is_empty();
        let can_wake = server.connection.wake_at() == Some(0);
        if !(can_read || can_write || can_wake) && server.pending.is_empty() {
            break;
        }
        match rng.below(4) {
            0 if can_read => server.feed(rest.split_off(..chunk(rng, rest.len()))?),
            1 if can_write => {
                let len = chunk(rng, server.connection.output().len());
                output.extend_from_slice(&server.connection.output()[..len]);
                server.connection.written(len);
            }
            2 if can_wake => server.step(Event::Wake),
            3 => server.answer((pace == Pace::Failing && rng.chance(1, 3)).then(|| failure(rng))),
            _ => {}
        }
        let stored = server.store.usage().bytes.unwrap_or(0) as usize;
        if stored.max(output.len() + server.connection.output().len()) > MOST_BYTES {
            return None;
        }
    }
    let answered = server.connection.commands_answered();
    if !server.is_closed {
        assert!(rest.is_empty(), "the connection is stuck: it waits for nothing, and reads no input");
        assert_eq!(answered, commands_in(bytes), "each whole command is answered");
        server.step(Event::InputEnded);
        assert!(server.is_closed && server.connection.output().is_empty(), "it ends with its input");
    }
    let mut replies = replies(output);
    // There is one reply per command, except that SUBSCRIBE replies once per channel and CLIENT REPLY
    // suppresses replies.
    let may_be_silent = bytes.windows(5).any(|word| word.eq_ignore_ascii_case(b"reply"));
    assert!(
        server.has_subscribed || may_be_silent || replies.len() as u64 == answered,
        "one reply for each command"
    );
    replies.iter_mut().for_each(mask);
    Some(replies)
}

fn failure(rng: &mut Rng) -> Outcome {
    match rng.below(4) {
        0 => Outcome::Refused(Refused::Busy),
        1 => Outcome::Refused(Refused::NotLeader(NodeId(2))),
        2 => Outcome::Refused(Refused::DiskFull),
        _ => Outcome::Undetermined,
    }
}

fn commands_in(bytes: &[u8]) -> u64 {
    let (mut parser, mut input) = (RequestParser::new(RequestLimits::default()), Input::new(64));
    input.space(bytes.len(), 0)[..bytes.len()].copy_from_slice(bytes);
    input.advance(bytes.len());
    (0..).take_while(|_| parser.parse(&mut input, &mut Vec::new()) == Ok(true)).count() as u64
}

/// Blanks the replies of INFO and CLIENT LIST, whose text depends on timing.
fn mask(reply: &mut Value) {
    match reply {
        Value::Bulk(text) | Value::Verbatim(_, text)
            if text.starts_with(b"# ") || text.starts_with(b"id=") =>
        {
            text.clear();
        }
        Value::Array(items) => items.iter_mut().for_each(mask),
        Value::Map(pairs) => pairs.iter_mut().for_each(|(_, value)| mask(value)),
        _ => {}
    }
}
