//! Makes an empty data directory part of a cluster.

use alloc::format;

use super::Startup;
use crate::node::context::Context;
use crate::node::files::job::Work;
use crate::raft::Recovered;
use crate::replica::StateMachine;
use crate::storage::{ClusterId, Formation, Identity};

impl<S: StateMachine> Startup<S> {
    /// Starts the job that makes an empty directory part of `cluster`, with `recovered` as its initial Raft
    /// state.
    pub(in crate::node) fn form(
        &mut self,
        identity: Identity,
        cluster: ClusterId,
        recovered: Recovered,
        is_founder: bool,
        cx: &mut Context<'_, S>,
    ) {
        let verb = if is_founder { "forming" } else { "joining" };
        cx.out.note(format!("{verb} cluster {cluster:032x}"));
        if identity.disk.0 >> 64 == 0 {
            let text =
                "the name of this disk is not random: if the disk is lost, an empty one may be taken for it";
            cx.out.warn(text.into());
        }
        let formation = Formation::new(cx.node.storage(), identity, cluster, &recovered);
        self.forming = Some(recovered);
        cx.out.start(Work::Form(formation));
    }

    /// Returns the initial Raft state that the formation job was to write, because that job has ended.
    pub(in crate::node) const fn take_formed(&mut self) -> Option<Recovered> {
        self.forming.take()
    }
}
