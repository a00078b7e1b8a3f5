//! The shared environment of the shard simulation. It advances all sites (simulated clusters) on one clock, and
//! polls each async task of the clients and operators once per tick.

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bytes::BytesMut;

use super::clients::TAGS;
use super::site::Site;
use super::{MS, SECOND, STORM};
use crate::kv::Call;
use crate::raft::NodeId;
use crate::redis::resp::{Value, reply_length, write};
use crate::replica::{Outcome, Request};
use crate::rng::Rng;
use crate::shard::{Table, slot_of};
use crate::sim::{Answer, Checked, ClerkId, Tally, Violation};
use crate::time::Micros;

/// The length of a tick. Sites exchange messages only between ticks, so this is also the minimum delay between
/// two sites.
pub(super) const TICK: Micros = 5 * MS;

/// The address of a node: the index of its site, and its node id.
pub(super) type Address = (usize, NodeId);

pub(super) fn address(text: &str) -> Option<Address> {
    let (site, node) = text.split_once(':')?;
    Some((site.parse().ok()?, NodeId(node.parse().ok()?)))
}

/// Returns whether `seed` selects a *busy* run. In a busy run the nodes have no faults, only messages do, and
/// operators mostly migrate slots, so migrations follow each other closely.
pub(super) fn is_busy(seed: u64) -> bool {
    seed % 8 == 6
}

pub(super) struct World {
    pub(super) sites: Vec<Site>,
    pub(super) now: Micros,
    pub(super) rng: Rng,
    pub(super) tally: Tally,
    pub(super) seed: u64,
    /// Whether the run is free of clock jumps and drift. The wall clocks of different sites still differ by
    /// seconds.
    pub(super) has_true_clocks: bool,
    /// The hash slot of each tag in `TAGS`.
    pub(super) slots: [u16; TAGS.len()],
    /// The indexes of the tags whose keys may have been lost in a disaster. Their histories are not checked.
    pub(super) spoilt: BTreeSet<usize>,
    /// `operators` and `clients` count the tasks of each kind that are still running. `is_ending` tells the
    /// clients to finish.
    pub(super) operators: usize,
    pub(super) clients: usize,
    pub(super) is_ending: bool,
    pub(super) broken: Option<Violation>,
    /// For each open socket, the received bytes that are not yet parsed, and whether the connection has closed.
    inboxes: BTreeMap<(usize, ClerkId), (BytesMut, bool)>,
    tasks: Vec<Pin<Box<dyn Future<Output = ()>>>>,
}

impl World {
    #[expect(clippy::new_ret_no_self)]
    pub(super) fn new(seed: u64) -> Checked<Shared> {
        let (mut rng, has_true_clocks) = (Rng::stream(seed, 320), seed.is_multiple_of(2));
        let mut sites = (0..3 + rng.below(2) as usize)
            .map(|it| Site::new(it, has_true_clocks, is_busy(seed), &mut rng))
            .collect::<Checked<Vec<_>>>()?;
        let founders = &mut sites[..=(seed % 3) as usize];
        let rows = founders.iter().filter_map(|it| it.row(it.cluster.leader()?)).collect();
        let table = Table::new(seed.into(), rng.next_u64().into(), rows);
        for (own, Site { cluster, .. }) in (0..).zip(founders) {
            for _ in 0..20 {
                let request = cluster
                    .request(cluster.leader().unwrap_or(NodeId(1)), request_of(table.setup(own).call()));
                if matches!(cluster.answer(request)?, Answer::Outcome(Outcome::Reply(_))) {
                    break;
                }
                cluster.run_for(SECOND)?;
            }
        }
        let now = sites.iter().map(|it| it.cluster.now()).max().unwrap_or(0).next_multiple_of(TICK);
        let slots = TAGS.map(|it| slot_of(it.as_bytes()));
        let (tally, spoilt, operators, clients, is_ending, broken, inboxes, tasks) = Default::default();
        Ok(Shared(Rc::new(RefCell::new(Self {
            sites,
            now,
            rng,
            tally,
            seed,
            has_true_clocks,
            slots,
            spoilt,
            operators,
            clients,
            is_ending,
            broken,
            inboxes,
            tasks,
        }))))
    }

    /// Returns the latest shard table of each active group.
    pub(super) fn tables(&self) -> impl Iterator<Item = &Table> {
        self.sites.iter().filter_map(Site::serving)
    }

    pub(super) fn violation(&self, what: String) -> Violation {
        self.sites[0].cluster.violation(NodeId(0), what)
    }
}

pub(super) fn request_of(call: Call) -> Request {
    match call {
        Call::Write(it) => Request::Write(it),
        Call::Read(it) => Request::Read(it),
    }
}

#[derive(Clone)]
pub(super) struct Shared(Rc<RefCell<World>>);

impl Shared {
    pub(super) fn get(&self) -> RefMut<'_, World> {
        self.0.borrow_mut()
    }

    pub(super) fn end(self) -> World {
        let tasks = std::mem::take(&mut self.get().tasks);
        drop(tasks);
        Rc::into_inner(self.0).expect("only tasks share the world").into_inner()
    }

    pub(super) fn now(&self) -> Micros {
        self.get().now
    }

    pub(super) fn below(&self, end: u64) -> u64 {
        self.get().rng.below(end)
    }

    pub(super) fn any<T: Clone>(&self, all: &[T]) -> Option<T> {
        all.get(self.below(all.len().max(1) as u64) as usize).cloned()
    }

    /// Returns `true` with a probability of 1 in `count` while faults are being injected, and always `false`
    /// afterwards.
    pub(super) fn one_in(&self, count: u64) -> bool {
        self.now() < STORM && self.below(count) == 0
    }

    pub(super) fn count(&self, what: &'static str) {
        self.get().tally.add(what);
    }

    pub(super) fn fail(&self, what: String) {
        let violation = self.get().violation(what);
        self.get().broken.get_or_insert(violation);
    }

    pub(super) fn spawn(&self, task: impl Future + 'static) {
        self.get().tasks.push(Box::pin(async { _ = task.await }));
    }

    pub(super) async fn sleep(&self, time: Micros) {
        let end = self.now() + time;
        poll_fn(|_| if self.now() < end { Poll::Pending } else { Poll::Ready(()) }).await;
    }

    /// Sleeps for a random time, which ranges from under a tick to about five seconds.
    pub(super) async fn linger(&self) {
        self.sleep(self.below((4 * TICK) << self.below(9))).await;
    }

    pub(super) fn tick(&self) -> Checked<()> {
        let mut tasks = {
            let World { sites, now, inboxes, tasks, .. } = &mut *self.get();
            *now += TICK;
            for (number, site) in sites.iter_mut().enumerate() {
                site.pass_to(*now)?;
                for (socket, bytes) in site.cluster.read_sockets() {
                    if let Some((inbox, has_ended)) = inboxes.get_mut(&(number, socket)) {
                        bytes.map_or_else(|| *has_ended = true, |it| inbox.extend_from_slice(&it));
                    }
                }
            }
            std::mem::take(tasks)
        };
        tasks.retain_mut(|task| task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        self.get().tasks.append(&mut tasks);
        self.get().broken.take().map_or(Ok(()), Err)
    }

    /// Picks a node of `site`: the leader three times out of four, and otherwise a random node.
    pub(super) fn node_of(&self, site: usize) -> Address {
        let (nodes, leader) = {
            let cluster = &self.get().sites[site].cluster;
            (cluster.nodes(), cluster.leader())
        };
        (site, leader.filter(|_| self.below(4) > 0).or_else(|| self.any(&nodes)).unwrap_or(NodeId(1)))
    }

    pub(super) fn connect(&self, (site, node): Address) -> Socket {
        let id = self.get().sites[site].cluster.open_socket(node, false);
        self.get().inboxes.insert((site, id), Default::default());
        Socket { world: self.clone(), site, id }
    }

    /// Sends a command through a faulty network, which may lose it, lose its reply, or deliver a late
    /// duplicate. The command must be safe to repeat.
    pub(super) async fn send(&self, to: Address, argv: &[&[u8]]) -> Option<Value> {
        if self.one_in(5) {
            let (world, argv): (_, Vec<_>) = (self.clone(), argv.iter().map(|it| it.to_vec()).collect());
            self.spawn(async move {
                world.linger().await;
                world.connect(to).ask(&argv, SECOND).await
            });
        }
        let reply = if self.one_in(30) { None } else { self.connect(to).ask(argv, 2 * SECOND).await };
        reply.filter(|_| !self.one_in(30))
    }
}

pub(super) struct Socket {
    world: Shared,
    site: usize,
    id: ClerkId,
}

impl Socket {
    /// Sends a command and waits for the reply. Returns `None` if the connection closes or the timeout
    /// `patience` expires first.
    pub(super) async fn ask(&self, argv: &[impl AsRef<[u8]>], patience: Micros) -> Option<Value> {
        let mut bytes = Vec::new();
        write::request(&mut bytes, argv);
        self.world.get().sites[self.site].cluster.write_socket(self.id, bytes.into());
        self.reply(patience).await
    }

    pub(super) async fn say(&self, line: &str) -> Option<Value> {
        self.ask(&line.split(' ').collect::<Vec<_>>(), 3 * SECOND).await
    }

    pub(super) fn has_ended(&self) -> bool {
        self.world.get().inboxes[&(self.site, self.id)].1
    }

    pub(super) async fn reply(&self, patience: Micros) -> Option<Value> {
        let end = self.world.now() + patience;
        poll_fn(|_| {
            let World { now, inboxes, .. } = &mut *self.world.get();
            let (inbox, has_ended) = inboxes.entry((self.site, self.id)).or_default();
            match reply_length(inbox) {
                Ok(Some(len)) => Poll::Ready(Value::parse(&inbox.split_to(len).freeze()).ok()),
                _ if *has_ended || *now >= end => Poll::Ready(None),
                _ => Poll::Pending,
            }
        })
        .await
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let mut world = self.world.get();
        world.sites[self.site].cluster.close_socket(self.id);
        world.inboxes.remove(&(self.site, self.id));
    }
}
