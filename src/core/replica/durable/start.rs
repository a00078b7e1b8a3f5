//! Decides at a start whether a database fits the log, and where the node goes on.
//!
//! | the database is | the node |
//! | --- | --- |
//! | at a position that the log holds | goes on from there |
//! | new, and the log is complete | applies the log from its first entry |
//! | before the log, which starts from a snapshot file | imports that file |
//! | before the log, which starts from a checkpoint | halts |
//! | after the end of the log, or at another entry | halts |
//! | from another data directory | halts |
//! | damaged | halts, unless its log starts from a snapshot file |
//!
//! A node that halts has changed neither the database nor the log. With self-repair, a node whose database is new
//! or its own asks to be replaced instead (`node/repair/database.rs`).

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::records::{self, Home};
use super::{Arc, Casts, Damaged, Durable, OnDisk, QUERY_LANES, RawReader, StateError};
use crate::raft::{ConfigError, LogId, NodeId, Recovered};
use crate::replica::apply::Machine;
use crate::replica::erased::Erased;
use crate::replica::timers::Timers;
use crate::replica::{Config, Replica, RestoreError, Restored, SharedDatabase, StateKind, StateMachine};
use crate::time::Now;

/// The database that the user has handed to a node, until the replica starts.
pub(crate) struct Handed<S: StateMachine> {
    state: S,
    casts: Casts<S>,
    content: Content<S>,
    live_readers: Vec<RawReader>,
    /// The constructor, for code that does not know that `S` is `Durable`.
    pub(crate) hand: fn(S) -> Self,
}

/// The reason why a database does not fit the log, and what an operator can do.
pub(crate) struct Misfit {
    pub(crate) finding: String,
    advice: String,
}

impl Misfit {
    pub(crate) fn of_damage(damage: &Damaged, node: NodeId) -> Self {
        let advice = format!(
            "check the disk. To replace the database by a copy, turn Config::self_repair on; or move the database and \
             the data directory away, remove node {node} from the cluster and add it again. If no majority is left \
             without this node, recover from another node's database, or restore a backup"
        );
        Self { finding: damage.to_string(), advice }
    }

    pub(crate) fn message(&self) -> String {
        format!("{}; nothing was changed; {}", self.finding, self.advice)
    }
}

/// What the records of a database say.
enum Content<S: StateMachine> {
    New,
    Used(Home, Box<Restored<S>>),
    Unreadable(RestoreError),
    Damaged(Damaged),
}

/// The way in which a node brings its database up to date.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    /// The node applies the log after the database's position.
    Resume,
    /// The node imports the snapshot from which its log starts.
    Import,
}

impl<S: StateMachine + Durable> Handed<S> {
    pub(crate) fn new(state: S) -> Self {
        Self { state, casts: Casts::new(), content: Content::New, live_readers: Vec::new(), hand: Self::new }
    }
}

impl Handed<Erased> {
    /// Takes an erased `state` that is a database of the type `D`.
    pub(crate) fn erased<D: StateMachine + Durable>(state: Erased) -> Self {
        Self {
            state,
            casts: Casts::erased::<D>(),
            content: Content::New,
            live_readers: Vec::new(),
            hand: Self::erased::<D>,
        }
    }
}

impl<S: StateMachine> Handed<S> {
    pub(crate) fn shared_database(&self) -> Option<Arc<dyn SharedDatabase>> {
        (self.casts.shared)(&self.state).shared_database()
    }

    /// Reads the records. This blocks for as long as the database does.
    pub(crate) fn read_records(&mut self) -> Result<(), StateError> {
        super::end_rehearsal((self.casts.exclusive)(&mut self.state));
        let database = (self.casts.shared)(&self.state);
        self.content = match database.records() {
            Ok(records) if records.is_empty() => Content::New,
            Ok(records) => match records::read(StateKind::of(&self.state), records) {
                Ok((home, restored)) => Content::Used(home, Box::new(restored)),
                Err(error) => Content::Unreadable(error),
            },
            Err(error) => Content::Damaged(*error.downcast()?),
        };
        if database.shared_database().is_some() && !planted!("queries-wait-for-a-batch") {
            for _ in self.live_readers.len()..QUERY_LANES {
                self.live_readers.extend(database.raw_reader()?);
            }
        }
        Ok(())
    }

    /// Returns whether the database is damaged, so that nobody knows whose it is.
    pub(crate) fn is_damaged(&self) -> bool {
        matches!(self.content, Content::Damaged(_))
    }

    /// Returns whether the database has not applied any entry.
    pub(crate) fn is_new(&self) -> bool {
        matches!(self.content, Content::New)
    }

    /// Returns the disk beside which the database was last used.
    pub(crate) fn disk(&self) -> Option<crate::raft::DiskId> {
        if let Content::Used(home, _) = &self.content { Some(home.disk) } else { None }
    }

    /// Returns the cluster of the database, if its records say that it belongs to `node`.
    pub(crate) fn cluster_of(&self, node: NodeId) -> Option<u128> {
        let Content::Used(home, _) = &self.content else { return None };
        (home.node == node).then_some(home.cluster)
    }

    /// Returns whether the records were written by a build that is newer than this one.
    pub(crate) fn is_too_new(&self) -> bool {
        matches!(self.content, Content::Unreadable(RestoreError::Version(_)))
    }

    /// Checks that the database may go with a data directory that belongs to no cluster yet.
    pub(crate) fn fits_empty_directory(&self) -> Result<(), String> {
        planted!("used-database-founds-a-cluster" => return Ok(()));
        let whose = match &self.content {
            Content::New => return Ok(()),
            Content::Used(Home { node, .. }, _) => format!("node {node}"),
            Content::Unreadable(_) => "another node".into(),
            Content::Damaged(damage) => return Err(format!("{damage}; move it away to start as a new node")),
        };
        Err(format!(
            "the data directory is empty, but the database holds the state of {whose}; the database was not \
             changed; start with the directory that belongs to it, or move the database away to start as a new node"
        ))
    }

    /// Compares the database with the log of the directory `home`. `repairs` says that the database is
    /// new or this node's own, and may be replaced.
    pub(crate) fn plan(&self, home: Home, log: &Recovered, repairs: bool) -> Result<Start, Misfit> {
        let start = log.snapshot.as_ref().map_or(LogId::ZERO, |it| it.id.last);
        let has_file = log.snapshot.as_ref().is_some_and(|it| !it.is_checkpoint())
            && !planted!("interrupted-import-is-not-repeated");
        let position = match &self.content {
            Content::New => LogId::ZERO,
            // An interrupted import may leave any records.
            Content::Unreadable(_) | Content::Damaged(_) if has_file => return Ok(Start::Import),
            Content::Unreadable(error) => {
                let what = if let RestoreError::Malformed(what) = error { what } else { "one is cut short" };
                return Err(lost(
                    home.node,
                    &format!("the node's records in the database are damaged: {what}"),
                ));
            }
            Content::Used(found, it) if *found == home || planted!("database-of-another-node-is-used") => {
                it.applied
            }
            // These are the records of the exporter: a leader, or the node from which a backup was taken.
            Content::Used(found, it)
                if has_file
                    && (it.applied == start || (found.cluster == home.cluster && it.applied < start))
                    && !planted!("exported-records-halt-the-node") =>
            {
                return Ok(Start::Import);
            }
            // A repair was interrupted before its import. With an empty log, the node goes on waiting for a copy.
            Content::Used(..) if repairs && has_file => return Ok(Start::Import),
            Content::Used(..) | Content::Damaged(_)
                if repairs && log.snapshot.is_none() && log.entries.is_empty() =>
            {
                return Ok(Start::Resume);
            }
            Content::Used(found, _) => return Err(foreign(*found, home)),
            Content::Damaged(damage) => return Err(Misfit::of_damage(damage, home.node)),
        };
        let (at, first) = (position.index, start.index + 1);
        let last = log.entries.last_id().unwrap_or(start).index;
        let finding = match at {
            _ if log.holds(position) => return Ok(Start::Resume),
            _ if at < start.index && has_file => return Ok(Start::Import),
            0 => format!("the database is new, but the log has been cut and begins at index {first}"),
            _ if at < start.index => {
                format!("the database is at index {at}, but the log has been cut and begins at index {first}")
            }
            _ if at > last => format!("the database is at index {at}, but the log ends at index {last}"),
            _ => format!("the database has applied another entry at index {at} than the log holds"),
        };
        planted!("database-beside-the-log-is-imported" => return Ok(Start::Import));
        Err(lost(home.node, &finding))
    }
}

/// Returns the message for a database that this node cannot bring up to date, because of `finding`.
fn lost(node: NodeId, finding: &str) -> Misfit {
    let advice = format!(
        "if a path is wrong, start with the database and the data directory that were last used together; otherwise \
         move both away, remove node {node} from the cluster and add it again; with Config::self_repair, it is \
         enough to move the database away; if no majority is left without this node, restore a backup instead"
    );
    Misfit { finding: finding.into(), advice }
}

/// Returns the message for a database that belongs to the directory `found` instead of `home`.
fn foreign(found: Home, home: Home) -> Misfit {
    let whose = match found {
        _ if found.cluster != home.cluster => format!("node {} of another cluster", found.node),
        _ if found.node != home.node => format!("node {}", found.node),
        _ => "an earlier data directory of this node".into(),
    };
    let node = home.node;
    let advice = format!("start node {node} with its own database, or with a new database if it has none");
    Misfit { finding: format!("the database belongs to {whose}"), advice }
}

impl<S: StateMachine> Replica<S> {
    /// Creates a replica whose state is `database`, for which [`Handed::plan`] has succeeded. `snapshot` is the
    /// verified snapshot of the log if the plan is to import it.
    pub(crate) fn with_database(
        config: Config,
        mut recovered: Recovered,
        snapshot: Option<Restored<S>>,
        (database, home): (Handed<S>, Home),
        now: Now,
    ) -> Result<Self, ConfigError> {
        let Handed { mut state, casts, content, live_readers, .. } = database;
        let (mut on_disk, is_damaged) = (OnDisk::new(casts, home), matches!(content, Content::Damaged(_)));
        let has_timers = (casts.exclusive)(&mut state).rehearser().map(|it| it.has_timers());
        on_disk.shared = (casts.shared)(&state).shared_database();
        on_disk.readers.are_live = !live_readers.is_empty();
        on_disk.readers.opened(0, live_readers);
        let import = recovered.snapshot.clone().zip(snapshot);
        // If the last process ended just after an import, the log still refers to the snapshot's file.
        let has_file = recovered.snapshot.as_ref().is_some_and(|it| !it.is_checkpoint());
        let has_log = recovered.snapshot.is_some() || !recovered.entries.is_empty();
        let (mut machine, base) = match content {
            Content::Used(_, restored) if import.is_none() && has_log => {
                let all_bytes = recovered.entries.packed_len();
                let base = recovered.skip_through(restored.applied)?;
                on_disk.grown = (all_bytes - recovered.entries.packed_len()) as u64;
                (Machine::restored(Restored { state, ..*restored }), Some(base))
            }
            _ => (Machine::empty(StateKind::of(&state)).with_state(state), None),
        };
        machine.sessions.track_changes();
        let mut replica = Self::with_machine(config, recovered, machine, base, now)?;
        replica.on_disk = Some(Box::new(on_disk));
        replica.rehearsals.are_offered = has_timers.is_some();
        replica.rehearsals.timers = Timers::new(has_timers == Some(true));
        replica.snapshot_asked = has_file && import.is_none();
        if is_damaged {
            replica.shelve_database();
        }
        if let Some((snapshot, restored)) = import {
            replica.await_import(snapshot, restored);
            replica.settle_offset();
            replica.follow_catalog();
        }
        Ok(replica)
    }
}
