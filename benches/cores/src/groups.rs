//! Compares 1, 100 and 10,000 groups of three in Quorate and in raft-rs: the heap of a member, the processor time of
//! an idle second, and the processor time of a write. Both send heartbeats every 100 ms. The figures have no sockets,
//! disks or timer heap in them, so they are the least that any host must pay.

use std::collections::VecDeque;

use quorate::raft::{Action, Actions, Config, DiskId, Event, NodeId, Raft, Recovered};
use quorate::time::{Micros, Now};

use crate::counting::live;
use crate::trio::three_voters;
use crate::{PAYLOAD, cpu_ns, raft_rs};

/// The length of a tick of raft-rs.
const TICK: Micros = 33_334;
const TICKS_IN_A_SECOND: usize = 30;

/// The number of writes in each measurement, which go to all groups in turn.
const WRITES: usize = 30_000;

trait Group {
    /// Lets `TICK` pass.
    fn tick(&mut self);
    fn write(&mut self);
}

impl Group for raft_rs::Trio {
    fn tick(&mut self) {
        self.tick();
    }

    fn write(&mut self) {
        self.propose([vec![7; PAYLOAD]]);
    }
}

/// Three Quorate cores, each with the time of its next wake-up.
struct Ours {
    cores: [(Raft, Micros); 3],
    now: Now,
}

impl Ours {
    fn new(sleep_after: Option<Micros>) -> Self {
        let now = Now::new(0, 1_700_000_000_000);
        let core = |id: u64| {
            let config = Config {
                heartbeat_interval: 100_000,
                election_timeout: 1_000_000,
                commit_delay: 0,
                ..Config::new(NodeId(id), 1)
            };
            let mut raft = Raft::new(config, Recovered::formed(DiskId(id.into()), &three_voters()), now)
                .expect("valid settings");
            raft.sleep_after(sleep_after);
            (raft, 0)
        };
        let mut group = Self { cores: [1, 2, 3].map(core), now };
        group.run(0, Event::Campaign);
        group
    }

    /// Steps the core `at` with `event`, and all cores with the events that follow from it.
    fn run(&mut self, at: usize, event: Event) {
        let (mut events, mut actions) = (VecDeque::from([(at, event)]), Actions::new());
        while let Some((at, event)) = events.pop_front() {
            let ((raft, wake), from) = (&mut self.cores[at], NodeId(at as u64 + 1));
            raft.step_into(self.now, [event], &mut actions);
            for action in actions.drain() {
                match action {
                    Action::Persist(persist) => events.push_back((at, Event::Persisted { id: persist.id })),
                    Action::Send { to, message } => {
                        events.push_back((to.0 as usize - 1, Event::Receive { from, message }))
                    }
                    Action::WakeAt(at) => *wake = at,
                    Action::Halt(fault) => panic!("{fault}"),
                    _ => {}
                }
            }
        }
    }
}

impl Group for Ours {
    fn tick(&mut self) {
        self.now.mono += TICK;
        for at in 0..3 {
            if self.cores[at].1 <= self.now.mono {
                self.cores[at].1 = Micros::MAX;
                self.run(at, Event::Wake);
            }
        }
    }

    fn write(&mut self) {
        let before = self.cores[2].0.status().applied;
        self.run(0, Event::Propose { proposal: 0, data: vec![7; PAYLOAD].into() });
        assert_eq!(self.cores[2].0.status().applied, before + 1);
    }
}

fn measure<G: Group>(name: &str, count: usize, create: impl Fn() -> G) {
    let before = live();
    let mut groups: Vec<G> = (0..count).map(|_| create()).collect();
    let idle = |groups: &mut [G], seconds: usize| {
        let start = cpu_ns();
        (0..seconds * TICKS_IN_A_SECOND).for_each(|_| groups.iter_mut().for_each(G::tick));
        (cpu_ns() - start) / seconds as f64 / 1e3
    };
    idle(&mut groups, 4);
    let (idle_us, bytes) = (idle(&mut groups, 3), (live() - before) / (3 * count as u64));
    let start = cpu_ns();
    (0..WRITES).for_each(|number| groups[number % count].write());
    let write_us = (cpu_ns() - start) / WRITES as f64 / 1e3;
    println!("| {count} | {name} | {bytes} | {idle_us:.0} | {write_us:.1} |");
}

/// Prints the comparison as a Markdown table.
pub fn compare() {
    println!("| groups | library | bytes for a member | µs for an idle second | µs for a write |");
    println!("| --: | --- | --: | --: | --: |");
    for count in [1, 100, 10_000] {
        measure("Quorate, with sleep", count, || Ours::new(Some(1_000_000)));
        measure("Quorate, without sleep", count, || Ours::new(None));
        measure("raft-rs", count, || raft_rs::Trio::new(true));
    }
}
