//! A redis-rs client that finds the master through Sentinel. Usage: `sentinel PASSWORD PORT...`. For each line
//! of standard input, the program increments a counter and prints its value.

use std::time::Duration;
use std::{env, io, thread};

use redis::sentinel::{Sentinel, SentinelNodeConnectionInfo};
use redis::{Commands, RedisConnectionInfo, RedisResult};

fn main() -> RedisResult<()> {
    let password = env::args().nth(1).expect("a password");
    let nodes = env::args().skip(2).map(|port| format!("redis://:{password}@127.0.0.1:{port}"));
    let mut sentinel = Sentinel::build(nodes.collect())?;
    let login = RedisConnectionInfo::default().set_password(&password);
    let login = SentinelNodeConnectionInfo::default().set_redis_connection_info(login);
    for _ in io::stdin().lines() {
        // redis-rs verifies the master's role, but does not retry when that fails during an election, so retry
        // here.
        let ask = |_| {
            thread::sleep(Duration::from_millis(100));
            sentinel.master_for("shop", Some(&login)).ok()
        };
        let count: u64 = (0..100).find_map(ask).expect("a master").get_connection()?.incr("n", 1)?;
        println!("{count}");
    }
    Ok(())
}
