//! `quorate config`: shows and sets the cluster's limit of memory.

use std::time::Duration;

use lexopt::Parser;
use quorate::codec::resp::Value;

use super::arguments::Arguments;
use super::connect_flags::{ConnectFlags, print_help};
use super::{Failure, call, say};
use crate::flags::{LOCAL_NODES, Usage};

const HELP: &str = "\
usage: quorate config [maxmemory=SIZE] [maxmemory-policy=POLICY] [FLAGS]

Sets the limit of the data on all nodes, and prints it. It can be repeated. Each node needs memory for
up to 2.5 times SIZE, and 352 MiB more. Write a SIZE such as 4gb; 0 removes the limit. POLICY is one
of Redis, such as noeviction or allkeys-lru. In a sharded cluster, each group gets this limit.

  --connect LIST    client addresses of one or more nodes (127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103)
  --timeout-ms N    when to give up (10000)

Exit codes: 0 done; 2 a flag is invalid; 3 not done, or not known to be done.
";

pub(super) fn run(parser: Parser) -> Result<(), Failure> {
    let mut target = ConnectFlags::new(&LOCAL_NODES, Duration::from_secs(10), 600_000);
    let Some(arguments) = Arguments::parse("config", parser, &[], Some(&mut target))? else {
        print_help(HELP);
        return Ok(());
    };
    let mut set = vec!["CONFIG", "SET"];
    for operand in &arguments.operands {
        match operand.to_str().and_then(|text| text.split_once('=')) {
            Some((name @ ("maxmemory" | "maxmemory-policy"), value)) => set.extend([name, value]),
            _ => return Err(Usage("config takes maxmemory=SIZE and maxmemory-policy=WORD".into()).into()),
        }
    }
    let groups = if target.group.is_some() { Vec::new() } else { target.groups()? };
    if groups.is_empty() {
        return configure(&target, &set);
    }
    groups.into_iter().try_for_each(|it| {
        say(format_args!("group {}:", it.id));
        configure(&target.at(it.nodes), &set)
    })
}

fn configure(target: &ConnectFlags, set: &[&str]) -> Result<(), Failure> {
    let mut client = target.client()?;
    // To set a value twice is as good as once, so it needs no session.
    let mut ask =
        |command: &[&str]| client.read(command).map_err(|error| call::failure(&error, &client, target));
    if set.len() > 2 {
        ask(set)?;
    }
    if let Value::Array(values) = ask(&["CONFIG", "GET", "maxmemory", "maxmemory-policy"])? {
        let texts: Vec<_> =
            values.iter().filter_map(Value::text).map(|text| String::from_utf8_lossy(text)).collect();
        texts.chunks(2).for_each(|pair| say(pair.join("=")));
    }
    Ok(())
}
