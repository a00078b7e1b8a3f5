//! Leases and a feed in real databases, on a test cluster under random faults. `QUORATE_SEEDS` sets the number of runs.

use quorate_core::node::testing::{Cluster, Scenario, Ticket};
use quorate_core::raft::NodeId;
use quorate_core::rng::Rng;
use quorate_core::typed::{Cursor, Page};
use quorate_mio::{CallError, FollowError, Follower, Watching};
use quorate_sqlite::{Feed, Read, State, Write, calls};

use super::nodes::{Site, wait_until};
use super::*;

const SECOND: u64 = 1_000_000;

/// The lease that its holder keeps renewing, and its length in milliseconds.
const HELD: (&str, u64) = ("held", 5_000);

const CAPACITY: u64 = 12;

/// A change is a row of the table `events`.
type Event = (u64, String);
const EVENTS: Feed<Event> = Feed::with_capacity("events", CAPACITY);

fn publish(tx: &Write<'_>, what: String) -> Result<(), Error> {
    tx.execute("INSERT INTO events (what) VALUES (?)", [&what])?;
    EVENTS.push(tx, &(tx.last_insert_rowid() as u64, what)).map(drop)
}

struct Leases;

#[calls(migrations = "tests/sqlite/leases")]
impl Leases {
    /// Returns the number of overdue leases that the command has found. A lease without a length is undone.
    fn grant(tx: &Write<'_>, name: &str, ms: u64) -> Result<u64, Error> {
        let overdue =
            tx.query_row("SELECT count(*) FROM leases WHERE until <= now_ms()", [], |row| row.get(0))?;
        tx.execute("REPLACE INTO leases VALUES (?, now_ms() + ?)", (name, ms))?;
        publish(tx, format!("+{name}"))?;
        if ms == 0 { Err("no length".into()) } else { Ok(overdue) }
    }

    fn renew(tx: &Write<'_>) -> Result<bool, Error> {
        Ok(tx.execute("UPDATE leases SET until = now_ms() + ?2 WHERE name = ?1", HELD)? == 1)
    }

    fn run(tx: &Write<'_>, sql: &str) -> Result<(), Error> {
        tx.execute_batch(sql)
    }

    fn list(tx: &Read<'_>) -> Result<(Vec<Event>, Cursor), Error> {
        Ok((tx.query_rows("SELECT * FROM events", [], quorate_sqlite::from_row)?, EVENTS.cursor(tx)?))
    }

    fn changes(tx: &Read<'_>, after: Cursor) -> Result<Page<Event>, Error> {
        EVENTS.page(tx, after, |_| true)
    }

    fn names(tx: &Read<'_>) -> Result<Vec<String>, Error> {
        tx.query_rows("SELECT name FROM leases ORDER BY name", [], |row| row.get(0))
    }

    fn next_deadline(tx: &Read<'_>) -> Result<Option<u64>, Error> {
        tx.query_row("SELECT min(until) FROM leases", [], |row| row.get(0))
    }

    fn expire(tx: &Write<'_>) -> Result<(), Error> {
        let delete = "DELETE FROM leases WHERE until <= now_ms() RETURNING name";
        let names: Vec<String> = tx.query_rows(delete, [], |row| row.get(0))?;
        names.into_iter().try_for_each(|name| publish(tx, format!("-{name}")))
    }

    fn after_outage(tx: &Write<'_>, gap_ms: u64) -> Result<(), Error> {
        tx.execute("UPDATE leases SET until = until + ?", [gap_ms]).map(drop)
    }
}

fn cluster<A: App>(size: u64) -> Cluster<State<A>> {
    let root = tempfile::tempdir().unwrap();
    let open = move |id: NodeId| Sqlite::<A>::open(&root.path().join(id.to_string())).unwrap().into();
    Cluster::on_disk(size, |it| it.snapshot_log_bytes = Some(8 << 10), open).like_drivers()
}

type Call = Ticket<Result<LeasesReply, LeasesReply>>;

/// A cluster with a holder who renews one lease at all nodes, callers who abandon theirs, and a follower of the feed.
struct World {
    cluster: Cluster<State<Leases>>,
    rng: Rng,
    members: Vec<NodeId>,
    calls: Vec<Call>,
    /// The follower has one read at a time.
    read: Option<Call>,
    /// The follower's copy of the events, and its cursor.
    seen: (Vec<Event>, Cursor),
    has_missed: bool,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut cluster = cluster::<Leases>(3);
        cluster.grant(HELD.0, HELD.1).unwrap().unwrap();
        let (members, (calls, read, seen, has_missed)) = (cluster.ids().collect(), Default::default());
        Self { cluster, rng: Rng::new(seed), members, calls, read, seen, has_missed }
    }

    fn any_member(&mut self) -> NodeId {
        self.members[self.rng.below(self.members.len() as u64) as usize]
    }

    /// Runs all callers for this number of half seconds.
    fn work(&mut self, rounds: u64, follows: bool) {
        for _ in 0..rounds {
            let running = Vec::from_iter(self.members.iter().copied().filter(|it| self.cluster.is_up(*it)));
            for id in running {
                self.calls.push(self.cluster.at(id).begin_write(LeasesCommand::Renew {}));
                let (name, ms) = (self.rng.below(9).to_string(), self.rng.below(12) * 100);
                if self.rng.chance(1, 3) {
                    self.calls.push(self.cluster.begin_write(LeasesCommand::Grant { name, ms }));
                }
                if follows && self.read.is_none() && self.rng.chance(1, 2) {
                    self.read();
                }
            }
            if self.rng.chance(1, 4) && !self.cluster.flights().is_empty() {
                let (position, delay) =
                    (self.rng.below(self.cluster.flights().len() as u64), self.rng.below(SECOND / 4));
                match delay % 2 {
                    0 => self.cluster.lose(position as usize),
                    _ => self.cluster.delay(position as usize, delay),
                }
            }
            self.cluster.run_for(SECOND / 2);
            self.judge_calls();
        }
    }

    fn read(&mut self) {
        let query =
            if self.has_missed { LeasesQuery::List {} } else { LeasesQuery::Changes { after: self.seen.1 } };
        self.read = Some(self.cluster.begin_read(query));
    }

    fn judge_calls(&mut self) {
        let has_ended = |it: &mut Call| self.cluster.is_finished(it);
        for call in Vec::from_iter(self.calls.extract_if(.., has_ended).chain(self.read.take_if(has_ended))) {
            match self.cluster.finish(call) {
                Ok(Ok(LeasesReply::Renew(is_held))) => {
                    assert_eq!(is_held, Ok(true), "a renewed lease is lost")
                }
                Ok(Ok(LeasesReply::Grant(overdue))) => {
                    assert_eq!(overdue, Ok(0), "a command has found an ended lease")
                }
                Ok(Ok(LeasesReply::Changes(page))) => self.follow(page.unwrap()),
                Ok(Ok(LeasesReply::List(list))) => {
                    let list = list.unwrap();
                    assert!(list.0.starts_with(&self.seen.0), "the feed has shown what the table lacks");
                    assert!(
                        list.1.count() >= self.seen.1.count() + CAPACITY,
                        "the feed has dropped a change early"
                    );
                    (self.seen, self.has_missed) = (list, false);
                }
                Ok(Err(LeasesReply::Grant(_))) | Err(_) => {}
                other => panic!("{other:?}"),
            }
        }
    }

    fn follow(&mut self, page: Page<Event>) {
        let Page::Changes { changes, next } = page else { return self.has_missed = true };
        for (_, event) in changes {
            assert!(event.0 > self.seen.0.len() as u64, "the feed repeats {event:?}");
            assert!(event.0 == self.seen.0.len() as u64 + 1, "the feed has a gap before {event:?}");
            self.seen.0.push(event);
        }
        self.seen.1 = next;
    }

    fn disturb(&mut self) {
        let (any, other) = (self.any_member(), self.any_member());
        let victim = self.cluster.leader().filter(|_| self.rng.chance(1, 2)).unwrap_or(any);
        match self.rng.below(8) {
            0 => self.cluster.crash(victim),
            1 => [victim, other]
                .into_iter()
                .for_each(|id| self.cluster.crash_torn(id, self.rng.below(1 << 32))),
            2 => self.members.iter().for_each(|id| self.cluster.crash(*id)),
            3 => self.cluster.isolate(victim),
            4 => self.members.iter().for_each(|id| self.cluster.isolate(*id)),
            5 if victim != other => self.cluster.cut(victim, other),
            6 => [victim, other].into_iter().for_each(|id| self.cluster.stall_disk(id, true)),
            7 if self.members.len() < 4 => {
                // A node with an empty disk gets the database as a copy.
                self.cluster.join_through(NodeId(4), self.members.clone());
                self.members.push(NodeId(4));
            }
            _ => {}
        }
    }

    fn calm(&mut self) {
        self.cluster.heal();
        for &id in &self.members {
            self.cluster.stall_disk(id, false);
            self.cluster.start(id);
        }
    }
}

/// Returns the number of events that the follower has.
fn run(seed: u64) -> usize {
    let mut world = World::new(seed);
    for _ in 0..4 {
        world.disturb();
        let (rounds, follows) = (world.rng.below(16), world.rng.chance(2, 3));
        world.work(rounds, follows);
        world.calm();
        let rounds = world.rng.below(8);
        world.work(rounds, true);
    }
    world.work(6, true);
    // Now the holder ends too, and all leases must end without any write.
    let have_ended = (0..40).any(|_| {
        world.cluster.run_for(3 * SECOND);
        world.judge_calls();
        world.calls.is_empty() && world.cluster.names() == Ok(Ok(Vec::new()))
    });
    assert!(have_ended, "a lease has not ended");
    for _ in 0..2 {
        world.read();
        world.cluster.run_for(SECOND);
        world.judge_calls();
    }
    assert_eq!(world.cluster.list().unwrap().unwrap(), world.seen);
    world.seen.0.len()
}

fn seeds(usual: u64) -> std::ops::Range<u64> {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    number("QUORATE_FIRST_SEED", 0)..number("QUORATE_FIRST_SEED", 0) + number("QUORATE_SEEDS", usual)
}

#[test]
fn feed_has_each_change_once_and_no_renewed_lease_is_lost() {
    let run = |seed| std::panic::catch_unwind(|| run(seed)).unwrap_or_else(|_| panic!("seed {seed}"));
    println!("the followers have {} events", seeds(8).map(run).sum::<usize>());
}

#[test]
fn each_check_finds_a_planted_bug() {
    for (bug, check) in [
        ("database-feed-skips-what-it-has-dropped", "the feed has a gap"),
        ("database-feed-repeats-its-cursor", "the feed repeats"),
        ("database-ignores-outages", "a renewed lease is lost"),
        ("request-overtakes-a-timer", "has found an ended lease"),
    ] {
        let fails = |seed| {
            let cause =
                planted::with(planted::find(bug).unwrap(), || std::panic::catch_unwind(|| run(seed))).0.err();
            cause.and_then(|it| it.downcast::<String>().ok()).is_some_and(|it| it.contains(check))
        };
        assert!((0..100).any(fails), "{bug}");
    }
}

#[test]
fn lease_outlasts_a_command_that_keeps_the_database() {
    let test = || {
        let (mut cluster, id) = (cluster::<Leases>(1), NodeId(1));
        cluster.grant(HELD.0, HELD.1).unwrap().unwrap();
        cluster.run_for(SECOND);
        cluster.stall_disk(id, true);
        let _slow = cluster.begin_write(LeasesCommand::Run { sql: String::new() });
        cluster.run_for(7 * SECOND);
        cluster.stall_disk(id, false);
        assert_eq!(cluster.renew(), Ok(Ok(true)));
    };
    test();
    planted::assert_fails("wait-outside-the-log-is-no-outage", test);
}

#[test]
fn lease_of_a_dead_holder_ends_although_an_idle_leader_keeps_restarting() {
    let test = || {
        for size in [1, 3] {
            let mut cluster = cluster::<Leases>(size);
            cluster.grant("dead", 14_000).unwrap().unwrap();
            for round in 0..4 {
                assert_eq!(cluster.names(), Ok(Ok(vec!["dead".into()])), "round {round}");
                cluster.run_for(4 * SECOND);
                let leader = cluster.leader().unwrap();
                cluster.crash(leader);
                cluster.run_for(if size == 1 { 20 * SECOND } else { 0 });
                cluster.start(leader);
            }
            assert_eq!(cluster.names(), Ok(Ok(Vec::new())));
        }
    };
    test();
    planted::assert_fails("idle-time-is-an-outage", test);
}

#[test]
fn scenario_runs_the_hooks_and_its_invariant_runs_sql() {
    let unannounced =
        "SELECT count(*) FROM leases WHERE (SELECT what FROM events WHERE substr(what, 2) = name
                       ORDER BY number DESC) IS NOT '+' || name";
    Scenario::on_disk(|| tempfile::tempdir().unwrap(), |it| Sqlite::<Leases>::open(it.path()).unwrap())
        .generate(|rng, _| LeasesCommand::Grant { name: rng.below(3).to_string(), ms: 1 + rng.below(9_000) })
        .queries([LeasesQuery::Names {}, LeasesQuery::List {}])
        .invariant(move |db, now| {
            assert_eq!(
                db.read_with(now, |db| db.query_row(unannounced, [], |row| row.get(0))).unwrap(),
                Ok(0)
            );
        })
        .at_end(|_, history| {
            assert!(history.log.iter().all(|it| !matches!(it.reply, Ok(LeasesReply::Grant(Ok(1..))))));
        })
        .seeds(seeds(4))
        .run();
}

#[test]
fn hook_that_fails_warns_and_stops_no_command() {
    let site = Site::of(1);
    let node = site.start::<Leases>(0);
    let mut events = Follower::new(Cursor::default(), |after| Watching(&node).changes(after));
    let warns = |text| wait_until(&node, |it| it.health().unwrap().warnings.concat().contains(text));
    node.run("CREATE TRIGGER keep BEFORE DELETE ON leases BEGIN SELECT RAISE(ABORT, 'kept'); END")
        .unwrap()
        .unwrap();
    node.grant("a", 1).unwrap().unwrap();
    warns("expire has failed: kept");
    node.run("DROP TRIGGER keep; ALTER TABLE leases RENAME TO moved").unwrap().unwrap();
    warns("next_deadline has failed: no such table");
    node.run("ALTER TABLE moved RENAME TO leases").unwrap().unwrap();
    assert_eq!([events.recv(), events.recv()], [Ok((1, "+a".into())), Ok((2, "-a".into()))]);

    node.run("INSERT INTO quorate_feeds VALUES ('events', 3, 9, x'00')").unwrap().unwrap();
    let error = events.recv().unwrap_err();
    assert!(
        matches!(&error, FollowError::Call(CallError::QueryFailed(why)) if why.contains("3@9")),
        "{error}"
    );
    for cursor in ["2@1", "9@9", "0@1", "18446744073709551615@0"] {
        assert_eq!(node.changes(cursor.parse().unwrap()), Ok(Ok(Page::Missed)), "{cursor}");
    }
}

/// An app whose `next_deadline` tries to write.
struct Sly;

#[calls]
impl Sly {
    fn tables(tx: &Write<'_>) -> Result<u32, Error> {
        tx.query_row("SELECT count(*) FROM sqlite_schema WHERE name NOT LIKE 'quorate%'", [], |row| {
            row.get(0)
        })
    }

    fn next_deadline(tx: &Read<'_>) -> Result<Option<u64>, Error> {
        assert!(
            ["BEGIN", "SAVEPOINT s", "CREATE TABLE t (a)"].iter().all(|sql| tx.execute(sql, []).is_err())
        );
        Ok(None)
    }

    fn expire(_: &Write<'_>) -> Result<(), Error> {
        Ok(())
    }
}

#[test]
fn next_deadline_can_only_read() {
    let mut cluster = cluster::<Sly>(1);
    assert_eq!([cluster.tables(), cluster.tables()], [Ok(Ok(0)), Ok(Ok(0))]);
}
