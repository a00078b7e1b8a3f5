//! Tests TLS with real processes: which connections are refused, and how TLS settings change while a cluster
//! serves. This file holds the shared cluster setup.
//!
//! * `clients`: the client port and the command-line tools.
//! * `peers`: connections between nodes.
//! * `settings`: validation of the TLS settings.
//! * `changes`: reloading modes, certificates and CAs at run time.
//! * `lineage`: a client CA and a peer CA of which one has signed the other.
//! * `pki`: generates the CAs and certificates for these tests.

mod changes;
mod clients;
mod lineage;
mod peers;
mod pki;
mod settings;

use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Instant;
use std::{fs, io};

use pki::{Ca, Flaw};
use quorate_driver::TlsFiles;
use quorate_driver::blocking_client::{BlockingConnection, Client, Connector};
use quorate_driver::node_info::NodeInfo;
use rustix::process::Signal;

use crate::support::{Cluster, PATIENCE};

/// A cluster with a CA for clients and one for peers, and a configuration file for each node.
struct Secured {
    cluster: Cluster,
    client_ca: Ca,
    peer_ca: Ca,
    /// The TLS files that all nodes use on the client port. `peer` holds the files for the peer port, and `app`
    /// those of a client application.
    server: TlsFiles,
    peer: TlsFiles,
    app: TlsFiles,
}

impl Secured {
    /// Configures a cluster that requires TLS and certificates on both ports, without starting its nodes.
    fn planned(nodes: u64, flags: &[&str]) -> Self {
        let cluster = Cluster::calm(nodes, flags);
        let [client_ca, peer_ca] = ["clients", "peers"].map(|name| Ca::new(cluster.directory.path(), name));
        let [server, app] = ["server", "app"].map(|name| client_ca.issue(name, None));
        let mut this = Self { peer: peer_ca.issue("peer", None), cluster, client_ca, peer_ca, server, app };
        for id in 1..=nodes {
            let flag = format!("--config={}", this.config(id).display());
            this.cluster.fleet.set_flags(id, vec![flag]);
            this.configure(id, &this.settings(""));
        }
        this
    }

    fn start(mut self) -> Self {
        self.cluster.fleet.start_all(Instant::now() + PATIENCE).unwrap();
        self
    }

    fn config(&self, id: u64) -> PathBuf {
        self.cluster.directory.path().join(format!("{id}.toml"))
    }

    /// Returns the text of a configuration file with this cluster's TLS files, followed by the lines in `more`.
    fn settings(&self, more: &str) -> String {
        settings(&self.server, &self.peer) + more
    }

    fn configure(&self, id: u64, settings: &str) {
        fs::write(self.config(id), settings).unwrap();
    }

    /// Writes `settings` to every node's configuration file and sends SIGHUP. Waits until each node has logged
    /// `line` once more.
    fn reload(&self, settings: &str, line: &str) {
        self.until_all_log(line, || {
            for id in self.cluster.ids() {
                self.configure(id, settings);
                self.cluster.fleet.signal(id, Signal::HUP);
            }
        });
    }

    fn until_all_log(&self, line: &str, cause: impl FnOnce()) {
        let count = |id| self.cluster.log(id).matches(line).count();
        let before: Vec<_> = self.cluster.ids().into_iter().map(|id| (id, count(id))).collect();
        cause();
        self.cluster.wait_for(line, || before.iter().all(|&(id, before)| count(id) > before).then_some(()));
    }

    fn logs(&self, id: u64, line: &str) {
        self.cluster.wait_for(line, || self.cluster.log(id).contains(line).then_some(()));
    }

    fn connect(&self, id: u64, files: &TlsFiles) -> io::Result<BlockingConnection> {
        BlockingConnection::connect_with(
            &connector(files),
            self.cluster.address(id),
            Instant::now() + PATIENCE,
        )
    }

    fn info(&self, id: u64, files: &TlsFiles) -> io::Result<NodeInfo> {
        NodeInfo::ask(&mut self.connect(id, files)?, Instant::now() + PATIENCE)
    }

    /// Waits until all nodes agree on the leader, and returns the leader's id and term.
    fn office(&self) -> (u64, u64) {
        self.cluster.wait_for("a leader that all follow", || {
            let of =
                |id| self.info(id, &self.app).ok().and_then(|info| info.leader().zip(info.number("term")));
            of(1).filter(|first| self.cluster.ids().into_iter().all(|id| of(id) == Some(*first)))
        })
    }

    fn client(&self) -> Client {
        self.cluster.client().with_connector(connector(&self.app))
    }
}

fn connector(files: &TlsFiles) -> Connector {
    Connector::tls(files, None).unwrap()
}

fn path(file: &Option<PathBuf>) -> &Path {
    file.as_ref().unwrap()
}

fn anonymous(files: &TlsFiles) -> TlsFiles {
    TlsFiles { certificate: None, key: None, ..files.clone() }
}

/// Returns the lines of a configuration file that set the TLS files of the client port (`server`) and of the
/// peer port (`peer`).
fn settings(server: &TlsFiles, peer: &TlsFiles) -> String {
    [
        ("tls-cert-file", &server.certificate),
        ("tls-key-file", &server.key),
        ("tls-ca-cert-file", &server.ca),
        ("peer-tls-cert-file", &peer.certificate),
        ("peer-tls-key-file", &peer.key),
        ("peer-tls-ca-file", &peer.ca),
    ]
    .iter()
    .filter_map(|(name, file)| Some(format!("{name} = '{}'\n", file.as_ref()?.display())))
    .collect()
}

/// Returns the flags that make a command-line tool use the TLS files in `files`.
fn flags(files: &TlsFiles) -> Vec<&str> {
    [
        ("--tls-cert-file", &files.certificate),
        ("--tls-key-file", &files.key),
        ("--tls-ca-cert-file", &files.ca),
    ]
    .into_iter()
    .filter_map(|(flag, file)| Some([flag, file.as_ref()?.to_str()?]))
    .flatten()
    .collect()
}

/// Returns a command's standard output followed by its standard error.
fn said(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

#[track_caller]
fn assert_says(output: &Output, code: i32, text: &str) {
    let said = said(output);
    assert!(output.status.code() == Some(code) && said.contains(text), "{text}: {}: {said}", output.status);
}

/// Returns the two error messages expected for a certificate with `flaw`: first that of the side that verifies
/// the certificate, then that of the side that presented it.
fn complaints(flaw: Flaw) -> (&'static str, &'static str) {
    match flaw {
        Flaw::WrongCa => ("its certificate is not signed by a CA", "it does not trust the CA"),
        Flaw::WrongName => {
            ("its certificate is not valid for the name 127.0.0.1", "the name that was dialled")
        }
        Flaw::Expired => ("its certificate expired at 2001-01-01", "it refuses our certificate: expired"),
        Flaw::ClientOnly => ("its certificate lacks the extended key usage for server", "it lacks the usage"),
        Flaw::ServerOnly => ("its certificate lacks the extended key usage for client", "it lacks the usage"),
    }
}
