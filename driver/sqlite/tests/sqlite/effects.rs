//! A leader runs a function, and a follower runs only its statements.

use quorate_core::internal::CannotApply;
use quorate_sqlite::ErrorKind;
use quorate_sqlite::rusqlite::{named_params, params_from_iter};

use super::*;

type Function = fn(&Transaction<'_>) -> Result<(), Error>;

thread_local!(static FUNCTION: std::cell::Cell<Option<Function>> = const { std::cell::Cell::new(None) });

/// An app whose only command runs the test's function, once. It lacks the SQL function `twice`.
struct Once;

impl App for Once {
    type Command = ();
    type Query = String;
    type Reply = String;
    type Error = Error;

    const MAX_STEPS: u64 = 1_000_000;

    fn apply(tx: &Transaction<'_>, (): ()) -> Result<String, Error> {
        FUNCTION.get().expect("only the leader runs a function")(tx).map(|()| String::new())
    }

    fn query(tx: &Transaction<'_>, sql: String) -> Result<String, Error> {
        Plain::query(tx, sql)
    }
}

/// A leader and a follower, each with an open batch.
struct Pair {
    nodes: [Sqlite<Once>; 2],
    _directory: TempDir,
}

impl Pair {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut nodes = ["leader", "follower"].map(|it| Sqlite::open(&directory.path().join(it)).unwrap());
        nodes.iter_mut().for_each(|it| it.begin().unwrap());
        Self { nodes, _directory: directory }
    }

    fn run(&mut self, function: Function) -> Result<(), ErrorKind> {
        let ([leader, follower], mut effects, mut reply) = (&mut self.nodes, Vec::new(), None);
        FUNCTION.set(Some(function));
        leader.rehearse(NOW, ((), b""), &mut effects, &mut |it| reply = Some(it.clone())).unwrap();
        FUNCTION.set(None);
        follower.replay(NOW, b"", &effects).unwrap();
        reply.unwrap().map(drop).map_err(|it| it.kind())
    }

    /// Returns the result of `sql`, which must be the same at both nodes.
    fn read(&mut self, sql: &str) -> String {
        let [at_leader, at_follower] = self.nodes.each_mut().map(|db| {
            db.commit(&[]).unwrap();
            let rows = db.read(NOW, sql.into()).unwrap();
            db.begin().unwrap();
            rows
        });
        assert_eq!(at_leader, at_follower);
        at_leader
    }
}

/// Returns the rows of the table `t`, after `function` has run on an empty table.
fn rows_after(function: Function) -> String {
    let mut pair = Pair::new();
    pair.run(|tx| tx.execute_batch("CREATE TABLE t (a UNIQUE, b)")).unwrap();
    pair.run(function).unwrap();
    pair.read("SELECT a, b FROM t ORDER BY rowid")
}

#[test]
#[allow(clippy::disallowed_types, reason = "users iterate over such sets")]
fn function_need_not_be_deterministic() {
    let rows = rows_after(|tx| {
        for number in std::collections::HashSet::<u8>::from_iter(0..50) {
            let time = std::time::UNIX_EPOCH.elapsed().unwrap();
            tx.execute("INSERT INTO t VALUES (?, ?)", (number, time.subsec_nanos()))?;
        }
        Ok(())
    });
    assert_eq!(rows.split(' ').count(), 50);
}

#[test]
fn parameters_of_each_form_reach_the_follower() {
    let rows = rows_after(|tx| {
        tx.execute("INSERT INTO t VALUES (:a, @b || :a)", named_params! { "@b": "x", ":a": 1 })?;
        tx.execute("INSERT INTO t VALUES (?3, ?1 || ?)", ("y", 0, 2, "z"))?;
        tx.execute("INSERT INTO t VALUES (?, typeof(?))", (-0.5, b""))?;
        tx.execute("INSERT INTO t VALUES (?, hex(?))", (None::<u8>, "\0é"))?;
        let many = format!("INSERT INTO t SELECT 5, 4999 IN ({}?)", "?, ".repeat(4_999));
        tx.execute(&many, params_from_iter(0..5_000))?;
        assert!(tx.execute("INSERT INTO t VALUES (?, ?)", [6]).is_err());
        Ok(())
    });
    assert_eq!(rows, "1,x1 2,yz Real(-0.5),blob Null,00C3A9 5,1");
}

fn rows_that_a_failed_statement_keeps_are_at_the_follower() {
    let rows = rows_after(|tx| {
        tx.execute("INSERT OR FAIL INTO t VALUES (1, 1), (2, 2), (1, 3)", []).unwrap_err();
        Ok(())
    });
    assert_eq!(rows, "1,1 2,2");
}

fn statements_within_the_rows_of_another_run_in_their_place() {
    let rows = rows_after(|tx| {
        tx.query_rows("INSERT INTO t VALUES (1, 0), (2, 0) RETURNING a", [], |row| {
            Ok(tx.execute("INSERT INTO t SELECT ?1 + 10, count(*) FROM t", [row.get::<_, i64>(0)?]))
        })?;
        tx.execute_batch("INSERT INTO t VALUES (0, changes())")
    });
    assert_eq!(rows, "1,0 2,0 11,2 12,3 0,2");
}

fn read_leaves_the_random_numbers_of_writes_alone() {
    let rows = rows_after(|tx| {
        let drawn: i64 = tx.query_row("SELECT random()", [], |row| row.get(0))?;
        tx.execute("INSERT INTO t VALUES (?, 0), (random(), 0)", [drawn]).map(drop)
    });
    assert_eq!(rows.split(' ').count(), 2);
}

#[test]
fn recording_takes_no_shortcut() {
    let tests: [(_, fn()); 3] = [
        ("failed-statement-is-not-logged", rows_that_a_failed_statement_keeps_are_at_the_follower),
        ("nested-statements-are-flattened", statements_within_the_rows_of_another_run_in_their_place),
        ("read-advances-the-draws", read_leaves_the_random_numbers_of_writes_alone),
    ];
    for (bug, test) in tests {
        test();
        planted::assert_fails(bug, test);
    }
}

#[test]
fn select_that_writes_to_a_full_text_index_is_replayed() {
    let mut pair = Pair::new();
    pair.run(|tx| tx.execute_batch("CREATE VIRTUAL TABLE f USING fts4(body); INSERT INTO f VALUES ('a')"))
        .unwrap();
    pair.run(|tx| tx.execute_batch("INSERT INTO f VALUES ('b')")).unwrap();
    assert_eq!(pair.read("SELECT count(*) FROM f_segdir"), "2");
    pair.run(|tx| tx.query_row("SELECT optimize(f) FROM f LIMIT 1", [], |_| Ok(()))).unwrap();
    assert_eq!(pair.read("SELECT count(*) FROM f_segdir"), "1");
}

#[test]
fn statements_within_the_rows_of_a_select_that_writes_run_in_their_place() {
    const SCHEMA: &str =
        "CREATE VIRTUAL TABLE f USING fts5(body); CREATE VIRTUAL TABLE terms USING fts5vocab(f, row);
                          CREATE TABLE t (term, spec); INSERT INTO t VALUES ('a', '{}'), ('b', '{}')";
    let mut pair = Pair::new();
    pair.run(|tx| tx.execute_batch(SCHEMA)).unwrap();
    let function: Function = |tx| {
        let note = |_: &rusqlite::Row<'_>| Ok(tx.execute("INSERT INTO t VALUES ('changes', changes())", []));
        tx.execute("INSERT INTO f VALUES ('a'), ('x'), ('y')", [])?;
        let select = "SELECT term, json(spec) FROM terms JOIN t USING (term)";
        tx.query_rows(select, [], |_| Ok(tx.execute("UPDATE t SET spec = 'done' WHERE term = 'a'", [])))?;
        tx.execute("INSERT INTO f VALUES ('c'), ('d'), ('e')", [])?;
        tx.query_row("SELECT term FROM terms", [], note)??;
        // This statement writes nothing.
        tx.query_rows("SELECT 1 FROM terms LIMIT 2", [], note).map(drop)
    };
    pair.run(function).unwrap();
    assert_eq!(pair.read("SELECT * FROM t").split(' ').count(), 5);
}

#[test]
fn command_that_catches_a_panic_within_a_statement_fails() {
    let mut pair = Pair::new();
    pair.run(|tx| tx.execute_batch("CREATE TABLE t (a)")).unwrap();
    let function: Function = |tx| {
        let insert =
            || tx.query_row::<()>("INSERT INTO t VALUES (1) RETURNING a", [], |_| panic!("as asked"));
        assert!(std::panic::catch_unwind(std::panic::AssertUnwindSafe(insert)).is_err());
        tx.execute_batch("INSERT INTO t VALUES (2)")
    };
    assert_eq!((pair.run(function), &*pair.read("SELECT a FROM t")), (Err(ErrorKind::Panicked), ""));
}

#[test]
fn migration_is_not_held_to_a_low_limit_of_the_leaders_build() {
    const LONG: &str = "CREATE TABLE t AS WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 100000) SELECT max(i) FROM n";
    let mut pair = Pair::new();
    assert_eq!(pair.run(|tx| tx.execute_batch(LONG)), Err(ErrorKind::Interrupted));
    pair.run(|tx| tx.migrate(&Migration::new(1, 0, LONG)).map(drop)).unwrap();
    assert_eq!(pair.read("SELECT * FROM t"), "100000");
}

#[test]
fn function_or_collation_that_the_schema_needs_and_a_build_lacks_is_no_damage() {
    for schema in [
        "CREATE TABLE t (a) | CREATE INDEX i ON t (twice(a))",
        "CREATE TABLE t (a, b DEFAULT (twice(1)))",
        "CREATE TABLE t (a CHECK (twice(a)))",
        "CREATE TABLE t (a, b AS (twice(a)) STORED)",
        "CREATE TABLE t (a UNIQUE COLLATE backwards)",
    ] {
        let mut leader = Node::with(schema).restart();
        let (_, effects) = leader.rehearse(NOW, Command::Sql("INSERT INTO t (a) VALUES (1)".into()));
        drop(leader.db);
        let mut follower = Sqlite::<Once>::open(leader.directory.path()).unwrap();
        follower.begin().unwrap();
        let error = follower.replay(NOW, b"", &effects).unwrap_err();
        assert!(error.to_string().contains("start this node with the build"), "{schema}: {error}");
    }
}

#[test]
fn savepoint_ends_with_its_command() {
    // After many successes, a command gets no savepoint of the crate.
    for earlier in [0, 100] {
        let mut pair = Pair::new();
        pair.run(|tx| tx.execute_batch("CREATE TABLE t (a)")).unwrap();
        (0..earlier).for_each(|_| pair.run(|tx| tx.execute_batch("DELETE FROM t")).unwrap());
        pair.read("SELECT 1");
        pair.run(|tx| tx.execute_batch("SAVEPOINT s; INSERT INTO t VALUES (1)")).unwrap();
        pair.run(|tx| tx.execute_batch("INSERT INTO t VALUES (2)")).unwrap();
        assert_eq!(pair.run(|tx| tx.execute_batch("ROLLBACK TO s")), Err(ErrorKind::Other));
        assert_eq!(pair.read("SELECT a FROM t"), "1 2");
    }
}

#[test]
fn endless_command_fails_alone() {
    let mut pair = Pair::new();
    pair.run(|tx| tx.execute_batch("CREATE TABLE t (a); INSERT INTO t VALUES (1)")).unwrap();
    let endless: [Function; 2] = [
        |tx| {
            tx.execute_batch(
                "WITH n (i) AS (SELECT 1 UNION ALL SELECT i FROM n) INSERT INTO t SELECT i FROM n",
            )
        },
        |tx| loop {
            tx.execute("UPDATE t SET a = 2", [])?;
        },
    ];
    for function in endless {
        assert_eq!(pair.run(function), Err(ErrorKind::Interrupted));
    }
    let finite =
        "WITH n (i) AS (SELECT 2 UNION ALL SELECT i + 1 FROM n LIMIT 2) INSERT INTO t SELECT i FROM n";
    let mut node = Node::with("CREATE TABLE t (a)");
    assert_eq!(node.rehearse(NOW, Command::Sql(format!("{finite} RETURNING a"))).0.unwrap(), "2 3");
    assert_eq!(pair.read("SELECT a FROM t"), "1");
}

#[test]
fn follower_that_cannot_repeat_a_statement_says_why_and_changes_nothing() {
    let mut leader = Node::with("CREATE TABLE t (a)");
    let mut effects = |sql: &str| leader.rehearse(NOW, Command::Sql(sql.into())).1;
    let (needs_function, needs_row) =
        (effects("INSERT INTO t VALUES (1), (twice(1))"), effects("DELETE FROM t"));
    let mut pair = Pair::new();
    pair.run(|tx| tx.execute_batch("CREATE TABLE t (a); INSERT INTO t VALUES (7)")).unwrap();
    pair.read("SELECT 1");
    let follower = &mut pair.nodes[1];
    for (effects, text, is_damage) in [
        (&needs_function[..], "no such function: twice; start this node with the build", false),
        (&needs_row[..needs_row.len() - 4], "cannot read its statements", false),
        (&needs_row, "has another effect here than at the leader", true),
    ] {
        let error = follower.replay(NOW, b"", effects).unwrap_err();
        assert!(error.is::<CannotApply>() && error.to_string().contains(text), "{error}");
        assert_eq!(follower.shared_database().unwrap().check().damage.is_some(), is_damage, "{error}");
        if !is_damage {
            follower.roll_back().unwrap();
            assert_eq!(follower.read(NOW, "SELECT a FROM t".into()).unwrap(), "7");
            follower.begin().unwrap();
        }
    }
}
