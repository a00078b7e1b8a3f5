//! How a member answers an application, and which step the leader takes for it.

use alloc::format;
use alloc::string::String;

use super::bars::Bars;
use super::probes::{Answer, Purpose, letter_in};
use super::seal;
use crate::codec::letter::{Application, Content, Decision};
use crate::node::embedded::Embedded;
use crate::raft::{Change, ChangeRefused, Configuration, Member, MemberChange, NodeId};
use crate::replica::{Refused, Request, StateMachine};

const ADMITS_NONE: &str = "the leader admits no nodes; restart the members with Config::admits_joiners, or call \
    Handle::add_learner and promote";

/// What the leader does next for an applicant.
#[derive(Debug)]
enum Step {
    Answer(Decision),
    /// The applicant is a member that has lost its disk, which is a matter for `node/repair/`.
    AwaitRepair,
    /// Add the applicant at this address, once it has answered there.
    Add(String),
    /// Store this new address of a member, once the member has answered there.
    Readdress(String),
    Promote,
    Bar,
    Remove,
}

fn wait(text: impl Into<String>) -> Decision {
    Decision::Wait(text.into())
}

/// Returns the next step for an application. The log must hold no change to `members` or `bars` that is not applied.
fn next_step(application: &Application, members: &Configuration, bars: &Bars, admits: bool) -> Step {
    let &Application { node: id, disk, cluster, is_leaving, has_lost_data, ref address, .. } = application;
    let is_barred = bars.has(id, Some(disk));
    let has_left = is_barred && !planted!("node-that-has-left-is-admitted");
    let is_removed = bars.has(id, None) && !planted!("removed-id-is-admitted");
    let if_admitted = |step| if admits { step } else { Step::Answer(wait(ADMITS_NONE)) };
    let occupant = members.members.iter().find(|it| *it.0 != id && it.1.peer_address == *address);
    if let Some(member) = members.members.get(&id).filter(|it| it.disk == disk) {
        return match is_leaving {
            true if is_barred => Step::Remove,
            true => Step::Bar,
            false if admits && member.peer_address != *address => Step::Readdress(address.clone()),
            false if members.is_voter(id) || is_removed => Step::Answer(Decision::Settled),
            false => if_admitted(Step::Promote),
        };
    }
    match members.members.get(&id) {
        _ if has_left || (is_removed && cluster.is_some()) => Step::Answer(Decision::Removed),
        Some(lost) if lost.peer_address == *address || address.is_empty() => Step::AwaitRepair,
        // The id stays a member, so the caller must not believe that it has left.
        Some(_) if is_leaving && !(has_lost_data && bars.mention(id)) => {
            Step::Answer(Decision::Refused(Refused::Change(ChangeRefused::AlreadyMember(id))))
        }
        // An earlier application to join may still be on its way.
        _ if is_leaving && admits && !is_removed && !is_barred => Step::Bar,
        _ if is_leaving => Step::Answer(Decision::Removed),
        Some(other) => Step::Answer(Decision::Rejected(format!(
            "another node at {:?} has the id {id}, so this node has not joined; start it with an empty directory and an \
             id of its own. If the other node is gone for good, call Handle::remove({id}) at any member",
            other.peer_address
        ))),
        None if is_removed || (has_lost_data && bars.mention(id)) => Step::Answer(wait(format!(
            "node {id} was removed from the cluster; to bring it back, call Handle::add_learner({id}, {address:?}) and \
             promote at any member, or give it a new id and an empty directory"
        ))),
        None => match occupant {
            Some((other, _)) => Step::Answer(wait(format!(
                "the member {other} has the address {address:?} too; if this node replaces it, call \
                 Handle::remove({other}) at any member"
            ))),
            None => if_admitted(Step::Add(address.clone())),
        },
    }
}

impl<S: StateMachine, T> Embedded<S, T> {
    pub(super) fn answer_application(&mut self, application: &Application) -> Content {
        let (decision, is_ours) = (self.decide(application, false), self.is_ours(application));
        let members = self.node.roster.configuration.members.iter().filter(|_| is_ours);
        let members = members.map(|(id, member)| (*id, member.peer_address.clone())).collect();
        Content::Decision { decision, leader: self.node.leader(), members }
    }

    /// Handles the answer from the `address` that the applicant `id` has given. Without this check, the cluster could get
    /// a member that it cannot reach.
    pub(super) fn take_verification(&mut self, id: NodeId, address: &str, answer: Answer) {
        let why = match letter_in(answer) {
            Ok(Content::Application(it)) if it.address == address => match self.decide(&it, true) {
                Decision::Refused(why) => format!("{why}"),
                _ => return,
            },
            Ok(_) => "another node answers".into(),
            Err(why) => why,
        };
        self.early.extend(self.dials.warn(
            self.now.mono,
            Some(id),
            &format!("it asks to join at {address:?}: {why}"),
        ));
        self.members.unreached = Some((address.into(), why));
    }

    fn is_ours(&self, application: &Application) -> bool {
        application
            .cluster
            .is_none_or(|theirs| self.node.identity.is_some_and(|it| it.cluster == Some(theirs)))
    }

    /// Takes the next step for `application` if this node leads, and returns the answer. `is_verified` says that the
    /// application has come from the address that it names.
    pub(super) fn decide(&mut self, application: &Application, is_verified: bool) -> Decision {
        let (node, id) = (&self.node, application.node);
        match () {
            () if node.replica().is_none() => wait("the node there is not a member of any cluster yet"),
            () if !self.is_ours(application) => wait("this node's directory belongs to another cluster"),
            () if !node.leads() || node.term < application.term => Decision::Refused(
                node.leader().filter(|_| !node.leads()).map_or(Refused::NoLeader, Refused::NotLeader),
            ),
            () if !node.is_settled_leader() => wait("the leader waits for a change to be committed"),
            // Only an old cluster refuses. A new cluster is about to upgrade itself, so its applicant waits.
            () if !node.version().has_bars()
                && application.is_leaving
                && node.startup.raised_in_term.is_none() =>
            {
                Decision::Refused(Refused::NotRaised)
            }
            () if !node.version().has_bars() => {
                wait("the cluster has the formats of an older release; call Handle::upgrade")
            }
            () if node.repaired_node() == Some(id) => wait("the leader replaces a lost disk of this id"),
            () if !application.can_do.covers(&node.version()) => Decision::Rejected(format!(
                "the cluster is at version {}, but this node supports only {}; start it with a newer build",
                node.version(),
                application.can_do
            )),
            () => self.take_step(application, is_verified).unwrap_or_else(Decision::Refused),
        }
    }

    fn take_step(&mut self, application: &Application, is_verified: bool) -> Result<Decision, Refused> {
        let (&Application { node: id, disk, .. }, bars) = (application, self.node.bars());
        let (raft, is_full) =
            (self.node.replica().ok_or(Refused::NoLeader)?.raft(), self.node.is_disk_full());
        let check = |step| {
            let change = Change::one(step);
            raft.check_change(&change).map_err(Refused::Change)?;
            if is_full { Err(Refused::DiskFull) } else { Ok(Request::Reconfigure(change)) }
        };
        let connected =
            self.node.links.link_of(id).and_then(|_| self.node.links.incarnation(id)?.announcement.process);
        let running = if id == self.node.config.raft.id { Some(self.node.process_number) } else { connected };
        match next_step(application, raft.configuration(), &bars, self.members.admits_joiners) {
            Step::Answer(decision) => return Ok(decision),
            Step::AwaitRepair => {
                self.node.links.dial_now(id, self.now.mono);
                return Ok(wait(match self.node.led_repair() {
                    Some(other) => format!("the leader first repairs node {}: {}", other.node, other.stage),
                    None => "the cluster knows this id with another disk, and awaits its self-repair".into(),
                }));
            }
            Step::Readdress(_) if running.is_some_and(|it| it != application.process) => {
                return Ok(wait("another process runs with a copy of this node's directory"));
            }
            Step::Add(address) | Step::Readdress(address)
                if !is_verified && !planted!("joiner-is-added-at-any-address") =>
            {
                let why = self
                    .members
                    .unreached
                    .as_ref()
                    .filter(|it| it.0 == address)
                    .map_or("no answer yet", |it| &it.1);
                let text = format!("the leader has not added this node at {address:?}: {why}");
                self.probe(Purpose::Verify(id), (id, address), seal(Content::WhoIsThere));
                return Ok(wait(text));
            }
            Step::Add(peer_address) => {
                let note = format!("node {id} at {peer_address:?} has joined as a learner");
                let member = Member { disk, peer_address, client_address: String::new() };
                self.node.propose(check(MemberChange::AddLearner { id, member })?, note);
            }
            Step::Readdress(peer_address) => {
                let note = format!("node {id} has moved to {peer_address:?}");
                self.node.propose(
                    check(MemberChange::Readdress { id, peer_address, client_address: String::new() })?,
                    note,
                );
            }
            Step::Promote => {
                let request = check(MemberChange::Promote(id));
                self.node.links.dial_now(id, self.now.mono);
                self.node.propose(request?, format!("node {id} has caught up, and is a voter"));
            }
            Step::Bar => {
                if raft.configuration().names(id, disk) {
                    check(MemberChange::Remove(id))?;
                }
                self.node.propose_bars(&bars.with(id, Some(disk)), format!("node {id} asks to leave"));
            }
            Step::Remove => {
                self.node.propose(check(MemberChange::Remove(id))?, format!("node {id} has left"))
            }
        }
        Ok(wait("the leader changes the membership"))
    }
}
