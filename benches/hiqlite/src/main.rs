//! The hiqlite side of `benches/sqlite`, which runs this program as `hiqlite-bench synced|default DIRECTORY`.
//!
//! By default, hiqlite acknowledges a write before its log is synced. `synced` gives it Quorate's durability, and also tunes
//! it: it gets longer log files and appends, and takes no snapshot during the measurement.

#[path = "../../sqlite/src/load.rs"]
mod load;

use std::time::Duration;

use hiqlite::{Client, LogSync, Node, NodeConfig, Params, start_node};
use tokio::task::JoinSet;

use self::load::{COUNT, INSERT, Leader, Result, Row, SCHEMA, SELECT};

struct Name(String);

impl From<&mut hiqlite::Row<'_>> for Name {
    fn from(row: &mut hiqlite::Row<'_>) -> Self {
        Self(row.get("name"))
    }
}

fn params((id, time, name): Row) -> Params {
    vec![id.into(), time.into(), name.into()]
}

fn only(mut names: Vec<Name>) -> Result<String> {
    Ok(names.pop().ok_or("a row is missing")?.0)
}

impl Leader for Client {
    async fn insert(&self, row: Row) -> Result<()> {
        Ok(self.execute(INSERT, params(row)).await.map(drop)?)
    }

    async fn insert_all(&self, rows: Vec<Row>) -> Result<()> {
        let results = self.txn(rows.into_iter().map(|row| (INSERT, params(row)))).await?;
        Ok(results.into_iter().try_for_each(|it| it.map(drop))?)
    }

    async fn read_locally(&self, id: i64) -> Result<String> {
        only(self.query_map(SELECT, vec![id.into()]).await?)
    }

    async fn read_linearizably(&self, id: i64) -> Result<String> {
        only(self.query_consistent_map(SELECT, vec![id.into()]).await?)
    }

    async fn count(&self) -> Result<i64> {
        Ok(self.query_raw_one(COUNT, Vec::new()).await?.get("rows"))
    }
}

async fn run(is_synced: bool, directory: &str) -> Result<()> {
    let addresses = load::free_addresses(6)?;
    let node =
        |(id, pair): (u64, &[String])| Node { id, addr_raft: pair[0].clone(), addr_api: pair[1].clone() };
    let (nodes, mut starts) = (Vec::from_iter((1..).zip(addresses.chunks(2)).map(node)), JoinSet::new());
    for node in &nodes {
        let mut config = NodeConfig {
            node_id: node.id,
            nodes: nodes.clone(),
            listen_addr_api: "127.0.0.1".into(),
            listen_addr_raft: "127.0.0.1".into(),
            data_dir: format!("{directory}/{}", node.id).into(),
            secret_raft: "only for a benchmark on loopback".into(),
            secret_api: "also only for a benchmark on loopback".into(),
            ..NodeConfig::default()
        };
        if is_synced {
            config.wal_sync = LogSync::Immediate;
            config.wal_size = 16 << 20;
            config.raft_config = NodeConfig::default_raft_config(10_000_000);
            config.raft_config.max_payload_entries = 1_024;
        }
        starts.spawn(start_node(config));
    }
    let clients = starts.join_all().await.into_iter().collect::<std::result::Result<Vec<_>, _>>()?;
    for _ in 0..600 {
        for client in &clients {
            let metrics = client.metrics_db().await?;
            if metrics.current_leader == Some(metrics.id)
                && metrics.membership_config.voter_ids().count() == 3
            {
                client.execute(SCHEMA, Vec::new()).await?;
                return load::measure(client.clone()).await;
            }
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Err("the three nodes have not formed a cluster within a minute".into())
}

fn main() -> Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [side, directory] = &arguments[..] else {
        return Err("usage: hiqlite-bench synced|default DIRECTORY".into());
    };
    let runtime = load::runtime()?;
    let result = runtime.block_on(run(side == "synced", directory));
    // An orderly shutdown takes many seconds, and the data is thrown away.
    runtime.shutdown_background();
    result
}
