//! The *fleet*: all clusters that have existed during a disaster run, and the network between them. Each
//! cluster is modeled as a single store with its gossip sender and its migration state machine.

use std::collections::{BTreeMap, BTreeSet};

use crate::kv::{self, Call, KvStore};
use crate::raft::NodeId;
use crate::redis::resp::Value;
use crate::replica::{Context, StateMachine};
use crate::rng::Rng;
use crate::shard::{
    AdminCommand, Callers, Gossip, GossipMessage, Group, MigrationStep, Mover, Table, slot_of,
};
use crate::sim::Tally;
use crate::time::Micros;

const TICK: Micros = 100_000;

/// The number of distinct keys that clients write.
const KEYS: u64 = 48;

/// Maps each key to the sequence number of its last write, which is also the key's value.
pub(super) type Versions = BTreeMap<Vec<u8>, u64>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Running,
    /// The cluster is not running, but its disks are intact.
    Stopped,
    /// The cluster has lost its data. The site stays in the fleet so that the judge knows which keys it had.
    Destroyed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trouble {
    None,
    /// The cluster answers the operator with an error, such as `WRONGPASS`.
    RefusesOperator,
    /// The cluster has no leader: a node accepts connections, but no command runs.
    Leaderless,
    /// The operator cannot reach the cluster, but other groups can.
    HiddenFromOperator,
    /// Neither the operator nor other groups can reach the cluster, but its own clients can.
    CutOff,
}

pub(super) struct Site {
    pub(super) store: KvStore,
    pub(super) cluster: u128,
    pub(super) address: String,
    pub(super) state: State,
    pub(super) trouble: Trouble,
    pub(super) callers: Callers,
    /// The time of the last gossip message from each other site, keyed by the index of the sender.
    pub(super) called_at: BTreeMap<usize, Micros>,
    gossip: Gossip,
    mover: Mover,
    entries: u64,
}

impl Site {
    pub(super) fn table(&self) -> Option<&Table> {
        self.store.shard_table().map(|it| &**it)
    }

    /// Returns the site's shard table if, according to that table, the site is an active group.
    pub(super) fn serving(&self) -> Option<&Table> {
        self.table().filter(|it| it.is_of(self.cluster) && !it.is_removed)
    }

    pub(super) fn row(&self) -> Group {
        Group::new(self.cluster, NodeId(1), [(NodeId(1), self.address.clone())])
    }

    pub(super) fn works(&self) -> bool {
        self.state == State::Running && self.trouble != Trouble::Leaderless
    }

    pub(super) fn obeys_operator(&self) -> bool {
        self.state == State::Running && self.trouble == Trouble::None
    }

    /// Returns the keys in the site's own slots, each with the sequence number of its last write.
    pub(super) fn versions(&self) -> Versions {
        let version = |value: &[u8]| str::from_utf8(value).ok()?.parse().ok();
        self.store.items().filter_map(|it| Some((it.key.to_vec(), version(it.value)?))).collect()
    }

    /// Returns the keys that the site must not delete: the keys of its own slots, and the keys that it keeps
    /// after a repair. Keys of slots that are migrating away are included only with `also_leaving`.
    fn entrusted(&self, also_leaving: bool) -> BTreeSet<Vec<u8>> {
        let stays =
            |key: &[u8]| also_leaving || self.table().is_none_or(|it| it.leaving(slot_of(key)).is_none());
        let keys = self.store.stored_keys().chain(self.store.kept_keys());
        keys.map(|it| it.name().to_vec()).filter(|key| stays(key)).collect()
    }

    pub(super) fn run(&mut self, call: Call) -> Result<Value, String> {
        let (mut reply, at) = (Vec::new(), Context::at(self.entries + 1, 0));
        match call {
            Call::Write(command) => self.store.apply(at, &command, &mut reply),
            Call::Read(query) => self.store.query(at, &query, &mut reply),
        }
        self.entries += 1;
        match Value::parse(&reply.into()) {
            Ok(Value::Error(text)) => Err(String::from_utf8_lossy(&text).into()),
            reply => reply.map_err(|it| it.to_string()),
        }
    }

    /// Applies an admin command. The outer error reports that the store deleted a key that it had to keep. The
    /// inner error is the store's refusal of the command.
    pub(super) fn obey(&mut self, order: &AdminCommand) -> Result<Result<Value, String>, String> {
        self.guarded(|site| site.run(order.call()))
    }

    fn guarded<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> Result<T, String> {
        let before = self.entrusted(false);
        let result = work(self);
        match before.difference(&self.entrusted(true)).next() {
            Some(key) => {
                Err(format!("keys: {} has let go of {}", self.address, String::from_utf8_lossy(key)))
            }
            None => Ok(result),
        }
    }
}

pub(super) struct Fleet {
    pub(super) sites: Vec<Site>,
    pub(super) now: Micros,
    pub(super) rng: Rng,
    pub(super) tally: Tally,
    addresses: u64,
    writes: u64,
}

impl Fleet {
    /// Creates a sharded cluster of one to three groups, and writes every key once.
    pub(super) fn new(seed: u64) -> Self {
        let (sites, tally, rng) = (Vec::new(), Tally::default(), Rng::stream(seed, 321));
        let mut fleet = Self { sites, now: 0, rng, tally, addresses: 0, writes: 0 };
        (0..=seed % 3).for_each(|_| _ = fleet.found(None, None));
        let table = Table::new(7, seed.into(), fleet.sites.iter().map(Site::row).collect());
        (0..).zip(&mut fleet.sites).for_each(|(own, site)| _ = site.run(table.setup(own).call()));
        (0..KEYS).for_each(|key| fleet.write(key));
        fleet
    }

    pub(super) fn any(&mut self, test: impl Fn(&Site) -> bool) -> Option<usize> {
        let all: Vec<_> = (0..self.sites.len()).filter(|at| test(&self.sites[*at])).collect();
        all.get(self.rng.below(all.len().max(1) as u64) as usize).copied()
    }

    /// Returns the index of the site that is running at `address`.
    pub(super) fn at(&self, address: &str) -> Option<usize> {
        self.sites.iter().position(|it| it.state == State::Running && it.address == address)
    }

    /// Starts a new cluster, either empty or restored from `backup`, and returns the index of its site. The
    /// cluster gets a new address if `address` is `None` or in use.
    pub(super) fn found(&mut self, address: Option<String>, backup: Option<KvStore>) -> usize {
        let at = self.sites.len();
        self.sites.push(Site {
            store: backup.unwrap_or_else(|| KvStore::newest(at as u128)),
            cluster: 1 + at as u128,
            address: address.unwrap_or_default(),
            state: State::Stopped,
            trouble: Trouble::None,
            callers: Callers::default(),
            called_at: BTreeMap::new(),
            gossip: Gossip::default(),
            mover: Mover::default(),
            // Start after the highest index of any site, because the log of a restored cluster continues after
            // its backup.
            entries: self.sites.iter().map(|it| it.entries).max().unwrap_or(0),
        });
        self.start(at);
        at
    }

    pub(super) fn start(&mut self, at: usize) {
        if self.sites[at].address.is_empty() || self.at(&self.sites[at].address).is_some() {
            self.addresses += 1;
            self.sites[at].address = format!("host{}:1", self.addresses);
        }
        let site = &mut self.sites[at];
        (site.state, site.trouble) = (State::Running, Trouble::None);
        (site.callers, site.called_at) = Default::default();
        (site.gossip, site.mover) = (Gossip::default().asking_every(3 * TICK), Mover::new(512));
    }

    /// Writes the key numbered `key` at a random cluster that serves its slot.
    fn write(&mut self, key: u64) {
        self.writes += 1;
        let argv: [bytes::Bytes; 3] =
            ["SET".into(), format!("key{key}").into(), self.writes.to_string().into()];
        let serves =
            |site: &Site| site.works() && site.serving().is_some_and(|it| it.serves(slot_of(&argv[1])));
        if let Some((at, call)) = self.any(serves).zip(kv::parse(&argv).ok()) {
            _ = self.sites[at].run(call);
        }
    }

    pub(super) fn pass(&mut self, ticks: u64) -> Result<(), String> {
        for _ in 0..ticks {
            self.now += TICK;
            let key = self.rng.below(KEYS);
            self.write(key);
            (0..self.sites.len()).try_for_each(|at| self.step(at))?;
        }
        Ok(())
    }

    /// Runs one round of gossip and slot migration for the site `from`, as the real driver does at a leader.
    fn step(&mut self, from: usize) -> Result<(), String> {
        let (site, now) = (&mut self.sites[from], self.now);
        let Some(table) =
            site.store.shard_table().filter(|it| site.works() && it.is_of(site.cluster)).cloned()
        else {
            return Ok(());
        };
        let row = site.row();
        if let Some(report) = site.gossip.report(now, &table, row, site.mover.stall()) {
            _ = site.run(report);
        }
        for gossip_message in site.gossip.letters(now, &site.store) {
            let answer = self.carry(from, &gossip_message)?;
            self.sites[from].gossip.answered(now, gossip_message.to, answer);
        }
        let site = &mut self.sites[from];
        match site.mover.step(now, &site.store) {
            Some(MigrationStep::Call(call)) => _ = site.guarded(|site| site.run(call))?,
            Some(MigrationStep::Letter(gossip_message)) => {
                let answer = self.carry(from, &gossip_message)?;
                self.sites[from].mover.answered(now, answer);
            }
            None => {}
        }
        Ok(())
    }

    /// Delivers a message from the site `from` to another group, modeling the network and the receiver's
    /// gateway. The outer error is a violation, and the inner result is the answer that the sender gets.
    fn carry(
        &mut self,
        from: usize,
        gossip_message: &GossipMessage,
    ) -> Result<Result<Value, String>, String> {
        let is_connected =
            |at: &usize| [from, *at].iter().all(|it| self.sites[*it].trouble != Trouble::CutOff);
        let Some(to) = self.at(&gossip_message.address).filter(is_connected) else {
            return Ok(Err("no answer".into()));
        };
        let (site, argv) = (&mut self.sites[to], gossip_message.words());
        if let [_, b"LEARN", news, ..] = argv[..] {
            site.callers.note(self.now, news);
            site.called_at.insert(from, self.now);
        }
        let is_copy = site.table().is_some_and(|it| !it.is_of(site.cluster));
        match (site.works() && (!is_copy || argv[1] == b"TABLE"), gossip_message.call()) {
            (false, _) => Ok(Err("CLUSTERDOWN".into())),
            (true, query @ Call::Read(_)) => Ok(site.run(query)),
            (true, command) => site.guarded(|site| site.run(command)),
        }
    }
}
