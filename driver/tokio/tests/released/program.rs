//! Parts of a program that was written against 00fbc18. They need what the signatures in `old_paths.rs` do not
//! show: `Send`, conversions, the types of fields, and type inference.
//!
//! Nothing here runs: it compiles, or a promise to users is broken. Then fix the library, not this file.
#![allow(dead_code)]

use std::error::Error;
use std::fmt::Debug;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use quorate_core::raft::Change;
use quorate_core::replica::StateMachine;
use quorate_files::LockError;
use quorate_tokio::{
    CallError, Config, Context, Database, Durable, Export, Failure, Files, Handle, Import, Model, NodeId,
    OnDisk, Role, StartError, StateError, Storage, Tcp, Transport, Typed, memory, restore, spawn,
    spawn_on_disk,
};

/// The `?` operator converts each error of the crate into this type.
type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

fn settings() -> Config {
    let mut config = Config::new(1, [(1, "a:7200"), (2, "b:7200")]);
    (config.call_timeout, config.scrub_interval) = (Duration::from_secs(1), Some(Duration::from_secs(1)));
    (config.seed, config.wall_clock) = (Some(1_u64), SystemTime::now);
    (config.node.segment_bytes, config.node.snapshot_log_bytes) = (1_u64, Some(1_u64));
    config.node.raft.election_timeout = 1_u64;
    config.clone()
}

/// A call may name the state machine as the only type argument.
async fn start<M: Model, D: Database>(database: D, transport: impl Transport) -> Outcome<()> {
    let (files, tcp) = (Files::open(Path::new("data"))?, Tcp::bind("a:7200").await?);
    restore(File::open("backup")?, &files, 1, "a:7200")?;
    let _ = spawn::<Typed<M>>(settings(), files, tcp)?;
    let _ = spawn::<Typed<M>>(settings(), memory::Disk::default(), memory::Network::default().bind("a"))?;
    let tcp = Tcp::from(tokio::net::TcpListener::bind("a:7200").await?);
    let _: Handle<OnDisk<D>> = spawn_on_disk(settings(), database.into(), memory::Disk::default(), tcp)?;
    let _: Handle<Typed<M>> = spawn(settings(), Storage::from(memory::Disk::default()), transport)?;
    Ok(())
}

/// Every call of a handle can run in a task of its own, although the model is not `Sync`.
fn call<M: Model<Query: Send, Reply: Send>>(
    node: Handle<Typed<M>>,
    commands: [M::Command; 2],
    query: M::Query,
) {
    tokio::spawn(async move {
        let [first, second] = commands;
        let session: u64 = node.open_session().await?;
        let _: M::Reply = node.write(first).await?;
        let _: M::Reply = node.write_once(session, 1, second).await?;
        let _: M::Reply = node.read(query).await?;
        let _: M = node.inspect(|state| M::clone(state)).await?;
        let _: M = node.inspect_local(|state| M::clone(state)).await?;
        node.close_session(session).await?;
        Outcome::Ok(())
    });
}

fn operate<S: StateMachine>(node: Handle<S>, call: quorate_core::clerk::Call, change: Change) {
    tokio::spawn(async move {
        node.role().wait_for(|it| it.role == Role::Leader && it.leader == Some(NodeId(1))).await?;
        node.call(call).await?;
        node.status().await?;
        node.add_learner(4, "d:7200").await?;
        node.promote(4).await?;
        node.remove(NodeId(4)).await?;
        node.change_members(change).await?;
        node.transfer_leadership(None).await?;
        node.upgrade().await?;
        node.backup(File::create("backup")?).await?.sync_all()?;
        node.backup_local(Vec::new()).await?;
        node.shutdown().await?;
        Outcome::Ok(node.ended().await?)
    });
}

fn traits<S: StateMachine, M: Model + Debug, D: Database>(model: M, database: &OnDisk<D>) {
    fn shared<T: Debug + Send + Sync + 'static>() {}
    fn cloned<T: Clone + Debug + Send + Sync + 'static>() {}
    fn compared<T: Clone + Eq + Error>() {}

    let _ = (shared::<Tcp>, shared::<Storage>, shared::<memory::Endpoint>, shared::<Files>);
    let _ = (cloned::<Handle<S>>, cloned::<Config>, cloned::<memory::Disk>, cloned::<memory::Network>);
    let _ = (compared::<CallError>, compared::<Failure>);
    let _: (&dyn Debug, &D, &dyn Durable) = (&Typed::from(model), database, database);
}

/// Rustdoc's JSON lacks the variants of `LockError`, because a hidden module defines it.
fn lock_error(path: &Path) {
    match Files::open(path) {
        Err(LockError::Directory { path, error }) => drop::<(PathBuf, std::io::Error)>((path, error)),
        Err(LockError::Held { path, holder }) => drop::<(PathBuf, Option<u32>)>((path, holder)),
        Err(LockError::Unfinished { path }) => drop::<PathBuf>(path),
        _ => {}
    }
}

fn payloads(context: Context, step: Import<'_>, error: StartError, failure: Failure) {
    let _: (u64, u64, u64) = (context.index, context.unix_ms, context.now_ms);
    let _: Export = Box::new([Ok(vec![0_u8]), Err(StateError::from("text"))].into_iter());
    if let Import::Chunk(bytes) = step {
        let _: &[u8] = bytes;
    }
    match error {
        StartError::Config(text) => drop::<String>(text),
        StartError::System(error) => drop::<std::io::Error>(error),
        _ => {}
    }
    match failure {
        Failure::Halted(fault) => drop::<quorate_core::node::Fault>(fault),
        Failure::Panicked(text) => drop::<String>(text),
        _ => {}
    }
}
