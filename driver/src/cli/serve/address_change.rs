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
use crate::tls::Keeper;
use crate::tools::connector::Connector;

/// The file with `PEER/CLIENT` of the last start.
const NAME: &str = "addresses";

/// How long to wait before the cluster is told again.
const PAUSE: Duration = Duration::from_secs(1);

/// A node is elsewhere than it was.
#[derive(Debug)]
pub(super) struct Relocation {
    file: PathBuf,
    here: Addresses,
}

impl Relocation {
    /// Compares where a node is by its settings with what they said when `directory` was last in use.
    pub(super) fn find(directory: &Path, here: &Addresses) -> Option<Self> {
        let relocation = Self { file: directory.join(NAME), here: here.clone() };
        let before = fs::read_to_string(&relocation.file).unwrap_or_default();
        match before.trim() {
            "" => {
                relocation.remember();
                None
            }
            before => (before != relocation.text()).then_some(relocation),
        }
    }

    fn text(&self) -> String {
        format!("{}/{}", self.here.peer, self.here.client)
    }

    /// A disk that is full keeps the old file, and the next start finds the cluster told already.
    fn remember(&self) {
        let new = self.file.with_extension("new");
        let _ = fs::write(&new, self.text() + "\n").and_then(|()| fs::rename(&new, &self.file));
    }

    /// Tells the cluster of node `id`, beside all else that the process does. `nodes` are client addresses.
    pub(super) fn tell(
        self,
        id: NodeId,
        own: Handle,
        nodes: Vec<String>,
        keeper: Weak<Keeper>,
        stderr: Stderr,
    ) {
        let tell = move || {
            let mut complaint = String::new();
            loop {
                // A copy of a directory is elsewhere too. It is refused, and never hears of a leader.
                if own
                    .status()
                    .wait()
                    .is_ok_and(|facts| facts.node.raft.is_some_and(|raft| raft.leader.is_some()))
                {
                    let tls = keeper.upgrade().and_then(|keeper| keeper.dialler());
                    let login = Credentials::default().connector().unwrap_or_default();
                    match member::relocate(id, &self.here, &nodes, Connector { tls, ..login }) {
                        Ok(()) => break,
                        Err(Failure::Failed { text, .. }) if text != complaint => {
                            stderr.warn(format_args!(
                                "could not change this node's address in the cluster to {}: {text}; \
                                 'quorate member move' can do it",
                                self.text()
                            ));
                            complaint = text;
                        }
                        Err(_) => {}
                    }
                }
                thread::sleep(PAUSE);
            }
            self.remember();
            stderr.note(format_args!("changed this node's address in the cluster to {}", self.text()));
        };
        // Without a thread the next start does it, or a person, whom the log tells how.
        let _ = thread::Builder::new().name("relocation".into()).spawn(tell);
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
            Relocation::find(directory.path(), &here)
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
