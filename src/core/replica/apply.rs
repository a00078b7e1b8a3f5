//! The replicated state: the user's state machine and the sessions, as a function of the log.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128;

use super::envelope::{Envelope, origin_of, owner_of};
use super::parts::Parts;
use super::session::{Admission, Sessions};
use super::snapshot::{Clocks, ReplicaView, Restored};
use super::unix_time::UnixTime;
use super::{Answer, Catalog, Context, Outcome, Owner, SessionId, StateMachine, View};
use crate::raft::{
    CLUSTER_VERSION, ConfigError, Configuration, Entry, EntryKind, Fault, LogId, LogIndex, SnapshotMeta,
    Stamp, Version, offset_of,
};
use crate::time::Millis;

/// The result of an entry for the client that waits for it.
#[derive(Debug)]
pub(super) enum Effect {
    /// The reply was appended to the given buffer.
    Written,
    /// A stored reply, or a result without bytes.
    Outcome(Outcome),
    /// The reply is long.
    Pieces(Box<dyn View>),
    /// No client can wait for this entry.
    Nothing,
}

impl From<Answer> for Effect {
    #[inline]
    fn from(answer: Answer) -> Self {
        match answer {
            Answer::Appended => Self::Written,
            Answer::Shared(reply) => Self::Outcome(Outcome::Reply(reply)),
            Answer::Pieces(view) => Self::Pieces(view),
        }
    }
}

#[cfg(test)]
impl PartialEq for Effect {
    fn eq(&self, other: &Self) -> bool {
        alloc::format!("{self:?}") == alloc::format!("{other:?}")
    }
}

/// A command's place in a session.
#[derive(Debug, Clone, Copy)]
pub(super) struct Numbered {
    pub(super) session: SessionId,
    pub(super) owner: Option<u128>,
    pub(super) seq: u64,
    pub(super) ack: u64,
}

/// The state after the last applied entry.
#[derive(Debug)]
pub(super) struct Machine<S> {
    pub(super) state: S,
    pub(super) sessions: Sessions,
    pub(super) catalog: Catalog,
    pub(super) parts: Parts,
    pub(super) applied: LogId,
    pub(super) stamp: Stamp,
    /// The cluster version, which decides what later entries may contain.
    pub(super) version: Version,
    pub(super) unix: UnixTime,
    /// The log time by which queries are judged, if that is later than the last entry's.
    pub(super) read_time: Millis,
    /// The time that was last passed to the state machine.
    state_time: Millis,
    /// Whether this node has subscribers, so that published messages are collected.
    pub(super) has_subscribers: bool,
}

impl<S: StateMachine> Machine<S> {
    /// The machine before the first entry. Its state is replaced when the founding entry is applied.
    pub(super) fn empty() -> Self {
        Self {
            state: S::empty(0),
            sessions: Sessions::default(),
            catalog: Catalog::default(),
            parts: Parts::default(),
            applied: LogId::ZERO,
            stamp: Stamp::default(),
            version: Version::FIRST,
            unix: UnixTime::default(),
            read_time: 0,
            state_time: 0,
            has_subscribers: false,
        }
    }

    /// The machine with which a disk's log begins: `restored` is the state of `snapshot`, if there is one.
    pub(super) fn recovered(
        snapshot: Option<&SnapshotMeta>,
        restored: Option<Restored<S>>,
    ) -> Result<Self, ConfigError> {
        match (snapshot, restored) {
            (None, None) => Ok(Self::empty()),
            (Some(snapshot), Some(restored)) if restored.applied == snapshot.id.last => {
                Ok(Self::restored(restored))
            }
            _ => Err(ConfigError("the restored state must be that of the recovered snapshot")),
        }
    }

    /// The machine that a snapshot holds.
    pub(super) fn restored(restored: Restored<S>) -> Self {
        let Restored { state, sessions, catalog, parts, applied, stamp, version, unix } = restored;
        let mut machine = Self {
            state,
            sessions,
            catalog,
            parts,
            applied,
            stamp,
            version,
            unix,
            read_time: 0,
            state_time: stamp.unix_ms,
            has_subscribers: false,
        };
        machine.limit_sessions();
        machine.state.limit_memory(machine.catalog.memory_limit());
        // This only passes the time to the state. What is due expires at the next entry, as on the
        // other nodes.
        machine.state.expire(machine.context(), 0);
        if S::LOG_TIME && version.has_steady_time() {
            machine.state.correct_unix_time(unix.offset);
        }
        machine
    }

    fn limit_sessions(&mut self) {
        self.sessions.has_budget = self.version.has_session_budget();
        if self.version.has_scaled_sessions() {
            self.sessions.maxmemory = self.catalog.memory_limit().bytes;
        }
    }

    /// What [`restored`](Self::restored) takes.
    pub(super) fn into_restored(self) -> Restored<S> {
        let Self { state, sessions, catalog, parts, applied, stamp, version, unix, .. } = self;
        Restored { state, sessions, catalog, parts, applied, stamp, version, unix }
    }

    /// About how many nanoseconds it would take to apply `entry`.
    pub(super) fn work(&self, entry: &Entry) -> u64 {
        let envelope = match entry.kind {
            EntryKind::Command => Envelope::decode(&entry.data),
            EntryKind::Clock => Some(Envelope::Tick),
            EntryKind::NoOp | EntryKind::Configuration | EntryKind::Version => None,
        };
        match envelope {
            Some(Envelope::Write(command) | Envelope::Once { command, .. }) => self.state.work(command),
            Some(Envelope::Tick) => EXPIRED_BY_TICK as u64 * WORK_OF_EXPIRY,
            Some(Envelope::Amend(_)) => self.catalog.bytes().len() as u64 * WORK_OF_CATALOG_BYTE,
            // What the parts contain is unknown until they are joined.
            Some(Envelope::Join { len }) => WORK_OF_JOIN.saturating_add(len),
            _ => 0,
        }
    }

    /// The command of the next entry, or its first part.
    pub(super) fn command_of(&self, entry: &Entry) -> Bytes {
        match Envelope::decode(&entry.data) {
            Some(Envelope::Write(command) | Envelope::Once { command, .. }) => entry.data.slice_ref(command),
            _ => self.parts.list.get(1).cloned().unwrap_or_default(),
        }
    }

    /// Lets the state machine prefetch for the commands of the next entries.
    pub(super) fn prefetch<'a>(&self, entries: impl Iterator<Item = &'a Entry>) {
        let commands = entries.filter(|entry| entry.kind == EntryKind::Command);
        self.state.prefetch(commands.filter_map(|entry| match Envelope::decode(&entry.data) {
            Some(Envelope::Write(command) | Envelope::Once { command, .. }) => Some(command),
            _ => None,
        }));
    }

    /// Applies the next entry, for which no client waits. `out` is scratch space.
    pub(super) fn apply(&mut self, entry: &Entry, out: &mut Vec<u8>) -> Result<Effect, Fault> {
        self.apply_for(entry, false, out)
    }

    /// Applies the next entry and appends the reply to `out`. That may be incomplete unless it `is_awaited`.
    pub(super) fn apply_for(
        &mut self,
        entry: &Entry,
        is_awaited: bool,
        out: &mut Vec<u8>,
    ) -> Result<Effect, Fault> {
        if self.applied.index.checked_add(1) != Some(entry.id.index) {
            return Err(Fault::Invariant("the entries to apply have a gap"));
        }
        let envelope = match entry.kind {
            EntryKind::Command => Envelope::decode(&entry.data),
            EntryKind::Clock => Some(Envelope::Tick),
            EntryKind::NoOp | EntryKind::Configuration | EntryKind::Version => None,
        };
        if (self.parts.len > 0 || matches!(envelope, Some(Envelope::Part { .. } | Envelope::Join { .. })))
            && self.version.has_parts()
        {
            return self.apply_beside_parts(entry, is_awaited, out);
        }
        let most = if envelope == Some(Envelope::Tick) { EXPIRED_BY_TICK } else { EXPIRED_BY_ENTRY };
        self.advance(entry.id, entry.stamp, most);
        match entry.kind {
            EntryKind::NoOp => Ok(Effect::Nothing),
            EntryKind::Configuration => {
                if entry.id.index == FOUNDING_INDEX {
                    self.state = S::empty(seed(&entry.data)?);
                    self.listen(self.has_subscribers);
                }
                Ok(Effect::Outcome(Outcome::Reconfigured(entry.id.index)))
            }
            EntryKind::Version => self.raise(&entry.data),
            EntryKind::Clock => self.correct(&entry.data),
            EntryKind::Command => match envelope {
                Some(Envelope::Write(command) | Envelope::Once { command, .. })
                    if !self.state.understands(command) =>
                {
                    Err(Fault::Outdated { version: None })
                }
                Some(envelope) if self.admits(envelope, &entry.data) => {
                    Ok(self.run(envelope, &entry.data, is_awaited, out))
                }
                // Release 0.1.0 skips entries that it does not know, so its logs may contain them.
                // From version 2 on, an unknown entry can only come from a newer build, and this
                // one must not guess its effect.
                Some(_) | None if self.version.halts_at_unknown_entries() => {
                    Err(Fault::Outdated { version: None })
                }
                Some(_) | None => Ok(Effect::Nothing),
            },
        }
    }

    /// Applies an entry that begins, continues, joins or ends the parts of a request.
    #[cold]
    fn apply_beside_parts(
        &mut self,
        entry: &Entry,
        is_awaited: bool,
        out: &mut Vec<u8>,
    ) -> Result<Effect, Fault> {
        let mut parts = mem::take(&mut self.parts);
        match Envelope::decode(&entry.data).filter(|_| entry.kind == EntryKind::Command) {
            Some(Envelope::Part { offset, bytes }) => {
                parts.add(offset, entry.data.slice_ref(bytes));
                // Nothing expires: the effects of a script must find the state that it has seen.
                (self.parts, self.applied, self.stamp, self.state_time) =
                    (parts, entry.id, entry.stamp, entry.stamp.unix_ms);
                self.state.expire(self.context(), 0);
                Ok(Effect::Nothing)
            }
            Some(Envelope::Join { len }) if len == parts.len as u64 => {
                self.apply_for(&Entry { data: parts.list.concat().into(), ..*entry }, is_awaited, out)
            }
            Some(Envelope::Join { .. }) => Err(Fault::Invariant("parts of a long request are missing")),
            _ => self.apply_for(entry, is_awaited, out),
        }
    }

    /// Whether the cluster's version has this kind of entry.
    #[inline]
    fn admits(&self, envelope: Envelope<'_>, data: &[u8]) -> bool {
        match envelope {
            _ if !self.version.has_origins() && origin_of(data).is_some() => false,
            Envelope::Amend(_) => self.has_catalog(),
            Envelope::Part { .. } | Envelope::Join { .. } => false,
            Envelope::Once { .. } | Envelope::CloseSession { .. } => {
                self.has_identities() || owner_of(data).is_none()
            }
            Envelope::Write(_) | Envelope::OpenSession { .. } | Envelope::Tick => true,
        }
    }

    /// Moves on to the entry `id`, and does what is due by then.
    #[inline]
    fn advance(&mut self, id: LogId, stamp: Stamp, most: usize) {
        (self.applied, self.stamp, self.state_time) = (id, stamp, stamp.unix_ms);
        self.sessions.expire(stamp.cluster_ms);
        self.state.expire(self.context(), most);
    }

    pub(super) fn fork(&self) -> Option<Self> {
        Some(Self { has_subscribers: false, ..self.with_state(self.state.fork_state()?) })
    }

    /// A copy of all but the user's state.
    #[inline]
    pub(super) fn with_state(&self, state: S) -> Self {
        Self {
            state,
            sessions: self.sessions.clone(),
            catalog: self.catalog.clone(),
            parts: self.parts.clone(),
            ..*self
        }
    }

    /// Does what [`apply`](Self::apply) will do with the entry `id`, with `run` in place of its command.
    pub(super) fn rehearse(
        &mut self,
        id: LogId,
        stamp: Stamp,
        once: Option<Numbered>,
        out: &mut Vec<u8>,
        run: impl FnOnce(&mut S, Context, &mut Vec<u8>),
    ) {
        self.advance(id, stamp, EXPIRED_BY_ENTRY);
        let context = self.context();
        match once.filter(|_| !planted!("fork-repeats-a-script")) {
            Some(numbers) => _ = self.once(numbers, out, run),
            None => run(&mut self.state, context, out),
        }
    }

    /// Runs a command if its session lets it.
    #[inline]
    fn once(
        &mut self,
        Numbered { session, owner, seq, ack }: Numbered,
        out: &mut Vec<u8>,
        run: impl FnOnce(&mut S, Context, &mut Vec<u8>),
    ) -> Effect {
        let (session, context, start) = (self.session(session, owner), self.context(), out.len());
        match self.sessions.admit(session, seq, ack, self.stamp.cluster_ms) {
            Admission::Run => {
                run(&mut self.state, context, out);
                self.sessions.keep(session, seq, ack, out.get(start..).unwrap_or_default());
                Effect::Written
            }
            Admission::Ran(reply) => Effect::Outcome(Outcome::Reply(reply)),
            Admission::Refused(error) => Effect::Outcome(Outcome::Session(error)),
        }
    }

    pub(super) fn listen(&mut self, has_subscribers: bool) {
        self.has_subscribers = has_subscribers;
        self.state.keep_published(has_subscribers.then(|| self.catalog.get(Catalog::KEYSPACE_EVENTS)));
    }

    pub(super) fn has_catalog(&self) -> bool {
        self.version.has_catalog()
    }

    fn has_identities(&self) -> bool {
        self.version.has_identities()
    }

    pub(super) fn digest(&self) -> u128 {
        self.state.digest().wrapping_add(self.catalog.digest())
    }

    /// The session that an entry names. Owners came with the catalog.
    fn session(&self, named: SessionId, owner: Option<u128>) -> SessionId {
        if self.has_catalog() { self.sessions.claimed(named, owner) } else { named }
    }

    #[cold]
    fn amend(&mut self, amendment: &[u8], out: &mut Vec<u8>) -> Effect {
        let before = self.catalog.clone();
        self.catalog.amend(self.applied, self.version, amendment, out);
        if self.version.has_session_budget() {
            for user in before.users().difference(&self.catalog.users()) {
                self.sessions.end_all_of(Owner::identified(user, before.identity(user)));
            }
        }
        self.state.limit_memory(self.catalog.memory_limit());
        self.limit_sessions();
        self.listen(self.has_subscribers);
        Effect::Written
    }

    #[cold]
    fn raise(&mut self, data: &[u8]) -> Result<Effect, Fault> {
        let (version, secret) = Version::with_secret(data).unzip();
        let can_do = Version::new(CLUSTER_VERSION, S::LEVEL);
        let version = version.filter(|version| can_do.covers(version)).ok_or(Fault::Outdated { version })?;
        if version.machine > self.version.machine {
            self.state.raised(version.machine);
        }
        if version.cluster > self.version.cluster {
            self.state.cluster_raised(version.cluster, secret.unwrap_or(0));
        }
        let was_steady = self.version.has_steady_time();
        self.version = version;
        self.limit_sessions();
        if S::LOG_TIME && !was_steady && version.has_steady_time() {
            self.state.correct_unix_time(0);
        }
        Ok(Effect::Outcome(Outcome::Raised(version)))
    }

    #[cold]
    fn correct(&mut self, data: &[u8]) -> Result<Effect, Fault> {
        let offset = offset_of(data).ok_or(Fault::Outdated { version: None })?;
        if !S::LOG_TIME || self.state.correct_unix_time(offset) {
            self.unix.correct(self.stamp.unix_ms, offset);
        }
        Ok(Effect::Nothing)
    }

    /// By how much Unix time is ahead of log time, once the log was raised to version 3.
    pub(super) fn offset(&self) -> Option<i64> {
        (self.version.has_steady_time()).then_some(self.unix.offset)
    }

    /// Queries are judged by this log time from now on.
    pub(super) fn see_time(&mut self, time: Millis) {
        self.read_time = self.read_time.max(time);
    }

    /// Answers a query from the state as it is. `wall` is this node's clock.
    #[inline]
    pub(super) fn query(&mut self, query: &[u8], wall: Millis, in_chunks: bool, out: &mut Vec<u8>) -> Answer {
        let context = self.context_of_query(wall);
        match in_chunks {
            true => self.state.query_in_pieces(context, query, out),
            false => self.state.query_or_share(context, query, out).into(),
        }
    }

    /// The context of a query. Also passes the query's time to the state machine.
    #[inline]
    pub(super) fn context_of_query(&mut self, wall: Millis) -> Context {
        let mut context = self.context();
        if S::LOG_TIME && self.version.has_steady_time() {
            let time = self.read_time.max(self.stamp.unix_ms);
            context = Context::at(self.applied.index, time);
            if time != self.state_time {
                self.state_time = time;
                self.state.expire(context, 0);
            }
        } else {
            context.now_ms = wall.max(context.unix_ms);
        }
        context
    }

    /// A view of the whole replicated state.
    pub(super) fn view(&self) -> ReplicaView<S> {
        let mut sessions = self.sessions.view();
        if planted!("snapshot-without-sessions") {
            sessions.clear();
        }
        let clocks = Clocks { stamp: self.stamp, unix: self.unix };
        let parts = if planted!("snapshot-without-parts") { Parts::default() } else { self.parts.clone() };
        ReplicaView::new(self.applied, clocks, self.version, &self.catalog, sessions, self.state.view())
            .with_parts(parts)
    }

    /// The context of the last applied entry.
    pub(super) fn context(&self) -> Context {
        Context::at(self.applied.index, self.machine_time(self.stamp.unix_ms))
    }

    /// The time that the state machine sees at a log time.
    #[inline]
    pub(super) fn machine_time(&self, log_ms: Millis) -> Millis {
        if S::LOG_TIME { log_ms } else { self.unix.at(log_ms) }
    }

    #[inline]
    fn run(&mut self, envelope: Envelope<'_>, data: &[u8], is_awaited: bool, out: &mut Vec<u8>) -> Effect {
        let now = self.stamp.cluster_ms;
        match envelope {
            Envelope::Write(command) => {
                self.state.apply_in_pieces(self.context(), command, is_awaited, out).into()
            }
            Envelope::Once { session, seq, ack, command } => {
                let numbered = Numbered { session, owner: owner_of(data), seq, ack };
                self.once(numbered, out, |state, context, out| state.apply(context, command, out))
            }
            Envelope::OpenSession { max_sessions, limits, nonce } => {
                if self.has_identities() {
                    self.sessions.upgrade(nonce);
                }
                let opened = self.sessions.open(self.applied.index, max_sessions, limits, nonce, now);
                Effect::Outcome(opened.map_or_else(Outcome::Session, Outcome::SessionOpened))
            }
            Envelope::CloseSession { session } => {
                match self.version.has_session_budget() {
                    true => self.sessions.end(session, owner_of(data)),
                    false => self.sessions.close(self.session(session, owner_of(data))),
                }
                Effect::Outcome(Outcome::SessionClosed)
            }
            Envelope::Tick | Envelope::Part { .. } | Envelope::Join { .. } => Effect::Nothing,
            Envelope::Amend(amendment) => self.amend(amendment, out),
        }
    }
}

/// Whether a command entry may extend or remove a deadline.
pub(super) fn prolongs<S: StateMachine>(data: &[u8]) -> bool {
    match Envelope::decode(data) {
        Some(Envelope::Write(command) | Envelope::Once { command, .. }) => {
            S::LOG_TIME && S::prolongs(command)
        }
        Some(Envelope::Join { .. }) => S::LOG_TIME,
        Some(
            Envelope::OpenSession { .. }
            | Envelope::Part { .. }
            | Envelope::CloseSession { .. }
            | Envelope::Tick
            | Envelope::Amend(_),
        )
        | None => false,
    }
}

/// Expiry runs in pieces. A client's command is preceded by few, because it should not wait for
/// them. A tick does more. All nodes must do the same at each entry, so these numbers are not
/// settings.
#[doc(hidden)]
pub const EXPIRED_BY_ENTRY: usize = 8;
#[doc(hidden)]
pub const EXPIRED_BY_TICK: usize = 1024;

/// About how many nanoseconds one of these pieces takes.
const WORK_OF_EXPIRY: u64 = 1_000;

/// A request in parts counts as at least so many nanoseconds.
const WORK_OF_JOIN: u64 = 100_000_000;

/// An amendment writes the whole catalog anew, which takes about so many nanoseconds for each byte.
const WORK_OF_CATALOG_BYTE: u64 = 10;

/// The index of the entry that forms a cluster.
const FOUNDING_INDEX: LogIndex = 1;

/// The seed of a cluster's state machines: a hash of its founders' names and disks, whose names are random.
fn seed(founding: &Bytes) -> Result<u128, Fault> {
    let configuration = Configuration::from_cbor(founding)
        .map_err(|_| Fault::Invariant("the founding entry is no configuration"))?;
    let mut pairs = Vec::with_capacity(configuration.members.len() * 24);
    for (id, member) in &configuration.members {
        pairs.extend_from_slice(&id.0.to_le_bytes());
        pairs.extend_from_slice(&member.disk.0.to_le_bytes());
    }
    Ok(xxh3_128(&pairs))
}

#[cfg(test)]
mod tests {
    use super::super::session::Limits;
    use super::super::testing::Tape;
    use super::super::{Request, SessionError};
    use super::*;
    use crate::raft::{DiskId, Member, NodeId};
    use crate::rng::Rng;
    use alloc::collections::BTreeMap;
    use bytes::BytesMut;

    const LIMITS: Limits = Limits { window: 256, reply_bytes: 1 << 20, ttl_ms: 1000 };

    struct Log {
        machine: Machine<Tape>,
        cluster_ms: u64,
    }

    impl Log {
        fn new() -> Self {
            Self { machine: Machine::empty(), cluster_ms: 0 }
        }

        fn push(&mut self, kind: EntryKind, data: Bytes) -> (Effect, Vec<u8>) {
            let id = LogId::new(1, self.machine.applied.index + 1);
            let stamp = Stamp { unix_ms: 7, cluster_ms: self.cluster_ms };
            let mut out = b"before".to_vec();
            let effect = self.machine.apply(&Entry { id, kind, stamp, data }, &mut out);
            assert!(out.starts_with(b"before"));
            (effect.expect("no gap"), out.split_off(6))
        }

        fn run(&mut self, envelope: Envelope<'_>) -> (Effect, Vec<u8>) {
            self.push(EntryKind::Command, envelope.encode(&mut BytesMut::new()))
        }

        fn once(&mut self, session: SessionId, seq: u64, command: &[u8]) -> (Effect, Vec<u8>) {
            self.run(Envelope::Once { session, seq, ack: 0, command })
        }
    }

    fn founding(disk: u128) -> Bytes {
        let member = |n| Member {
            disk: DiskId(disk + n),
            peer_address: String::from("p"),
            client_address: String::from("c"),
        };
        let members: BTreeMap<_, _> = (1..=3).map(|n| (NodeId(n), member(u128::from(n)))).collect();
        Configuration::of_voters(members).to_cbor()
    }

    #[test]
    fn the_founding_entry_seeds_the_state_and_no_later_configuration_does() {
        let mut a = Log::new();
        a.push(EntryKind::Configuration, founding(40));
        let seed = a.machine.state.seed();
        a.push(EntryKind::Configuration, founding(50));
        assert_eq!(a.machine.state.seed(), seed);
        let mut b = Log::new();
        b.push(EntryKind::Configuration, founding(50));
        assert_ne!(b.machine.state.seed(), seed);
        assert_ne!(seed, 0);
    }

    #[test]
    fn invalid_founding_entry_is_a_fault() {
        let mut machine = Machine::<Tape>::empty();
        let entry = Entry {
            id: LogId::new(0, 1),
            kind: EntryKind::Configuration,
            stamp: Stamp::default(),
            data: Bytes::from_static(b"\xff"),
        };
        assert!(machine.apply(&entry, &mut Vec::new()).is_err());
    }

    #[test]
    fn a_gap_is_a_fault() {
        let mut machine = Machine::<Tape>::empty();
        let id = LogId::new(1, 2);
        let entry = Entry { id, kind: EntryKind::NoOp, stamp: Stamp::default(), data: Bytes::new() };
        assert!(machine.apply(&entry, &mut Vec::new()).is_err());
    }

    #[test]
    fn a_command_of_a_session_runs_once() {
        let mut log = Log::new();
        let open = Envelope::OpenSession { max_sessions: 5, limits: LIMITS, nonce: b"n" };
        assert_eq!(log.run(open).0, Effect::Outcome(Outcome::SessionOpened(1)));
        assert_eq!(log.once(1, 1, b"a"), (Effect::Written, b"1".to_vec()));
        assert_eq!(log.run(Envelope::Write(b"b")), (Effect::Written, b"2".to_vec()));
        let again = Effect::Outcome(Outcome::Reply(Bytes::from_static(b"1")));
        assert_eq!(log.once(1, 1, b"a"), (again, Vec::new()));
        assert_eq!(log.machine.state.items(), [b"a", b"b"]);
        log.cluster_ms = 1_001;
        let expired = Effect::Outcome(Outcome::Session(SessionError::Expired));
        assert_eq!(log.once(1, 1, b"a").0, expired);
        assert_eq!(log.machine.state.items(), [b"a", b"b"]);
    }

    #[test]
    fn time_that_passes_in_entries_of_any_kind_expires_sessions() {
        let mut log = Log::new();
        let open = Envelope::OpenSession { max_sessions: 5, limits: LIMITS, nonce: b"" };
        log.run(open);
        log.cluster_ms = 1_001;
        assert_eq!(log.push(EntryKind::NoOp, Bytes::new()), (Effect::Nothing, Vec::new()));
        assert_eq!(log.machine.sessions.len(), 0);
        assert_eq!(log.run(Envelope::CloseSession { session: 1 }).0, Effect::Outcome(Outcome::SessionClosed));
    }

    #[test]
    fn malformed_entries_do_nothing_on_every_node() {
        let mut rng = Rng::new(5);
        let (mut a, mut b) = (Log::new(), Log::new());
        for _ in 0..5_000 {
            let len = rng.below(60) as usize;
            let data: Vec<u8> = (0..len).map(|_| rng.below(8) as u8).collect();
            let (x, y) = (Bytes::from(data.clone()), Bytes::from(data));
            let effect = a.push(EntryKind::Command, x.clone());
            assert_eq!(effect, b.push(EntryKind::Command, y));
            if Envelope::decode(&x).is_none() {
                assert_eq!(effect, (Effect::Nothing, Vec::new()));
            }
        }
        assert_eq!(a.machine.state, b.machine.state);
        assert_eq!(a.machine.sessions, b.machine.sessions);
    }

    /// Opens the session `n` of an owner, and returns its id.
    fn open(log: &mut Log, owner: Owner) -> SessionId {
        let nonce = &owner.nonce(b"n", || 0);
        match log.run(Envelope::OpenSession { max_sessions: 5, limits: LIMITS, nonce }).0 {
            Effect::Outcome(Outcome::SessionOpened(id)) => id,
            other => panic!("{other:?}"),
        }
    }

    /// Whether an owner may use a session.
    fn uses(log: &mut Log, owner: Owner, id: SessionId) -> bool {
        let session = owner.claim(id);
        let once = Envelope::Once { session, seq: 1, ack: 0, command: b"a" };
        let data = match owner.sign(Request::CloseSession { session }) {
            Request::Signed(signed) => once.encode_signed(&signed, &mut BytesMut::new()),
            _ => once.encode(&mut BytesMut::new()),
        };
        log.push(EntryKind::Command, data).0 != Effect::Outcome(Outcome::Session(SessionError::Expired))
    }

    #[test]
    fn a_session_outlasts_version_6_and_then_belongs_to_one_of_two_users_with_the_same_short_hash() {
        let mut log = Log::new();
        log.machine.version = Version::new(Catalog::SINCE, 0);
        let before = Owner::named(b"app172");
        assert_eq!(before, Owner::named(b"app310"));
        let id = open(&mut log, before);
        log.machine.version = Version::new(6, 0);
        let (one, other) = (Owner::identified(b"app172", 0), Owner::identified(b"app310", 0));
        assert!(uses(&mut log, one, id));
        assert_eq!(open(&mut log, one), id);
        assert!(uses(&mut log, before, id), "through a node that has not applied the raise");
        for stranger in [other, Owner::identified(b"app172", 9)] {
            assert!(!uses(&mut log, stranger, id) && open(&mut log, stranger) != id);
        }
    }

    #[test]
    fn only_its_owner_uses_or_closes_a_session() {
        let mut log = Log::new();
        log.machine.version = Version::new(Catalog::SINCE, 0);
        let (ann, bob) = (Owner::named(b"ann"), Owner::named(b"bob"));
        for (owner, id) in [(ann, 1), (bob, 2), (ann, 1)] {
            let open =
                Envelope::OpenSession { max_sessions: 5, limits: LIMITS, nonce: &owner.nonce(b"n", || 0) };
            assert_eq!(log.run(open).0, Effect::Outcome(Outcome::SessionOpened(id)));
        }
        assert_eq!(log.once(ann.claim(1), 1, b"a").0, Effect::Written);
        for session in [bob.claim(1), Owner::default().claim(1), Owner::default().claim(ann.claim(1))] {
            assert_eq!(
                log.once(session, 1, b"b").0,
                Effect::Outcome(Outcome::Session(SessionError::Expired))
            );
            log.run(Envelope::CloseSession { session });
        }
        assert_eq!(log.machine.sessions.len(), 2);
        log.run(Envelope::CloseSession { session: ann.claim(1) });
        assert_eq!(log.machine.sessions.len(), 1);
    }
}
