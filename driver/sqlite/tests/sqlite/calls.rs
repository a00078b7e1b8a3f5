//! `#[calls]` on a database: typed calls at a node, a remote client and a test cluster, and the migrations of a folder.

use std::net::TcpListener;

use quorate_core::node::testing::Cluster;
use quorate_mio::{Access, CallError, ClientConfig, Freshness, History, Local, Watching, connect, serve};
use quorate_sqlite::{ErrorKind, Read, State, Write, calls};
use serde::{Deserialize, Serialize};

use super::nodes::{Site, wait_until};
use super::*;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum UserError {
    Taken,
    Sql(ErrorKind),
}

impl From<Error> for UserError {
    fn from(error: Error) -> Self {
        Self::Sql(error.kind())
    }
}

/// Defines one build of the same program.
macro_rules! build {
    ($name:ident, $folder:literal, $($more:item)*) => {
        mod $name {
            use super::*;

            pub struct Users;

            #[calls(migrations = $folder)]
            impl Users {
                const MAX_STEPS: u64 = 1_000_000;

                fn register(db: &Connection) -> rusqlite::Result<()> {
                    Plain::register(db)
                }

                fn add_user(tx: &Write<'_>, email: &str, token: Option<String>) -> Result<i64, UserError> {
                    if let Some(token) = token {
                        tx.execute("INSERT INTO tokens VALUES (?, twice(1))", [token])?;
                    }
                    match tx.execute("INSERT OR IGNORE INTO users (email) VALUES (?)", [email])? {
                        0 => Err(UserError::Taken),
                        _ => Ok(tx.last_insert_rowid()),
                    }
                }

                fn spin(tx: &Write<'_>) -> Result<u64, Error> {
                    let endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT i FROM n";
                    // The command fails although it ignores the error.
                    Ok(tx.execute(&format!("INSERT INTO users (email) {endless}"), []).unwrap_or(0))
                }

                fn counts(tx: &Read<'_>) -> Result<(u32, i64, i64), String> {
                    let count = |table| tx.query_row(&format!("SELECT count(*) FROM {table}"), [], |row| row.get(0));
                    Ok((tx.last_migration()?, count("users")?, count("tokens")?))
                }

                $($more)*
            }
        }
    };
}

build!(first, "tests/sqlite/first",);
build!(wrong, "tests/sqlite/wrong",);
build!(
    second,
    "tests/sqlite/second",
    #[call(level = 1)]
    fn rename(tx: &Write<'_>, name: &str) -> Result<u64, Error> {
        tx.execute("UPDATE users SET name = ?", [name])
    }
);

fn last_index(node: &quorate_mio::Handle<State<impl App>>) -> u64 {
    node.status().unwrap().raft.unwrap().last.index
}

#[test]
fn each_call_has_its_own_types_at_a_node_a_client_and_a_test_cluster() {
    use first::{Users, UsersCalls};
    macro_rules! check {
        ($caller:expr) => {
            // The token's user 2 does not exist at the end of this command, which no function has checked.
            assert_eq!(
                $caller.add_user("ann", Some("t".into())),
                Ok(Err(UserError::Sql(ErrorKind::Constraint)))
            );
            assert_eq!($caller.add_user("ann", None), Ok(Ok(1)));
            assert_eq!($caller.add_user("ann", Some("t".into())), Ok(Err(UserError::Taken)));
            assert_eq!($caller.spin().unwrap().unwrap_err().kind(), ErrorKind::Interrupted);
            assert_eq!($caller.add_user("bob", Some("t".into())), Ok(Ok(2)));
            assert_eq!($caller.counts(), Ok(Ok((2, 2, 1))));
        };
    }
    let site = Site::of(3);
    let nodes = [0, 1, 2].map(|at| site.start::<Users>(at));
    check!(nodes[1]);

    let (site, door) = (Site::of(1), TcpListener::bind("127.0.0.1:0").unwrap());
    let client = connect::<Users>(ClientConfig::new("site", [door.local_addr().unwrap()])).unwrap();
    let node = site.start::<Users>(0);
    serve(&node, door.into(), Access::anyone()).unwrap();
    check!(client);
    assert_eq!(Watching(&client).counts().changed(), Ok(Ok((2, 2, 1))));
    let migration = Migration::new(3, 0, "DROP TABLE tokens");
    assert!(matches!(client.write(first::UsersCommand::Migration { migration }), Err(CallError::Denied(_))));

    let root = tempfile::tempdir().unwrap();
    let open = move |id: quorate_mio::NodeId| {
        Sqlite::<Users>::open(&root.path().join(id.to_string())).unwrap().into()
    };
    let mut cluster = Cluster::<State<Users>>::on_disk(3, |_| {}, open);
    check!((&mut cluster));
}

#[test]
fn migrations_run_once_when_their_level_allows_and_a_restart_writes_nothing() {
    let site = Site::of(3);
    let mut old = Vec::from_iter((0..3).map(|at| site.start::<first::Users>(at)));
    assert_eq!(first::UsersCalls::add_user(&old[0], "ann", None), Ok(Ok(1)));

    use second::{Users, UsersCalls};
    let mut new = Vec::new();
    while let Some(node) = old.pop() {
        node.shutdown().unwrap();
        new.insert(0, site.start::<Users>(old.len()));
        assert_eq!(new[0].counts(), Ok(Ok((3, 1, 0))));
    }
    assert!(matches!(new[0].rename("x"), Err(CallError::NotUpgraded { .. })));
    wait_until(&new[0], |it| it.upgrade().is_ok());
    assert_eq!((new[1].rename("x"), new[2].counts()), (Ok(Ok(1)), Ok(Ok((4, 1, 0)))));

    new.remove(0).shutdown().unwrap();
    let (_, mut changes) = new[0].watch(|_| ()).unwrap();
    let restarted = site.start::<Users>(0);
    assert_eq!((restarted.counts(), restarted.rename("y")), (Ok(Ok((4, 1, 0))), Ok(Ok(1))));
    let first = format!("{:?}", changes.recv().unwrap());
    assert!(first.contains("Rename"), "{first}");
}

#[test]
fn node_whose_migration_fails_or_was_changed_says_so_and_stays_a_member() {
    let site = Site::of(1);
    let fails = |text: &str| {
        use wrong::{Users, UsersCalls};
        let node = site.start::<Users>(0);
        let error = node.add_user("ann", None).unwrap_err();
        assert!(matches!(&error, CallError::NotMigrated(why) if why.contains(text)), "{error}");
        let last = last_index(&node);
        assert_eq!(node.reader().read_with(|_| ()), Err(error.clone()));
        assert_eq!(node.reader().read_local_with(Freshness::Any, |_| ()), Err(error.clone()));
        assert_eq!(node.counts(), Err(error));
        node.backup(Vec::new()).unwrap();
        let why = node.health().unwrap().not_ready.unwrap();
        assert!(why.contains(text), "{why}");
        assert_eq!(last_index(&node), last);
        node.shutdown().unwrap();
    };
    fails("1_users.sql has failed, and has changed nothing: near \")\": syntax error");
    let node = site.start::<first::Users>(0);
    assert_eq!(first::UsersCalls::counts(&node), Ok(Ok((2, 0, 0))));
    node.shutdown().unwrap();
    fails("the migration 1_users.sql has run with other SQL than its file has");
}

/// A build whose migration waits for the test, and then fails.
mod slow {
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

    use super::*;

    pub static GATE: Mutex<()> = Mutex::new(());
    pub static RUNS: AtomicU32 = AtomicU32::new(0);

    pub struct Users;

    #[calls(migrations = "tests/sqlite/slow")]
    impl Users {
        fn register(db: &Connection) -> rusqlite::Result<()> {
            db.create_scalar_function("wait", 0, FunctionFlags::SQLITE_UTF8, |_| {
                RUNS.fetch_add(1, SeqCst);
                Ok(GATE.lock().is_ok())
            })
        }

        fn count(tx: &Read<'_>) -> Result<u32, Error> {
            tx.last_migration()
        }
    }
}

#[test]
fn migration_that_outlasts_the_timeout_of_calls_runs_once_and_is_named_when_it_fails() {
    use std::sync::atomic::Ordering::SeqCst;

    use slow::{GATE, RUNS, Users, UsersCalls};
    let (mut site, gate) = (Site::of(1), GATE.lock().unwrap());
    site.call_timeout = std::time::Duration::from_millis(500);
    let node = site.start::<Users>(0);
    wait_until(&node, |_| RUNS.load(SeqCst) > 0);
    // These calls time out one after the other, so more than a timeout has passed for the migration too.
    assert!((0..3).all(|_| node.count().is_err()));
    drop(gate);
    wait_until(&node, |it| {
        it.count().is_err_and(|error| error.to_string().contains("1_slow.sql has failed"))
    });
    assert_eq!(RUNS.load(SeqCst), 1);
}

#[test]
fn reader_runs_on_its_callers_thread_and_obeys_the_freshness() {
    use first::{Users, UsersCalls, UsersQuery, UsersReply};
    let site = Site::of(3);
    let nodes = [0, 1, 2].map(|at| site.start::<Users>(at));
    let (reader, own) = (nodes[2].reader(), std::thread::current().id());
    let count = |db: &Connection| {
        assert_eq!(std::thread::current().id(), own);
        db.query_row("SELECT count(*) FROM users", [], |row| row.get::<_, i64>(0)).unwrap()
    };
    assert_eq!(reader.read_local_with(Freshness::Any, count), Ok(0), "it waits for the migrations");
    for number in 1..20 {
        nodes[number as usize % 2].add_user(&number.to_string(), None).unwrap().unwrap();
        assert_eq!(reader.read_with(count), Ok(number));
        assert_eq!(reader.read_local_with(Freshness::MaxAge(std::time::Duration::ZERO), count), Ok(number));
    }
    assert_eq!(Local(&nodes[2], Freshness::Any).counts(), Ok(Ok((2, 19, 0))));
    assert_eq!(reader.read(UsersQuery::Counts {}), Ok(Ok(UsersReply::Counts(Ok((2, 19, 0))))));
    nodes[..2].iter().for_each(|it| it.shutdown().unwrap());
    assert_eq!(Local(&nodes[2], Freshness::Any).counts(), Ok(Ok((2, 19, 0))), "it needs no majority");
    nodes[2].shutdown().unwrap();
    assert!(reader.read_local_with(Freshness::Any, count).is_err());
}

#[test]
fn history_says_at_once_that_it_cannot_replay_a_database() {
    let error = History::<State<first::Users>>::open(["missing"]).unwrap_err();
    assert!(error.to_string().contains("Recovery::read_until"), "{error}");
}
