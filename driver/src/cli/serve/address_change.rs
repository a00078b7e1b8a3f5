//! Updates a node's addresses in the cluster's configuration, like `quorate member move`, when the node starts
//! with different addresses than last time.
//!
//! The addresses of the last start are stored in the data directory. The configuration is updated only when the
//! settings differ from that file, so a restart with unchanged settings never undoes a `quorate member move`.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Weak;
use std::thread;
use std::time::Duration;

use quorate::node::Addresses;
use quorate::raft::NodeId;

use crate::cli::connect_flags::Credentials;
use crate::cli::{Failure, member};
use crate::handle::Handle;
use crate::os::stderr::Stderr;
use crate::tls::TlsReloader;
use crate::tools::connector::Connector;

/// The name of the file that stores the addresses of the last start, as `PEER/CLIENT`.
const NAME: &str = "addresses";

/// The delay between two attempts to update the addresses.
const PAUSE: Duration = Duration::from_secs(1);

/// A node's new addresses, which the cluster may not know yet.
#[derive(Debug)]
pub(super) struct AddressChange {
    file: PathBuf,
    here: Addresses,
}

impl AddressChange {
    /// Returns a pending change if `here` differs from the addresses of the last start in `directory`. On the
    /// first start, stores the addresses and returns `None`.
    pub(super) fn find(directory: &Path, here: &Addresses) -> Option<Self> {
        let change = Self { file: directory.join(NAME), here: here.clone() };
        let before = fs::read_to_string(&change.file).unwrap_or_default();
        match before.trim() {
            "" => {
                change.remember();
                None
            }
            before => (before != change.text()).then_some(change),
        }
    }

    fn text(&self) -> String {
        format!("{}/{}", self.here.peer, self.here.client)
    }

    /// Stores the new addresses in the data directory. Errors such as a full disk are ignored: the old file
    /// stays, and the next start finds that the cluster is already updated.
    fn remember(&self) {
        let new = self.file.with_extension("new");
        let _ = fs::write(&new, self.text() + "\n").and_then(|()| fs::rename(&new, &self.file));
    }

    /// Spawns a thread that updates the addresses of node `id` in the cluster, and retries until it succeeds.
    /// `nodes` are the client addresses at which to look for the leader.
    pub(super) fn apply(
        self,
        id: NodeId,
        own: Handle,
        nodes: Vec<String>,
        tls_reloader: Weak<TlsReloader>,
        stderr: Stderr,
    ) {
        let apply = move || {
            let mut last_error = String::new();
            loop {
                // Wait until this node knows a leader. A node started on a copy of a data directory also has
                // new addresses, but must not change the cluster. Such a copy never hears from a leader.
                let node = own.status().wait().ok().map(|facts| facts.node);
                if let Some(node) =
                    node.filter(|it| it.raft.as_ref().is_some_and(|raft| raft.leader.is_some()))
                {
                    let tls = tls_reloader.upgrade().and_then(|tls_reloader| tls_reloader.dialler());
                    let login = Credentials::default().connector().unwrap_or_default();
                    match member::relocate((node.cluster, id), &self.here, &nodes, Connector { tls, ..login })
                    {
                        Ok(()) => break,
                        Err(Failure::Failed { text, .. }) if text != last_error => {
                            stderr.warn(format_args!(
                                "could not change this node's address in the cluster to {}: {text}; \
                                 'quorate member move' can do it",
                                self.text()
                            ));
                            last_error = text;
                        }
                        Err(_) => {}
                    }
                }
                thread::sleep(PAUSE);
            }
            self.remember();
            stderr.note(format_args!("changed this node's address in the cluster to {}", self.text()));
        };
        // If the thread cannot be spawned, the next start of the node tries again.
        let _ = thread::Builder::new().name("relocation".into()).spawn(apply);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_detects_that_its_address_changed_since_the_last_start() {
        let directory = tempfile::tempdir().unwrap();
        let find = |peer: &str| {
            let here = Addresses { peer: peer.into(), client: "h:2".into() };
            AddressChange::find(directory.path(), &here)
        };
        assert!(find("h:1").is_none(), "a first start is no move");
        assert!(find("h:1").is_none());
        assert!(find("h:3").is_some());
        let moved = find("h:3").expect("as long as the cluster does not know");
        moved.remember();
        assert!(find("h:3").is_none());
        assert!(find("h:1").is_some(), "and back");
        fs::write(directory.path().join(NAME), "").unwrap();
        assert!(find("h:1").is_none(), "a power cut may leave an empty file");
    }
}
