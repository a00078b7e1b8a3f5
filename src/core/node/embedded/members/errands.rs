//! Carries out the program's membership changes, transfers and upgrades at any member.
//!
//! Each such call is an *errand*. A follower sends its order to the leader, where it becomes an errand too. The change
//! itself often destroys the answer, for example if it removes the leader. The errand is then *in doubt*, and is
//! repeated. A refusal such as "node 3 is not a member" shows that the earlier attempt has succeeded.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use super::probes::{Answer, Purpose};
use super::{PAUSE, seal};
use crate::clerk::CallError;
use crate::codec::announcement::Announcement;
use crate::codec::letter::{Content, Order, Receipt};
use crate::codec::peer::{LETTER_LEVEL, MAX_HEADER, PeerMessage};
use crate::node::LinkId;
use crate::node::embedded::{Action, Embedded, Stage, refusal};
use crate::raft::{Change, ChangeRefused, Member, MemberChange, NodeId, Term, TransferFailed};
use crate::replica::{Outcome, RaiseRefused, Refused, Request, StateMachine};
use crate::time::Micros;

/// The number of errands that may be in progress at once.
const MAX_ERRANDS: usize = 1024;

/// The time between two attempts to reach a new learner.
const GREETING_PAUSE: Micros = 200_000;

pub(super) struct Errand<T> {
    caller: Caller<T>,
    order: Order,
    /// The end of the timeout, which the next step sets for a new call.
    deadline: Option<Micros>,
    progress: Progress,
    /// The term of the latest attempt.
    term: Term,
    /// The reason for which the latest attempt has failed.
    refusal: Refused,
    is_in_doubt: bool,
}

enum Caller<T> {
    Program(T),
    /// A follower, with the link and the id of its order.
    Peer(LinkId, u64),
}

#[derive(Clone, Copy)]
enum Progress {
    Due(Micros),
    /// The attempt has this number. It is on the link to the leader, or else in this node.
    Sent(u64, Option<LinkId>),
    Answered(Receipt),
}

impl<T> Errand<T> {
    const fn new(caller: Caller<T>, order: Order, deadline: Option<Micros>, term: Term) -> Self {
        Self {
            caller,
            order,
            deadline,
            progress: Progress::Due(0),
            term,
            refusal: Refused::NoLeader,
            is_in_doubt: false,
        }
    }

    const fn failure(&self) -> Receipt {
        if self.is_in_doubt { Receipt::Undetermined } else { Receipt::Refused(self.refusal) }
    }

    fn steps(&self) -> &[MemberChange] {
        if let Order::Change(change) = &self.order { &change.steps } else { &[] }
    }
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Starts a call that adds the node `id` as a learner, and ends with an [`Action::Done`] that returns `tag`.
    ///
    /// The call fails unless a node with that id and an empty directory answers the leader at `address` within the call
    /// timeout.
    pub fn add_learner(&mut self, tag: T, id: NodeId, address: String) {
        self.begin_errand(tag, Order::AddLearner { id, address });
    }

    #[cold]
    pub(in crate::node::embedded) fn begin_errand(&mut self, tag: T, order: Order) {
        match () {
            () if self.stage != Stage::Serving => self.early.push(refusal(tag, Refused::Stopping)),
            () if self.members.errands.len() >= MAX_ERRANDS => self.early.push(refusal(tag, Refused::Busy)),
            () => self.members.errands.push(Errand::new(Caller::Program(tag), order, None, 0)),
        }
        self.members.wake_at = Some(0);
    }

    pub(super) fn take_order(
        &mut self,
        (link, id): (LinkId, u64),
        term: Term,
        timeout: Micros,
        order: Order,
    ) {
        let errand =
            Errand::new(Caller::Peer(link, id), order, Some(self.now.mono.saturating_add(timeout)), term);
        match self.members.errands.len() < MAX_ERRANDS {
            true => self.members.errands.push(errand),
            false => self.end_errand(errand, Receipt::Refused(Refused::Busy)),
        }
    }

    /// Takes the result of the attempt with this `number`, from the leader or from this node.
    pub(in crate::node::embedded) fn take_receipt(&mut self, number: u64, receipt: Receipt) {
        let is_it = |it: &&mut Errand<T>| matches!(it.progress, Progress::Sent(sent, _) if sent == number);
        if let Some(errand) = self.members.errands.iter_mut().find(is_it) {
            (errand.progress, self.members.wake_at) = (Progress::Answered(receipt), Some(0));
        }
    }

    pub(super) fn tend_errands(&mut self) {
        for mut errand in mem::take(&mut self.members.errands) {
            match self.advance_errand(&mut errand) {
                Some(receipt) => self.end_errand(errand, receipt),
                None => self.members.errands.push(errand),
            }
        }
    }

    /// Ends all errands, because the node has ended.
    pub(in crate::node::embedded) fn abort_errands(&mut self) {
        for mut errand in mem::take(&mut self.members.errands) {
            errand.is_in_doubt |= matches!(errand.progress, Progress::Sent(..));
            errand.refusal = Refused::Stopping;
            let answered = if let Progress::Answered(it) = errand.progress {
                self.conclude(&mut errand, it)
            } else {
                None
            };
            let receipt = answered.or_else(|| self.observed_success(&errand)).unwrap_or(errand.failure());
            self.end_errand(errand, receipt);
        }
    }

    fn end_errand(&mut self, errand: Errand<T>, receipt: Receipt) {
        let tag = match errand.caller {
            Caller::Program(tag) => tag,
            Caller::Peer(link, id) => return self.send_frame(link, seal(Content::Receipt { id, receipt })),
        };
        let result = match receipt {
            Receipt::Reconfigured(index) => Ok(Outcome::Reconfigured(index)),
            Receipt::Transferred => Ok(Outcome::Transferred),
            Receipt::Raised(version) => Ok(Outcome::Raised(version)),
            Receipt::Refused(why) => Err(CallError::Refused(why)),
            Receipt::Undetermined => Err(CallError::Undetermined),
        };
        self.early.push(Action::Done { tag, result });
    }

    /// Returns the result of `errand`, or `None` if it goes on.
    fn advance_errand(&mut self, errand: &mut Errand<T>) -> Option<Receipt> {
        let (now, node) = (self.now.mono, &self.node);
        let deadline = *errand.deadline.get_or_insert(now.saturating_add(self.call_timeout));
        let is_lost = |link| {
            node.links.peer_of(link).is_none() || (node.term != errand.term && node.leader().is_some())
        };
        let is_overdue = deadline.saturating_add(node.config.raft.election_timeout) <= now;
        let is_deposed = !node.leads() || node.term != errand.term;
        match errand.progress {
            Progress::Sent(_, link) if is_overdue || link.is_some_and(is_lost) => {
                self.conclude(errand, Receipt::Undetermined)
            }
            Progress::Answered(receipt) => self.conclude(errand, receipt),
            Progress::Due(_) if self.observed_success(errand).is_some() => self.observed_success(errand),
            Progress::Due(_) if deadline <= now => Some(errand.failure()),
            // The follower finds the next leader itself.
            Progress::Due(_) if matches!(errand.caller, Caller::Peer(link, _) if is_deposed || is_lost(link)) =>
            {
                errand.refusal = Refused::NoLeader;
                Some(errand.failure())
            }
            Progress::Due(at) if at <= now => {
                let why = self.attempt_errand(errand, deadline).err()?;
                self.conclude(errand, Receipt::Refused(why))
            }
            Progress::Due(_) | Progress::Sent(..) => None,
        }
    }

    fn attempt_errand(&mut self, errand: &mut Errand<T>, deadline: Micros) -> Result<(), Refused> {
        let (leader, term) = (self.node.leader().ok_or(Refused::NoLeader)?, self.node.term);
        if !self.node.leads() {
            let route = self.node.links.route_to(leader).ok_or(Refused::NoLeader)?;
            if route.level < LETTER_LEVEL || !self.node.config.forward {
                return Err(Refused::NotLeader(leader));
            }
            let (id, timeout) = (self.next_number(), deadline - self.now.mono);
            let frame = seal(Content::Order { id, term, timeout, order: errand.order.clone() });
            if frame.wire_len() > MAX_HEADER {
                return Err(Refused::TooLarge);
            }
            self.send_frame(route.link, frame);
            (errand.progress, errand.term) = (Progress::Sent(id, Some(route.link)), term);
            return Ok(());
        }
        let request = match errand.order.clone() {
            Order::AddLearner { id, address } => return Err(self.greet(id, address)),
            Order::Change(change) => {
                self.bar_before(errand, &change).map(|()| Request::Reconfigure(change))?
            }
            Order::Transfer(to) => Request::Transfer(to),
            Order::Raise(version) => Request::Raise(version),
        };
        (errand.progress, errand.term) = (Progress::Sent(self.ask_node(request, deadline), None), term);
        Ok(())
    }

    /// Handles the result of an attempt. Returns the result of the errand, or schedules another attempt.
    fn conclude(&self, errand: &mut Errand<T>, receipt: Receipt) -> Option<Receipt> {
        let was_sent = !matches!(errand.progress, Progress::Due(_));
        let is_greeting = matches!(errand.order, Order::AddLearner { .. }) && self.node.leads();
        errand.progress =
            Progress::Due(self.now.mono.saturating_add(if is_greeting { GREETING_PAUSE } else { PAUSE }));
        let may_help = match receipt {
            Receipt::Undetermined => {
                errand.is_in_doubt = true;
                true
            }
            Receipt::Refused(why) => {
                errand.refusal = why;
                match why {
                    Refused::NotLeader(named) => {
                        was_sent && errand.term != self.node.term || Some(named) != self.node.leader()
                    }
                    Refused::Change(why) => why.is_temporary(),
                    Refused::Transfer(TransferFailed::UnderWay(_)) => errand.is_in_doubt,
                    Refused::NoLeader
                    | Refused::Stopping
                    | Refused::TimedOut
                    | Refused::Busy
                    | Refused::Transferring => true,
                    _ => false,
                }
            }
            Receipt::Reconfigured(_) | Receipt::Transferred | Receipt::Raised(_) => return Some(receipt),
        };
        self.observed_success(errand).or((!may_help).then(|| errand.failure()))
    }

    /// Returns the result of an errand in doubt, if its aim is known to be reached.
    fn observed_success(&self, errand: &Errand<T>) -> Option<Receipt> {
        use {ChangeRefused as Is, MemberChange as Step};
        let (node, raft) = (&self.node, self.node.replica().filter(|_| errand.is_in_doubt)?.raft());
        let is_at = |id, address: &str| {
            raft.configuration().members.get(&id).is_some_and(|it| it.peer_address == address)
        };
        let is_done = match (&errand.order, errand.steps(), errand.refusal) {
            (Order::Transfer(to), ..) => {
                let has_moved = to.map_or(node.term > errand.term, |to| node.leader() == Some(to));
                return has_moved.then_some(Receipt::Transferred);
            }
            (Order::Raise(_), _, Refused::Raise(RaiseRefused::Newest(version))) => {
                return Some(Receipt::Raised(version));
            }
            (_, [Step::Remove(id)], _) if *id == node.config.raft.id => {
                raft.was_removed() || self.is_removed()
            }
            (Order::AddLearner { address, .. }, _, Refused::Change(Is::AlreadyMember(id))) => {
                is_at(id, address)
            }
            (_, [Step::AddLearner { member, .. }], Refused::Change(Is::AlreadyMember(id))) => {
                is_at(id, &member.peer_address)
            }
            (_, [Step::Remove(_)], Refused::Change(Is::NotMember(_)))
            | (_, [Step::Promote(_)], Refused::Change(Is::AlreadyVoter(_)))
            | (_, [Step::Demote(_)], Refused::Change(Is::NotVoter(_)))
            | (_, _, Refused::Change(Is::NoChange)) => true,
            _ => false,
        };
        is_done.then(|| Receipt::Reconfigured(raft.status().commit))
    }

    /// Bars the nodes that `change` removes or demotes. Returns a temporary refusal until the bars are applied.
    fn bar_before(&mut self, errand: &mut Errand<T>, change: &Change) -> Result<(), Refused> {
        let (node, bars) = (&self.node, self.node.bars());
        let raft = node.replica().ok_or(Refused::NoLeader)?.raft();
        let unbarred = change.steps.iter().filter_map(|step| match *step {
            MemberChange::Remove(id) | MemberChange::Demote(id) => Some(id).filter(|id| !bars.has(*id, None)),
            MemberChange::AddLearner { .. } | MemberChange::Promote(_) | MemberChange::Readdress { .. } => {
                None
            }
        });
        let ids: Vec<_> = unbarred.collect();
        let verdict = raft.check_change(&Change { force: false, ..change.clone() });
        // A repair has taken the node out for a moment. The attempt ends that repair, and so has an effect.
        let ends_repair =
            matches!(verdict, Err(ChangeRefused::NotMember(id)) if node.repaired_node() == Some(id));
        match verdict {
            _ if ids.is_empty() || (node.is_settled_leader() && !node.version().has_bars()) => {
                errand.is_in_doubt |=
                    node.repaired_node().is_some_and(|id| change.steps == [MemberChange::Remove(id)]);
                return Ok(());
            }
            // The bar could not be committed either.
            Err(ChangeRefused::CouldNotCommit { .. }) if change.force => return Ok(()),
            Err(ChangeRefused::NotCaughtUp { .. } | ChangeRefused::Unreachable(_)) if change.force => {}
            Err(why) if !ends_repair => return Err(Refused::Change(why)),
            _ if node.is_disk_full() => return Err(Refused::DiskFull),
            _ => {}
        }
        if node.is_settled_leader() {
            let note = format!("{ids:?} will not join or get a vote without a call of the program");
            self.node.propose_bars(&ids.into_iter().fold(bars, |bars, id| bars.with(id, None)), note);
        }
        Err(Refused::Busy)
    }

    /// Asks the node at `address` for its disk, and returns the reason why it cannot be added now.
    fn greet(&mut self, id: NodeId, address: String) -> Refused {
        if self.node.roster.configuration.members.contains_key(&id) {
            let is_certain = self.node.is_settled_leader();
            return if is_certain {
                Refused::Change(ChangeRefused::AlreadyMember(id))
            } else {
                Refused::Busy
            };
        }
        if let Some(facts) = self.node.facts() {
            let hello = self.node.seal_handshake(&PeerMessage::Hello(facts));
            self.probe(Purpose::Greet(id), (id, address), hello);
        }
        Refused::Change(ChangeRefused::Unreachable(id))
    }

    /// Turns the errands that add the node `id` at `address` into changes, if the `answer` is that node's.
    pub(super) fn take_greeting(&mut self, id: NodeId, address: &str, answer: Answer) {
        let (now, order) = (self.now.mono, Order::AddLearner { id, address: address.into() });
        let is_waiting = |it: &&mut Errand<T>| it.order == order && matches!(it.progress, Progress::Due(_));
        let errands = self.members.errands.iter_mut().filter(is_waiting);
        let why = match answer
            .map(|it| (PeerMessage::open(&it).map(|it| it.0), Announcement::read(&it).can_do))
        {
            Ok((Ok(PeerMessage::Welcome(facts)), _)) if facts.node != id => {
                // Each further greeting would replace the link to that node.
                errands.for_each(|it| it.deadline = Some(now));
                format!("node {} answers there", facts.node)
            }
            Ok((Ok(PeerMessage::Welcome(_)), can_do)) if !can_do.covers(&self.node.version()) => {
                let receipt = Receipt::Refused(Refused::Raise(RaiseRefused::Outdated(id, can_do)));
                return errands.for_each(|it| it.progress = Progress::Answered(receipt));
            }
            Ok((Ok(PeerMessage::Welcome(facts)), _)) => {
                let member =
                    Member { disk: facts.disk, peer_address: address.into(), client_address: String::new() };
                let change = Order::Change(Change::one(MemberChange::AddLearner { id, member }));
                return errands.for_each(|it| (it.order, it.progress) = (change.clone(), Progress::Due(0)));
            }
            Ok((Ok(PeerMessage::Refuse { text, .. }), _)) => text,
            Ok(_) => "its answer cannot be read".into(),
            Err(why) => why,
        };
        self.early.extend(self.dials.warn(
            now,
            Some(id),
            &format!("it is to be added at {address:?}: {why}"),
        ));
    }
}
