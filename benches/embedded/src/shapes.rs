//! Measures the peak memory of a node that takes large commands of several shapes from a remote client, and replays them.

use std::collections::HashMap;
use std::time::Duration;

use tokio::runtime::Runtime;

use crate::Result;
use crate::cluster::Cluster;
use crate::nodes::Spawn;
use crate::tally::{Load, Record, Tally, TallyCalls};

/// The name of a shape, and a function that makes a load of about the given number of bytes.
type Shape = (&'static str, fn(u32) -> Load);

const SHAPES: [Shape; 5] = [
    ("numbers", |bytes| Load::Numbers(vec![1; bytes as usize])),
    ("one text", |bytes| Load::Text("x".repeat(bytes as usize))),
    ("short texts", |bytes| Load::Texts((0..bytes / 8).map(|it| format!("{it:07}")).collect())),
    ("a hash table", |bytes| Load::Table((0..bytes / 9).map(|it| (format!("{it:07}"), 1)).collect())),
    ("records", |bytes| Load::Records(vec![Record { id: 1, name: "name".into() }; bytes as usize / 15])),
];

/// Runs the shapes whose names contain `filter`.
pub fn run<D: Spawn>(runtime: &Runtime, filter: &str) -> Result<()> {
    let labels = || HashMap::from_iter((0..12).map(|it| (format!("label {it}"), it.into())));
    for (name, load) in SHAPES.into_iter().filter(|it| it.0.contains(filter)) {
        for mib in [4, 16] {
            let mut cluster = Cluster::start::<D>("tally", 1)?;
            let client =
                D::connect::<Tally>(runtime, cluster.client(0).call_timeout(Duration::from_secs(60)))?;
            for _ in 0..3 {
                runtime.block_on(client.upload(labels(), load((mib << 20) - 1_000)))?;
            }
            let [taking] = cluster.nodes[0].take().ok_or("no node")?.ask("peak")?;
            cluster.start_missing::<D>()?;
            let count = runtime.block_on(client.count(0))?;
            let [replaying] = cluster.nodes[0].take().ok_or("no node")?.ask("peak")?;
            println!(
                "{count} commands of {mib} MiB with {name}: peak {taking} MiB, and {replaying} MiB after a kill"
            );
        }
    }
    Ok(())
}
