//! Halts a node whose data must not be served any more, in a way that a restart does not undo.
//!
//! A supervisor restarts a node that has halted. The node would then serve until the evidence reaches it again, and
//! might even lead. So the node first stores a *verdict*, an empty file whose name says why. Each later start
//! finds that file, and halts before it connects to anyone. While the file is being written, the node refuses all
//! requests and sends nothing.

use alloc::boxed::Box;
use alloc::format;

use crate::node::files::job::Work;
use crate::node::outbox::Outbox;
use crate::node::{Action, Fault, Garbage, Job};
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::storage::FileName;

/// Handles the end of any job while the `verdict` is being stored. The node halts even if that has failed.
pub(in crate::node) fn job_done_while_condemned<S: StateMachine>(
    verdict: FileName,
    job: Job<S>,
    out: &mut Outbox<S>,
) {
    let Work::StoreVerdict(store) = *job.work else {
        return out.push(Action::Discard(Garbage::Leftovers(Box::new(job))));
    };
    if let Err(error) = store.take() {
        out.warn(format!(
            "could not store {verdict}, so do not start this node again with its data: {error}"
        ));
    }
    out.halt(fault_of(verdict));
}

/// Returns the fault with which a node halts that has the file `verdict`.
pub(in crate::node) fn fault_of(verdict: FileName) -> Fault {
    let caller = match verdict {
        FileName::Claimed { by } => NodeId(by),
        FileName::Diverged { index } => return Fault::Diverged { index },
        other => return Fault::Directory(format!("{other} is no verdict")),
    };
    Fault::Fenced(format!(
        "this node has founded a new cluster in an empty directory, but node {caller} of an older cluster counts \
             it as a member. It has stopped and kept its files, which alone have the writes that it has acknowledged \
             since. To return to the older cluster, list its members as this node's peers, and move the directory \
             away. To keep the new cluster instead, stop all nodes of the older one, and delete the file {verdict} in the directory"
    ))
}
