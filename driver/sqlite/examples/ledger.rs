//! A ledger on a cluster of one node. Each run moves a coin from Ann to Bob.
use quorate_mio::{Config, StateError, start_on_disk};
use quorate_sqlite::{Error, Read, Sqlite, Write, calls};

struct Ledger;

#[calls(migrations = "examples/ledger")]
impl Ledger {
    /// Returns the coins that the sender has left.
    fn transfer(tx: &Write<'_>, from: &str, to: &str, coins: u32) -> Result<i64, Error> {
        let add = "UPDATE accounts SET coins = coins + ? WHERE name = ? RETURNING coins";
        let add = |coins: i64, name| tx.query_row(add, (coins, name), |row| row.get(0));
        add(coins.into(), to)?;
        // If this fails, the first update is undone too.
        add(-i64::from(coins), from)
    }

    fn coins(tx: &Read<'_>, name: &str) -> Result<i64, Error> {
        tx.query_row("SELECT coins FROM accounts WHERE name = ?", [name], |row| row.get(0))
    }
}

fn main() -> Result<(), StateError> {
    let config = Config::cluster("ledger", 1, [(1, "127.0.0.1:7231")]);
    let node = start_on_disk::<Sqlite<Ledger>>(config, "ledger")?;
    node.transfer("ann", "bob", 1)??;
    println!("Bob has {}", node.coins("bob")??);
    Ok(node.shutdown()?)
}

#[test]
fn no_coin_is_made_or_lost() {
    use quorate_core::node::testing::Scenario;
    let transfer =
        |from: &str, to: &str, coins| LedgerCommand::Transfer { from: from.into(), to: to.into(), coins };
    let queries = || ["ann", "bob"].map(|name| LedgerQuery::Coins { name: name.into() });
    Scenario::on_disk(|| tempfile::tempdir().unwrap(), |it| Sqlite::<Ledger>::open(it.path()).unwrap())
        .commands([transfer("ann", "bob", 60), transfer("bob", "ann", 30), transfer("eve", "ann", 1)])
        .queries(queries())
        .invariant(move |db, now| match queries().map(|it| db.read(now, it)) {
            [Ok(LedgerReply::Coins(Ok(ann))), Ok(LedgerReply::Coins(Ok(bob)))] => assert_eq!(ann + bob, 100),
            other => panic!("{other:?}"),
        })
        .seeds(0..20)
        .run();
}
