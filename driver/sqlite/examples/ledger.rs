//! A ledger on a cluster of one node. Each run moves a coin from Ann to Bob.
use quorate_mio::{Config, Files, OnDisk, StateError, Tcp, spawn_on_disk};
use quorate_sqlite::{App, Error, Migration, Sqlite, Transaction};

const ACCOUNTS: Migration = Migration::new(
    1,
    0,
    "CREATE TABLE accounts (name TEXT PRIMARY KEY, coins INTEGER NOT NULL CHECK (coins >= 0));
     INSERT INTO accounts VALUES ('ann', 100), ('bob', 0)",
);

#[derive(Clone, serde::Serialize, serde::Deserialize)]
enum Command {
    Migrate(Migration),
    Transfer { from: String, to: String, coins: u32 },
}

struct Ledger;

impl App for Ledger {
    type Command = Command;
    type Query = String;
    type Reply = i64;
    type Error = Error;

    fn apply(tx: &Transaction<'_>, command: Command) -> Result<i64, Error> {
        let add = "UPDATE accounts SET coins = coins + ? WHERE name = ? RETURNING coins";
        let add = |coins: i64, name| tx.query_row(add, (coins, name), |row| row.get(0));
        match command {
            Command::Migrate(migration) => tx.migrate(&migration).map(i64::from),
            Command::Transfer { from, to, coins } => {
                add(coins.into(), to)?;
                // If this fails, the first update is undone too.
                add(-i64::from(coins), from)
            }
        }
    }

    fn query(tx: &Transaction<'_>, name: String) -> Result<i64, Error> {
        tx.query_row("SELECT coins FROM accounts WHERE name = ?", [name], |row| row.get(0))
    }

    fn level(command: &Command) -> u64 {
        if let Command::Migrate(migration) = command { migration.level() } else { 0 }
    }
}

fn transfer(from: &str, to: &str, coins: u32) -> Command {
    Command::Transfer { from: from.into(), to: to.into(), coins }
}

fn main() -> Result<(), StateError> {
    let (address, files) = ("127.0.0.1:7231", Files::open("ledger/log".as_ref())?);
    let state = OnDisk::from(Sqlite::<Ledger>::open("ledger/database".as_ref())?);
    let node =
        spawn_on_disk(Config::cluster("ledger", 1, [(1, address)]), state, files, Tcp::bind(address)?)?;
    node.write(Command::Migrate(ACCOUNTS))??;
    node.write(transfer("ann", "bob", 1))??;
    println!("Bob has {}", node.read("bob".into())??);
    Ok(node.shutdown()?)
}

#[test]
fn no_coin_is_made_or_lost() {
    use quorate_core::node::testing::Scenario;
    let names = || ["ann", "bob"].map(String::from);
    Scenario::on_disk(|| tempfile::tempdir().unwrap(), |it| Sqlite::<Ledger>::open(it.path()).unwrap())
        .setup([Command::Migrate(ACCOUNTS)])
        .commands([transfer("ann", "bob", 60), transfer("bob", "ann", 30), transfer("eve", "ann", 1)])
        .queries(names())
        .invariant(move |db, now| {
            assert_eq!(names().into_iter().map(|it| db.read(now, it)).sum::<Result<i64, _>>(), Ok(100))
        })
        .seeds(0..20)
        .run();
}
