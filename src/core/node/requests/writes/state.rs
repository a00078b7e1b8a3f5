//! The states of a write that has no answer yet, and the container of each state.
//!
//! Each state has its own container, because each is searched in its own way: the queue by arrival, the open
//! writes by tag on the hot path, and the others by their oldest tag. [`Writes::enter`] puts a write into a
//! state, and [`Writes::state_of`] tells the state of a write that was sent.

use super::strays::Stray;
use super::{Asked, Route, Writes, write_len};
use crate::replica::{Request, Tag};

/// Where a write of this node's clients stands on its way into the log.
///
/// ```text
///                    ┌────────────── sent again, before all queued writes ───────────────┐
///                    ▼                                                                   │
///  client ──────► Queued ──────► Open ──── refused for now, or certain never to run ──► Undone
///                                 │ │
///               answered ◄────────┘ └── blocked, and its route is gone ──► Stray ──► answered
/// ```
///
/// Three other words describe all open writes at once, so they are not states:
///
/// * *Traced* ([`Route::is_traced`]): their log entries name this node as the origin, so this node finds their
///   replies in its own log if the leader fails.
/// * *Covered* (`Writes::covered_up_to`): an installed snapshot may contain their entries. This node then cannot
///   tell whether they have run, and answers `Undetermined` instead of sending them again.
/// * *Resting* (`Writes::rests_until`): after a refusal, nothing is sent on the same route for one heartbeat
///   interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node::requests) enum State {
    /// Not sent yet, because no leader is known, this node's share of the leader is used up, or earlier writes
    /// took another route. The write has no tag, and has certainly not run.
    Queued,
    /// Sent under this tag, to this node's own replica or to the leader. The write may have run, or may still run.
    /// A blocking command that waits at the leader is open too.
    Open(Tag),
    /// Sent under this tag, and certain never to run under it. Sending the write again is safe.
    Undone(Tag),
    /// A blocking command whose route is gone, and whose fate only the log can show. It waits apart from the open
    /// writes, so that later writes can take the new route.
    Stray {
        tag: Tag,
        route: Route,
        /// The marker that was sent after the write. Once the marker is applied, the write can no longer run.
        marker: Option<Tag>,
    },
}

impl Writes {
    /// Puts `write` into the container of `state`.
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

    /// The state of the write that was last sent under `tag`, or `None` if it was answered or queued again.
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
