//! Tests changing TLS modes, certificates and CAs while the cluster keeps serving.

use std::io::{Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::{self, JoinHandle};

use quorate::kv::KvStore;
use quorate::redis::resp::Value;
use quorate_driver::{Server, TlsMode};

use super::*;
use crate::support::{Alone, ask, get};

/// Returns the election timeout flag: `TEST_ELECTION_MS`, or 1,000 ms if that is unset. A shared machine may
/// stall for longer than the server's default timeout. `.ci/release` sets the variable to the server's default.
fn election_timeout() -> String {
    format!("--election-timeout-ms={}", std::env::var("TEST_ELECTION_MS").unwrap_or_else(|_| "1000".into()))
}

/// Background write load: one client per node, all incrementing the same counter.
struct Load {
    stop: Arc<AtomicBool>,
    done: Arc<AtomicU64>,
    writers: Vec<JoinHandle<()>>,
}

impl Load {
    fn start(cluster: &Cluster, connector: &Connector) -> Self {
        let mut load = Self { stop: Arc::default(), done: Arc::default(), writers: Vec::new() };
        for address in cluster.fleet.clients() {
            let mut client = Client::new(vec![address], PATIENCE).unwrap().with_connector(connector.clone());
            let (stop, done) = (load.stop.clone(), load.done.clone());
            load.writers.push(thread::spawn(move || {
                while !stop.load(Relaxed) {
                    client.write(&["INCR", "n"]).unwrap();
                    done.fetch_add(1, Relaxed);
                }
            }));
        }
        load.goes_on(cluster);
        load
    }

    fn goes_on(&self, cluster: &Cluster) {
        let before = self.done.load(Relaxed);
        cluster.wait_for("writes", || (self.done.load(Relaxed) > before + 50).then_some(()));
    }

    /// Checks that writes still succeed, stops the writers, and returns the number of acknowledged writes.
    fn end(self, cluster: &Cluster) -> u64 {
        self.goes_on(cluster);
        self.stop.store(true, Relaxed);
        self.writers.into_iter().for_each(|writer| writer.join().unwrap());
        self.done.load(Relaxed)
    }
}

#[test]
#[ignore = "slow; see .ci/release tls"]
fn cluster_enables_tls_and_rotates_certificates_without_an_election() {
    let nodes = Secured::planned(3, &[&election_timeout()]);
    (1..=3).for_each(|id| nodes.configure(id, ""));
    let mut nodes = nodes.start();
    let leader = nodes.cluster.leader();
    let term = nodes.cluster.info(leader).unwrap().number("term").unwrap();
    let mut idle = nodes.cluster.connection(1);
    let plain = Load::start(&nodes.cluster, &Connector::default());
    for mode in ["accept", "dial"] {
        let settings = nodes.settings(&format!("tls-mode = 'accept'\npeer-tls-mode = '{mode}'"));
        nodes.reload(&settings, &format!("reloaded: tls-mode accept, peer-tls-mode {mode}"));
        plain.goes_on(&nodes.cluster);
        let shown = ask(&mut nodes.cluster.connection(1), &["CONFIG", "GET", "peer-tls-mode"]);
        assert_eq!(shown, Value::Array(vec![Value::Bulk("peer-tls-mode".into()), Value::Bulk(mode.into())]));
    }
    let secure = Load::start(&nodes.cluster, &connector(&nodes.app));
    let mut written = plain.end(&nodes.cluster);
    nodes.reload(&nodes.settings(""), "all connections to other nodes use TLS");
    assert_eq!(idle.reply(Instant::now() + PATIENCE).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);

    // Rotate the CAs in three steps: trust both the old and the new CAs, replace the certificates, then trust
    // only the new CAs.
    let [client_ca, peer_ca] =
        ["clients-2", "peers-2"].map(|name| Ca::new(nodes.cluster.directory.path(), name));
    let pairs = [(&nodes.client_ca, &client_ca), (&nodes.peer_ca, &peer_ca)];
    pairs.iter().for_each(|(old, new)| fs::write(&old.file, old.pem() + &new.pem()).unwrap());
    nodes.reload(&nodes.settings(""), "reloaded:");
    let app = client_ca.issue("app-2", None);
    let renewed =
        Load::start(&nodes.cluster, &connector(&TlsFiles { ca: nodes.app.ca.clone(), ..app.clone() }));
    written += secure.end(&nodes.cluster);
    peer_ca.issue("peer", None);
    client_ca.issue("server", None);
    for id in 1..=3 {
        nodes.cluster.wait_for("new certificates, without a signal", || nodes.info(id, &app).ok());
    }
    pairs.iter().for_each(|(old, new)| fs::write(&old.file, new.pem()).unwrap());
    nodes.reload(&nodes.settings(""), "reloaded:");
    nodes.cluster.wait_for("the refusal of an old certificate", || nodes.info(1, &nodes.app).err());
    nodes.app = app;

    // Restart a follower. It can reconnect to its peers only if they really use the new certificates.
    let follower = leader % 3 + 1;
    nodes.cluster.fleet.kill(follower);
    nodes.cluster.restart(follower);
    written += renewed.end(&nodes.cluster);
    assert_eq!(nodes.office(), (leader, term));
    assert_eq!(get(&mut nodes.client(), "n").unwrap(), Some(written.to_string()));
}

fn ping(client: &mut (impl Read + Write)) -> std::io::Result<[u8; 7]> {
    let mut reply = [0; 7];
    client.write_all(b"PING\r\n")?;
    client.read_exact(&mut reply).map(|()| reply)
}

#[test]
#[ignore = "slow; see .ci/release tls"]
fn two_thousand_simultaneous_tls_handshakes_cause_no_election() {
    let nodes = Secured::planned(3, &[&election_timeout(), "--tls-auth-clients=optional"]).start();
    let office = nodes.office();
    let load = Load::start(&nodes.cluster, &connector(&nodes.app));
    let config = clients::config(&nodes.client_ca, &rustls::version::TLS13);
    for _ in 0..2 {
        let mut all: Vec<_> =
            (0..2_000).map(|_| clients::open(&config, nodes.cluster.address(office.0))).collect();
        // Start all 2,000 handshakes at once. Errors are ignored here, because a failed write fails again in
        // `ping` below.
        all.iter_mut().for_each(|client| drop(client.conn.write_tls(&mut client.sock)));
        for client in &mut all {
            let reply = ping(client).or_else(|_| {
                // On a busy machine this single thread may not finish all handshakes within the node's
                // handshake timeout. Check that the node logged that reason, and reconnect.
                let is_logged = || nodes.cluster.log(office.0).contains("handshake in time").then_some(());
                nodes.cluster.wait_for("the reason", is_logged);
                ping(&mut clients::open(&config, nodes.cluster.address(office.0)))
            });
            assert_eq!(&reply.unwrap(), b"+PONG\r\n");
        }
    }
    load.end(&nodes.cluster);
    assert_eq!(nodes.office(), office);
}

#[test]
#[ignore = "slow; see .ci/release tls"]
fn failed_tls_reload_keeps_the_previous_certificates_and_settings() {
    let nodes = Secured::planned(1, &[]).start();
    let expired = settings(&nodes.client_ca.issue("old", Some(Flaw::Expired)), &nodes.peer);
    let foreign = settings(&nodes.server, &nodes.peer_ca.issue("foreign", Some(Flaw::WrongCa)));
    for (settings, line) in [
        ("tls-mode = 'perhaps'".into(), "line 1: tls-mode: 'perhaps' must be one of accept, require"),
        (expired, "old.crt expired at"),
        (foreign, "foreign.crt is not signed"),
    ] {
        nodes.reload(&settings, line);
        nodes.info(1, &nodes.app).unwrap();
    }
    nodes.until_all_log("not reloaded, the old certificates stay: --tls-key-file", || {
        fs::copy(path(&nodes.app.key), path(&nodes.server.key)).unwrap();
    });
    nodes.reload(&nodes.settings("heartbeat-ms = 7"), "only a restart changes heartbeat-ms\n");
    nodes.info(1, &nodes.app).unwrap();
    assert!(!nodes.cluster.log(1).contains("reloaded:"));
}

#[test]
fn embedded_server_can_reload_its_tls_settings() {
    let Some(_alone) = Alone::enter() else { return };
    let nodes = Secured::planned(1, &[]);
    let place = nodes.cluster.fleet.place(1).unwrap();
    let server = Server::<KvStore>::new(1, &place.directory, &crate::support::at(place))
        .set(crate::server::named)
        .log(|_| ());
    let server = server.set(|to| (to.tls.clients, to.segment_bytes) = (nodes.server.clone(), 1 << 20));
    let running = server.start().unwrap();
    assert!(nodes.info(1, &nodes.app).is_ok() && nodes.cluster.info(1).is_none());
    let refused = running.reload_tls(|tls| tls.clients.key = None).unwrap_err();
    assert_eq!(refused.to_string(), "tls-cert-file: needs --tls-key-file, too");
    running.reload_tls(|tls| tls.mode = Some(TlsMode::Accept)).unwrap();
    nodes.cluster.wait_for("plain text", || nodes.cluster.info(1));
    running.stop(PATIENCE).unwrap();
}
