//! Generates the table of metrics from what a leader serves at `/metrics`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::TcpStream;

use super::cluster::{Cluster, Node, PATIENCE, eventually};
use super::{check_generated, in_repository, source};

struct Metric {
    help: String,
    kind: String,
    /// The names of its labels. `None` while the metric has no sample.
    labels: Option<BTreeSet<String>>,
}

fn scrape(node: &Node) -> BTreeMap<String, Metric> {
    let (mut stream, mut response) = (TcpStream::connect(&node.http).unwrap(), String::new());
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n").unwrap();
    stream.read_to_string(&mut response).unwrap();
    let mut all = BTreeMap::new();
    for family in response.split("# HELP ").skip(1) {
        let mut lines = family.lines();
        let (name, help) = lines.next().and_then(|it| it.split_once(' ')).expect("a name and a help text");
        let kind = lines.next().and_then(|it| it.rsplit(' ').next()).expect("a type");
        let mut metric = Metric { help: help.into(), kind: kind.into(), labels: None };
        for sample in lines {
            let pairs = sample.split_once('{').map_or("", |(_, pairs)| pairs).split(',');
            let names = pairs.filter_map(|pair| Some(pair.split_once('=')?.0)).filter(|name| *name != "le");
            metric.labels.get_or_insert_default().extend(names.map(String::from));
        }
        all.insert(name.to_owned(), metric);
    }
    all
}

#[test]
fn documentation_lists_every_metric() {
    let cluster = Cluster::start();
    let all = eventually("a leader with a sample of each metric", || {
        let all = scrape(cluster.nodes.iter().find(|node| node.leads())?);
        // An event loop that is late in answering leaves out its metrics.
        let is_whole = all.contains_key("quorate_raft_term") && all.values().all(|it| it.labels.is_some());
        is_whole.then_some(all)
    });
    cluster.stop();

    let files =
        ["driver/src/monitor/metrics.rs", "driver/files/src/sync_times.rs", "src/core/node/metrics.rs"];
    let code = files.map(|it| source(&in_repository(it))).concat();
    for name in code.split('"').filter(|it| it.starts_with("quorate_") || it.starts_with("process_")) {
        assert!(all.contains_key(name), "the cluster of this test must be set up so that it reports {name}");
    }
    let mut text = String::from("| metric | type | labels | meaning |\n| --- | --- | --- | --- |\n");
    for (name, Metric { help, kind, labels }) in all {
        let labels: Vec<_> = labels.iter().flatten().map(|label| format!("`{label}`")).collect();
        text += &format!("| `{name}` | {kind} | {} | {help} |\n", labels.join(", "));
    }
    check_generated("metrics.md", &text);
}
