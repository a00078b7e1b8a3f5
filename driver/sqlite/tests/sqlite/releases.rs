//! Builds of one program that differ in their functions and their migrations, in the test kit and on real nodes.

use quorate_core::node::testing::Scenario;
use quorate_sqlite::{Read, State, Write, calls};

use super::nodes::{Site, wait_until};
use super::*;

/// Returns another number at each call.
fn salt() -> u32 {
    use std::hash::BuildHasher;
    std::hash::RandomState::new().hash_one(0) as u32
}

/// Defines a build whose `add_user` runs `$insert`, and returns the id and the further `$column`.
macro_rules! build {
    ($name:ident, $folder:literal, $insert:literal $(, $column:ident)?) => {
        pub mod $name {
            use super::*;

            #[derive(Debug, serde::Serialize, serde::Deserialize)]
            pub struct User {
                id: i64,
                $(pub $column: Option<String>)?
            }

            pub struct Users;

            #[calls(migrations = $folder)]
            impl Users {
                fn add_user(tx: &Write<'_>, email: &str) -> Result<User, Error> {
                    tx.query_row($insert, [email], |row| Ok(User { id: row.get(0)?, $($column: row.get(1)?)? }))
                }

                fn emails(tx: &Read<'_>) -> Result<Vec<String>, Error> {
                    tx.query_rows("SELECT email FROM users ORDER BY id", [], |row| row.get(0))
                }
            }

            pub fn scenario() -> Scenario<State<Users>> {
                Scenario::on_disk(|| tempfile::tempdir().unwrap(), |it| Sqlite::<Users>::open(it.path()).unwrap())
                    .generate(|rng, _| UsersCommand::AddUser { email: rng.below(20).to_string() })
                    .queries([UsersQuery::Emails {}])
            }
        }
    };
}

build!(old, "tests/sqlite/first", "INSERT INTO users (email) VALUES (?) RETURNING id");
build!(
    named,
    "tests/sqlite/named",
    "INSERT INTO users (email, name) VALUES (?1, upper(?1)) RETURNING id, name",
    name
);
build!(renamed, "tests/sqlite/renamed", "INSERT INTO users (address) VALUES (?) RETURNING id");

#[test]
fn scenario_passes_a_build_that_writes_a_new_column() {
    named::scenario().upgrading_from(old::scenario()).seeds(0..4).run();
}

#[test]
fn scenario_finds_a_migration_that_breaks_the_old_build() {
    let failure = renamed::scenario().upgrading_from(old::scenario()).seeds(0..6).find().unwrap();
    assert!(failure.to_string().contains("email"), "{failure}");
}

/// A command writes rows with this many bytes together, which no caller has sent.
struct Salts;

#[calls]
impl Salts {
    fn fill(tx: &Write<'_>, bytes: usize) -> Result<u32, Error> {
        let salt = salt();
        tx.execute("CREATE TABLE IF NOT EXISTS salts (salt, pad)", [])?;
        for _ in 0..4 {
            tx.execute("INSERT INTO salts VALUES (?, ?)", (salt, vec![salt as u8; bytes / 4]))?;
        }
        Ok(salt)
    }

    fn salts(tx: &Read<'_>) -> Result<Vec<u32>, Error> {
        tx.query_rows("SELECT salt FROM salts WHERE rowid % 4 = 0", [], |row| row.get(0))
    }
}

#[test]
fn effects_that_are_longer_than_an_entry_reach_all_nodes_and_a_recovery() {
    use quorate_mio::{Freshness, OnDisk, Recovery};
    let (mut site, new) = (Site::of(3), Site::of(1));
    site.log_bytes = 1 << 30;
    let nodes = [0, 1, 2].map(|at| site.start::<Salts>(at));
    let fill = || [18 << 20, 8].map(|bytes| nodes[1].fill(bytes).unwrap().unwrap());
    let mut salts = fill().to_vec();
    for node in &nodes {
        wait_until(node, |it| {
            it.read_local(SaltsQuery::Salts {}, Freshness::Any)
                .is_ok_and(|it| matches!(it, Ok(SaltsReply::Salts(Ok(found))) if found == salts))
        });
    }
    nodes[2].shutdown().unwrap();
    salts.extend(fill());
    nodes[..2].iter().for_each(|it| it.shutdown().unwrap());

    let survivor = OnDisk::from(Sqlite::<Salts>::open(&site.path(2, "database")).unwrap());
    let recovery = Recovery::read_on_disk(survivor, [0, 1, 2].map(|at| site.path(at, "log"))).unwrap();
    std::fs::create_dir(new.path(0, "")).unwrap();
    recovery.found(new.path(0, "log"), 1, new.address(0)).unwrap();
    assert_eq!(new.start::<Salts>(0).salts().unwrap().unwrap(), salts);
}
