//! If a node starts with another address than last time, it changes its address in the cluster,
//! like `quorate member move`.
//!
//! The addresses of the last start are stored in its directory. So only changed settings move a
//! node. Unchanged settings never undo a `quorate member move`.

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

/// The file with `PEER/CLIENT` of the last start.
const NAME: &str = "addresses";

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_secs(1);

/// A node's new addresses, which the cluster may not know yet.
#[derive(Debug)]
pub(super) struct AddressChange {
    file: PathBuf,
    here: Addresses,
}

impl AddressChange {
    /// Compares the node's addresses with those of the last start in `directory`.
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

    /// Stores the addresses. On a full disk the old file stays, and the next start finds the cluster updated
    /// already.
    fn remember(&self) {
        let new = self.file.with_extension("new");
        let _ = fs::write(&new, self.text() + "\n").and_then(|()| fs::rename(&new, &self.file));
    }

    /// Changes the addresses of node `id` in the cluster, on a thread of its own. `nodes` are client
    /// addresses.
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
                // A copy of a directory has new addresses too. It must change nothing, and it never hears of
                // a leader.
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
        // If the thread cannot start, the next start tries again.
        let _ = thread::Builder::new().name("relocation".into()).spawn(apply);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_settings_that_have_changed_move_a_node() {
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
