//! Two nodes within the test's process. Some metrics and `INFO` fields appear only with a follower, a TLS
//! certificate or a key, so this cluster has all three.

use std::fs;
use std::net::TcpListener;
use std::sync::{Mutex, PoisonError};
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate::kv::KvStore;
use quorate::redis::resp::Value;
use tempfile::TempDir;

use crate::blocking_client::BlockingConnection;
use crate::tools::node_info::NodeInfo;
use crate::{Running, Server, TlsMode};

pub(super) const PATIENCE: Duration = Duration::from_secs(60);

/// Held from choosing the ports until the nodes listen, so that two tests do not choose the same port.
pub(super) static STARTING: Mutex<()> = Mutex::new(());

pub(super) struct Node {
    client: String,
    #[cfg_attr(not(target_os = "linux"), expect(dead_code))]
    pub(super) http: String,
    running: Running,
}

impl Node {
    pub(super) fn ask(&self, command: &[&str]) -> Value {
        let until = Instant::now() + PATIENCE;
        BlockingConnection::connect(&self.client, until).and_then(|mut it| it.ask(command, until)).unwrap()
    }

    pub(super) fn leads(&self) -> bool {
        NodeInfo::fetch(&self.client, Instant::now() + PATIENCE).is_ok_and(|info| info.leads())
    }
}

pub(super) struct Cluster {
    pub(super) nodes: Vec<Node>,
    _directory: TempDir,
}

impl Cluster {
    /// Returns when both nodes have a key.
    pub(super) fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (certificate, key) = (directory.path().join("node.crt"), directory.path().join("node.key"));
        let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        fs::write(&certificate, issued.cert.pem()).unwrap();
        fs::write(&key, issued.signing_key.serialize_pem()).unwrap();

        let starting = STARTING.lock().unwrap_or_else(PoisonError::into_inner);
        let listeners = [(); 6].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [peer_1, client_1, http_1, peer_2, client_2, http_2] =
            listeners.map(|it| it.local_addr().unwrap().to_string());
        let members = format!("1={peer_1}/{client_1},2={peer_2}/{client_2}");
        let start = |id: u64, client, http: String| {
            let server = Server::<KvStore>::new(id, directory.path().join(id.to_string()), &members);
            let server = server.log(|_| ()).set(|settings| {
                settings.cluster_name = Some("reference".into());
                settings.segment_bytes = 1 << 20;
                settings.listen_http = Some(http.clone());
                settings.tls.clients.certificate = Some(certificate.clone());
                settings.tls.clients.key = Some(key.clone());
                settings.tls.mode = Some(TlsMode::Accept);
            });
            Node { client, http, running: server.start().unwrap() }
        };
        let nodes = vec![start(1, client_1, http_1), start(2, client_2, http_2)];
        drop(starting);

        for node in &nodes {
            eventually("a write", || {
                node.ask(&["SET", "key", "value"]);
                (node.ask(&["GET", "key"]) == Value::from("value")).then_some(())
            });
        }
        Self { nodes, _directory: directory }
    }

    pub(super) fn stop(self) {
        self.nodes.into_iter().for_each(|node| node.running.stop(PATIENCE).unwrap());
    }
}

/// Repeats `attempt` until it returns a value.
pub(super) fn eventually<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let until = Instant::now() + PATIENCE;
    loop {
        if let Some(value) = attempt() {
            return value;
        }
        assert!(Instant::now() < until, "waited in vain for {what}");
        sleep(Duration::from_millis(50));
    }
}
