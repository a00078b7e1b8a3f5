//! Gives the same random commands to three databases, which end their batches, restart and import at different moments.
//!
//! A fourth database gets only the commands that have succeeded, so a failed command that leaves anything behind shows.
//! `QUORATE_STATEMENTS` sets the number of statements.

use quorate_core::node::testing::check_database;
use quorate_core::rng::Rng;

use super::*;

/// `@` is a table, `%` a column, `#` a number, and `~` a way to resolve a conflict.
const ROWS: [&str; 29] = [
    "SELECT random() FROM @ LIMIT # | UPDATE @ SET b = random() & 7 WHERE a = #",
    "SAVEPOINT s | INSERT INTO @ (a) VALUES (#)",
    "INSERT INTO @ (a, b) VALUES (last_insert_rowid(), changes()) RETURNING *",
    "BEGIN | INSERT INTO @ (a) VALUES (#) | SAVEPOINT s | DELETE FROM @ WHERE a < # | ROLLBACK TO s | COMMIT",
    "PRAGMA foreign_keys = OFF | INSERT INTO @ (a, b) VALUES (#, #)",
    "PRAGMA defer_foreign_keys = ON | UPDATE @ SET % = # WHERE a = #",
    "PRAGMA recursive_triggers = ON",
    "UPDATE sqlite_sequence SET seq = seq + #",
    "SELECT name FROM sqlite_schema LIMIT 2 OFFSET #",
    "INSERT OR ~ INTO @ (a, b) VALUES (#, #), (#, #) RETURNING *",
    "INSERT OR ~ INTO @ (a, b) VALUES (#, #)",
    "INSERT INTO @ (%) VALUES (#) RETURNING id",
    "INSERT INTO @ (a) VALUES (#) ON CONFLICT DO UPDATE SET b = #",
    "INSERT OR IGNORE INTO @ (a, b) SELECT a + #, b FROM @ LIMIT 3",
    "INSERT INTO @ (%) SELECT value FROM json_each('[#, #]')",
    "INSERT INTO @ (%) VALUES (iif(# = 0, 'now', datetime('now', '+# days')))",
    "INSERT INTO @ (b) VALUES (zeroblob(iif(# = 0, 20000000, 3)))",
    "INSERT INTO @ (id, b) VALUES (iif(# = 0, 9223372036854775807, NULL), iif(# = 0, random(), #))",
    "UPDATE OR ~ @ SET % = % + # WHERE % > #",
    "UPDATE @ SET % = # WHERE a = # RETURNING *",
    "DELETE FROM @ WHERE % = #",
    "DELETE FROM @ WHERE id IN (SELECT id FROM @ LIMIT -1 OFFSET 20)",
    "SELECT * FROM @ WHERE a > # AND b > # LIMIT 2",
    "SELECT * FROM v LIMIT 2",
    "REPLACE INTO words (rowid, text) VALUES (#, 'w# w#')",
    "SELECT rowid, rank FROM words ('w#')",
    "INSERT OR ~ INTO boxes VALUES (#, #, #)",
    "SELECT id FROM boxes WHERE low < # LIMIT 2",
    "PRAGMA user_version = #",
];

const SCHEMA: [&str; 28] = [
    "CREATE TEMP TABLE work AS SELECT * FROM @ | INSERT OR IGNORE INTO @ (a) SELECT a + # FROM work LIMIT 2",
    "CREATE TEMP TRIGGER later AFTER INSERT ON @ BEGIN UPDATE @ SET b = # WHERE a = #; END | INSERT INTO @ (a) VALUES (#)",
    "BEGIN | DROP TABLE @ | CREATE INDEX i% ON @ (date(%)) | ROLLBACK",
    "PRAGMA legacy_alter_table = ON | ALTER TABLE @ RENAME TO @",
    "ANALYZE",
    "VACUUM",
    "REPLACE INTO words (rowid, text) VALUES (#, 'w#') | CREATE TABLE IF NOT EXISTS log (a) | UPDATE words SET text = 'w#'",
    "CREATE TABLE old AS SELECT id, a, b FROM t1 | DROP TABLE t1
     | CREATE TABLE t1 (id INTEGER PRIMARY KEY, a UNIQUE, b REFERENCES t1 (a) DEFERRABLE INITIALLY DEFERRED)
     | INSERT INTO t1 SELECT * FROM old | DROP TABLE old",
    "CREATE TABLE @ (id INTEGER PRIMARY KEY, a UNIQUE ON CONFLICT ~, b CHECK (b != #), c DEFAULT CURRENT_TIMESTAMP)",
    "CREATE TABLE @ (id INTEGER PRIMARY KEY AUTOINCREMENT, a UNIQUE, b REFERENCES @ (a) ON DELETE CASCADE, c)",
    "CREATE TABLE @ (id INTEGER PRIMARY KEY, a UNIQUE, b REFERENCES @ (a) DEFERRABLE INITIALLY DEFERRED)",
    "DROP TABLE @",
    "CREATE TABLE new (id INTEGER PRIMARY KEY, a UNIQUE, b) | INSERT INTO new SELECT id, a, b FROM t0 | DROP TABLE t0
     | ALTER TABLE new RENAME TO t0",
    "ALTER TABLE @ ADD % NOT NULL DEFAULT # CHECK (% > #)",
    // Even plain SQLite cannot read such a column of an existing row with the text 'now'.
    "ALTER TABLE @ ADD c AS (date(nullif(b, 'now')))",
    "ALTER TABLE @ DROP %",
    "ALTER TABLE @ RENAME % TO %",
    "ALTER TABLE @ RENAME TO @",
    "CREATE UNIQUE INDEX i% ON @ (%)",
    "CREATE INDEX i% ON @ (%, date(%))",
    "DROP INDEX IF EXISTS i%",
    "CREATE TRIGGER g% AFTER INSERT ON @ BEGIN UPDATE @ SET b = b * 2 + # WHERE a = #; END",
    "CREATE TRIGGER g% BEFORE UPDATE ON @ WHEN new.b = # BEGIN SELECT RAISE(ROLLBACK, 'no #'); END",
    "DROP TRIGGER g%",
    "DROP VIEW IF EXISTS v | CREATE VIEW v AS SELECT * FROM @",
    "CREATE VIRTUAL TABLE words USING fts5 (text)",
    "CREATE VIRTUAL TABLE boxes USING rtree (id, low, high)",
    "DROP TABLE words | DROP TABLE boxes",
];

fn pick<'a>(rng: &mut Rng, items: &[&'a str]) -> &'a str {
    items[rng.below(items.len() as u64) as usize]
}

fn statement(rng: &mut Rng) -> String {
    let kind = if rng.chance(1, 6) { &SCHEMA[..] } else { &ROWS };
    let pattern = [pick(rng, &["", "", "?"]), pick(rng, kind)].concat();
    let fill = |it| match it {
        '@' => pick(rng, &["t0", "t1", "t2"]).into(),
        '%' => pick(rng, &["a", "b", "c"]).into(),
        '~' => pick(rng, &["ABORT", "FAIL", "IGNORE", "REPLACE", "ROLLBACK"]).into(),
        '#' => rng.below(12).to_string(),
        other => String::from(other),
    };
    pattern.chars().map(fill).collect()
}

fn command(rng: &mut Rng) -> String {
    (0..[1, 1, 2, 3][rng.below(4) as usize]).map(|_| statement(rng)).collect::<Vec<_>>().join(" | ")
}

fn dump(node: &mut Node) -> Vec<String> {
    let tables = node.read("SELECT name FROM sqlite_schema WHERE type = 'table'").unwrap();
    let rest = ["SELECT sql FROM sqlite_schema", "PRAGMA user_version"].map(String::from);
    assert_eq!(node.read("PRAGMA integrity_check").unwrap(), "ok");
    tables
        .split(' ')
        .map(|it| format!("SELECT * FROM {it}"))
        .chain(rest)
        .map(|it| node.read(&it).unwrap())
        .collect()
}

fn wanted_statements() -> usize {
    std::env::var("QUORATE_STATEMENTS").map_or(10_000, |it| it.parse().unwrap())
}

#[test]
fn replies_and_dumps_do_not_depend_on_batches_restarts_or_imports() {
    let wanted = wanted_statements();
    let (mut statements, mut outcomes, mut seeds) = (0, [0, 0], 0..);
    while statements < wanted {
        let seed = seeds.next().unwrap();
        let (mut rng, [mut single, mut long, mut restless, mut spared]) =
            (Rng::new(seed), ["SELECT 1"; 4].map(Node::of_0_1_8));
        for index in 0..2_000 {
            if index == 400 {
                [&mut single, &mut long, &mut restless, &mut spared].into_iter().for_each(Node::upgrade);
            }
            let (sql, context) = (command(&mut rng), Context::at(index, NOW.unix_ms + 777_777 * index));
            let apply = |node: &mut Node| {
                node.db
                    .apply(context, Command::Sql(sql.clone()))
                    .unwrap_or_else(|it| panic!("seed {seed}, {sql}: {it}"))
            };
            let reply = apply(&mut single);
            for node in [&mut long, &mut restless].into_iter().chain(reply.is_ok().then_some(&mut spared)) {
                assert_eq!(apply(node), reply, "seed {seed}, command {index}: {sql}");
            }
            // The statements after the first of a failed command may not have run.
            statements += if reply.is_ok() { sql.split('|').count() } else { 1 };
            outcomes[usize::from(reply.is_ok())] += 1;
            single.between_batches(|_| ());
            match rng.below(200) {
                0 => restless.import(long.export()),
                1..4 => restless = restless.restart(),
                4..30 => restless.between_batches(|_| ()),
                _ => {}
            }
            if index % 200 == 199 {
                let expected = dump(&mut single);
                for node in [&mut long, &mut restless, &mut spared] {
                    assert_eq!(dump(node), expected, "seed {seed}, command {index}");
                    assert_eq!(node.fingerprint(), single.fingerprint(), "seed {seed}, command {index}");
                }
            }
        }
    }
    println!("{statements} statements; {} commands have failed, and {} succeeded", outcomes[0], outcomes[1]);
    assert!(outcomes.iter().all(|it| *it > statements / 8));
}

/// The leader rehearses each command. Two followers replay the effects, and end their batches at other commands.
fn followers_have_the_rows_of_their_leader(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let (mut rng, [mut leader, mut long, mut restless]) =
            (Rng::new(seed), ["SELECT 1"; 3].map(Node::with));
        let mut replayed = 0;
        for index in 0..2_000 {
            let (sql, context) = (command(&mut rng), Context::at(index, NOW.unix_ms + 777_777 * index));
            let (reply, effects) = leader.rehearse(context, Command::Sql(sql.clone()));
            assert!(reply.is_ok() || effects.is_empty(), "seed {seed}, command {index}: {sql}");
            replayed += u64::from(!effects.is_empty());
            for node in [&mut long, &mut restless] {
                let result = node.db.replay(context, b"", &effects);
                result.unwrap_or_else(|it| panic!("seed {seed}, command {index}, {sql}: {it}"));
            }
            match rng.below(200) {
                0 => restless.import(long.export()),
                1..4 => restless = restless.restart(),
                4..30 => restless.between_batches(|_| ()),
                30..60 => leader.between_batches(|_| ()),
                // Another node becomes the leader.
                60..62 => std::mem::swap(&mut leader, &mut restless),
                _ => {}
            }
            if index % 200 == 199 {
                let expected = dump(&mut leader);
                for node in [&mut long, &mut restless] {
                    assert_eq!(dump(node), expected, "seed {seed}, command {index}");
                    assert_eq!(node.fingerprint(), leader.fingerprint(), "seed {seed}, command {index}");
                }
            }
        }
        assert!(replayed > 300, "{replayed}");
    }
}

#[test]
fn replayed_statements_leave_the_rows_that_the_rehearsal_has_left() {
    followers_have_the_rows_of_their_leader(0..wanted_statements() as u64 / 10_000);
}

#[test]
fn database_follows_the_contract() {
    let root = tempfile::tempdir().unwrap();
    let open = |number: u64| Sqlite::<Plain>::open(&root.path().join(number.to_string())).unwrap();
    let queries =
        ["* FROM t0", "* FROM t1", "* FROM t2", "sql FROM sqlite_schema"].map(|it| format!("SELECT {it}"));
    check_database(open, |rng| Command::Sql(command(rng)), &queries);
}
