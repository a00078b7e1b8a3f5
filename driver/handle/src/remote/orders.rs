//! Carries out the orders of a door's administrators, through the methods of a `Handle`.
//!
//! Those methods are futures that need no runtime, so the door's own thread or task polls them. A backup is written by its
//! thread into a short queue, which the administrator empties with further orders. A slow link therefore slows the backup
//! down, and costs no memory.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::pin::Pin;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::task::{Context, Poll, Waker};

use quorate_core::bytes::Bytes;
use quorate_core::clerk::{Call, CallError};
use quorate_core::internal::methods::*;
use quorate_core::internal::{StateOutline, has_effects};
use quorate_core::node::LinkId;
use quorate_core::raft::{Change, ChangeRefused, MemberChange, Version};
use quorate_core::remote::{Door, Order, OrderError, Report};
use quorate_core::replica::{self, Refused, Request, StateMachine};
use quorate_core::typed::encode_checked;

use crate::Handle;
use crate::driver::{Driver, on_thread};
use crate::handle::at_present;
use crate::recover::is_on_disk;
use crate::restore::CHUNK;

/// The chunks of a backup that wait for its administrator, and that one answer takes.
const CHUNKS: usize = 16;

/// The most backups that one door sends at a time. Each holds a copy of the state.
const MAX_BACKUPS: usize = 2;

pub(crate) type Outcome = Result<Bytes, OrderError>;
pub(crate) type Work = Pin<Box<dyn Future<Output = Outcome> + Send>>;

pub(crate) struct Orders {
    /// Begins an order. Only a backup writes to the queue.
    begin: Box<dyn Fn(Order, Queue) -> Work + Send>,
    waker: Waker,
    running: BTreeMap<LinkId, Work>,
    backups: BTreeMap<LinkId, Backup>,
}

struct Backup {
    work: Work,
    end: Option<Outcome>,
    chunks: Receiver<Vec<u8>>,
    /// Whether an order waits for the next bytes.
    is_awaited: bool,
}

/// The end of a backup's queue to which its thread writes.
pub(crate) struct Queue(SyncSender<Vec<u8>>, Waker);

impl Write for Queue {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK)];
        self.0.send(chunk.into()).or(Err(io::ErrorKind::BrokenPipe))?;
        self.1.wake_by_ref();
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Orders {
    /// `waker` is woken whenever [`poll`](Self::poll) has work. Only an order in progress keeps the node running.
    pub(crate) fn new<S: StateMachine, D: Driver>(handle: &Handle<S, D>, waker: Waker) -> Self {
        let node = Handle::weak(handle);
        Self::with(move |order, queue| Box::pin(carry_out(node(), order, queue)), waker)
    }

    /// Like `new`, for orders that `begin` carries out.
    pub(crate) fn with(begin: impl Fn(Order, Queue) -> Work + Send + 'static, waker: Waker) -> Self {
        Self { begin: Box::new(begin), waker, running: BTreeMap::new(), backups: BTreeMap::new() }
    }

    pub(crate) fn begin(&mut self, link: LinkId, order: Order, door: &mut Door) {
        let (sender, chunks) = sync_channel(CHUNKS);
        let queue = Queue(sender, self.waker.clone());
        let mut refuse = |text: &str| door.finish_order(link, Err(OrderError::not_done(text)));
        match order {
            Order::More => match self.backups.get_mut(&link) {
                Some(backup) => backup.is_awaited = true,
                None => refuse("not done: this connection has no backup in progress"),
            },
            Order::Backup { .. } if self.backups.len() >= MAX_BACKUPS => {
                refuse("not done: the node is sending two other backups; try again when one has ended");
            }
            Order::Backup { .. } => {
                let work = (self.begin)(order, queue);
                self.backups.insert(link, Backup { work, end: None, chunks, is_awaited: true });
            }
            order => _ = self.running.insert(link, (self.begin)(order, queue)),
        }
    }

    /// Ends the backup of a connection that has closed. Any other order may still take effect.
    pub(crate) fn forget(&mut self, link: LinkId) {
        self.running.remove(&link);
        self.backups.remove(&link);
    }

    /// Passes the results that are ready to `door`.
    pub(crate) fn poll(&mut self, door: &mut Door) {
        let context = &mut Context::from_waker(&self.waker);
        self.running.retain(|link, work| {
            work.as_mut().poll(context).map(|it| door.finish_order(*link, it)).is_pending()
        });
        self.backups.retain(|link, backup| {
            if backup.end.is_none()
                && let Poll::Ready(end) = backup.work.as_mut().poll(context)
            {
                backup.end = Some(end);
            }
            if !backup.is_awaited {
                return true;
            }
            // The end was seen first, so no chunk can arrive between an empty queue and the end.
            let bytes = Vec::from_iter(backup.chunks.try_iter().take(CHUNKS)).concat();
            if !bytes.is_empty() {
                backup.is_awaited = false;
                door.finish_order(*link, Ok(bytes.into()));
                return true;
            }
            backup.end.take().map(|end| door.finish_order(*link, end)).is_none()
        });
    }
}

pub(crate) async fn carry_out<S: StateMachine, D: Driver>(
    node: Option<Handle<S, D>>,
    order: Order,
    queue: Queue,
) -> Outcome {
    let node = node.ok_or(CallError::Refused(Refused::Stopping))?;
    let status = node.status().await?;
    let change = |step| node.change_members(Change::one(step));
    let (result, needless) = match order {
        Order::Status => {
            let report = Report::new(&Handle::shared(&node).doors.cluster, &status, node.health().await?);
            return Ok(encode_checked(&report)?);
        }
        Order::Outline => {
            return Ok(encode_checked(&(
                StateOutline::of::<S>(is_on_disk::<S>()),
                node.health().await?.migration,
            ))?);
        }
        Order::Sql { text, writes } => return run_sql(&node, text, writes, status.version).await,
        Order::Backup { is_stale } => {
            let written = if is_stale { node.backup_local(queue).await } else { node.backup(queue).await };
            return written.map(|_| Bytes::new()).map_err(|error| OrderError::not_done(error.to_string()));
        }
        Order::Found if status.cluster.is_some() => return Ok(encode_checked(&false)?),
        Order::Upgrade if status.version == status.build_version => {
            if let Some((id, newer)) =
                node.ask(|machine, sender| _ = sender.send(machine.newer_member())).await?
            {
                return Err(OrderError::not_done(format!(
                    "not done: node {id} supports version {newer}, but node {} supports only version {}; start it with a \
                     newer build",
                    status.id, status.build_version
                )));
            }
            if node.awaits_upgrades().await? {
                node.upgrade().await?;
            }
            return Ok(encode_checked(&false)?);
        }
        Order::Found => (node.found().await, None),
        Order::Upgrade => (node.upgrade().await, None),
        Order::Align => (node.align_states().await, None),
        Order::AlignTime => (node.align_time().await, None),
        Order::Skip(index) => (node.skip_command(index).await, None),
        Order::Transfer(to) if to.is_some() && to == status.raft.as_ref().and_then(|it| it.leader) => {
            // This node may know of an earlier leader, so the transfer is made all the same.
            node.transfer_leadership(to).await?;
            let [before, after] = [status, node.status().await?].map(|it| it.raft.map(|raft| raft.term));
            return Ok(encode_checked(&(before != after))?);
        }
        Order::Transfer(to) => (node.transfer_leadership(to).await, None),
        Order::Priority(id, priority) => (node.set_priority(id, priority).await, None),
        Order::Add(id, address) => {
            (node.add_learner(id, address).await, Some(ChangeRefused::AlreadyMember(id)))
        }
        Order::Promote(id) => {
            (change(MemberChange::Promote(id)).await, Some(ChangeRefused::AlreadyVoter(id)))
        }
        Order::Demote(id) => (change(MemberChange::Demote(id)).await, Some(ChangeRefused::NotVoter(id))),
        Order::Remove(id) => (change(MemberChange::Remove(id)).await, Some(ChangeRefused::NotMember(id))),
        Order::Move(id, peer_address) => {
            let step = MemberChange::Readdress { id, peer_address, client_address: String::new() };
            (change(step).await, Some(ChangeRefused::NoChange))
        }
        Order::Host(_) => return Err(OrderError::not_done("not done: the node is no host of groups")),
        _ => unreachable!("this crate pins the version of the core"),
    };
    let has_changed = match result {
        Err(CallError::Refused(Refused::Change(why))) if Some(why) == needless => false,
        result => result.map(|()| true)?,
    };
    Ok(encode_checked(&has_changed)?)
}

/// Runs an administrator's SQL at a `node` whose cluster has this `version`.
async fn run_sql<S: StateMachine, D: Driver>(
    node: &Handle<S, D>,
    text: String,
    writes: bool,
    version: Version,
) -> Outcome {
    let no_sql = || OrderError::not_done("not done: the node's state is no SQLite");
    let shared = Handle::shared(node);
    let database = shared.database.clone().ok_or_else(no_sql)?;
    if !writes {
        let replica::Outcome::Applied(index) = node.call(Call::Other(Request::Barrier)).await? else {
            return Err(CallError::TimedOut.into());
        };
        // After a failed migration, the program's readers have no context, but an operator must see the rows.
        let last = shared.readable.get().unwrap_or(quorate_core::Context::at(index, 0));
        let context = at_present(last, shared.wall_clock);
        let reply = on_thread::<D, _>("quorate-sql", move || Ok(database.query_sql(context, &text))).await;
        return reply.map_err(|error| OrderError::not_done(format!("not done: {error}")))?.ok_or_else(no_sql);
    } else if !has_effects(version) {
        let text = "not done: the cluster is not upgraded yet; run the command 'upgrade --yes' first";
        return Err(OrderError::not_done(text));
    }
    // Without a session the command is sent only once, and a leader takes it even after a migration has failed.
    let command = database.sql_command(&text).ok_or_else(no_sql)?;
    let unknown = "it is unknown whether the SQL has run";
    match node.call(Call::Other(Request::Write(command))).await {
        Ok(replica::Outcome::Reply(reply)) => Ok(reply),
        Err(error) if !error.may_have_run() => Err(error.into()),
        Ok(_) | Err(_) => Err(OrderError { may_have_run: true, text: unknown.into() }),
    }
}
