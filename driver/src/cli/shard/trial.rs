//! `quorate shard create --dry-run`: watches a cluster's traffic with MONITOR, and reports the commands that
//! would fail once the cluster is sharded.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate::redis::resp::{Value, split_inline};
use quorate::shard::{keys_of, slot_of};

use super::site::{GREETING, Site};
use crate::cli::{Failure, printable, say};
use crate::tools::blocking_client::BlockingConnection;
use crate::tools::node_info::NodeInfo;

/// The results of monitoring the commands on one node.
#[derive(Default)]
struct Trial {
    commands: u64,
    /// For each problem found, how often it occurred and the first client that caused it.
    findings: BTreeMap<String, (u64, String)>,
    /// For each client, the slots that it has used since WATCH or MULTI, and whether it is inside MULTI.
    transactions: BTreeMap<String, (BTreeSet<u16>, bool)>,
    /// The slots of all keys that scripts and functions have declared so far.
    declared: BTreeSet<u16>,
    has_cluster_clients: bool,
}

impl Trial {
    fn watch(node: &mut BlockingConnection, end: Instant) -> io::Result<Self> {
        let said = node.ask(&["INFO", "commandstats"], end + GREETING)?;
        let stats = NodeInfo::parse(&String::from_utf8_lossy(said.text().map_or(&[][..], |it| it)));
        let has_cluster_clients = ["slots", "shards", "nodes"]
            .iter()
            .any(|it| stats.text(&format!("cmdstat_cluster|{it}")).is_some());
        let mut trial = Self { has_cluster_clients, ..Self::default() };
        if stats.iter().any(|(name, _)| name.starts_with("cmdstat_sentinel")) {
            trial.note("SENTINEL is refused: put the client into cluster mode".into(), "an earlier client");
        }
        let mut line = node.ask(&["MONITOR"], end + GREETING);
        loop {
            match line {
                Ok(Value::Simple(text)) => drop(trial.take(&text)),
                Ok(_) => return Err(io::Error::other("this user may not run MONITOR")),
                Err(error) if matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock) => {
                    return Ok(trial);
                }
                Err(error) => return Err(error),
            }
            line = node.reply(end);
        }
    }

    fn note(&mut self, what: String, client: &str) {
        self.findings.entry(what).or_insert((0, client.into())).0 += 1;
    }

    /// Parses and checks one line of MONITOR output, of the form `TIME [DATABASE CLIENT] "WORD"…`, and records
    /// any problem.
    fn take(&mut self, line: &Bytes) -> Option<()> {
        let (origin, rest) = str::from_utf8(line).ok()?.split_once('[')?.1.split_once("] ")?;
        let ((database, client), mut argv) = (origin.split_once(' ')?, Vec::new());
        split_inline(&line.slice_ref(rest.as_bytes()), &mut argv).then_some(())?;
        argv.pop_if(|it| it.ends_with(b" more arguments)"));
        let argv = &argv[if argv.first()?.eq_ignore_ascii_case(b"once") { 4.min(argv.len()) } else { 0 }..];
        let name = String::from_utf8_lossy(argv.first()?).to_uppercase();
        self.commands += 1;
        let what = self
            .judge(&name, argv, client)
            .or((database != "0").then_some("runs in another database than 0"))?;
        self.note(format!("{name} {what}"), client);
        Some(())
    }

    /// Returns why a sharded cluster would refuse the command `argv` from `client`, or `None` if it would
    /// accept the command.
    fn judge(&mut self, name: &str, argv: &[Bytes], client: &str) -> Option<&'static str> {
        let slots: BTreeSet<_> = keys_of(argv).map(|it| slot_of(it)).collect();
        if matches!(name, "WATCH" | "MULTI") {
            self.transactions.entry(client.into()).or_default().1 |= name == "MULTI";
        }
        if let Some((all, _)) = self.transactions.get_mut(client).filter(|it| it.1 || name == "WATCH") {
            all.extend(&slots);
        }
        if name.starts_with("EVAL") || name.starts_with("FCALL") {
            self.declared.extend(&slots);
        }
        let after = |option: &'static str| {
            argv.windows(2)
                .skip(2)
                .filter(move |it| it[0].eq_ignore_ascii_case(option.as_bytes()))
                .map(|it| &it[1])
        };
        let is_foreign = |pattern: &Bytes| pattern.contains(&b'*') && !slots.contains(&slot_of(pattern));
        let (breaks, what) = match name {
            _ if slots.len() > 1 => (true, "has keys of several slots: give them one {hash tag}"),
            _ if client == "lua" => {
                (!slots.is_subset(&self.declared), "in a script uses a slot that the script has not declared")
            }
            "EXEC" | "DISCARD" | "UNWATCH" => (
                self.transactions.remove(client).is_some_and(|it| it.0.len() > 1) && name == "EXEC",
                "ends a transaction with keys of several slots: give them one {hash tag}",
            ),
            "SELECT" | "MOVE" | "SWAPDB" => {
                (name != "SELECT" || argv.get(1)? != "0", "needs another database than 0")
            }
            "COPY" => (after("db").any(|it| it != "0"), "needs another database than 0"),
            "SORT" | "SORT_RO" => {
                (after("by").chain(after("get")).any(is_foreign), "has a pattern for keys of other slots")
            }
            _ => return None,
        };
        breaks.then_some(what)
    }
}

/// Monitors all nodes of `site` for `time`, and prints what sharding would break. `findings` holds the problems
/// already found in the stored data. Fails if there is any problem.
pub(super) fn run(site: &mut Site, time: Duration, mut findings: Vec<String>) -> Result<(), Failure> {
    say(format_args!("watching the clients of {} nodes for {} s", site.nodes.len(), time.as_secs()));
    let end = Instant::now() + time;
    let trials = thread::scope(|scope| {
        let threads: Vec<_> =
            site.nodes.iter_mut().map(|(_, node)| scope.spawn(move || Trial::watch(node, end))).collect();
        threads.into_iter().flat_map(|it| it.join()).collect::<io::Result<Vec<_>>>()
    });
    let trials = trials.map_err(|why| site.refuse(why))?;
    let each = trials.iter().flat_map(|it| &it.findings);
    findings
        .extend(each.map(|(what, (count, client))| format!("{what} ({count} times, first from {client})")));
    findings.iter().for_each(|it| say(printable(&format!("would break: {it}"))));
    if !trials.iter().any(|it| it.has_cluster_clients) {
        say("no client has asked for the map of slots: put all into cluster mode before slots move");
    }
    let seen = format!(
        "in the data and in {} commands; nothing was changed",
        trials.iter().map(|it| it.commands).sum::<u64>()
    );
    if !findings.is_empty() {
        return Err(Failure::not_done(format!("{} obstacles {seen}", findings.len())));
    }
    say(format_args!("no obstacle {seen}"));
    Ok(())
}
