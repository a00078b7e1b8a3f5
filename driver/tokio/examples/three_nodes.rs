//! Three nodes of a replicated counter in one process, with TCP and files.

use quorate_tokio::{Config, Context, Files, Model, Tcp, Typed, spawn};

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Counter(u64);

impl Model for Counter {
    type Command = u64;
    type Query = ();
    type Reply = u64;

    fn apply(&mut self, _: Context, amount: u64) -> u64 {
        self.0 = self.0.saturating_add(amount);
        self.0
    }

    fn query(&self, _: Context, (): ()) -> u64 {
        self.0
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let peers = [(1, "127.0.0.1:7211"), (2, "127.0.0.1:7212"), (3, "127.0.0.1:7213")];
    let mut nodes = Vec::new();
    for (id, address) in peers {
        let files = Files::open(format!("counter-data/{id}").as_ref())?;
        let transport = Tcp::bind(address).await?;
        let config = Config::cluster("counter", id, peers);
        nodes.push(spawn::<Typed<Counter>>(config, files, transport)?);
    }

    // Any node accepts writes. The count is stored on disk, so it continues from the previous run.
    let count = nodes[0].write(1).await?;
    println!("the count is {count}");

    // The cluster keeps working without node 1, because the other two nodes are a majority.
    nodes[0].shutdown().await?;
    assert_eq!(nodes[1].write(1).await?, count + 1);
    assert_eq!(nodes[2].read(()).await?, count + 1);
    println!("without node 1, it is {}", count + 1);
    Ok(())
}
