//! Tells an operator why a node cannot get past an entry that has panicked, and what to do (`replica/panics.rs`).

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crate::node::context::Scene;
use crate::replica::{Blockage, Remedy, StateMachine};

/// Returns that warning, as the rest of a sentence that begins with the node.
pub(in crate::node) fn describe_blockage<S: StateMachine>(scene: Scene<'_, S>) -> Option<String> {
    let Blockage { id, culprit, remedy } = scene.replica()?.blockage()?;
    let missing = missing_members(scene);
    let advice = match remedy {
        Remedy::Snapshot => format!(
            "The entry is committed, so it is never skipped. The node tries it again, and takes the state of a leader that \
             has got past it. If all nodes have this warning, writes have stopped: {missing}start a build that can apply \
             the entry, such as the one that has run it"
        ),
        Remedy::Void(Some(term)) => {
            let skipping = scene.node.options.advice.skipping(id.index).map(|step| {
                format!(
                    ". Skip the command only if that leader had the same build as this node, so that it has panicked there \
                     too: {step}"
                )
            });
            format!(
                "Writes have stopped. The leader of term {term} may have run the command and replied, and its process \
                 cannot be asked. To lose nothing, {missing}start a build that can apply the command at any voter{}",
                skipping.unwrap_or_default()
            )
        }
        Remedy::Void(None) => "No node has run the command, so it is taken back when this node leads".into(),
        Remedy::Nothing => {
            "Writes stop while no voter gets past the entry, and nothing is lost. Start a build that does \
                            not panic there, at one node after the other"
                .into()
        }
    };
    Some(format!(
        "cannot apply the entry at index {}, because {culprit} has panicked; its log has the message. {advice}",
        id.index
    ))
}

/// Advises to start the members that are not connected, as the first part of a sentence.
fn missing_members<S: StateMachine>(scene: Scene<'_, S>) -> String {
    let members = scene.network.roster().configuration.members.keys();
    let missing = members.filter(|it| **it != scene.node.id() && scene.network.links.link_of(**it).is_none());
    match &Vec::from_iter(missing.map(ToString::to_string))[..] {
        [] => String::new(),
        [id] => format!("reconnect the missing node {id}, or "),
        ids => format!("reconnect the missing nodes {}, or ", ids.join(", ")),
    }
}
