//! `quorate config`: shows and sets the cluster's `maxmemory` limit and eviction policy, and warns if a new
//! limit does not fit the nodes or the data.

use std::time::{Duration, Instant};

use lexopt::Parser;
use quorate::redis::resp::Value;

use super::arguments::Arguments;
use super::connect_flags::{ConnectFlags, print_help};
use super::{Failure, call, complain, named, say};
use crate::flags::{LOCAL_NODES, Usage};
use crate::tools::crawl::Crawl;
use crate::tools::node_info::NodeInfo;

const HELP: &str = "\
usage: quorate config [maxmemory=SIZE] [maxmemory-policy=POLICY] [FLAGS]

Sets the limit of the data on all nodes, and prints it. It can be repeated. Each node needs memory for
up to 2.5 times SIZE, and 352 MiB more. Write a SIZE such as 4gb; 0 removes the limit. POLICY is one
of Redis, such as noeviction or allkeys-lru. In a sharded cluster, each group gets this limit.
The command warns if a node has too little memory for SIZE, or if the data is above it.

  --connect LIST    client addresses of one or more nodes (127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103)
  --timeout-ms N    when to give up (10000)

Exit codes: 0 done; 2 a flag is invalid; 3 not done, or not known to be done.
";

/// The timeout for asking a node how much memory it has.
const PATIENCE: Duration = Duration::from_secs(1);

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
    let groups = target.concerned_groups()?;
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
    // CONFIG SET is idempotent, so it is sent like a read, without a session to deduplicate retries.
    let mut ask =
        |command: &[&str]| client.read(command).map_err(|error| call::failure(&error, &client, target));
    if set.len() > 2 {
        ask(set)?;
    }
    if let Value::Array(values) = ask(&["CONFIG", "GET", "maxmemory", "maxmemory-policy"])? {
        let texts: Vec<_> =
            values.iter().filter_map(Value::text).map(|text| String::from_utf8_lossy(text)).collect();
        texts.chunks(2).for_each(|pair| say(pair.join("=")));
        if let [_, maxmemory, _, policy] = &texts[..]
            && let Ok(maxmemory) = maxmemory.parse()
            && set.len() > 2
        {
            let warnings = warnings(maxmemory, policy, &memories(target)?);
            warnings.iter().for_each(|text| complain(named(&format!("warning: {text}"))));
        }
    }
    Ok(())
}

/// The size of a node's data and the memory available to the node, in bytes.
struct Memory {
    node: u64,
    data: u64,
    /// The smaller of the machine's memory and the node's memory limit. `None` if neither is known.
    available: Option<u64>,
}

/// Asks every node for its data size and available memory. Nodes that do not answer are skipped.
fn memories(target: &ConnectFlags) -> Result<Vec<Memory>, Failure> {
    let crawl = Crawl::new(&target.credentials.connector()?, &target.connect, PATIENCE);
    let memories = crawl.filter_map(|visit| {
        let (info, mut connection) = visit.answer.ok()?;
        let reply = connection.ask(&["INFO", "memory"], Instant::now() + PATIENCE).ok()?;
        let memory = NodeInfo::parse(&String::from_utf8_lossy(reply.text()?));
        let limits = ["total_system_memory", "memory_limit"].into_iter().filter_map(|it| memory.number(it));
        let available = limits.filter(|bytes| *bytes > 0).min();
        Some(Memory { node: visit.id?, data: info.number("data_bytes")?, available })
    });
    Ok(memories.collect())
}

/// Returns warnings about a `maxmemory` value that has just been set: a node has too little memory for it, or
/// the data already exceeds it.
fn warnings(maxmemory: u64, policy: &str, nodes: &[Memory]) -> Vec<String> {
    let mut memory_budget = quorate::budget::MemoryBudget::default();
    memory_budget.maxmemory = maxmemory;
    let mut warnings = Vec::new();
    let smallest = nodes.iter().filter_map(|it| Some((it.available?, it.node))).min();
    if let Some((available, node)) =
        smallest.filter(|(bytes, _)| maxmemory > 0 && memory_budget.needed() > *bytes)
    {
        warnings.push(format!(
            "this maxmemory needs up to {} MiB on each node, and node {node} has {} MiB: it may run out of \
             memory before the data reaches the limit. Lower maxmemory, or add memory",
            memory_budget.needed() >> 20,
            available >> 20
        ));
    }
    if let Some(data) = nodes.iter().map(|it| it.data).max().filter(|data| (1..*data).contains(&maxmemory)) {
        let effect =
            if policy == "noeviction" { "writes that add data are refused" } else { "keys are evicted" };
        warnings.push(format!(
            "the data has {data} bytes, which is above maxmemory, so {effect}. Raise it to stop that"
        ));
    }
    warnings
}

#[test]
fn config_command_warns_when_maxmemory_is_too_high_or_too_low() {
    let nodes =
        [(1, 64), (2, 24)].map(|(node, gib)| Memory { node, data: 5 << 20, available: Some(gib << 30) });
    let said = |maxmemory| warnings(maxmemory, "noeviction", &nodes).concat();
    assert!(said(100 << 30).contains("node 2 has 24576 MiB"));
    assert!(said(1 << 20).contains("writes that add data are refused"));
    assert_eq!([said(0), said(4 << 30)], ["", ""]);
}
