//! Compares the described fields of `INFO quorate` with the code, and generates the list of the other fields.

use std::collections::{BTreeMap, BTreeSet};

use quorate::redis::resp::Value;

use super::cluster::{Cluster, Node, eventually};
use super::{check_generated, check_same, in_repository, page_path, read, source, table_rows, wrapped};

/// Sections with a line for each command or error that has occurred. The page describes them in prose.
const BY_USE: [&str; 3] = ["commandstats", "errorstats", "latencystats"];

/// The name of a field as the page has it: `peer2` in a reply and `peer{id}` in the source are `peerN`.
fn general(name: &str) -> String {
    let stem = name.split('{').next().unwrap_or_default().trim_end_matches(|c: char| c.is_ascii_digit());
    if stem == name { name.into() } else { format!("{stem}N") }
}

/// The names of the fields in each section of the node's `INFO everything`.
fn fields_of(node: &Node) -> BTreeMap<String, BTreeSet<String>> {
    let Value::Bulk(text) = node.ask(&["INFO", "everything"]) else { panic!("INFO returns a string") };
    let text = format!("\n{}", String::from_utf8_lossy(&text));
    let sections = text.split("\n# ").skip(1).map(|section| {
        let mut lines = section.lines();
        let name = lines.next().unwrap_or_default().trim().to_lowercase();
        (name, lines.filter_map(|line| Some(general(line.split_once(':')?.0))).collect())
    });
    sections.collect()
}

/// The fields that the source of the section `quorate` can write, also those that need a fault or shards.
fn fields_in_source() -> BTreeSet<String> {
    let code = source(&in_repository("src/store/gateway/server/diagnostics/info.rs"));
    let (_, section) = code.split_once("\nfn quorate(").expect("the file ends with the section `quorate`");
    let lines = section.split('"').skip(1).step_by(2).flat_map(|text| text.split("\\r\\n"));
    let names = lines.filter_map(|line| Some(line.split_once(':')?.0));
    names.filter(|name| !name.contains(['=', ' '])).map(general).collect()
}

#[test]
fn documentation_lists_every_field_of_the_info_command() {
    let cluster = Cluster::start();
    let mut sections = eventually("the fields of a leader and of a follower", || {
        let mut all = BTreeMap::<_, BTreeSet<_>>::new();
        for (section, fields) in cluster.nodes.iter().flat_map(fields_of) {
            all.entry(section).or_default().extend(fields);
        }
        ["slaveN", "master_host"].iter().all(|it| all["replication"].contains(*it)).then_some(all)
    });
    cluster.stop();

    let page = read(&page_path("info.md"));
    let described: BTreeSet<_> = table_rows(&page).map(|row| row[0].to_owned()).collect();
    let mut own = sections.remove("quorate").expect("the section `quorate`");
    own.extend(fields_in_source());
    check_same("info.md", &described, &own);

    let mut text = String::new();
    for (section, fields) in sections.iter().filter(|(name, _)| !BY_USE.contains(&name.as_str())) {
        let names: Vec<_> = fields.iter().map(|name| format!("`{name}`")).collect();
        let names = if names.is_empty() { "no fields".into() } else { names.join(", ") };
        text += &wrapped('*', &format!("**{section}:** {names}"));
    }
    check_generated("info.md", &text);
}
