//! The program of `test_operators.py`: a counter on mio, which is operated only through its command line.

use std::time::Duration;

use quorate_mio::{Access, ClientConfig, Config, Retention, Tcp, calls, connect, serve, start};

/// The feature level of this build.
const LEVEL: u64 = 1;

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Counter {
    sum: u64,
    /// Makes a backup longer than one answer of a door.
    ballast: String,
}

#[calls(level = crate::LEVEL)]
impl Counter {
    fn add(&mut self, amount: u64) -> u64 {
        assert_ne!(amount, 13, "an unlucky number");
        self.sum += amount;
        self.sum
    }

    fn grow(&mut self, bytes: usize) {
        self.ballast += &"b".repeat(bytes);
    }
}

fn run(arguments: &[String]) -> Result<(), quorate_mio::StateError> {
    if let [id, directory, door, peers @ ..] = &arguments[1..] {
        let mut config = Config::cluster("counter", id.parse::<u64>()?, (1..).zip(peers));
        config.may_found = false;
        config.history = Some(Retention::new(Duration::from_secs(3_600), 1 << 30));
        let node = start::<Counter>(config, directory)?;
        serve(&node, Tcp::bind(door)?, Access::token("client").admin_token("admin"))?;
        return Ok(node.ended()?);
    }
    let config = ClientConfig::new("counter", std::env::var("QUORATE_CONNECT")?.split(','));
    let client = connect::<Counter>(config.token("client").call_timeout(Duration::from_secs(60)))?;
    match arguments[0].as_str() {
        "grow" => client.grow(arguments[1].parse()?)?,
        _ => println!("{}", client.add(arguments[1].parse()?)?),
    }
    Ok(())
}

pub(crate) fn main() {
    quorate_cli::mount::<Counter>("  serve ID DIRECTORY DOOR PEER…\n  add AMOUNT\n  grow BYTES");
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    if let Err(error) = run(&Vec::from_iter(std::env::args().skip(1))) {
        eprintln!("{error}");
        std::process::exit(1);
    }
}
