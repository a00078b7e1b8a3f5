//! Words the steps that a node's messages advise. The operator of a server runs commands, and the author of a program
//! calls methods.
//!
//! Each function returns a phrase that begins with a verb, unless it says otherwise.

use alloc::format;
use alloc::string::{String, ToString};

use crate::raft::NodeId;
use crate::storage::OpenError;

const RESTORE: &str = "call restore with a backup from Handle::backup or backup_local, or for a state in memory call recover with the \
     directories of all nodes";

/// The means that the reader of a message has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::node) enum Advice {
    /// The commands and flags of `quorate`.
    Commands,
    /// The `Handle` and the `Config` of a ready driver.
    Methods,
}

impl Advice {
    fn choose<T>(self, command: T, method: T) -> T {
        match self {
            Self::Commands => command,
            Self::Methods => method,
        }
    }

    /// Names the command or the method that adds node `id`.
    pub(in crate::node) fn adding(self, id: NodeId) -> String {
        self.choose(
            format!("quorate member add {id}=PEER/CLIENT"),
            format!("Handle::add_learner({id}, ADDRESS), then promote({id})"),
        )
    }

    /// Names the command or the method that removes member `id`.
    pub(in crate::node) fn removing(self, id: NodeId) -> String {
        self.choose(format!("'quorate member remove {id}'"), format!("Handle::remove({id})"))
    }

    /// Says how to make a member of node `id`, which waits at `address`.
    pub(in crate::node) fn admitting(self, id: NodeId, address: &str) -> String {
        self.choose(
            format!("run 'quorate member add {id}=PEER/CLIENT'"),
            format!("call Handle::add_learner({id}, {address:?}) and promote at any member"),
        )
    }

    /// Says how to make states equal that differ.
    pub(in crate::node) fn aligning(self) -> &'static str {
        self.choose(
            "replace the nodes whose data is wrong",
            "save each node's state with backup_local, and call transfer_leadership and align_states at the node whose \
             state counts, which overwrites the other states with its own",
        )
    }

    /// Says how to end the warning of a replay that has given other results.
    pub(in crate::node) fn accepting_results(self) -> &'static str {
        self.choose(
            "replace the nodes whose data is wrong, and start the others without their file 'results'",
            self.aligning(),
        )
    }

    /// Says how to upgrade the cluster's version.
    pub(in crate::node) fn upgrading(self) -> &'static str {
        self.choose("run 'quorate upgrade'", "call Handle::upgrade")
    }

    /// Names the setting with the cluster's name.
    pub(in crate::node) fn naming(self) -> &'static str {
        self.choose("--cluster-name", "Config::cluster")
    }

    /// Says how to replace node `id`, and how and when to start it.
    pub(in crate::node) fn replace_and_start(self, id: NodeId) -> String {
        self.choose(
            format!("run 'quorate member replace {id}=PEER/CLIENT', and start it with an empty directory when that command asks for it"),
            format!("call Handle::remove({id}), then start it with an empty directory, and then call add_learner and promote"),
        )
    }

    /// Says how to found a cluster.
    pub(in crate::node) fn founding(self) -> &'static str {
        self.choose("run 'quorate init'", "call Handle::found")
    }

    /// Names the setting with a node's id.
    pub(in crate::node) fn id(self) -> &'static str {
        self.choose("--id", "id in Config::cluster")
    }

    /// Says how to get a cluster that has lost its majority back. `command` words that for an operator.
    pub(in crate::node) fn recover(self, command: &'static str) -> &'static str {
        self.choose(command, RESTORE)
    }

    /// Describes `error` with its remedy.
    pub(in crate::node) fn explain(self, error: &OpenError) -> String {
        match self {
            Self::Methods if error.is_loss() => format!(
                "{}; this disk lost synced data: call Handle::remove for this node, and add it again with an empty \
                 directory, which Config::self_repair does for you; if no majority is left, keep the directory, and {RESTORE}",
                error.finding()
            ),
            Self::Methods | Self::Commands if matches!(error, OpenError::WrongName(_)) => format!(
                "{error}. If this node has stored that name by mistake, start it once with the stored name in {}. To \
                 rename a whole cluster, stop all its nodes, and do the same at each",
                self.choose("--renamed-from", "Config::renamed_from")
            ),
            Self::Methods | Self::Commands => error.to_string(),
        }
    }
}
