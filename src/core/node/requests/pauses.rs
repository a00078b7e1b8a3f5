//! Extends request deadlines while a slow command blocks other commands, so that the waiting requests do not
//! time out.
//!
//! The replica measures how long requests have waited behind such a command. A leader also reports that time to
//! its followers, because their forwarded writes wait at the leader too.

use super::Requests;
use crate::codec::peer::PeerMessage;
use crate::node::context::Context;
use crate::replica::StateMachine;
use crate::time::Micros;

impl Requests {
    /// Extends the deadlines of the requests that this node tracks by `time`, after the replica has extended
    /// its own. A leader also tells its followers to do the same.
    #[cold]
    pub(in crate::node) fn postpone_deadlines<S: StateMachine>(
        &mut self,
        time: Micros,
        cx: &mut Context<'_, S>,
    ) {
        let asked = self.writes.all().chain(self.reads.all()).map(|asked| &mut asked.deadline);

        asked.for_each(|deadline| *deadline = deadline.saturating_add(time));
        self.writes.window.postpone(time);
        if cx.node.leads() && !planted!("leader-hides-its-pause") {
            cx.out.broadcast(cx.links, &PeerMessage::Paused(time));
        }
    }
}
