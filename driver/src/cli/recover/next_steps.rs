//! The commands that an operator runs after `quorate recover` or `quorate snapshot restore` has created a new
//! cluster.

use std::any::Any;
use std::fmt::Write as _;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use quorate::kv::KvStore;
use quorate::node::Addresses;
use quorate::raft::{Configuration, NodeId};

use crate::cli::printable;

/// Returns the id of the shard group that `state` belongs to, or `None` if it is not part of a sharded cluster.
pub(in crate::cli) fn group_of(state: &dyn Any) -> Option<u64> {
    let table = state.downcast_ref::<KvStore>()?.shard_table()?;
    (!table.is_removed).then_some(table.own.into())
}

/// Returns the instructions for running `quorate shard repair`, if the recovered state belongs to a group of a
/// sharded cluster.
pub(in crate::cli) fn repair_step(state: &dyn Any, at: &Addresses) -> Option<String> {
    let (group, new) = (group_of(state)?, quoted(&printable(&at.client)));
    Some(format!(
        "\nthis is group {group} of a sharded cluster, and it refuses all keys until it is repaired. Stop the old \
         nodes\nof this group for good. Then name the new address of each restored group, and connect to a group \
         that was\nnot restored, if there is one:\n  quorate shard repair {new} --connect ADDRESS-OF-ANOTHER-GROUP"
    ))
}

/// Returns the shell commands that start the recovered node and add the former members to its cluster.
pub(in crate::cli) fn next_steps(node: NodeId, into: &Path, at: &Addresses, old: &Configuration) -> String {
    let others = || old.members.iter().filter(|(id, _)| **id != node);
    // The restored node asks the nodes in this list whether they still run the old cluster.
    let mut all = format!("{node}={}/{}", at.peer, at.client);
    for (id, member) in others() {
        let _ = write!(all, ",{id}={}/{}", member.peer_address, member.client_address);
    }
    // Quote the addresses: they come from a disk or a backup, and the operator pastes these lines into a shell.
    let all = quoted(&printable(&all));
    let directory = quoted(&into.to_string_lossy());
    let mut text = String::new();
    if let Some((user, group)) = other_owner(into) {
        let _ = writeln!(text, "unless the node runs as root, give it to the node's user:");
        let _ = writeln!(text, "  chown -R {user}:{group} {directory}\n");
    }
    let _ = writeln!(
        text,
        "start it, with its other flags as before:\n  quorate serve --id {node} --data-dir {directory} --cluster {all}"
    );
    for (id, _) in others() {
        // A node that joins without this flag gets a vote.
        let learner = if old.is_voter(*id) { "" } else { " --learner yes" };
        let _ = write!(
            text,
            "\nstart node {id} with an empty directory, and with its other flags as before; it joins by itself:\n  \
             quorate serve --id {id} --data-dir EMPTY --cluster {all}{learner}\n"
        );
    }
    text.truncate(text.trim_end().len());
    text
}

/// Returns the user and group ids that should own `directory`, if this process runs as root and the directory,
/// or else its parent, belongs to another user.
fn other_owner(directory: &Path) -> Option<(u32, u32)> {
    let places = [directory.metadata(), directory.join("..").metadata()];
    let owner = places.into_iter().flatten().find(|it| it.uid() != 0)?;
    rustix::process::geteuid().is_root().then(|| (owner.uid(), owner.gid()))
}

/// Quotes `text` if necessary, so that a shell reads it as a single word.
fn quoted(text: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:@%=,".contains(c);
    if text.chars().all(plain) { text.into() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate::raft::{DiskId, Member};

    #[test]
    fn recover_prints_commands_to_add_every_former_member() {
        let member = |n: u64| Member {
            disk: DiskId(n.into()),
            peer_address: format!("h{n}:1"),
            client_address: format!("h{n}:2"),
        };
        let mut old = Configuration::of_voters([1, 3].map(|n| (NodeId(n), member(n))).into());
        let at = Addresses { peer: "p:1".into(), client: "p:2".into() };
        let text = next_steps(NodeId(3), Path::new("/a b"), &at, &old);
        assert_eq!(
            text,
            "start it, with its other flags as before:\n  \
             quorate serve --id 3 --data-dir '/a b' --cluster 3=p:1/p:2,1=h1:1/h1:2\n\n\
             start node 1 with an empty directory, and with its other flags as before; it joins by itself:\n  \
             quorate serve --id 1 --data-dir EMPTY --cluster 3=p:1/p:2,1=h1:1/h1:2"
        );
        old.voters.retain(|it| *it == NodeId(3));
        assert_eq!(next_steps(NodeId(3), Path::new("/a b"), &at, &old), text + " --learner yes");
        assert_eq!(quoted("/data/new-1"), "/data/new-1");
        assert_eq!(quoted("it's"), r"'it'\''s'");
    }

    #[test]
    fn recover_quotes_addresses_in_the_shell_commands_that_it_prints() {
        let odd =
            Member { disk: DiskId(2), peer_address: "h:1\nreboot".into(), client_address: "$(id):2".into() };
        let at = Addresses { peer: "[::1]:1".into(), client: "p:2".into() };
        let text =
            next_steps(NodeId(1), Path::new("d"), &at, &Configuration::of_voters([(NodeId(2), odd)].into()));
        assert!(text.contains("--cluster '1=[::1]:1/p:2,2=h:1?reboot/$(id):2'"), "{text}");
    }
}
