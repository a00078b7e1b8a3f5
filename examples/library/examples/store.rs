//! A replicated store with its server and its client. Give all processes the same `STORE_TOKEN`.
//!
//! ```sh
//! store serve 1 &  store serve 2 &  store serve 3 &
//! store put greeting hello
//! store append greeting ", world"
//! store get greeting
//! ```

use std::env;

use quorate::mio::{Access, ClientConfig, Config, Tcp, connect, serve, start};
use quorate::{Kv, KvCalls};

const PEERS: [(u64, &str); 3] = [(1, "127.0.0.1:7201"), (2, "127.0.0.1:7202"), (3, "127.0.0.1:7203")];
const DOORS: [&str; 3] = ["127.0.0.1:7301", "127.0.0.1:7302", "127.0.0.1:7303"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let token = env::var("STORE_TOKEN").map_err(|_| "set STORE_TOKEN to a secret")?;
    let client = || connect::<Kv>(ClientConfig::new("store", DOORS).token(&token));
    let arguments: Vec<String> = env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match arguments[..] {
        ["serve", id @ ("1" | "2" | "3")] => {
            let id: u64 = id.parse()?;
            let node = start::<Kv>(Config::cluster("store", id, PEERS), format!("data/{id}"))?;
            serve(&node, Tcp::bind(DOORS[id as usize - 1])?, Access::token(&token))?;
            let handle = node.clone();
            ctrlc::set_handler(move || _ = handle.shutdown())?;
            node.ended()?;
        }
        ["put", key, value] => client()?.put(key, value)?,
        ["append", key, tail] => println!("{}", client()?.append(key, tail)??),
        ["get", key] => println!("{}", client()?.get(key)?.unwrap_or_default()),
        _ => return Err("usage: store serve 1|2|3, put KEY VALUE, append KEY TAIL, or get KEY".into()),
    }
    Ok(())
}
