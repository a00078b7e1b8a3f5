//! `Tape`, a small state machine for tests, which records every command in a list.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128;

use super::{
    Answer, Context, Hooks, Recipient, RestoreError, Restorer, StateKind, StateMachine, Usage, View,
};
use crate::time::Millis;

/// A state machine for tests that appends every command to a list of items. The reply to a command is its
/// position in the list, counted from 1. The reply to a query is the number of items.
///
/// Some commands and queries have a special meaning:
///
/// | text | meaning |
/// | --- | --- |
/// | `all` | replies with all items, each followed by a comma |
/// | `long` | streams its reply; as a query, the reply is that of `all` |
/// | `alarm N` | appends the item `rang N` when log time reaches `N` |
/// | `jam` | as the first item, keeps all alarms from ringing |
/// | `toil N` | counts as `N` nanoseconds of work |
/// | `take N` | needs `N` MiB of memory, and is replaced by `refused` if they do not fit |
/// | `script …` | is run by the script runner, if there is one |
/// | `never…` | never becomes ready when it is sent as a blocking command |
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tape {
    seed: u128,
    digest: u128,
    items: Vec<Vec<u8>>,
    /// The times of the alarms that are set and have not fired yet.
    alarms: BTreeSet<Millis>,
    /// The bytes that all `take` commands have needed.
    taken: u64,
}

impl Tape {
    /// Returns the items that have been appended, in order.
    pub fn items(&self) -> &[Vec<u8>] {
        &self.items
    }

    /// Returns the seed that was passed to [`empty`](StateMachine::empty).
    pub fn seed(&self) -> u128 {
        self.seed
    }

    fn append(&mut self, item: &[u8]) {
        let mut bytes = self.digest.to_le_bytes().to_vec();
        bytes.extend_from_slice(item);
        self.digest = xxh3_128(&bytes);
        let number = |word: &str| core::str::from_utf8(item).ok()?.strip_prefix(word)?.parse::<Millis>().ok();
        self.alarms.extend(number("alarm "));
        number("rang ").map(|at| self.alarms.remove(&at));
        self.taken = self.taken.saturating_add(bytes_taken(item));
        self.items.push(item.to_vec());
    }
}

/// Returns the bytes that the command `take N` needs, or 0 for any other command.
fn bytes_taken(command: &[u8]) -> u64 {
    let number = command.strip_prefix(b"take ").and_then(|it| core::str::from_utf8(it).ok());
    number.and_then(|mebibytes| mebibytes.trim().parse().ok()).unwrap_or(0_u64) << 20
}

impl StateMachine for Tape {
    type View = TapeView;
    type Restorer = TapeRestorer;
    const KIND: StateKind<Self> =
        StateKind { is_script: Self::is_script, fork: Self::fork_state, ..StateKind::PLAIN };

    fn empty(seed: u128) -> Self {
        Self { seed, digest: seed, items: Vec::new(), alarms: BTreeSet::new(), taken: 0 }
    }

    fn apply(&mut self, context: Context, command: &[u8], out: &mut Vec<u8>) {
        self.append(command);
        if command == b"all" {
            return self.query(context, command, out);
        }
        out.extend_from_slice(format!("{}", self.items.len()).as_bytes());
    }

    fn next_deadline(&self) -> Option<Millis> {
        self.alarms.first().copied()
    }

    fn expire(&mut self, context: Context, most: usize) {
        if self.items.first().is_some_and(|item| item == b"jam") {
            return;
        }
        for _ in 0..most {
            let Some(at) = self.next_deadline().filter(|at| *at <= context.unix_ms) else { return };
            self.append(format!("rang {at}").as_bytes());
        }
    }

    fn work(&self, command: &[u8]) -> u64 {
        let toil = core::str::from_utf8(command).ok().and_then(|word| word.strip_prefix("toil "));
        toil.and_then(|work| work.parse().ok()).unwrap_or_default()
    }

    fn query(&self, _context: Context, query: &[u8], out: &mut Vec<u8>) {
        if query != b"all" && query != b"long" {
            out.extend_from_slice(format!("{}", self.items.len()).as_bytes());
            return;
        }
        for item in &self.items {
            out.extend_from_slice(item);
            out.push(b',');
        }
    }

    fn view(&self) -> TapeView {
        TapeView { tape: self.clone(), next: None }
    }

    fn restorer() -> TapeRestorer {
        TapeRestorer(Vec::new())
    }

    fn digest(&self) -> u128 {
        self.digest
    }

    #[inline]
    fn run_command(
        &mut self,
        context: Context,
        command: &[u8],
        recipient: Recipient,
        out: &mut Vec<u8>,
    ) -> Option<Answer> {
        self.understands(command).then(|| match recipient {
            Recipient::Session => {
                self.apply(context, command, out);
                Answer::Appended
            }
            Recipient::Connection => self.apply_in_pieces(context, command, true, out),
            Recipient::Nobody => self.apply_in_pieces(context, command, false, out),
        })
    }

    #[inline]
    fn run_query(&self, context: Context, query: &[u8], may_stream: bool, out: &mut Vec<u8>) -> Answer {
        if may_stream {
            self.query_in_pieces(context, query, out)
        } else {
            self.query(context, query, out);
            Answer::Appended
        }
    }

    #[inline]
    fn hooks(&self) -> &dyn Hooks {
        self
    }

    #[inline]
    fn hooks_mut(&mut self) -> &mut dyn Hooks {
        self
    }
}

impl Tape {
    fn apply_in_pieces(
        &mut self,
        context: Context,
        command: &[u8],
        is_awaited: bool,
        out: &mut Vec<u8>,
    ) -> Answer {
        let start = out.len();
        self.apply(context, command, out);
        if command == b"long" && is_awaited {
            Answer::Pieces(Box::new(out.split_off(start)))
        } else {
            Answer::Appended
        }
    }

    fn query_in_pieces(&self, context: Context, query: &[u8], out: &mut Vec<u8>) -> Answer {
        let start = out.len();
        self.query(context, query, out);
        if query == b"long" { Answer::Pieces(Box::new(out.split_off(start))) } else { Answer::Appended }
    }

    fn is_script(command: &[u8]) -> bool {
        command.starts_with(b"script ")
    }

    fn fork_state(&self) -> Option<Self> {
        Some(self.clone())
    }
}

impl Hooks for Tape {
    fn usage(&self) -> Usage {
        Usage { bytes: Some(self.taken).filter(|bytes| *bytes > 0), ..Usage::default() }
    }

    fn weigh_against_headroom(
        &self,
        command: &[u8],
        _is_reply_kept: bool,
        headroom: u64,
    ) -> Result<u64, Bytes> {
        let bytes = bytes_taken(command);
        if bytes <= headroom { Ok(bytes) } else { Err("refused".into()) }
    }

    fn refusal_of_query(&self, query: &[u8], headroom: u64) -> Option<Bytes> {
        (self.work(query) > headroom).then(|| "refused".into())
    }

    fn is_ready(&self, command: &[u8], _is_new: bool) -> bool {
        !command.starts_with(b"never")
    }
}

/// The snapshot view of a [`Tape`]. It yields the seed, and then each item prefixed with its length.
#[derive(Debug)]
pub struct TapeView {
    tape: Tape,
    next: Option<usize>,
}

impl View for TapeView {
    fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        let start = out.len();
        let mut next = self.next.unwrap_or_else(|| {
            out.extend_from_slice(&self.tape.seed.to_le_bytes());
            0
        });
        while out.len() - start < target.max(1) {
            let Some(item) = self.tape.items.get(next) else { break };
            out.extend_from_slice(&(item.len() as u32).to_le_bytes());
            out.extend_from_slice(item);
            next += 1;
        }
        self.next = Some(next);
        out.len() > start
    }
}

/// Rebuilds a [`Tape`] from the bytes of a snapshot.
#[derive(Debug)]
pub struct TapeRestorer(Vec<u8>);

impl Restorer for TapeRestorer {
    type State = Tape;

    fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        self.0.extend_from_slice(chunk);
        Ok(())
    }

    fn finish(self) -> Result<Tape, RestoreError> {
        let (seed, mut rest) = self.0.split_first_chunk().ok_or(RestoreError::Length)?;
        let mut tape = Tape::empty(u128::from_le_bytes(*seed));
        while !rest.is_empty() {
            let (len, after) = rest.split_first_chunk().ok_or(RestoreError::Length)?;
            let len = u32::from_le_bytes(*len) as usize;
            let (item, after) = after.split_at_checked(len).ok_or(RestoreError::Length)?;
            tape.append(item);
            rest = after;
        }
        Ok(tape)
    }
}
