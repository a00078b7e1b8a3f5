//! Decides where members and leaders belong. The directory's leader runs this, and records the result.
//!
//! Members and leaders are spread by their number, and not by their load. A silent host gets no new member while another
//! host could, but it loses none: only an operator knows whether it comes back.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{Command, Directory, Group, Phase, REPLICAS};
use crate::raft::NodeId;
use crate::time::Micros;

/// The most groups that one host helps to found at a time, and the most moves.
const FOUNDINGS: usize = 48;
const MOVES: usize = 8;

/// The most leaders that one plan moves.
const LEADER_MOVES: usize = 64;

/// The time after which a founding is given up, and the same if other hosts could replace a silent one.
const FOUNDING_TIME: Micros = 20_000_000;
const SILENT_FOUNDING_TIME: Micros = 2_000_000;

/// What the directory's leader knows of a host in the directory's cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::groups) enum Presence {
    Silent,
    /// The host has just come back, and is still busy with its start.
    Recent,
    Steady,
}

/// Returns the number of members that a group should have, if the directory's cluster has this many `members`. That number is
/// too low while a host is repaired, and the number of registered hosts is too low just after the founding.
pub(in crate::groups) fn replicas(directory: &Directory, members: usize) -> usize {
    REPLICAS.min(members.max(directory.hosts.len()))
}

#[derive(Debug, Clone, Copy, Default)]
struct Load {
    members: usize,
    leaders: usize,
    descriptors: u64,
    foundings: usize,
    moves: usize,
}

#[derive(Debug, Default)]
pub(in crate::groups) struct Planner {
    /// The time at which this leader has first seen each founding in progress, by its epoch.
    foundings: BTreeMap<u64, Micros>,
}

impl Planner {
    /// Returns the next commands for `directory`. `hosts` are the members of the directory's cluster.
    pub(in crate::groups) fn plan(
        &mut self,
        directory: &Directory,
        hosts: &BTreeMap<NodeId, Presence>,
        now: Micros,
    ) -> Vec<Command> {
        let (mut plan, mut commands) = (Plan::new(directory, hosts), Vec::new());
        let known = core::mem::take(&mut self.foundings);
        let mut leader_moves = 0;
        for (name, group) in &directory.groups {
            let hosts = match group.phase {
                Phase::Unplaced
                    if !plan.has_free_host() || !directory.survivors(|it| it == name).is_empty() =>
                {
                    None
                }
                Phase::Unplaced => plan.place(group),
                Phase::Placed | Phase::Founding => {
                    let since = known.get(&group.epoch).copied().unwrap_or(now);
                    self.foundings.insert(group.epoch, since);
                    let silent = |hosts: &[NodeId]| {
                        hosts.iter().filter(|it| plan.presence(**it) == Presence::Silent).count()
                    };
                    let present = Vec::from_iter(group.hosts());
                    let is_better = |hosts: &[NodeId]| {
                        silent(hosts) < silent(&present) || present.get(..1).is_some_and(|it| silent(it) > 0)
                    };
                    let again =
                        (now - since >= SILENT_FOUNDING_TIME).then(|| plan.place_again(group)).flatten();
                    again.filter(|it| now - since >= FOUNDING_TIME || is_better(it))
                }
                Phase::Restoring => plan.fill(group),
                Phase::Serving => plan.fill(group).or_else(|| plan.spread_members(group)).or_else(|| {
                    plan.spread_leaders(group)
                        .filter(|_| leader_moves < LEADER_MOVES)
                        .inspect(|_| leader_moves += 1)
                }),
            };
            if let Some(hosts) = hosts {
                plan.count_assignment(group, &hosts);
                commands.push(Command::Assign { name: name.clone(), epoch: group.epoch, hosts });
            }
        }
        for (&host, _) in directory.hosts.iter().filter(|(id, it)| it.is_drained && !hosts.contains_key(id)) {
            if plan.load(host).descriptors == 0 || directory.deletions.values().any(|it| it.host == host) {
                commands.push(Command::Forget { host });
            }
        }
        commands
    }

    /// Returns whether a founding is in progress, so that time alone can change the plan.
    pub(in crate::groups) fn has_foundings(&self) -> bool {
        !self.foundings.is_empty()
    }
}

/// The loads of the hosts, including the assignments that were planned so far.
struct Plan<'a> {
    directory: &'a Directory,
    hosts: &'a BTreeMap<NodeId, Presence>,
    replicas: usize,
    loads: BTreeMap<NodeId, Load>,
}

impl<'a> Plan<'a> {
    fn new(directory: &'a Directory, hosts: &'a BTreeMap<NodeId, Presence>) -> Self {
        let mut plan =
            Self { directory, hosts, replicas: replicas(directory, hosts.len()), loads: BTreeMap::new() };
        for group in directory.groups.values() {
            let descriptors = plan.descriptors(group);
            // Work that waits for a silent host must not hold up all other work.
            let is_moving =
                !group.is_settled && group.hosts().all(|it| plan.presence(it) != Presence::Silent);
            for (place, seat) in group.all_seats().enumerate() {
                let load = plan.loads.entry(seat.host).or_default();
                load.descriptors += descriptors;
                load.members += usize::from(place < group.seats.len());
                load.leaders += usize::from(place == 0);
                load.foundings += usize::from(matches!(group.phase, Phase::Placed | Phase::Founding));
                load.moves +=
                    usize::from(is_moving && matches!(group.phase, Phase::Serving | Phase::Restoring));
            }
        }
        plan
    }

    fn presence(&self, host: NodeId) -> Presence {
        self.hosts.get(&host).copied().unwrap_or(Presence::Silent)
    }

    fn load(&self, host: NodeId) -> Load {
        self.loads.get(&host).copied().unwrap_or_default()
    }

    fn is_drained(&self, host: NodeId) -> bool {
        self.directory.hosts.get(&host).is_some_and(|it| it.is_drained)
    }

    fn descriptors(&self, group: &Group) -> u64 {
        self.directory.kinds.get(&group.kind).map_or(0, |it| it.descriptors)
    }

    fn has_free_host(&self) -> bool {
        self.hosts.keys().any(|it| self.load(*it).foundings < FOUNDINGS)
    }

    fn count_assignment(&mut self, group: &Group, hosts: &[NodeId]) {
        let (descriptors, is_new) =
            (self.descriptors(group), !matches!(group.phase, Phase::Serving | Phase::Restoring));
        let is_move = !is_new && hosts.iter().any(|host| group.hosts().all(|it| it != *host));
        for (place, host) in group.hosts().enumerate() {
            let load = self.loads.entry(host).or_default();
            load.members -= 1;
            load.leaders -= usize::from(place == 0);
        }
        for (place, &host) in hosts.iter().enumerate() {
            let load = self.loads.entry(host).or_default();
            load.descriptors += if group.seat_at(host).is_none() { descriptors } else { 0 };
            load.members += 1;
            load.leaders += usize::from(place == 0);
            load.foundings += usize::from(is_new);
            load.moves += usize::from(is_move);
        }
    }

    /// Returns the hosts that can run a member of `group`, beginning with the best.
    fn candidates(&self, group: &Group) -> Vec<NodeId> {
        let needed = self
            .directory
            .kinds
            .get(&group.kind)
            .map_or(group.version, |it| it.version.at_least(group.version));
        let is_able = |host: &NodeId| {
            self.directory.hosts.get(host).is_some_and(|it| {
                let has_room = self.load(*host).descriptors + self.descriptors(group) <= it.offer.descriptors;
                it.offer.kinds.get(&group.kind).is_some_and(|it| it.0.covers(&needed))
                    && (has_room || group.seat_at(*host).is_some())
            })
        };
        let mut hosts = Vec::from_iter(self.hosts.keys().copied().filter(is_able));
        hosts.sort_by_key(|it| {
            (self.is_drained(*it), self.presence(*it) == Presence::Silent, self.load(*it).members)
        });
        hosts
    }

    /// Returns the hosts for a new group, if a majority of them can found it now.
    fn place(&self, group: &Group) -> Option<Vec<NodeId>> {
        self.place_again(group).filter(|hosts| hosts.iter().all(|it| self.load(*it).foundings < FOUNDINGS))
    }

    fn place_again(&self, group: &Group) -> Option<Vec<NodeId>> {
        let mut hosts = self.candidates(group).get(..self.replicas)?.to_vec();
        hosts.sort_by_key(|it| (self.presence(*it) == Presence::Silent, self.load(*it).leaders));
        Some(hosts).filter(|it| it.get(it.len() / 2).is_some_and(|it| self.presence(*it) != Presence::Silent))
    }

    /// Returns the best host that could take another member of `group` now.
    fn target(&self, group: &Group, taken: &[NodeId]) -> Option<NodeId> {
        let is_free = |it: &NodeId| {
            !taken.contains(it) && !self.is_drained(*it) && self.presence(*it) == Presence::Steady
        };
        self.candidates(group).into_iter().find(is_free).filter(|it| self.load(*it).moves < MOVES)
    }

    /// Replaces the members on drained hosts, and adds those that are missing. A restore keeps its source, and avoids silent
    /// hosts.
    fn fill(&self, group: &Group) -> Option<Vec<NodeId>> {
        let first_to_move = usize::from(group.phase == Phase::Restoring);
        let must_go = |host| {
            self.is_drained(host)
                || (group.phase == Phase::Restoring && self.presence(host) == Presence::Silent)
        };
        if group.seats.len() >= self.replicas && !group.hosts().skip(first_to_move).any(must_go) {
            return None;
        }
        let mut hosts = Vec::from_iter(group.hosts());
        for place in first_to_move..self.replicas.max(hosts.len()) {
            if hosts.get(place).is_none_or(|it| must_go(*it))
                && let Some(target) = self.target(group, &hosts)
            {
                match hosts.get_mut(place) {
                    Some(host) => *host = target,
                    None => hosts.push(target),
                }
            }
        }
        Some(hosts).filter(|it| !it.iter().copied().eq(group.hosts()))
    }

    fn is_at_rest(&self, group: &Group) -> bool {
        group.is_settled && group.hosts().all(|it| self.presence(it) == Presence::Steady)
    }

    /// Moves the member on the group's fullest host, if another host has two members fewer.
    fn spread_members(&self, group: &Group) -> Option<Vec<NodeId>> {
        let from =
            group.hosts().max_by_key(|it| self.load(*it).members).filter(|_| self.is_at_rest(group))?;
        let is_emptier = |host: &NodeId| self.load(*host).members + 2 <= self.load(from).members;
        self.hosts.keys().find(|it| is_emptier(it)).filter(|_| self.load(from).moves < MOVES)?;
        let to = self.target(group, &Vec::from_iter(group.hosts())).filter(is_emptier)?;
        Some(group.hosts().map(|it| if it == from { to } else { it }).collect())
    }

    /// Prefers another member as the leader, if its host has two leaders fewer.
    fn spread_leaders(&self, group: &Group) -> Option<Vec<NodeId>> {
        let from = group.hosts().next().filter(|_| self.is_at_rest(group))?;
        let to = group.hosts().filter(|it| !self.is_drained(*it)).min_by_key(|it| self.load(*it).leaders)?;
        (self.load(to).leaders + 2 <= self.load(from).leaders)
            .then(|| [to].into_iter().chain(group.hosts().filter(|it| *it != to)).collect())
    }
}
