//! Tests of the directory together with the planner, with hosts that do at once what is recorded.

use alloc::vec;

use super::planner::{Planner, Presence};
use super::*;
use crate::groups::GroupSet;

struct Fleet {
    directory: Directory,
    hosts: BTreeMap<NodeId, Presence>,
    planner: Planner,
}

impl Fleet {
    fn of(hosts: u64, descriptors: u64) -> Self {
        let mut fleet =
            Self { directory: Directory::default(), hosts: BTreeMap::new(), planner: Planner::default() };
        (1..=hosts).for_each(|id| fleet.register(id, descriptors, 0));
        fleet
    }

    fn apply(&mut self, command: Command) -> Reply {
        self.directory.apply(Context::at(1, 1), command)
    }

    fn register(&mut self, id: u64, descriptors: u64, level: u64) {
        let offer = Offer { descriptors, kinds: [("kv".into(), (Version::new(12, level), 10))].into() };
        self.apply(Command::Register { host: NodeId(id), offer }).unwrap();
        self.hosts.insert(NodeId(id), Presence::Steady);
    }

    fn create(&mut self, names: impl IntoIterator<Item = impl Into<String>>) -> Reply {
        self.apply(Command::Create {
            names: names.into_iter().map(Into::into).collect(),
            kind: "kv".into(),
            replicas: 3,
        })
    }

    /// Records one plan, and returns the number of its commands.
    fn plan(&mut self, now: u64) -> usize {
        let commands = self.planner.plan(&self.directory, &self.hosts, now);
        commands.iter().for_each(|it| self.apply(it.clone()).unwrap());
        commands.len()
    }

    /// Plans until nothing is left to do. Returns the number of members that have left a host.
    fn settle(&mut self) -> usize {
        let mut moves = 0;
        while self.plan(0) > 0 {
            for (name, group) in
                self.directory.groups.clone().into_iter().filter(|it| it.1.phase != Phase::Unplaced)
            {
                moves += group.leaving.len();
                self.apply(Command::Settle {
                    name,
                    epoch: group.epoch,
                    version: group.version,
                    is_complete: true,
                })
                .unwrap();
            }
        }
        moves
    }

    /// Returns the members and the leaders of each host.
    fn loads(&self) -> Vec<[usize; 2]> {
        let count = |host, places| {
            self.directory.groups.values().filter(|it| it.hosts().take(places).any(|it| it == host)).count()
        };
        self.hosts.keys().map(|host| [count(*host, REPLICAS), count(*host, 1)]).collect()
    }

    fn acknowledge_deletions_at(&mut self, host: u64) {
        let own = self.directory.deletions.iter().filter(|it| it.1.host == NodeId(host));
        self.apply(Command::Deleted { members: own.map(|it| *it.0).collect() }).unwrap();
    }
}

#[test]
fn members_and_leaders_spread_to_new_hosts_and_leave_a_drained_host() {
    let mut fleet = Fleet::of(3, 100_000);
    fleet.create(GroupSet::new("users", 300).groups()).unwrap();
    assert_eq!((fleet.settle(), fleet.loads()), (0, vec![[300, 100]; 3]));

    (4..=5).for_each(|id| fleet.register(id, 100_000, 0));
    let moves = fleet.settle();
    assert!(fleet.loads().iter().all(|it| it[0] == 180 && it[1].abs_diff(60) <= 1), "{:?}", fleet.loads());
    assert!(moves <= 400, "360 moves would have been enough, and there were {moves}");

    fleet.apply(Command::Drain { host: NodeId(1), is_drained: true }).unwrap();
    fleet.settle();
    assert_eq!(fleet.loads()[0], [0, 0]);
    assert!(
        fleet.loads()[1..].iter().all(|it| it[0] == 225 && it[1].abs_diff(75) <= 1),
        "{:?}",
        fleet.loads()
    );
}

#[test]
fn silent_host_keeps_its_members_and_gets_no_new_ones() {
    let mut fleet = Fleet::of(4, 100_000);
    fleet.create(GroupSet::new("old", 40).groups()).unwrap();
    fleet.settle();
    fleet.hosts.insert(NodeId(4), Presence::Silent);
    fleet.create(GroupSet::new("new", 40).groups()).unwrap();
    assert_eq!((fleet.settle(), fleet.loads()[3][0]), (0, 30));
}

#[test]
fn founding_is_claimed_once_and_an_overdue_one_gets_a_new_number() {
    let mut fleet = Fleet::of(3, 1_000);
    fleet.create(["acme"]).unwrap();
    fleet.plan(0);
    let first = fleet.directory.groups["acme"].clone();
    let claim = Command::Claim { name: "acme".into(), epoch: first.epoch };
    assert_eq!([(); 2].map(|()| fleet.apply(claim.clone()).is_ok()), [true, false]);
    assert_eq!([0, 19_999_999, 20_000_000].map(|now| fleet.plan(now)), [0, 0, 1]);
    assert!(fleet.directory.groups["acme"].number > first.number);
    assert!(fleet.directory.deletions.keys().eq(first.seats.iter().map(|it| &it.member)));
    let late = Command::Settle {
        name: "acme".into(),
        epoch: first.epoch,
        version: first.version,
        is_complete: true,
    };
    assert!(fleet.apply(late).is_err());
}

#[test]
fn name_is_used_again_only_when_the_earlier_group_has_lost_its_majority() {
    let mut fleet = Fleet::of(3, 1_000);
    fleet.create(["acme"]).unwrap();
    fleet.settle();
    fleet.apply(Command::Delete { name: "acme".into() }).unwrap();
    fleet.create(["acme"]).unwrap();
    for (host, planned) in [(1, 0), (2, 1)] {
        fleet.acknowledge_deletions_at(host);
        assert_eq!(fleet.plan(0), planned);
    }
}

#[test]
fn creation_can_be_repeated_but_not_changed_and_is_refused_without_descriptors() {
    let mut fleet = Fleet::of(4, 30);
    assert_eq!([(); 2].map(|()| fleet.create(GroupSet::new("users", 4).groups())), [Ok(()), Ok(())]);
    assert!(
        fleet.create(GroupSet::new("users", 2).groups()).unwrap_err().contains("another number of groups")
    );
    assert!(fleet.create(["users"]).unwrap_err().contains("another number of groups"));
    assert!(fleet.create(["users2"]).unwrap_err().contains("ulimit -n"));
    fleet.settle();
    assert_eq!(fleet.loads(), [[3, 1]; 4]);
}

#[test]
fn new_groups_keep_the_old_version_until_the_upgrade() {
    let mut fleet = Fleet::of(3, 1_000);
    fleet.create(["acme"]).unwrap();
    for id in 1..=3 {
        assert!(!fleet.directory.can_upgrade());
        fleet.register(id, 1_000, 1);
    }
    assert_eq!((fleet.directory.kinds["kv"].version.machine, fleet.directory.can_upgrade()), (0, true));
    fleet.apply(Command::Upgrade).unwrap();
    assert_eq!((fleet.directory.kinds["kv"].version.machine, fleet.directory.can_upgrade()), (1, false));
}
