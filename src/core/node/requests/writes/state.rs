//! The states of an unanswered write, and the container that holds the writes in each state.
//!
//! Each state has its own container, because each is searched differently: queued writes in order of arrival,
//! in-flight writes by tag on the hot path, and the others by their oldest tag. [`Writes::enter`] puts a write
//! into a state, and [`Writes::state_of`] returns the state of a write that has been sent.

use super::strays::Stray;
use super::{Asked, Route, Writes, write_len};
use crate::replica::{Request, Tag};

/// The state of a local client's write on its way into the log.
///
/// ```text
///                    ┌────────────── sent again, before all queued writes ───────────────┐
///                    ▼                                                                   │
///  client ──────► Queued ──────► Open ──── refused for now, or certain never to run ──► Undone
///                                 │ │
///               answered ◄────────┘ └── blocked, and its route is gone ──► Stray ──► answered
/// ```
///
/// Three other terms describe all open (in-flight) writes at once, so they are not states:
///
/// * *Traced*: the writes were forwarded. Their log entries name this node as the origin, so this node
///   finds the replies in its own log if the leader fails.
/// * *Covered* (`Writes::covered_up_to`): an installed snapshot may contain the entries of the writes. This
///   node then cannot tell whether they have run, and answers `Undetermined` instead of sending them again.
/// * *Resting* (`Writes::rests_until`): after a refusal, nothing is sent on the same route for a backoff of one
///   heartbeat interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node::requests) enum State {
    /// The write is waiting to be sent, because no leader is reachable, this node has reached its limit of
    /// in-flight writes, or earlier writes are still in flight to a former leader or link. The write has no
    /// tag, and has certainly not run.
    Queued,
    /// The write is in flight under this tag, in the local replica or at the leader. It may have run, or may
    /// still run. A blocking command that waits at the leader is in this state too.
    Open(Tag),
    /// The write was sent under this tag, and that attempt is certain never to run. Sending the write again is
    /// safe.
    Undone(Tag),
    /// The write is a blocking command whose leader or link is gone, so only the log can show whether it has
    /// run. It is kept apart from the in-flight writes, so that later writes can be sent to the new leader or
    /// link.
    Stray {
        tag: Tag,
        route: Route,
        /// The tag of the marker (a write without effect) that was sent after this write. Once the marker is
        /// applied, this write cannot run any more.
        marker: Option<Tag>,
    },
}

impl Writes {
    /// Stores `write` in the container for `state`, and updates the counters of in-flight writes.
    #[inline(always)]
    pub(in crate::node::requests) fn enter(&mut self, state: State, write: Asked) {
        match state {
            State::Queued => self.queue.push(write),
            State::Open(tag) => {
                self.open_bytes += write_len(&write.request);
                self.blocked += usize::from(matches!(write.request, Request::Block { .. }));
                self.open.insert(tag, write);
            }
            State::Undone(tag) => _ = self.undone.insert(tag, write),
            State::Stray { tag, route, marker } => {
                _ = self.strays.insert(tag, Stray { asked: write, route, marker })
            }
        }
    }

    /// Returns the state of the write that was last sent under `tag`, or `None` if that write has been answered
    /// or queued again.
    #[inline]
    pub(super) fn state_of(&self, tag: Tag) -> Option<State> {
        if self.open.get(tag).is_some() {
            Some(State::Open(tag))
        } else if let Some(&Stray { route, marker, .. }) = self.strays.get(&tag) {
            Some(State::Stray { tag, route, marker })
        } else {
            self.undone.contains_key(&tag).then_some(State::Undone(tag))
        }
    }
}
