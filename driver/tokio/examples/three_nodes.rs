//! Three nodes of a replicated counter in one process, with TCP and files.

use quorate_tokio::{Config, calls, start};

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Counter(u64);

#[calls]
impl Counter {
    fn add(&mut self, amount: u64) -> u64 {
        self.0 = self.0.saturating_add(amount);
        self.0
    }

    fn count(&self) -> u64 {
        self.0
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let peers = [(1, "127.0.0.1:7211"), (2, "127.0.0.1:7212"), (3, "127.0.0.1:7213")];
    let mut nodes = Vec::new();
    for id in 1..=3 {
        let config = Config::cluster("counter", id, peers);
        nodes.push(start::<Counter>(config, format!("counter-data/{id}")).await?);
    }

    // Any node accepts writes. The count is stored on disk, so it continues from the previous run.
    let count = nodes[0].add(1).await?;
    println!("the count is {count}");

    // The cluster keeps working without node 1, because the other two nodes are a majority.
    nodes[0].shutdown().await?;
    assert_eq!(nodes[1].add(1).await?, count + 1);
    assert_eq!(nodes[2].count().await?, count + 1);
    println!("without node 1, it is {}", count + 1);
    Ok(())
}
