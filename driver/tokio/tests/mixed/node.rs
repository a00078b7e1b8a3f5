//! One node for the tests in this folder: `mixed_node mio|tokio ID DIRECTORY ADDRESS…`, with default settings but early
//! snapshots. Node 4 is a learner.
//!
//! Each line of the input is a number to write, `read N` to check that a read sees at least N numbers, `voters` to count
//! the voters, or `all` to print every written number with its index. `.ci/released` compiles this file for earlier releases
//! too. For those without secrets, it leaves out each line with the word network.

use quorate_tokio::{Config, Context, Files, Model, Tcp, Typed};
mod network;

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Numbers(Vec<[u64; 2]>);

impl Model for Numbers {
    type Command = u64;
    type Query = ();
    type Reply = usize;

    fn apply(&mut self, context: Context, number: u64) -> usize {
        self.0.push([number, context.index]);
        self.0.len() - 1
    }

    fn query(&self, _: Context, (): ()) -> usize {
        self.0.len()
    }
}

macro_rules! serve {
    ($node:expr) => {{
        let node = $node.clone();
        network::serve(&node)?;
        for line in std::io::stdin().lines() {
            let (node, line) = (node.clone(), line?);
            tokio::spawn(async move {
                let false = network::obey(&node, &line).await else { return };
                if let Some(least) = line.strip_prefix("read ") {
                    let print = |len| println!("read {len} {least}");
                    return drop(tokio::join!(
                        async { node.reader().read_with(|it: &Numbers| it.0.len()).await.map(print) },
                        async { node.read(()).await.map(print) },
                    ));
                }
                if line == "voters" {
                    let voters = node.status().await.map(|it| it.roster.configuration.voters.len());
                    return println!("voters {}", voters.unwrap_or_default());
                }
                let Ok(number) = line.parse::<u64>() else {
                    let all = node.inspect(|it: &Typed<Numbers>| it.0.clone()).await;
                    return println!("all {:?}", all.unwrap_or_default());
                };
                match node.write(number).await {
                    Ok(position) => println!("done {number} {position}"),
                    Err(error) if error.may_have_run() => println!("unknown {number}"),
                    Err(_) => println!("refused {number}"),
                }
            });
        }
    }};
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, driver, id, directory, addresses @ ..] = &arguments[..] else {
        return Err("too few arguments".into());
    };
    let (id, files): (u64, _) = (id.parse()?, Files::open(directory.as_ref())?);
    let (mut config, own) = (Config::cluster("shop", id, (1..).zip(addresses)), &addresses[id as usize - 1]);
    config = if id == 4 { config.learner() } else { config };
    config = network::configure(config);
    (config.node.segment_bytes, config.node.snapshot_log_bytes) = (256 << 10, Some(64 << 10));
    match driver.as_str() {
        "mio" => serve!(quorate_mio::spawn(config, files, quorate_mio::Tcp::bind(own)?)?.as_async()),
        _ => serve!(quorate_tokio::spawn(config, files, Tcp::bind(own).await?)?),
    }
    Ok(())
}
