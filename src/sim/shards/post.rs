//! Runs a gossip sender (`Gossip`) and a migration state machine (`Mover`) for each node that considers itself
//! leader, as the real driver does.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use super::MS;
use super::world::{Address, Shared, address, request_of};
use crate::kv::{Call, KvStore};
use crate::raft::Term;
use crate::redis::resp::Value;
use crate::shard::{Gossip, GossipMessage, MigrationStep, Move, Mover};

/// The gossip sender and the migration state machine of one leader, and the id of its cluster.
type Office = Rc<RefCell<(Gossip, Mover, u128)>>;

#[derive(Default)]
pub(super) struct Post {
    offices: BTreeMap<Address, (Term, Office)>,
    /// For each site, the time until which its gossip and migration are suspended. These random stalls expose
    /// every stage of a migration to repairs and late messages.
    naps: BTreeMap<usize, crate::time::Micros>,
    outgoing: BTreeMap<usize, Move>,
}

impl Post {
    pub(super) fn step(&mut self, world: &Shared) {
        let sites: Vec<_> =
            world.get().sites.iter().map(|it| (it.cluster.nodes(), it.table.clone())).collect();
        for (site, (nodes, table)) in sites.into_iter().enumerate() {
            if table
                .and_then(|it| it.moves.outgoing)
                .is_some_and(|it| self.outgoing.insert(site, it) != Some(it))
            {
                world.count("moves");
                let state = world.get().sites[site].newest().and_then(|(_, it)| it.state().fork_state());
                state
                    .into_iter()
                    .filter(|_| world.one_in(2))
                    .for_each(|it| world.spawn(linger(world.clone(), it)));
            }
            let nap = self.naps.entry(site).or_default();
            if world.now() < *nap {
                continue;
            }
            for at in nodes.into_iter().map(|node| (site, node)) {
                // Occasionally drop a leader's mover. Its replacement starts the current batch of keys again
                // while chunks from the old mover are still in flight.
                if self.step_leader(world, at).is_none() || world.one_in(200) {
                    self.offices.remove(&at);
                }
            }
        }
    }

    fn step_leader(&mut self, world: &Shared, at @ (site, node): Address) -> Option<()> {
        let state = world.get();
        let (site, now) = (&state.sites[site], state.now);
        let replica =
            site.cluster.replica(node).filter(|it| it.status().leader == Some(node) && Mover::may_run(it))?;
        let (store, term) = (replica.state(), replica.status().term);
        let (known, office) = self.offices.entry(at).or_insert_with(|| {
            let mover = Mover::new(chunk_bytes(state.seed)).with_most_slots(if state.seed % 4 == 1 {
                4096
            } else {
                16_384
            });
            (
                term,
                Rc::new(RefCell::new((Gossip::default(), mover, site.row(node).map_or(0, |it| it.cluster)))),
            )
        });
        let (gossip, mover, cluster) = &mut *office.borrow_mut();
        let Some(table) = store.shard_table().filter(|it| it.is_of(*cluster)) else {
            return (*known == term).then_some(());
        };
        let row = now.is_multiple_of(100 * MS).then(|| site.row(node)).flatten();
        let report = row.and_then(|row| gossip.report(now, table, row, mover.stall()));
        let (letters, errand) = (gossip.letters(now, store), mover.step(now, store));
        drop(state);
        if errand.is_some() && world.one_in(25) {
            self.naps.insert(at.0, now + world.below(1_500 * MS));
        }
        report.into_iter().for_each(|call| propose(world, at, call));
        letters.into_iter().for_each(|gossip_message| {
            world.spawn(carry(world.clone(), office.clone(), gossip_message, false))
        });
        match errand {
            Some(MigrationStep::Call(call)) => propose(world, at, call),
            Some(MigrationStep::Letter(gossip_message)) => {
                world.spawn(carry(world.clone(), office.clone(), gossip_message, true))
            }
            None => {}
        }
        (*known == term).then_some(())
    }
}

fn chunk_bytes(seed: u64) -> usize {
    if super::world::is_busy(seed) { 16 << 10 } else { 300 << (seed % 5) }
}

/// Simulates a deposed leader whose mover keeps sending alongside the new leader's. It uses an old copy of the
/// state and a different chunk size, so its batches differ.
async fn linger(world: Shared, store: KvStore) {
    let mover = Mover::new(chunk_bytes(world.get().seed) * 9 / 10);
    let office = Office::new(RefCell::new((Gossip::default(), mover, 0)));
    for _ in 0..20 {
        let Some(MigrationStep::Letter(gossip_message)) = office.borrow_mut().1.step(world.now(), &store)
        else {
            return;
        };
        carry(world.clone(), office.clone(), gossip_message, true).await;
    }
}

/// Submits `call` to the node's own group. Half of the time during faults, also submits late duplicates, as a
/// deposed leader does when it forwards its call.
fn propose(world: &Shared, (site, node): Address, call: Call) {
    let (later, request) = (world.clone(), request_of(call));
    world.get().sites[site].cluster.request(node, request.clone());
    if world.one_in(2) {
        world.spawn(async move {
            for _ in 0..4 {
                later.linger().await;
                later.get().sites[site].cluster.request(node, request.clone());
            }
        });
    }
}

async fn carry(
    world: Shared,
    office: Office,
    gossip_message: GossipMessage,
    is_of_mover: bool,
) -> Option<()> {
    world.count(if is_of_mover { "offers and chunks" } else { "news" });
    let answer = match world.send(address(&gossip_message.address)?, &gossip_message.words()).await {
        Some(Value::Error(text)) => Err(String::from_utf8_lossy(&text).into()),
        reply => reply.ok_or("no answer".into()),
    };
    let (gossip, mover, _) = &mut *office.borrow_mut();
    if is_of_mover {
        mover.answered(world.now(), answer)
    } else {
        gossip.answered(world.now(), gossip_message.to, answer)
    }
    Some(())
}
