//! Words the steps that a node's messages advise. An operator runs the commands of the server or of a program, and the
//! author of a program without a command line calls methods.
//!
//! Each function returns a phrase that begins with a verb, unless it says otherwise. A new step needs no more than
//! [`Advice::step`].

use alloc::format;
use alloc::string::{String, ToString};
use core::fmt::Display;

use crate::raft::NodeId;
use crate::storage::OpenError;

/// The means that the reader of a message has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Advice {
    /// The commands and flags of the server `quorate`.
    Commands,
    /// The subcommands that `quorate-cli` gives the program with this name, and the `Config` of a ready driver.
    Subcommands(&'static str),
    /// The `Handle` and the `Config` of a ready driver.
    Methods,
}

impl Advice {
    /// Says how to take a step, as in `run 'shop init'` for the `command` `init`, or `call Handle::found` for that
    /// `method`.
    pub fn step(self, command: impl Display, method: impl Display) -> String {
        let verb = if self == Self::Methods { "call" } else { "run" };
        format!("{verb} {}", self.name(command, method))
    }

    /// Like [`step`](Self::step), without the verb.
    pub fn name(self, command: impl Display, method: impl Display) -> String {
        match self {
            Self::Commands => format!("'quorate {command}'"),
            Self::Subcommands(program) => format!("'{program} {command}'"),
            Self::Methods => method.to_string(),
        }
    }

    /// Returns the first value for a reader with a command line, and the second for a reader with methods.
    pub fn choose<T>(self, with_commands: T, with_methods: T) -> T {
        if self == Self::Methods { with_methods } else { with_commands }
    }

    /// Returns the first value for the server, and the second for a program.
    fn by_kind<T>(self, of_server: T, of_program: T) -> T {
        if self == Self::Commands { of_server } else { of_program }
    }

    /// Names the commands or the methods that add node `id`.
    pub(in crate::node) fn adding(self, id: NodeId) -> String {
        self.by_kind(format!("quorate member add {id}=PEER/CLIENT"), self.adding_at(id, "ADDRESS", "ADDRESS"))
    }

    /// Names a program's two steps that add node `id`, with its address as an `operand` and as an `argument`.
    fn adding_at(self, id: NodeId, operand: &str, argument: &str) -> String {
        format!(
            "{}, then {}",
            self.name(format!("member add {id}={operand}"), format!("Handle::add_learner({id}, {argument})")),
            self.name(format!("member promote {id}"), format!("promote({id})"))
        )
    }

    /// Names the command or the method that removes member `id`.
    pub(in crate::node) fn removing(self, id: NodeId) -> String {
        self.name(format!("member remove {id}"), format!("Handle::remove({id})"))
    }

    /// Says how to make a member of node `id`, which waits at `address`.
    pub(in crate::node) fn admitting(self, id: NodeId, address: &str) -> String {
        match self {
            Self::Commands => format!("run 'quorate member add {id}=PEER/CLIENT'"),
            Self::Subcommands(_) => {
                format!("run {}", self.adding_at(id, &address.escape_debug().to_string(), ""))
            }
            Self::Methods => format!("call Handle::add_learner({id}, {address:?}) and promote at any member"),
        }
    }

    /// Says how to store another address for member `id`.
    pub(in crate::node) fn moving(self, id: NodeId) -> String {
        self.step(format!("member move {id}=ADDRESS"), "Handle::change_members with MemberChange::Readdress")
    }

    /// Says how to make states equal that differ.
    pub(in crate::node) fn aligning(self) -> String {
        self.by_kind(
            "replace the nodes whose data is wrong".into(),
            format!(
                "save each node's state with {}, and {} the node whose state counts, which overwrites the other states \
                 with its own",
                self.name("backup --stale", "backup_local"),
                self.step("align ID --yes", "transfer_leadership and align_states") + self.choose(" for", " at")
            ),
        )
    }

    /// Says how to take back the command at `index`, which has panicked. The server has no such order.
    pub(in crate::node) fn skipping(self, index: crate::raft::LogIndex) -> Option<String> {
        let step = self.step(format!("skip {index} --yes"), format!("skip_command({index}) at the leader"));
        self.by_kind(None, Some(step))
    }

    /// Says how to end the warning of a replay that has given other results.
    pub(in crate::node) fn accepting_results(self) -> String {
        self.by_kind(
            "replace the nodes whose data is wrong, and start the others without their file 'results'".into(),
            self.aligning(),
        )
    }

    /// Says how to upgrade the cluster's version.
    pub fn upgrading(self) -> String {
        self.step(self.by_kind("upgrade", "upgrade --yes"), "Handle::upgrade")
    }

    /// Says how to save the state of this one node.
    pub(in crate::node) fn saving(self) -> String {
        let means =
            self.by_kind(String::new(), format!(" with {}", self.name("backup --stale", "backup_local")));
        format!("take a backup{means}")
    }

    /// Names the setting with the cluster's name.
    pub(in crate::node) fn naming(self) -> &'static str {
        self.by_kind("--cluster-name", "Config::cluster")
    }

    /// Says how to replace node `id`, and how and when to start it.
    pub(in crate::node) fn replace_and_start(self, id: NodeId) -> String {
        let verb = self.choose("run", "call");
        self.by_kind(
            format!("run 'quorate member replace {id}=PEER/CLIENT', and start it with an empty directory when that command asks for it"),
            format!(
                "{verb} {}, then start it with an empty directory, and then {verb} {}",
                self.removing(id),
                self.choose(self.adding(id), "add_learner and promote".into())
            ),
        )
    }

    /// Says how to found a cluster.
    pub(in crate::node) fn founding(self) -> String {
        self.step("init", "Handle::found")
    }

    /// Names the setting with a node's id.
    pub(in crate::node) fn id(self) -> &'static str {
        self.by_kind("--id", "id in Config::cluster")
    }

    /// Says how to get a cluster that has lost its majority back. `of_server` words that for the server's operator.
    pub(in crate::node) fn recover(self, of_server: &'static str) -> String {
        match self {
            Self::Commands => of_server.into(),
            Self::Subcommands(program) => format!(
                "run '{program} restore' with a backup, or '{program} recover' with the directories of all nodes"
            ),
            Self::Methods => {
                "call restore with a backup from Handle::backup or backup_local, or for a state in memory \
                              call recover with the directories of all nodes"
                    .into()
            }
        }
    }

    /// Describes `error` with its remedy.
    pub(in crate::node) fn explain(self, error: &OpenError) -> String {
        if self != Self::Commands && error.is_loss() {
            format!(
                "{}; this disk lost synced data: {} for this node, and add it again with an empty directory, which \
                 Config::self_repair does for you; if no majority is left, keep the directory, and {}",
                error.finding(),
                self.step("member remove ID", "Handle::remove"),
                self.recover("")
            )
        } else if matches!(error, OpenError::WrongName(_)) {
            format!(
                "{error}. If this node has stored that name by mistake, start it once with the stored name in {}. To \
                 rename a whole cluster, stop all its nodes, and do the same at each",
                self.by_kind("--renamed-from", "Config::renamed_from")
            )
        } else {
            error.to_string()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_with_a_command_line_is_advised_of_no_method() {
        let (it, id) = (Advice::Subcommands("shop"), NodeId(3));
        assert_eq!(it.admitting(id, "c:1"), "run 'shop member add 3=c:1', then 'shop member promote 3'");
        for text in [
            it.adding(id),
            it.removing(id),
            it.moving(id),
            it.aligning(),
            it.accepting_results(),
            it.upgrading(),
            it.saving(),
            it.replace_and_start(id),
            it.founding(),
            it.recover("run 'quorate recover'"),
            it.explain(&OpenError::VoteLost),
        ] {
            let is_wrong = ["Handle", "call ", "quorate", "backup_local"].iter().any(|it| text.contains(it));
            assert!(text.contains("'shop ") && !is_wrong, "{text}");
        }
    }
}
