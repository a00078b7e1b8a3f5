//! Decides which cluster a node belongs to: founding, joining, moving, repair and removal.
//!
//! Containers reuse addresses, disks get lost, and forgotten machines boot. So **an address is never taken for an
//! identity**. Each handshake encloses a [card](crate::codec::card) with the sender's cluster, name and address, and two
//! pure machines decide what follows. Neither has access to the fields of `Node`, so `search/` can run both in all
//! orders.
//!
//! # The rules
//!
//! 1. **A node chooses its cluster, and is never chosen.** It goes by its own files, including damaged ones and its
//!    database, then by its name, and then by the answers of its listed peers. If those disagree, it waits and says so.
//! 2. **Nodes with different names do nothing to each other.** A node of release 0.1.9 can have no name. It is accepted
//!    if it is of the same cluster, or has exactly this node's list of peers, so that such a cluster can be upgraded.
//! 3. **A call alone proves little.** It keeps an empty node from founding. It adopts that node only if the node's
//!    settings identify the caller's cluster, or if an operator has added the node's disk there.
//! 4. **Nodes found a cluster only if they are asked to,** and if every listed peer is empty, and has the same list and
//!    name. Empty directories alone prove nothing, because volumes can be missing. It is enough to ask one founder.
//! 5. **Only a cluster with a leader can halt a node of another cluster.** The one exception is a call that would have
//!    prevented a founding if it had come 2.5 seconds earlier, from a process that has met the founder as a member.
//! 6. **The disk id identifies a member, and its address is a hint.** Nodes dial the stored, the listed and the
//!    announced address. The leader stores a new address once the member has answered there.
//! 7. **A repair is the removal of a lost disk, followed by a join.** A node that dies in between blocks nobody, and no
//!    repair leaves fewer than two voters.
//! 8. **A restored node first serves only while it hears no other cluster with its name.** Later it only warns.
//!
//! # The node's side
//!
//! | the node | hears | and then |
//! | --- | --- | --- |
//! | is an empty founder | from all other founders, and it was asked or one of them has founded | founds |
//! | is an empty founder | from a member of any cluster with its name | gives up founding, and seeks |
//! | seeks | from the cluster that its files name | applies there |
//! | seeks | from all listed peers, or that they are down | applies to their cluster, or waits if they have two or none |
//! | seeks, or applies | a Raft message from a cluster that it tolerates | becomes a member |
//! | applies, without self-repair | from most peers that they know it with another disk | halts |
//! | is a member | that the log has another address or role than its settings | applies |
//! | is a member | from its cluster that it was removed or replaced | halts, or repairs itself if the newer disk had its address |
//! | is a member | from another cluster at most listed addresses, and from nobody else | halts |
//! | was restored, and has not served yet | from another cluster with its name, or nothing from a listed peer that is up | waits |
//! | has founded within ten minutes | that an older cluster counts it as a member | halts for good (`guards/verdict.rs`) |
//!
//! The table of the leader's side is in `admission.rs`.
//!
//! # Files
//!
//! | file | purpose |
//! | --- | --- |
//! | `settings.rs` | the settings that both machines depend on |
//! | `standing.rs` | the node's side, with `choice.rs`, `founding.rs`, `greeting.rs`, `refusals.rs` and `rivals.rs` |
//! | `admission.rs`, `records.rs` | the leader's side, and what it keeps in the catalog |
//! | `meeting.rs` | passes handshakes to the node's side |
//! | `applying.rs` | brings a node's application to the leader |
//! | `leading.rs` | passes applications to the leader's side, and takes its steps |
//! | `callbacks.rs` | the leader's calls to applicants |
//! | `search/` | the exhaustive search over both machines |
//! | `tests/` | scripted tests of single rules |

mod admission;
mod applying;
mod callbacks;
mod choice;
mod founding;
mod greeting;
mod leading;
mod meeting;
mod records;
mod refusals;
mod rivals;
#[cfg(test)]
mod search;
mod settings;
mod standing;
#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use alloc::string::String;

pub(super) use callbacks::Intake;
pub use founding::Founded;
pub(super) use founding::Founding;
pub(super) use greeting::{Known, Rejection};
pub(super) use settings::{can_be_dialled, check_name, check_peers};
pub(super) use standing::Lack;

use self::settings::Settings;
use self::standing::{Log, Standing};
use super::{Actions, Config, Node, Options};
use crate::gather::gather;
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::time::{Micros, earliest};

/// The time between two looks at something that is expected soon.
pub(super) const PAUSE: Micros = 20_000;

/// What a node keeps about its place in a cluster.
#[derive(Debug)]
pub(super) struct Belonging {
    pub(super) standing: Standing,
    pub(super) applying: applying::Applying,
    pub(super) leading: leading::Leading,
    /// The nodes that this node dials although they are no members, with their addresses.
    pub(super) contacts: BTreeMap<NodeId, String>,
    /// Whether the node halts because it was removed.
    pub(super) is_removed: bool,
    has_warned: bool,
}

impl Belonging {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            standing: Standing::new(Settings::new(config, &Options::default())),
            applying: applying::Applying::default(),
            leading: leading::Leading::default(),
            contacts: BTreeMap::new(),
            is_removed: false,
            has_warned: false,
        }
    }

    /// Returns the time at which either side has work to do.
    #[inline]
    pub(super) fn due_at(&self) -> Option<Micros> {
        earliest([self.applying.due_at, self.leading.due_at, self.standing.wake_at()])
    }
}

impl<S: StateMachine> Node<S> {
    /// Starts the node's side with the settings, which cannot change once the directory has been read.
    pub(super) fn fix_settings(&mut self) {
        self.belonging.standing = Standing::new(Settings::new(&self.config, &self.options));
    }

    #[inline]
    pub(super) const fn founding(&self) -> &Founding {
        &self.belonging.standing.founding
    }

    /// Makes both sides look at the cluster in this step. Called when the membership or the leader has changed, and once
    /// a second.
    #[cold]
    pub(super) fn review_belonging(&mut self) {
        self.with_log(|standing, log| log.map(|log| standing.follow(log)));
        self.belonging.applying.due_at = Some(0);
        self.belonging.leading.due_at = Some(0);
    }

    /// Does the work of both sides that is [due](Belonging::due_at).
    #[cold]
    pub(super) fn tend_belonging(&mut self, out: &mut Actions<S>) {
        let now = self.now.mono;
        self.belonging.standing.elapse(now);
        self.links.is_seeking = self.member.is_none() && self.founding().is_joining();
        self.advance_formation(out);
        self.check_formation(out);
        if self.belonging.leading.due_at.take_if(|at| *at <= now).is_some() {
            self.tend_applicants(out);
        }
        if self.belonging.applying.due_at.take_if(|at| *at <= now).is_some() {
            self.tend_application(out);
        }
        self.update_contacts(out);
    }

    fn update_contacts(&mut self, out: &mut Actions<S>) {
        let watched = self.log().map(|log| self.belonging.standing.watched_peers(&log)).unwrap_or_default();
        let contacts: BTreeMap<_, _> =
            gather(watched.into_iter().chain(self.helpers()).chain(self.expected_nodes()));
        if self.belonging.contacts != contacts {
            self.belonging.contacts = contacts;
            self.update_peers(out);
        }
    }

    /// Returns what the node's side needs to know of the log, or `None` while the directory is empty.
    fn log(&self) -> Option<Log<'_>> {
        let raft = self.replica()?.raft();
        let commit = raft.status().commit;
        Some(Log {
            committed: raft.configurations(commit).next()?,
            commit,
            has_leader: self.leader.is_some(),
            is_cut_off: self.is_cut_off(),
            was_removed: raft.was_removed(),
        })
    }

    /// Gives the node's side an input that depends on the log.
    fn with_log<R>(&mut self, input: impl FnOnce(&mut Standing, Option<&Log<'_>>) -> R) -> R {
        let nobody = crate::raft::Configuration::default();
        let log = self.log().map(|it| Log { committed: &nobody, ..it });
        // The membership is borrowed again from its field, so that the machine can be borrowed beside it.
        let raft = self.member.as_ref().map(|it| it.replica.raft());
        let log = log
            .zip(raft)
            .and_then(|(log, raft)| Some(Log { committed: raft.configurations(log.commit).next()?, ..log }));
        input(&mut self.belonging.standing, log.as_ref())
    }
}
