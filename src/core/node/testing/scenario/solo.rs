//! A *solo* run applies commands and jumps of the time to one state in memory, without any node.
//!
//! With a small state, the nodes take over nine tenths of the time of a run. Yet most bugs of a state need only the
//! right commands in the right order, and the referee tries a snapshot before each command anyway. So the search makes
//! several solo runs for each run of a cluster. A failure is then repeated and shrunk on a cluster.

use alloc::rc::Rc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::build::State;
use super::referee::Referee;
use super::script::Line;
use super::subject::Subject;
use crate::clerk::Call;
use crate::node::testing::calls::Made;
use crate::node::testing::checker::Execution;
use crate::raft::{LogIndex, NodeId};
use crate::replica::{Context, EXPIRED_BY_ENTRY, Outcome, StateMachine};

pub(super) const NODE: NodeId = NodeId(1);

/// The number of entries before the first command of a new cluster. A state may use log indexes as tokens.
const FOUNDING_ENTRIES: LogIndex = 4;

pub(super) struct Solo {
    pub(super) referee: Rc<Referee>,
    subject: Subject,
    /// The last log index, which also serves as the timestamp. Each entry takes two microseconds.
    index: LogIndex,
    pub(super) log: Vec<Execution>,
    pub(super) calls: Vec<Made>,
}

impl Solo {
    pub(super) fn new(referee: &Rc<Referee>) -> Self {
        Referee::enter(NODE);
        let (subject, log, calls) = (Subject::empty(0), Vec::new(), Vec::new());
        let mut solo = Self { referee: Rc::clone(referee), subject, index: FOUNDING_ENTRIES, log, calls };
        solo.subject.raised(referee.builds[0].level);
        referee.builds[0].setup.iter().for_each(|command| solo.write(command));
        referee.checked_from.set(solo.index);
        solo
    }

    pub(super) fn state(&self) -> &dyn State {
        &*self.subject.state
    }

    pub(super) fn make(&mut self, line: &Line) {
        if let Some(command) = line.command() {
            self.write(command);
        } else if self.referee.clock.borrow_mut().jump(line, self.state().deadline(), 2 * self.index + 1)
            && self.subject.next_deadline().is_some()
        {
            self.begin_entry();
        }
    }

    fn begin_entry(&mut self) -> Context {
        self.index += 1;
        let context = Context::at(self.index, self.index);
        self.subject.expire(context, EXPIRED_BY_ENTRY);
        context
    }

    fn write(&mut self, command: &Bytes) {
        let (context, mut reply) = (self.begin_entry(), Vec::new());
        self.subject.apply(context, command, &mut reply);
        let (reply, began) = (Bytes::from(reply), 2 * self.index);
        let end = Some((began + 1, Ok(Outcome::Reply(reply.clone()))));
        self.calls.push(Made { node: NODE, call: Call::Write(command.clone()), began, end });
        self.log.push(Execution { node: NODE, context, command: command.clone(), reply: Some(reply) });
    }
}
