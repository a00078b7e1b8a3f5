//! Tests of sharding without Raft. Each group is a single store with its gossip sender and its migration state
//! machine.
//!
//! This file has the test harness and the tests of gossip. `tests/moves.rs` tests slot migrations, and
//! `tests/repairs.rs` tests repairs after disasters.

mod moves;
mod repairs;

use bytes::BytesMut;
use quorate_core::internal::Hooks;

use super::*;
use crate::command::Call;
use crate::kv::{Effects, KvStore};
use crate::raft::NodeId;
use crate::redis::pubsub::Scope;
use crate::redis::resp::Value;
use crate::replica::{Context, Restorer, StateMachine, View};
use crate::rng::Rng;
use crate::time::Micros;

const STEP: Micros = 10_000;

fn row(group: usize, leader: u64) -> Group {
    let addresses = (1..=3).map(|id| (NodeId(id), format!("g{group}:{id}")));
    Group::new(1 + group as u128, NodeId(leader), addresses)
}

pub(crate) fn table(groups: usize) -> Table {
    Table::new(7, 8, (0..groups).map(|it| row(it, 1)).collect())
}

struct Site {
    store: KvStore,
    gossip: Gossip,
    mover: Mover,
    row: Group,
    entries: u64,
    is_down: bool,
    callers: Callers,
}

impl Site {
    fn run(&mut self, call: Call) -> String {
        String::from_utf8_lossy(&self.reply(call)).trim_end().into()
    }

    fn reply(&mut self, call: Call) -> Bytes {
        let mut out = Vec::new();
        self.entries += u64::from(matches!(call, Call::Write(_)));
        let (Call::Write(packed) | Call::Read(packed)) = call;
        self.store.apply_in_pieces(
            Context::at(self.entries, 1_000_000 * self.row.cluster as u64),
            &packed,
            true,
            &mut out,
        );
        out.into()
    }

    fn say(&mut self, line: &str) -> String {
        let argv: Vec<_> = line.split(' ').map(|it| Bytes::from(it.to_owned())).collect();
        self.run(crate::kv::CommandInfo::find(&argv[0]).unwrap().encode(&argv, &mut BytesMut::new()).unwrap())
    }

    fn table(&self) -> &Table {
        self.store.shard_table().unwrap()
    }

    fn restart(&mut self) {
        let (mut view, mut bytes, mut restorer) = (self.store.view(), Vec::new(), KvStore::restorer());
        while view.read(999, &mut bytes) {}
        restorer.push(&bytes).unwrap();
        let old = core::mem::replace(&mut self.store, restorer.finish().unwrap());
        assert_eq!(old.digest(), self.store.digest());
        self.store.keep_published(Some(b""));
    }
}

fn site(group: usize) -> Site {
    let mut store = KvStore::newest(group as u128);
    store.keep_published(Some(b""));
    Site {
        store,
        gossip: Gossip::default(),
        mover: Mover::new(4096),
        row: row(group, 1),
        entries: 0,
        is_down: false,
        callers: Callers::default(),
    }
}

struct World {
    sites: Vec<Site>,
    now: Micros,
    /// The percentage of requests between groups that are lost. The same percentage of the answers is lost too.
    loss: u64,
    rng: Rng,
}

impl World {
    fn new(groups: usize) -> Self {
        let mut sites: Vec<_> = (0..groups).map(site).collect();
        (0..groups)
            .for_each(|own| assert_eq!(sites[own].run(table(groups).setup(own as GroupId).call()), ":1"));
        Self { sites, now: 0, loss: 0, rng: Rng::new(1) }
    }

    /// Runs gossip and migrations for the duration `time`, and returns the number of log entries that all
    /// groups wrote. A request and its answer take one step.
    fn run_for(&mut self, time: Micros) -> u64 {
        let before: u64 = self.sites.iter().map(|it| it.entries).sum();
        for _ in 0..time / STEP {
            self.now += STEP;
            for from in 0..self.sites.len() {
                let Some(it) = self.sites.get_mut(from).filter(|it| !it.is_down) else { continue };
                let report = it.gossip.report(
                    self.now,
                    it.store.shard_table().unwrap(),
                    it.row.clone(),
                    it.mover.stall(),
                );
                let letters = it.gossip.letters(self.now, &it.store);
                if let Some(report) = report {
                    it.run(report);
                }
                match it.mover.step(self.now, &it.store) {
                    Some(MigrationStep::Call(call)) => drop(it.run(call)),
                    Some(MigrationStep::Letter(gossip_message)) => {
                        let answer = self.carry(&gossip_message);
                        self.sites[from].mover.answered(self.now, answer);
                    }
                    None => {}
                }
                for gossip_message in letters {
                    let answer = self.carry(&gossip_message);
                    self.sites[from].gossip.answered(self.now, gossip_message.to, answer);
                }
            }
        }
        self.sites.iter().map(|it| it.entries).sum::<u64>() - before
    }

    fn carry(&mut self, gossip_message: &GossipMessage) -> Result<Value, String> {
        let to = &mut self.sites[usize::from(gossip_message.to)];
        if to.row.addresses().all(|it| it != gossip_message.address) {
            return Err("nobody is there".into());
        }
        if gossip_message.kind == crate::shard_table::news::Kind::Learn && !to.is_down {
            to.callers.note(self.now, &gossip_message.body);
        }
        let reply =
            (!to.is_down && !self.rng.chance(self.loss, 100)).then(|| to.reply(gossip_message.call()));
        match Value::parse(&reply.filter(|_| !self.rng.chance(self.loss, 100)).ok_or("lost")?).unwrap() {
            Value::Error(text) => Err(String::from_utf8_lossy(&text).into()),
            reply => Ok(reply),
        }
    }

    fn survey(&self) -> Survey {
        let mut survey = Survey::default();
        self.sites
            .iter()
            .filter(|it| !it.is_down)
            .for_each(|it| survey.enter(it.table().clone(), it.row.clone()));
        survey
    }

    fn send(&mut self, orders: Vec<AdminCommand>) {
        orders.iter().for_each(|it| assert_eq!(self.sites[usize::from(it.to())].run(it.call()), ":1"));
    }

    /// Runs a repair that gives up the groups that are down.
    fn repair(&mut self) {
        let (era, orders) = self.survey().freeze(0);
        self.send(orders);
        self.send(self.survey().repair(era, &self.survey().missing()).unwrap());
    }

    fn agrees(&self) -> bool {
        self.sites.iter().all(|it| it.table().groups == self.sites[0].table().groups)
    }
}

#[test]
fn gossip_about_a_new_leader_costs_one_log_entry_per_shard() {
    let mut world = World::new(100);
    assert_eq!((world.run_for(2 * STEP), world.agrees(), world.run_for(1_500_000)), (100 * 100, true, 0));
    (world.sites[42].row, world.sites[42].gossip) = (row(42, 2), Gossip::default());
    assert_eq!((world.run_for(2 * STEP), world.agrees()), (100, true));
    assert_eq!(world.sites[0].table().redirect(6900).unwrap(), "MOVED 6900 g42:2");
}

#[test]
fn relayed_pubsub_messages_arrive_once_and_in_order_despite_loss_and_failover() {
    let (mut world, mut received) = (World::new(3), Vec::new());
    (world.loss, world.sites[2].is_down) = (20, true);
    for n in 0..=199 {
        let mut effects = Effects::default();
        (0..2).for_each(|part| effects.publish(Scope::Channel, b"news", &[n, part]));
        effects.publish(Scope::Shard, b"stays", b"");
        world.sites[0].run(Call::Write(effects.finish(b":0\r\n")));
        world.run_for(if n == 199 { 5_000_000 } else { STEP });
        received.extend(world.sites[1].store.take_published().iter().map(|it| it.payload.to_vec()));
        if n % 30 == 0 {
            world.sites[0].gossip = Gossip::default();
            world.sites[1].restart();
        }
    }
    assert_eq!(received, (0..=199).flat_map(|n| [[n, 0], [n, 1]]).collect::<Vec<_>>());
    assert_eq!(world.sites[0].table().warnings(), ["group 2 cannot be reached: lost"]);
    (world.loss, world.sites[2].is_down) = (0, false);
    world.run_for(2_000_000);
    assert!(world.agrees() && world.sites[0].table().warnings().is_empty());
    assert!(world.sites[2].store.take_published().is_empty());
}

#[test]
fn shard_stops_serving_once_a_restored_copy_replaces_it() {
    let mut world = World::new(2);
    let original = world.sites[1].store.fork_state().unwrap();
    world.sites[1].row.cluster = 99;
    world.repair();
    (world.sites[1].store, world.sites[1].row.cluster) = (original, 2);
    world.run_for(1_000_000);
    assert!(!world.sites[1].table().is_of(2) && world.sites[0].table().groups[&1].cluster == 99);
}

#[test]
fn shards_learn_each_others_new_addresses_through_a_third_shard() {
    let mut world = World::new(3);
    world.run_for(2 * STEP);
    for site in &mut world.sites[1..] {
        site.row.members.values_mut().for_each(|it| it.address.insert_str(0, "new-"));
        site.gossip = Gossip::default();
    }
    world.run_for(8_000_000);
    assert!(world.agrees() && world.sites[1].table().warnings().is_empty());
    assert_eq!(world.sites[1].table().redirect(16_000).unwrap(), "MOVED 16000 new-g2:1");
}

#[test]
fn pubsub_relay_between_shards_reports_when_it_cannot_keep_up() {
    let mut world = World::new(2);
    let mut publish = |count: usize| {
        for _ in 0..count {
            let mut effects = Effects::default();
            effects.publish(Scope::Channel, b"news", &[0; 1 << 20]);
            world.sites[0].run(Call::Write(effects.finish(b":0\r\n")));
        }
        world.run_for(20 * STEP);
        world.sites[0].gossip.take_overrun().len()
    };
    assert_eq!([10, 10, 20, 1].map(&mut publish), [0, 0, 1, 0]);
}

#[test]
fn shard_is_told_of_the_pubsub_messages_that_it_has_missed() {
    // The outage, whether a message is published in it, and whether the sender gets a new leader.
    for (seconds, publishes, fails_over) in
        [(1, true, false), (5, false, false), (5, true, false), (15, true, true)]
    {
        let mut world = World::new(2);
        world.run_for(2 * STEP);
        world.sites[1].is_down = true;
        if publishes {
            let mut effects = Effects::default();
            effects.publish(Scope::Channel, b"news", b"lost");
            world.sites[0].run(Call::Write(effects.finish(b":0\r\n")));
        }
        world.run_for(seconds * 1_000_000);
        if fails_over {
            world.sites[0].gossip = Gossip::default();
        }
        world.sites[1].is_down = false;
        world.run_for(3_000_000);
        let (gap, has_arrived) =
            (world.sites[1].store.last_gap(), !world.sites[1].store.take_published().is_empty());
        assert_eq!(gap > 0, publishes && !has_arrived, "{seconds} s");
        assert!(gap > 0 || !(publishes && seconds == 5), "the message of a lasting outage is dropped");
        world.run_for(3_000_000);
        assert_eq!(world.sites[1].store.last_gap(), gap, "it is told once");
    }
}

#[test]
fn invalid_shard_setup_is_rejected_and_leaves_the_store_unchanged() {
    let mut it = site(0);
    it.say("set a 1");
    let digest = it.store.digest();
    assert!(
        it.run(table(2).setup(0).call()).contains("it has keys")
            && it.run(table(1).setup(1).call()).contains("malformed")
    );
    assert_eq!(it.store.digest(), digest);
    assert_eq!([it.run(table(1).setup(0).call()), it.say("incr a")], [":1", ":2"]);
    assert!(it.run(table(2).setup(1).call()).contains("another sharded cluster"));
    for line in ["move a 1", "swapdb 0 1", "copy a b db 1", "sort l by w*", "sort l get {m}*"] {
        assert!(it.say(line).contains("luster mode"), "{line}");
    }
    assert_eq!(it.say("sort l by {l}* get #"), "*0");
    it.restart();
}

#[test]
fn corrupt_shard_messages_never_make_the_shard_table_invalid() {
    let mut world = World::new(2);
    world.run_for(STEP);
    let gossip_message = Gossip::default().letters(0, &world.sites[1].store).remove(0);
    for (is_new, Call::Write(whole) | Call::Read(whole)) in
        [(true, table(2).setup(0).call()), (false, gossip_message.call())]
    {
        for bit in 8..8 * whole.len() {
            let (mut bytes, mut it) =
                (whole.to_vec(), if is_new { site(0) } else { World::new(2).sites.remove(0) });
            bytes[bit / 8] ^= 1 << (bit % 8);
            it.run(Call::Write(bytes.into()));
            it.gossip.letters(0, &it.store);
            assert!(
                it.store.shard_table().is_none_or(|table| table.is_valid()) && !it.say("get a").is_empty()
            );
        }
    }
}
