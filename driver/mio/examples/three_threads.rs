//! Three nodes in one process, which keep their data in `./data`.

use quorate_mio::{Config, calls, start};

/// Hands out each number once.
#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Tickets(u64);

#[calls]
impl Tickets {
    /// Returns the number of the last ticket.
    fn sell(&mut self, count: u64) -> u64 {
        self.0 = self.0.saturating_add(count);
        self.0
    }

    fn sold(&self) -> u64 {
        self.0
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let peers = [(1, "127.0.0.1:7201"), (2, "127.0.0.1:7202"), (3, "127.0.0.1:7203")];
    let mut nodes = Vec::new();
    for id in 1..=3 {
        let config = Config::cluster("tickets", id, peers);
        nodes.push(start::<Tickets>(config, format!("data/{id}"))?);
    }
    let last = nodes[0].sell(10)?;
    nodes[0].shutdown()?;
    assert_eq!(nodes[2].sold()?, last);
    println!("{last} tickets are sold");
    Ok(())
}
