//! Applies consecutive commands of a program in one tight loop.
//!
//! The entries of a [run](super::run) have one term and one timestamp, so no outage and no change of time lies between them.
//! Each node finds such entries in its log, whichever sessions they belong to and however they have reached the leader. It then
//! decides once whether it may apply them, and needs only one guard against panics.
//!
//! This is only a shortcut. Each entry changes the machine exactly as [`Machine::apply_for`] would, so a replay gives the same
//! results without it.
//!
//! [`Machine::apply_for`]: super::apply::Machine::apply_for

use super::apply::Effect;
use super::envelope::once_in;
use super::failed_entry::Progress;
use super::supervised::Laps;
use super::{Actions, Kind, Replica, StateMachine, Tag};
use crate::raft::{Entry, EntryKind, Fault, LogId, LogIndex};

/// How far the loop has come.
#[derive(Default)]
struct Position {
    /// The number of entries that are concluded.
    done: usize,
    /// The kind of the command that is running, and the offset of its reply.
    running: Option<(Kind, usize)>,
}

impl<S: StateMachine> Replica<S> {
    /// Returns whether `entry`, the first of the backlog, follows the last applied entry at the same moment. The caller has
    /// checked that it may be applied in this step. The run would end at the index `last` at the latest.
    #[inline]
    pub(super) fn continues_run(&self, entry: &Entry, last: LogIndex) -> bool {
        let machine = &self.machine;
        self.kind().program.is_some()
            && (entry.id.term, entry.id.index) == (machine.applied.term, machine.applied.index + 1)
            && entry.stamp == machine.stamp
            && !self.raft.is_suspect(LogId::new(entry.id.term, last))
            && machine.version.has_keys()
            && machine.parts.len == 0
            && !self.is_blocked()
            && !self.rehearses()
    }

    /// Applies the first of `entries` and as many of the next as have its term and its timestamp, unless the step's budget ends
    /// or a command needs a task. Returns their number, which is 0 if the first is no command within a session.
    #[inline(never)]
    pub(super) fn apply_run(
        &mut self,
        entries: &[Entry],
        laps: &mut Option<Laps>,
        out: &mut Actions<S>,
    ) -> Result<usize, Fault> {
        let Some(supervisor) = self.supervisor() else { return Ok(0) };
        let laps = laps.get_or_insert_with(|| Laps::start(supervisor));
        let sampled = self.samples.due_at.and_then(|at| at.checked_sub(self.machine.applied.index));
        let entries = sampled.and_then(|len| entries.get(..len as usize)).unwrap_or(entries);
        let (mut position, mut result) = (Position::default(), Ok(()));
        let panic = supervisor.catch(&mut || result = self.apply_commands(entries, &mut position, laps, out));
        let count = position.done + usize::from(position.running.is_some());
        self.backlog.take(count);
        if let Some(message) = panic {
            let Some((kind, start)) = position.running else { panic!("{message}") };
            self.replies.forget(start);
            self.lose_state(*self.machine.describe_panic(&entries[position.done], None, message), out);
            self.count_time(kind, laps);
        }
        result.map(|()| count)
    }

    fn apply_commands(
        &mut self,
        entries: &[Entry],
        position: &mut Position,
        laps: &mut Laps,
        out: &mut Actions<S>,
    ) -> Result<(), Fault> {
        let (term, stamp) = (self.machine.applied.term, self.machine.stamp);
        for entry in entries {
            let is_next = entry.kind == EntryKind::Command && entry.id.term == term && entry.stamp == stamp;
            let Some((numbered, command)) = once_in(&entry.data).filter(|_| is_next) else { break };
            let (kind, start) = (Kind::of_write(self.kind(), command), self.replies.mark());
            if self.is_slow(kind, 0) {
                break;
            }
            position.running = Some((kind, start));
            let Some(ran) = self.machine.apply_numbered(entry.id, numbered, command, self.replies.space())
            else {
                return Err(Fault::Outdated { version: None });
            };
            self.machine.state.next_deadline();
            (self.machine.progress, position.running) = (Progress::Finished, None);
            position.done += 1;
            let forwarded = self.forwarded_for(entry);
            if ran.is_err() {
                self.conclude_unusual(entry, forwarded, start, ran.into(), out);
            } else {
                self.policy.applied(entry.packed_len());
                self.hash_reply(entry, start, &Effect::Written);
                if forwarded.is_some() || self.pending.awaits(entry.id.index) {
                    self.resolve(entry, forwarded, start, Effect::Written, out);
                } else {
                    self.replies.forget(start);
                }
            }
            if self.count_time(kind, laps) && !self.may_apply() {
                break;
            }
        }
        Ok(())
    }

    #[cold]
    fn conclude_unusual(
        &mut self,
        entry: &Entry,
        own: Option<Tag>,
        start: usize,
        effect: Effect,
        out: &mut Actions<S>,
    ) {
        self.conclude(entry, own, start, effect, out);
    }

    /// Counts the time of a command of this `kind`, which has just ended. Returns `false` if its lap goes on.
    #[inline(always)]
    fn count_time(&mut self, kind: Kind, laps: &mut Laps) -> bool {
        let nanos = self.end_work(Some(kind), laps);
        if nanos > 0 {
            self.replay_time.add(nanos);
            self.done.applying.add(nanos);
        }
        nanos > 0
    }
}
