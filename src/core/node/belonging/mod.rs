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
//! 2. **Nodes with different names do nothing to each other.**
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
//! | `forming.rs` | tells the node's side what the start has found, and how far the formation is |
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
mod forming;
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

use self::settings::Settings;
use self::standing::{Log, Standing};
use super::context::{Scene, Situation};
use super::guards::promises::Promises;
use super::lifecycle::floor::Floor;
use super::network::Network;
use super::outbox::Outbox;
use super::{Config, Member, Options};
use crate::gather::gather;
use crate::replica::{Replica, StateMachine};
use crate::time::{Micros, earliest};

pub(super) use callbacks::Intake;
pub use founding::Founded;
pub(super) use founding::Founding;
pub(super) use greeting::{Known, Rejection};
pub(super) use leading::has_seat;
pub(super) use settings::{can_be_dialled, check_name, check_peers};
pub(super) use standing::Lack;

/// The time between two looks at something that is expected soon.
pub(super) const PAUSE: Micros = 20_000;

/// What this room may use of a node. Unlike a [`Context`](super::context::Context), it can dial and hold connections, but it
/// can only read the replica.
pub(super) struct Talks<'a, S: StateMachine> {
    pub(super) node: &'a Situation,
    pub(super) network: &'a mut Network,
    pub(super) floor: &'a Floor,
    pub(super) member: Option<&'a Member<S>>,
    pub(super) promises: &'a Promises,
    pub(super) is_disk_full: bool,
    /// Whether a job is making the empty directory part of a cluster.
    pub(super) is_forming: bool,
    pub(super) out: &'a mut Outbox<S>,
}

impl<'a, S: StateMachine> Talks<'a, S> {
    fn replica(&self) -> Option<&'a Replica<S>> {
        self.member.map(|it| &it.replica)
    }

    fn scene(&self) -> Scene<'_, S> {
        Scene {
            node: self.node,
            network: self.network,
            links: &self.network.links,
            floor: self.floor,
            member: self.member,
        }
    }
}

/// What the node must do after its side has heard from the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub(super) enum Sequel {
    None,
    /// The cluster knows this empty node with another disk, so the node's repair begins.
    Repair,
    /// The node was removed, and halts as soon as no successor needs it.
    Removed,
}

/// Returns what the node's side needs to know of the log, or `None` while the directory is empty.
fn log<S: StateMachine>(scene: Scene<'_, S>) -> Option<Log<'_>> {
    let raft = scene.raft()?;
    let commit = raft.status().commit;
    Some(Log {
        committed: raft.configurations(commit).next()?,
        commit,
        has_leader: scene.node.leader.is_some(),
        is_cut_off: scene.network.is_cut_off(scene.node),
        was_removed: raft.was_removed(),
    })
}

/// What a node keeps about its place in a cluster.
#[derive(Debug)]
pub(super) struct Belonging {
    standing: Standing,
    applying: applying::Applying,
    leading: leading::Leading,
    /// Whether the directory was restored or recovered, and had not served before this start.
    is_restored: bool,
    /// Why the last node of another program was turned away.
    other_program: Option<String>,
    /// Whether the node halts because it was removed.
    is_removed: bool,
    has_warned: bool,
}

impl Belonging {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            standing: Standing::new(Settings::new(config, &Options::default())),
            applying: applying::Applying::default(),
            leading: leading::Leading::default(),
            is_restored: false,
            other_program: None,
            is_removed: false,
            has_warned: false,
        }
    }

    /// Returns the time at which either side has work to do.
    #[inline]
    pub(super) fn due_at(&self) -> Option<Micros> {
        earliest([self.applying.due_at, self.leading.due_at, self.standing.wake_at()])
    }

    /// Words the further messages of the node's side for a reader with other means.
    pub(super) fn advise(&mut self, advice: super::options::Advice) {
        self.standing.advise(advice);
    }

    /// Starts the node's side with the settings, which cannot change once the directory has been read.
    pub(super) fn fix_settings(&mut self, node: &Situation) {
        self.standing = Standing::new(Settings::new(&node.config, &node.options));
    }

    #[inline]
    pub(super) const fn founding(&self) -> &Founding {
        &self.standing.founding
    }

    pub(super) const fn standing(&self) -> &Standing {
        &self.standing
    }

    pub(super) const fn is_removed(&self) -> bool {
        self.is_removed
    }

    /// Makes the node's side look at its application in this step.
    pub(super) const fn apply_now(&mut self) {
        self.applying.due_at = Some(0);
    }

    /// Lets time pass at the node's side.
    pub(super) fn elapse(&mut self, now: Micros) {
        self.standing.elapse(now);
    }

    /// Returns whether the leader's side has work to do. The caller must then have it done.
    pub(super) fn take_leading_turn(&mut self, now: Micros) -> bool {
        self.leading.due_at.take_if(|at| *at <= now).is_some()
    }

    /// Does the work of the node's side that is due, and brings the nodes that either side dials up to date.
    pub(super) fn tend_own_side<S: StateMachine>(&mut self, cx: &mut Talks<'_, S>) -> Sequel {
        let is_due = self.applying.due_at.take_if(|at| *at <= cx.node.now.mono).is_some();
        let sequel = if is_due { self.tend_application(cx) } else { Sequel::None };
        self.update_contacts(cx);
        sequel
    }

    /// Makes both sides look at the cluster in this step. Called when the membership or the leader has changed, and once
    /// a second.
    #[cold]
    pub(super) fn review_belonging<S: StateMachine>(&mut self, scene: Scene<'_, S>) {
        if let Some(log) = log(scene) {
            self.standing.follow(&log);
        }
        self.applying.due_at = Some(0);
        self.leading.due_at = Some(0);
    }

    fn update_contacts<S: StateMachine>(&mut self, cx: &mut Talks<'_, S>) {
        let watched = log(cx.scene()).map(|log| self.standing.watched_peers(&log)).unwrap_or_default();
        let contacts: BTreeMap<_, _> =
            gather(watched.into_iter().chain(self.helpers(cx)).chain(self.expected_nodes(cx.scene())));
        cx.network.set_contacts(contacts, cx.node, cx.member.map(|it| it.replica.raft()));
    }
}
