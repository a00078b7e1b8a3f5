//! A *solo* run applies commands and jumps of the time to one state in memory, without any node.
//!
//! With a small state, the nodes take over nine tenths of the time of a run. Yet most bugs of a state need only the
//! right commands in the right order. So the search makes several solo runs for each run of a cluster. It shrinks a
//! failure solo too, and then repeats it on a cluster.
//!
//! A short run tries a snapshot before each command. That takes time in proportion to the state, so a long run has a
//! *twin* instead: a second state that is loaded from a snapshot now and then, and gets the same commands. In a script,
//! the twin is node 2, and its loading is a restart.

use alloc::rc::Rc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::build::{Saving, State};
use super::referee::{Depth, Referee};
use super::script::Line;
use super::subject::Subject;
use crate::clerk::Call;
use crate::node::testing::calls::Made;
use crate::node::testing::checker::Execution;
use crate::node::testing::moves::Move;
use crate::node::testing::notation::show;
use crate::node::testing::observation::CAUSES;
use crate::raft::{LogIndex, NodeId};
use crate::replica::{Context, EXPIRED_BY_ENTRY, Outcome, StateMachine};

pub(super) const NODE: NodeId = NodeId(1);
const TWIN: NodeId = NodeId(2);

/// The move that loads the twin from a snapshot of the state.
pub(super) const RELOAD: Line = Line::Restart(TWIN);

/// An invariant may read the whole state. So it is checked less often once a snapshot has more than this many bytes.
const BYTES_PER_INVARIANT: usize = 4 << 10;

/// The number of entries before the first command of a new cluster. A state may use log indexes as tokens.
const FOUNDING_ENTRIES: LogIndex = 4;

pub(super) struct Solo {
    pub(super) referee: Rc<Referee>,
    subject: Subject,
    twin: Option<Subject>,
    /// The length of the twin's snapshot, in bytes.
    pub(super) snapshot_len: usize,
    /// The last log index, which also serves as the timestamp. Each entry takes two microseconds.
    index: LogIndex,
    pub(super) log: Vec<Execution>,
    pub(super) calls: Vec<Made>,
}

impl Solo {
    pub(super) fn new(referee: &Rc<Referee>) -> Self {
        Referee::enter(NODE);
        let mut solo = Self {
            referee: Rc::clone(referee),
            subject: Subject::empty(0),
            twin: None,
            snapshot_len: 0,
            index: FOUNDING_ENTRIES,
            log: Vec::new(),
            calls: Vec::new(),
        };
        solo.subject.raised(referee.builds[0].level);
        referee.builds[0].setup.iter().for_each(|command| solo.write(command));
        referee.checked_from.set(solo.index);
        solo
    }

    pub(super) fn state(&self) -> &dyn State {
        &*self.subject.state
    }

    /// Makes a move, with all checks if it `is_thorough`.
    pub(super) fn make(&mut self, line: &Line, is_thorough: bool) {
        let has_invariants = self.log.len().is_multiple_of(1 + self.snapshot_len / BYTES_PER_INVARIANT);
        self.referee.depth.set(match (is_thorough, has_invariants) {
            (true, _) => Depth::Copies,
            (false, true) => Depth::Invariants,
            (false, false) => Depth::Replies,
        });
        if let Some(command) = line.command() {
            self.write(command);
        } else if *line == RELOAD {
            let snapshot = self.referee.save(&self.subject, Saving::Checked);
            self.snapshot_len = snapshot.len();
            self.twin = Some(Subject { node: TWIN, ..Subject::new(self.referee.load(0, &snapshot)) });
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
        self.twin.iter_mut().for_each(|twin| twin.expire(context, EXPIRED_BY_ENTRY));
        context
    }

    fn write(&mut self, command: &Bytes) {
        let (context, mut reply) = (self.begin_entry(), Vec::new());
        self.subject.apply(context, command, &mut reply);
        if let Some(twin) = &mut self.twin {
            let mut other = Vec::new();
            twin.apply(context, command, &mut other);
            assert!(
                other == reply,
                "determinism: nodes {NODE} and {TWIN} reply {} and {} to the command {}. {CAUSES}",
                show(&reply),
                show(&other),
                show(command)
            );
        }
        let (reply, began) = (Bytes::from(reply), 2 * self.index);
        let end = Some((began + 1, Ok(Outcome::Reply(reply.clone()))));
        self.calls.push(Made { node: NODE, call: Call::Write(command.clone()), began, end });
        self.log.push(Execution { node: NODE, context, command: command.clone(), reply: Some(reply) });
    }
}

/// Returns the script with which a cluster repeats the `lines` of a solo run.
pub(super) fn for_cluster(lines: &[Line]) -> Vec<Line> {
    let snapshot = |line: &Line| (*line == RELOAD).then_some(Line::Fault(Move::Snapshot(TWIN)));
    lines.iter().flat_map(|line| snapshot(line).into_iter().chain([line.clone()])).collect()
}

/// Returns whether `line` can be part of a script from `for_cluster`.
pub(super) fn is_solo(line: &Line) -> bool {
    use Line::*;
    matches!(line, Write(NODE, _) | Skip(_) | Deadline | BeforeDeadline)
        || matches!(line, Fault(Move::Snapshot(TWIN)) | Restart(TWIN))
}
