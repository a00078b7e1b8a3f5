//! `Shelf`, a state machine for the tests of the optional hooks that `Tape` does not have.

use core::any::Any;
use core::mem;

use bytes::Bytes;

use crate::internal::Demand;
use crate::internal::{Hooks, StateKind};
use crate::raft::{LogIndex, Version};
use crate::redis::pubsub::{Message, Scope, Topic};
use crate::replica::{
    Answer, Context, Demands, Evictor, Fingerprint, MemoryLimit, Outline, Program, RestoreError,
    StateMachine, Usage, View, Whole,
};

/// The estimated work of a command or query that begins with `heavy`.
pub(super) const HEAVY: u64 = 1_000_000_000;

/// A number of items. Commands and queries reply with that number, unless the table says otherwise.
///
/// | text | meaning |
/// | --- | --- |
/// | `push` | adds an item |
/// | `fill` | adds an item without announcing that in `feeds` |
/// | `pop…` | takes an item, and replies with `popped` or `empty` |
/// | `pop big` | also needs all the memory that is left |
/// | `shed…` | becomes garbage |
/// | `publish`, `flood` | publishes a message, or drops one for lack of memory |
/// | `alien`, `old` | are not understood, but `old` is tolerated |
/// | `wide` | as a query, has a reply of `width` bytes |
/// | `time` | as a query, replies with the current time of its context |
/// | `shared` | as a query, has a reply that is not copied |
/// | `panic` | panics |
#[derive(Debug, Clone, Default)]
pub(super) struct Shelf {
    pub(super) items: u8,
    pub(super) width: usize,
    pub(super) cannot_fork: bool,
    pub(super) usage: Usage,
    pub(super) cache: Cache,
    /// The cluster versions that were announced.
    pub(super) raises: Vec<u16>,
    /// The offsets to Unix time that were announced.
    pub(super) offsets: Vec<i64>,
    /// The flags of `notify-keyspace-events` while messages are kept, and the memory for those messages.
    pub(super) events: Option<Vec<u8>>,
    pub(super) message_bytes: usize,
    pub(super) keeps_changes: bool,
    pub(super) keeps_invalidated: bool,
    pub(super) limit: MemoryLimit,
    /// The time of the last call of `expire`.
    pub(super) time: u64,
    has_changed: bool,
    published: Vec<Message>,
    has_dropped: bool,
    shed: Vec<Vec<u8>>,
}

/// An evictor that records what it is told. Each byte of a command counts as a byte of growth.
#[derive(Debug, Clone, Default)]
pub(super) struct Cache {
    pub(super) demand: Option<Demand>,
    /// The bytes that the next nomination frees. Without them, nothing is nominated.
    pub(super) victims: Option<u64>,
    pub(super) reads: Vec<u32>,
    pub(super) noted: Vec<u32>,
    pub(super) work: u64,
}

impl Evictor for Cache {
    fn take_reads(&mut self, reads: &mut Vec<u32>) {
        reads.append(&mut self.reads);
    }

    fn note_reads(&mut self, _: LogIndex, reads: &[u32]) {
        self.noted.extend(reads);
    }

    fn take_work(&mut self) -> u64 {
        self.work
    }

    fn growth(&self, command: &[u8]) -> u64 {
        command.len() as u64
    }

    fn nominate(&mut self, demand: Demand) -> Option<(Vec<u8>, u64)> {
        self.demand = Some(demand);
        Some((b"pop".to_vec(), self.victims.take()?))
    }
}

impl TryFrom<Vec<u8>> for Shelf {
    type Error = RestoreError;

    fn try_from(bytes: Vec<u8>) -> Result<Self, RestoreError> {
        Ok(Self { items: *bytes.first().ok_or(RestoreError::Length)?, ..Self::default() })
    }
}

impl StateMachine for Shelf {
    type View = Vec<u8>;
    type Restorer = Whole<Self>;

    const LOG_TIME: bool = true;
    const KIND: StateKind<Self> = StateKind {
        writes_every_reply: true,
        program: Some(Program {
            check_state: |_| Ok(()),
            outline: Outline::default,
            call_names: Default::default,
            check: |_, _| Err("it is alien".into()),
            demands: |_, _| Ok(Demands::default()),
            name: |name| Some(name),
            each_form: |command, take| _ = take(command),
            can_read_reply: |_| true,
            reply_to_panic: crate::replica::write_panic,
            skeleton: |_, _| None,
        }),
        is_script: Self::is_script,
        awaits: Self::awaits,
        feeds: Self::feeds,
        fork: Self::fork_state,
        ..StateKind::PLAIN
    };

    fn empty(_: u128) -> Self {
        Self::default()
    }

    fn understands(&self, command: &[u8]) -> bool {
        !matches!(command, b"alien" | b"old")
    }

    fn apply(&mut self, context: Context, command: &[u8], out: &mut Vec<u8>) {
        self.has_changed |= self.keeps_changes;
        match command {
            b"push" | b"fill" => self.items += 1,
            b"publish" => {
                self.published
                    .push(Message { channel: Topic::new(Scope::Channel, b"c"), payload: Bytes::new() });
            }
            b"flood" => self.has_dropped = true,
            b"panic" => std::panic::resume_unwind(Box::new(())),
            _ if command.starts_with(b"shed") => self.shed.push(command.to_vec()),
            _ if command.starts_with(b"pop") => {
                out.extend(if self.items > 0 { "popped" } else { "empty" }.bytes());
                self.items = self.items.saturating_sub(1);
                return;
            }
            _ => {}
        }
        self.query(context, command, out);
    }

    fn expire(&mut self, context: Context, _: usize) {
        self.time = context.unix_ms;
    }

    fn prolongs(command: &[u8]) -> bool {
        command != b"push"
    }

    fn query(&self, context: Context, query: &[u8], out: &mut Vec<u8>) {
        match query {
            b"time" => out.extend(context.now_ms.to_string().bytes()),
            b"wide" => out.extend_from_slice(&vec![0; self.width]),
            _ => out.extend(self.items.to_string().bytes()),
        }
    }

    fn work(&self, command: &[u8]) -> u64 {
        if command.starts_with(b"heavy") { HEAVY } else { 0 }
    }

    fn view(&self) -> Vec<u8> {
        vec![self.items]
    }

    fn restorer() -> Whole<Self> {
        Whole::default()
    }

    fn take_garbage(&mut self) -> Option<Box<dyn Any + Send>> {
        if self.shed.is_empty() { None } else { Some(Box::new(mem::take(&mut self.shed))) }
    }

    fn correct_unix_time(&mut self, offset: i64) -> bool {
        self.offsets.push(offset);
        true
    }

    fn run_query(&self, context: Context, query: &[u8], _: bool, out: &mut Vec<u8>) -> Answer {
        self.query_or_share(context, query, out).into()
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

impl Shelf {
    fn query_or_share(&self, context: Context, query: &[u8], out: &mut Vec<u8>) -> Option<Bytes> {
        self.query(context, query, out);
        (query == b"shared").then(|| "shared".into())
    }

    fn is_script(command: &[u8]) -> bool {
        command.ends_with(b"script")
    }

    fn awaits(_: &[u8], visit: &mut dyn FnMut(&[u8], u64)) {
        visit(b"shelf", 0);
    }

    fn feeds(command: &[u8], visit: &mut dyn FnMut(&[u8])) {
        if command == b"push" {
            visit(b"shelf");
        }
    }

    fn fork_state(&self) -> Option<Self> {
        (!self.cannot_fork).then(|| self.clone())
    }
}

impl Hooks for Shelf {
    fn tolerates(&self, command: &[u8], _: Version) -> bool {
        command == b"old"
    }

    fn cluster_raised(&mut self, cluster: u16, _: u128) {
        self.raises.push(cluster);
    }

    fn view_to_compare(&self) -> Option<Box<dyn View>> {
        Some(Box::new(Fingerprint::of_content(self.items.into(), 0)))
    }

    fn usage(&self) -> Usage {
        self.usage
    }

    fn limit_memory(&mut self, limit: MemoryLimit) {
        self.limit = limit;
    }

    fn weigh_against_headroom(&self, command: &[u8], _: bool, headroom: u64) -> Result<u64, Bytes> {
        Ok(if command == b"pop big" { headroom } else { 0 })
    }

    fn evictor(&mut self) -> Option<&mut dyn Evictor> {
        Some(&mut self.cache)
    }

    fn keep_published(&mut self, events: Option<&[u8]>) {
        self.events = events.map(<[u8]>::to_vec);
    }

    fn take_published(&mut self) -> Vec<Message> {
        self.has_dropped = false;
        mem::take(&mut self.published)
    }

    fn limit_published(&mut self, bytes: usize) {
        self.message_bytes = bytes;
    }

    fn has_dropped_published(&self) -> bool {
        self.has_dropped
    }

    fn keep_invalidated(&mut self, keeps: bool) {
        self.keeps_invalidated = keeps;
    }

    fn take_invalidated(&mut self, visit: &mut dyn FnMut(Option<Bytes>, bool)) {
        if self.keeps_invalidated {
            visit(Some("written".into()), true);
            visit(Some("expired".into()), false);
        }
    }

    fn is_ready(&self, _: &[u8], _: bool) -> bool {
        self.items > 0
    }

    fn keep_changes(&mut self, keeps: bool) {
        self.keeps_changes = keeps;
    }

    fn take_changes(&mut self, visit: &mut dyn FnMut(Option<&[u8]>)) {
        if mem::take(&mut self.has_changed) {
            visit(Some(b"shelf"));
        }
    }
}
