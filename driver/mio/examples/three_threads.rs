//! Three nodes in one process, which keep their data in `./data`.

use quorate_mio::{Config, Context, Files, Model, Tcp, Typed, spawn};

/// Hands out each number once.
#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Tickets(u64);

impl Model for Tickets {
    type Command = u64;
    type Query = ();
    type Reply = u64;

    fn apply(&mut self, _: Context, count: u64) -> u64 {
        self.0 = self.0.saturating_add(count);
        self.0
    }
    fn query(&self, _: Context, (): ()) -> u64 {
        self.0
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let peers = [(1, "127.0.0.1:7201"), (2, "127.0.0.1:7202"), (3, "127.0.0.1:7203")];
    let mut nodes = Vec::new();
    for (id, address) in peers {
        let files = Files::open(format!("data/{id}").as_ref())?;
        let config = Config::cluster("tickets", id, peers);
        nodes.push(spawn::<Typed<Tickets>>(config, files, Tcp::bind(address)?)?);
    }
    let last = nodes[0].write(10)?;
    nodes[0].shutdown()?;
    assert_eq!(nodes[2].read(())?, last);
    println!("{last} tickets are sold");
    Ok(())
}
