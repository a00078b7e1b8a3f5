//! Generates the list of commands from the command specs.

use quorate::command::CommandInfo;
use quorate::gateway::Commands;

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

fn group(command: &CommandInfo) -> &'static str {
    // An own command has a release of Quorate in `since`. Those of Redis begin at 1.0.0.
    if command.since.starts_with("0.") { OWN } else { command.group.name() }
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

/// The links to `commands`, in one paragraph.
fn links<'a>(commands: impl Iterator<Item = &'a CommandInfo>) -> String {
    commands.map(link).collect::<Vec<_>>().join(",\n") + "\n"
}

/// The syntax and the summary of one of Quorate's own commands.
fn item(command: &CommandInfo, usage: &str) -> String {
    let summary = command.summary.trim_end_matches('.');
    wrapped('*', &format!("`{usage}`:")) + &wrapped(' ', &format!("{summary}."))
}

#[test]
fn documentation_lists_every_command() {
    let mut all = Commands::KEY_VALUE.usages();
    all.retain(|(command, _)| !command.name.ends_with("|help"));
    all.sort_by(|(_, left), (_, right)| left.cmp(right));
    for name in &OF_VALKEY {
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
