//! The store as openraft's state machine. Like Quorate, it clones the store for a snapshot, and serializes
//! the clone on another thread. In the mode `sqlite`, the commands go to a database instead, which is in no snapshot.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::StoredMembershipOf;
use openraft::{EntryPayload, RaftSnapshotBuilder, StoredMembership};
use quorate_databases::sqlite::Sqlite;
use quorate_tokio::{Context, Database, Durable};
use tokio::task::spawn_blocking;

use super::{LogId, Snapshot, SnapshotMeta, Types, frames};
use crate::sqlite::{COUNT, number, sql_of, statement};
use crate::store::Store;

/// The store, and the log position up to which it has applied entries. A clone of this value serves as
/// openraft's snapshot builder.
#[derive(Clone)]
pub struct Machine {
    store: Store,
    database: Option<Arc<Mutex<Sqlite>>>,
    position: SnapshotMeta,
    snapshots: Arc<Snapshots>,
}

impl Machine {
    /// Creates a state machine with an empty store. If `snapshot_path` is given, snapshots are also written to
    /// that file and fsynced.
    pub fn new(snapshot_path: Option<PathBuf>) -> Self {
        let snapshots = Arc::new(Snapshots { path: snapshot_path, newest: Mutex::default() });
        Self { store: Store::default(), database: None, position: SnapshotMeta::default(), snapshots }
    }

    pub fn use_database(&mut self, database: Sqlite) {
        self.database = Some(Arc::new(Mutex::new(database)));
    }

    /// Returns the number of commands that have been applied.
    pub fn applied(&self) -> crate::Result<u64> {
        let Some(database) = &self.database else { return Ok(self.store.applied()) };
        number(database.lock().unwrap().query(Context::at(0, 0), statement((COUNT.into(), Vec::new())))?)
    }
}

/// Runs the commands of `batch` in one transaction, which also stores `position`. Then answers their callers.
fn apply_to_database(
    database: &mut Sqlite,
    batch: Vec<EntryResponder<Types>>,
    position: Vec<u8>,
) -> crate::Result<()> {
    let mut replies = Vec::with_capacity(batch.len());
    database.begin()?;
    for (entry, caller) in batch {
        if let EntryPayload::Normal(command) = entry.payload {
            let rows = database.apply(Context::at(entry.log_id.index, 0), statement(sql_of(command)))?;
            replies.push((caller, number(rows)?));
        }
    }
    database.commit(&[(0, Some(position))])?;
    for (caller, reply) in replies {
        caller.into_iter().for_each(|caller| caller.send(reply));
    }
    Ok(())
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembershipOf<Types>)> {
        Ok((self.position.last_log_id, self.position.last_membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        let mut batch = Vec::new();
        while let Some((entry, caller)) = entries.try_next().await? {
            self.position.last_log_id = Some(entry.log_id);
            let reply = match entry.payload {
                EntryPayload::Normal(_) if self.database.is_some() => {
                    batch.push((entry, caller));
                    continue;
                }
                EntryPayload::Normal(command) => self.store.execute(command),
                EntryPayload::Blank => 0,
                EntryPayload::Membership(members) => {
                    self.position.last_membership = StoredMembership::new(Some(entry.log_id), members);
                    0
                }
            };
            if let Some(caller) = caller {
                caller.send(reply);
            }
        }
        let Some(database) = self.database.clone() else { return Ok(()) };
        let mut position = Vec::new();
        frames::encode(&self.position.last_log_id, &mut position)?;
        let apply = move || apply_to_database(&mut database.lock().unwrap(), batch, position);
        spawn_blocking(apply).await?.map_err(io::Error::other)
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, bytes: Vec<u8>) -> io::Result<()> {
        (self.store, self.position) = (frames::decode(&bytes)?, meta.clone());
        let (snapshots, snapshot) =
            (Arc::clone(&self.snapshots), Snapshot { meta: meta.clone(), snapshot: bytes });
        spawn_blocking(move || snapshots.save(snapshot)).await?
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.snapshots.newest.lock().unwrap().clone())
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        // openraft uses each snapshot builder only once, so the store can be moved out instead of cloned.
        let (store, meta) = (std::mem::take(&mut self.store), self.position.clone());
        let snapshots = Arc::clone(&self.snapshots);
        let build = move || {
            let snapshot = Snapshot { meta, snapshot: postcard::to_vec(&store).map_err(io::Error::other)? };
            snapshots.save(snapshot.clone())?;
            Ok(snapshot)
        };
        spawn_blocking(build).await?
    }
}

/// Holds a node's newest snapshot in memory, and optionally in a file.
struct Snapshots {
    path: Option<PathBuf>,
    newest: Mutex<Option<Snapshot>>,
}

impl Snapshots {
    /// Stores `snapshot` as the newest. Does nothing if a newer snapshot is already stored, which happens when
    /// the leader sent one while `snapshot` was being built.
    fn save(&self, snapshot: Snapshot) -> io::Result<()> {
        let mut newest = self.newest.lock().unwrap();
        if newest.as_ref().is_some_and(|it| it.meta.last_log_id > snapshot.meta.last_log_id) {
            return Ok(());
        }
        if let Some(path) = &self.path {
            let (unfinished, mut header) = (path.with_extension("unfinished"), Vec::new());
            frames::encode(&snapshot.meta, &mut header)?;
            let mut file = File::create(&unfinished)?;
            file.write_all(&header)?;
            file.write_all(&snapshot.snapshot)?;
            file.sync_data()?;
            fs::rename(unfinished, path)?;
            path.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())?;
        }
        *newest = Some(snapshot);
        Ok(())
    }
}
