//! Folders of migrations that change, databases that move in with their records, and a recovery to a point in time.

use std::fs::{self, File};

use quorate_core::replica::StateError;
use quorate_handle::internal::host::open_directory;
use quorate_mio::{
    CallError, Config, Files, Handle, Recovery, Tcp, Until, found_from, restore, spawn_on_disk,
};
use quorate_sqlite::{PlainBackup, Read, State, Write, calls, export_file};

use super::nodes::{Site, wait_until};
use super::*;

macro_rules! build {
    ($name:ident, $folder:literal $(, $more:item)?) => {
        struct $name;

        #[calls(migrations = $folder)]
        impl $name {
            fn run(tx: &Write<'_>, sql: &str) -> Result<u64, Error> {
                tx.execute_batch(sql).map(|()| tx.context().index)
            }

            fn rows(tx: &Read<'_>, sql: &str) -> Result<String, Error> {
                Plain::query(tx, sql.into())
            }

            $($more)?
        }
    };
}

build!(First, "tests/sqlite/first");
build!(Merged, "tests/sqlite/merged");
build!(
    Unique,
    "tests/sqlite/unique",
    #[call(level = 1)]
    fn rely_on_it(_tx: &Write<'_>) -> Result<(), Error> {
        Ok(())
    }
);

const TABLES: &str = concat!(
    include_str!("first/1_users.sql"),
    include_str!("first/2_tokens.sql"),
    "INSERT INTO users VALUES (1, 'ann');"
);

const RECORDS: &str = "SELECT version FROM quorate_migrations ORDER BY number | SELECT email FROM users";

/// Starts a sole node in the directory `name` of `site`, as `start_on_disk` does, but at any free port.
fn start<A: App>(site: &Site, name: &str) -> Handle<State<A>> {
    let config = Config::cluster("site", 1, [(1, "127.0.0.1:1")]);
    let (state, files) = open_directory::<Sqlite<A>>(&site.path(0, name)).unwrap();
    spawn_on_disk(config, state, files, Tcp::bind("127.0.0.1:0").unwrap()).unwrap()
}

/// Makes a file with `sql`, imports it by `export`, and returns the records and the emails that `Merged` then has.
fn import(
    sql: &str,
    export: impl Fn(&std::path::Path) -> Result<Export, StateError>,
) -> Result<String, String> {
    let site = Site::of(1);
    let files = Files::open(&site.path(0, "log")).unwrap();
    Connection::open(site.path(0, "old")).unwrap().execute_batch(sql).unwrap();
    found_from(export(&site.path(0, "old")).map_err(|it| it.to_string())?, &files, 1, site.address(0))
        .unwrap();
    drop(files);
    site.start::<Merged>(0).rows(RECORDS).map(Result::unwrap).map_err(|it| it.to_string())
}

#[test]
fn file_with_an_older_version_runs_once_and_the_earlier_build_still_starts() {
    let site = Site::of(1);
    let node = site.start::<First>(0);
    node.run("INSERT INTO users VALUES (1, 'ann')").unwrap().unwrap();
    node.shutdown().unwrap();
    for _ in 0..2 {
        let node = site.start::<Merged>(0);
        assert_eq!(node.rows(RECORDS), Ok(Ok("1 2 1.5 ann!".into())));
        wait_until(&node, |it| it.metrics().unwrap().contains("quorate_migrations{last=\"2\"} 3"));
        node.shutdown().unwrap();
        let node = site.start::<First>(0);
        assert_eq!(node.rows("SELECT email FROM users"), Ok(Ok("ann!".into())));
        node.shutdown().unwrap();
    }
}

#[test]
fn import_takes_over_the_records_of_other_tools() {
    for records in [
        // The first record is that of a plain backup, from which diesel has gone on.
        "CREATE TABLE quorate_migrations (number INTEGER PRIMARY KEY, sql, version);
         INSERT INTO quorate_migrations VALUES (1, 'CREATE TABLE users (id INTEGER PRIMARY KEY, email TEXT NOT NULL UNIQUE)', '1');
         CREATE TABLE __diesel_schema_migrations (version); INSERT INTO __diesel_schema_migrations VALUES ('1'), ('2')",
        "CREATE TABLE __diesel_schema_migrations (version); INSERT INTO __diesel_schema_migrations VALUES ('02'), ('01')",
        "CREATE TABLE refinery_schema_history (version INT4); INSERT INTO refinery_schema_history VALUES (1), (2)",
    ] {
        let sql = format!("{TABLES} {records}");
        assert_eq!(import(&sql, |it| export_file(it)).as_deref(), Ok("1 2 1.5 ann!"), "{records}");
    }
}

#[test]
fn import_compares_the_checksums_of_sqlx_whatever_the_line_endings_were() {
    const WITH_CRLF: &str =
        "ecc94634a7952d2ca7abab5110b061096822889019fde91b0fdca6ab0f9269f0ca77c3df227b24fa6fd3e0c1acd912bd";
    let check = |checksum: &str| {
        let file = tempfile::NamedTempFile::new().unwrap();
        let records =
            format!("CREATE TABLE _sqlx_migrations AS SELECT 1 version, 1 success, x'{checksum}' checksum");
        Connection::open(&file).unwrap().execute_batch(&records).unwrap();
        Sqlite::<First>::export_file(&file).map(drop).map_err(|it| it.to_string())
    };
    assert_eq!(check(WITH_CRLF), Ok(()));
    assert!(check(&"ab".repeat(48)).unwrap_err().contains("1_users.sql has run with other SQL"));
}

#[test]
fn import_that_would_run_a_file_again_is_refused() {
    let sqlx = |rows| {
        format!(
            "{TABLES} CREATE TABLE _sqlx_migrations (version, success); INSERT INTO _sqlx_migrations VALUES {rows}"
        )
    };
    for (sql, text) in [
        (TABLES.to_owned(), "no records of sqlx"),
        (sqlx("(1, 1), (2, 0)"), "migration 2 has run only in part"),
        (sqlx("(0, 1), (1, 1)"), "migration 0, which no file has"),
        (sqlx("(1, 1), (2, 1)"), "branch/1_5_names.sql would run"),
    ] {
        let error = import(&sql, |it| Sqlite::<Merged>::export_file(it)).unwrap_err();
        assert!(error.contains(text) && error.contains("--migrated-through"), "{error}");
        // An import that does not know the program leaves the refusal to the node.
        assert!(import(&sql, |it| export_file(it)).unwrap_err().contains("--migrated-through"), "{text}");
    }
    let named = |last| import(TABLES, |it| Sqlite::<First>::export_migrated_file(it, last));
    for last in ["2", "002", "2_tokens", "migrations/2_tokens.sql"] {
        assert_eq!(named(last).as_deref(), Ok("1 2 1.5 ann!"), "{last}");
    }
    assert!(named("3").unwrap_err().contains("such as 2_tokens.sql"));
    assert!(named("none").unwrap_err().contains("table users already exists"));
}

#[test]
fn records_of_release_0_2_0_are_found_by_their_hashes_and_converted() {
    let site = Site::of(1);
    let node = site.start::<First>(0);
    node.run("INSERT INTO users VALUES (1, 'ann'); ALTER TABLE quorate_migrations DROP COLUMN version")
        .unwrap()
        .unwrap();
    node.shutdown().unwrap();
    assert_eq!(site.start::<Merged>(0).rows(RECORDS), Ok(Ok("1 2 1.5 ann!".into())));
}

#[test]
fn migration_that_fails_at_the_upgrade_holds_back_only_its_level() {
    let site = Site::of(1);
    let node = site.start::<First>(0);
    node.run("INSERT INTO users VALUES (1, 'ann'); INSERT INTO tokens VALUES ('a', 1), ('b', 1)")
        .unwrap()
        .unwrap();
    node.shutdown().unwrap();
    let node = site.start::<Unique>(0);
    wait_until(&node, |it| it.upgrade().is_ok());
    let error = node.rely_on_it().unwrap_err();
    assert!(
        matches!(&error, CallError::NotMigrated(why) if why.contains("3_one_token.sql"))
            && error.is_retryable()
    );
    wait_until(&node, |it| {
        it.health().is_ok_and(|it| it.is_ready() && it.warnings.concat().contains("from level 1 on"))
    });
    assert!(node.metrics().unwrap().contains("quorate_writes_refused{reason=\"not-migrated\"} 1"));
    node.shutdown().unwrap();

    // A node that starts after the upgrade serves too.
    let node = site.start::<Unique>(0);
    node.run("DELETE FROM tokens WHERE token = 'b'").unwrap().unwrap();
    node.shutdown().unwrap();
    assert_eq!(site.start::<Unique>(0).rely_on_it(), Ok(Ok(())));
}

#[test]
fn every_function_takes_the_directory_of_the_node() {
    let site = Site::of(1);
    fs::create_dir_all(site.path(0, "")).unwrap();
    let node = start::<First>(&site, "old");
    node.run("INSERT INTO users VALUES (1, 'ann')").unwrap().unwrap();
    node.backup(File::create(site.path(0, "backup")).unwrap()).unwrap();
    node.backup(PlainBackup::create(site.path(0, "plain")).unwrap()).unwrap().finish().unwrap();
    assert!(!node.metrics().unwrap().contains("quorate_backup_last_timestamp_seconds 0"));
    node.shutdown().unwrap();

    let (files, peer) = (|name| Files::open(&site.path(0, name)).unwrap(), "127.0.0.1:1");
    let restore_into = |name| restore(File::open(site.path(0, "backup")).unwrap(), &files(name), 1, peer);
    assert!(restore_into("old").unwrap_err().to_string().contains("not empty"));
    restore_into("restored").unwrap();
    found_from(export_file(site.path(0, "plain")).unwrap(), &files("imported"), 1, peer).unwrap();
    let database = Sqlite::<First>::open(&site.path(0, "old/database")).unwrap();
    let recovery = Recovery::read_on_disk(State::from(database), [site.path(0, "old")]).unwrap();
    recovery.found(site.path(0, "recovered"), 1, peer).unwrap();
    for name in ["restored", "imported", "recovered"].into_iter().cycle().take(6) {
        let node = start::<First>(&site, name);
        assert_eq!(node.rows(RECORDS), Ok(Ok("1 2 ann".into())), "{name}");
        node.shutdown().unwrap();
    }
}

#[test]
fn recovery_goes_back_to_any_point_after_a_backup_that_the_log_reaches() {
    let site = Site::of(1);
    let node = site.start::<First>(0);
    let add =
        |email: &str| node.run(&format!("INSERT INTO users (email) VALUES ('{email}')")).unwrap().unwrap();
    let (first, backup) = (add("ann"), site.path(0, "backup"));
    node.backup(File::create(&backup).unwrap()).unwrap();
    add("bob");
    let mistake = node.run("DELETE FROM users").unwrap().unwrap();
    node.shutdown().unwrap();

    let emails_at = |backup, until| {
        let (scratch, new) = (tempfile::tempdir().unwrap(), Site::of(1));
        let database = State::from(Sqlite::<First>::open(scratch.path()).unwrap());
        let recovery =
            Recovery::read_until(database, backup, [site.path(0, "")], until).map_err(|it| it.to_string())?;
        fs::create_dir(new.path(0, "")).unwrap();
        recovery.found(new.path(0, "log"), 1, new.address(0)).unwrap();
        Ok::<_, String>(new.start::<First>(0).rows("SELECT email FROM users").unwrap().unwrap())
    };
    for backup in [None, Some(&*backup)] {
        assert_eq!(emails_at(backup, Until::Index(first)).as_deref(), Ok("ann"));
        assert_eq!(emails_at(backup, Until::Index(mistake - 1)).as_deref(), Ok("ann bob"));
        assert_eq!(emails_at(backup, Until::Time(u64::MAX)).as_deref(), Ok(""));
        assert!(emails_at(backup, Until::Index(mistake + 100)).unwrap_err().contains("the logs end at"));
        assert!(emails_at(backup, Until::Time(1)).unwrap_err().contains("cannot be rebuilt"));
    }
    assert!(
        emails_at(Some(&backup), Until::Index(first - 1)).unwrap_err().contains("the backup has the index")
    );
}
