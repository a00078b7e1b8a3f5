//! Generates the table of metrics from what two leaders report: a server and an embedded node.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::PoisonError;

use quorate::clerk::Call;
use quorate::replica::testing::Tape;
use quorate_mio::{Config, Files, Role, Tcp, Tls};

use super::cluster::{Cluster, Node, PATIENCE, STARTING, eventually};
use super::{check_generated, in_repository, source};

type Metrics = BTreeMap<String, Metric>;

#[derive(PartialEq)]
struct Metric {
    help: String,
    kind: String,
    /// The names of its labels. `None` while the metric has no sample.
    labels: Option<BTreeSet<String>>,
}

fn scrape(node: &Node) -> Metrics {
    let (mut stream, mut response) = (TcpStream::connect(&node.http).unwrap(), String::new());
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n").unwrap();
    stream.read_to_string(&mut response).unwrap();
    parse(&response)
}

fn parse(page: &str) -> Metrics {
    let mut all = BTreeMap::new();
    for family in page.split("# HELP ").skip(1) {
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

fn of_server() -> Metrics {
    let cluster = Cluster::start();
    let all = eventually("a leader with a sample of each metric", || {
        let all = scrape(cluster.nodes.iter().find(|node| node.leads())?);
        // An event loop that is late in answering leaves out its metrics.
        let is_whole = all.contains_key("quorate_raft_term") && has_all_samples(&all);
        is_whole.then_some(all)
    });
    cluster.stop();

    check_complete(&all, "driver/src/monitor/metrics.rs");
    all
}

/// The metrics of an embedded leader with a follower, a data directory and a certificate. Both drivers take them
/// from `quorate-handle`, so one driver is enough.
fn of_embedded_node() -> Metrics {
    let directory = tempfile::tempdir().unwrap();
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let tls =
        Tls::from_pem(issued.cert.pem(), issued.cert.pem(), issued.signing_key.serialize_pem()).unwrap();
    let ports = {
        let _starting = STARTING.lock().unwrap_or_else(PoisonError::into_inner);
        [1_u64, 2].map(|id| (id, Tcp::bind("127.0.0.1:0").unwrap()))
    };
    let founders = ports.each_ref().map(|(id, tcp)| (*id, tcp.local_addr().unwrap()));
    let nodes = ports.map(|(id, tcp)| {
        let mut config = Config::cluster("reference", id, founders);
        config.node.segment_bytes = 1 << 20;
        let files = Files::open(&directory.path().join(id.to_string())).unwrap();
        quorate_mio::spawn::<Tape>(config, files, tcp).unwrap()
    });
    let all = eventually("an embedded leader with a sample of each metric", || {
        let leader = nodes.iter().find(|node| node.role().role == Role::Leader)?;
        // A node reports the age of its state only after it has caught up.
        leader.health().ok()?.age?;
        leader.call(Call::Write("counted".into())).ok()?;
        Some(parse(&(leader.metrics().ok()? + &tls.metrics()))).filter(has_all_samples)
    });
    for node in nodes {
        node.shutdown().unwrap();
    }
    check_complete(&all, "src/core/node/embedded/health.rs");
    check_complete(&all, "src/core/node/embedded/keys.rs");
    all
}

fn has_all_samples(all: &Metrics) -> bool {
    all.values().all(|it| it.labels.is_some())
}

/// Fails if `all` lacks a metric that is named in the file `own`, or in the files that both kinds of node use.
fn check_complete(all: &Metrics, own: &str) {
    let files = [own, "driver/files/src/sync_times.rs", "src/core/node/metrics.rs"];
    let code = files.map(|it| source(&in_repository(it))).concat();
    for name in code.split('"').filter(|it| it.starts_with("quorate_") || it.starts_with("process_")) {
        // Only a database has this metric, which the page describes in its text.
        let is_listed = all.contains_key(name) || name == "quorate_migrations";
        assert!(is_listed, "the cluster of this test must be set up so that it reports {name}");
    }
}

/// Fails unless exactly those alerts are marked as the server's whose metrics an `embedded` node lacks.
fn check_alerts(embedded: &Metrics) {
    let rules = std::fs::read_to_string(in_repository("dist/chart/files/alerts.yaml")).unwrap();
    for alert in rules.split("- alert: ").skip(1) {
        let words = alert.split(|it: char| !it.is_alphanumeric() && it != '_');
        let mut metrics =
            words.filter(|it| it.starts_with("quorate_")).map(|it| it.trim_end_matches("_bucket"));
        assert_eq!(metrics.all(|it| embedded.contains_key(it)), !alert.contains("nodes: server"), "{alert}");
    }
}

fn row(name: &str, nodes: &str, Metric { help, kind, labels }: &Metric) -> String {
    let labels: Vec<_> = labels.iter().flatten().map(|label| format!("`{label}`")).collect();
    format!("| `{name}` | {nodes} | {kind} | {} | {help} |\n", labels.join(", "))
}

#[test]
fn documentation_lists_every_metric() {
    let (server, embedded) = (of_server(), of_embedded_node());
    check_alerts(&embedded);
    let mut text =
        String::from("| metric | nodes | type | labels | meaning |\n| --- | --- | --- | --- | --- |\n");
    for name in server.keys().chain(embedded.keys()).collect::<BTreeSet<_>>() {
        if server.get(name) == embedded.get(name) {
            text += &row(name, "both", &server[name]);
            continue;
        }
        for (nodes, all) in [("server", &server), ("embedded", &embedded)] {
            if let Some(metric) = all.get(name) {
                text += &row(name, nodes, metric);
            }
        }
    }
    check_generated("metrics.md", &text);
}
