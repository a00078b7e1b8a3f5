//! Generates the list of commands from the command specs.

use std::collections::BTreeMap;

use quorate::command::CommandInfo;
use quorate::gateway::Commands;
use quorate::raft::Version;

use super::{check_generated, wrapped};

/// The group of Quorate's own commands on the page.
const OWN: &str = "quorate";

/// The groups in the order of the page, each with its heading.
const GROUPS: [(&str, &str); 17] = [
    (OWN, "Quorate's own commands"),
    ("string", "Strings"),
    ("bitmap", "Bitmaps"),
    ("hash", "Hashes"),
    ("list", "Lists"),
    ("set", "Sets"),
    ("sorted-set", "Sorted sets"),
    ("stream", "Streams"),
    ("hyperloglog", "HyperLogLog"),
    ("geo", "Geospatial indexes"),
    ("generic", "Keys of any type"),
    ("transactions", "Transactions"),
    ("scripting", "Scripts and functions"),
    ("pubsub", "Publish and subscribe"),
    ("connection", "Connections"),
    ("cluster", "Cluster and Sentinel"),
    ("server", "Server"),
];

/// Commands of Valkey that Redis does not have.
const OF_VALKEY: [&str; 3] = ["client|capa", "delifeq", "script|show"];

/// Whether a cluster at this version accepts a command.
type Gate = fn(Version) -> bool;

/// The commands that check the cluster version when they run. A command spec has only the feature level.
const GATES: [(&[&str], Gate); 4] = [
    (&["acl|deluser", "acl|setuser"], Version::has_catalog),
    (&["eval", "evalsha", "script|load", "publish", "spublish"], Version::has_scripts),
    (&["member|priority"], Version::has_priorities),
    (&["session|kill"], Version::has_session_budget),
];

fn group(command: &CommandInfo) -> &'static str {
    // An own command has a release of Quorate in `since`. Those of Redis begin at 1.0.0.
    if command.since.starts_with("0.") { OWN } else { command.group.name() }
}

fn requirement(command: &CommandInfo) -> Option<String> {
    let gate = GATES.iter().find(|(names, _)| names.contains(&command.name));
    let version = gate.and_then(|(_, gate)| (1..u16::MAX).find(|&it| gate(Version::new(it, 0))));
    match command.level() {
        0 => version.map(|version| format!("cluster version {version}")),
        level => Some(format!("feature level {level}")),
    }
}

/// The name of a command, as a link to the documentation of Redis or Valkey.
fn link(command: &CommandInfo) -> String {
    let (name, page) = (command.name.replace('|', " ").to_uppercase(), command.name.replace('|', "-"));
    if OF_VALKEY.contains(&command.name) {
        format!("[`{name}`](https://valkey.io/commands/{page}/)")
    } else if command.name.starts_with("sentinel|") {
        format!("[`{name}`](https://redis.io/docs/latest/operate/oss_and_stack/management/sentinel/)")
    } else {
        format!("[`{name}`](https://redis.io/docs/latest/commands/{page}/)")
    }
}

/// The links to `commands`, in one paragraph for each requirement.
fn links<'a>(commands: impl Iterator<Item = &'a CommandInfo>) -> String {
    let mut paragraphs = BTreeMap::<String, Vec<String>>::new();
    for command in commands {
        let title = requirement(command).map(|it| format!("With {it}:\n")).unwrap_or_default();
        paragraphs.entry(title).or_default().push(link(command));
    }
    let texts = paragraphs.iter().map(|(title, links)| format!("{title}{}\n", links.join(",\n")));
    texts.collect::<Vec<_>>().join("\n")
}

/// The syntax and the summary of one of Quorate's own commands.
fn item(command: &CommandInfo, usage: &str) -> String {
    let summary = command.summary.trim_end_matches('.');
    let needs = requirement(command).map(|it| format!("Needs {it}.")).unwrap_or_default();
    wrapped('*', &format!("`{usage}`:")) + &wrapped(' ', &format!("{summary}. {needs}"))
}

#[test]
fn documentation_lists_every_command() {
    let mut all = Commands::KEY_VALUE.usages();
    all.retain(|(command, _)| !command.name.ends_with("|help"));
    all.sort_by(|(_, left), (_, right)| left.cmp(right));
    for name in GATES.iter().flat_map(|(names, _)| *names).chain(&OF_VALKEY) {
        assert!(all.iter().any(|(command, _)| command.name == *name), "{name} is no command");
    }
    for (command, _) in &all {
        assert!(!command.summary.is_empty(), "{} has no summary", command.name);
        assert!(GROUPS.iter().any(|(name, _)| *name == group(command)), "{} has no heading", command.name);
    }
    let mut text = String::new();
    for (name, heading) in GROUPS {
        text += &format!("\n## {heading}\n\n");
        let commands = all.iter().filter(|(it, _)| group(it) == name);
        if name == OWN {
            text.extend(commands.map(|(it, usage)| item(it, usage)));
        } else {
            text += &links(commands.map(|(it, _)| it));
        }
    }
    check_generated("commands.md", &text);
}
