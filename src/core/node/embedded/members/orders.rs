//! Carries out the program's membership changes, transfers and upgrades at any member.
//!
//! Each such call is an *order*. A follower sends it to the leader, which treats it like an order of its own. The change
//! itself often destroys the answer, for example if it removes the leader. The order is then *in doubt*, and is
//! repeated. A refusal such as "node 3 is not a member" shows that the earlier attempt has succeeded. So a leader
//! gives such a refusal only after a majority has confirmed that it still leads.

use alloc::format;
use alloc::string::String;
use core::mem;

use super::probes::Answer;
use super::upgrades::OpenUpgrade;
use super::{PAUSE, seal};
use crate::clerk::CallError;
use crate::codec::announcement::Announcement;
use crate::codec::card::Enclosure;
use crate::codec::letter::{Content, Order, Receipt};
use crate::codec::peer::{MAX_HEADER, PeerMessage};
use crate::node::LinkId;
use crate::node::belonging::has_seat;
use crate::node::embedded::{Action, Embedded, Stage, refusal};
use crate::raft::{
    Change, ChangeRefused, DEFAULT_PRIORITY, Member, MemberChange, NodeId, Priority, Term, TransferFailed,
};
use crate::replica::unix_time::ALIGNMENT;
use crate::replica::{Amended, Amendment, Catalog, Outcome, RaiseRefused, Refused, Request, StateMachine};
use crate::time::Micros;

/// The number of orders that may be in progress at once.
const MAX_ORDERS: usize = 1024;

/// The time between two attempts to reach a new learner.
const GREETING_PAUSE: Micros = 200_000;

pub(super) struct OpenOrder<T> {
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
    /// Whether a round of heartbeats has ended since the order began.
    is_confirmed: bool,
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
    /// The request with this number waits for a round of heartbeats. It cannot change anything.
    Confirming(u64),
    Answered(Receipt),
}

impl<T> OpenOrder<T> {
    const fn new(caller: Caller<T>, order: Order, deadline: Option<Micros>, term: Term) -> Self {
        Self {
            caller,
            order,
            deadline,
            progress: Progress::Due(0),
            term,
            refusal: Refused::NoLeader,
            is_in_doubt: false,
            is_confirmed: false,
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
        self.begin_order(tag, Order::AddLearner { id, address });
    }

    /// Starts a call that sets the `priority` of the member `id`, and ends with an [`Action::Done`] that returns `tag`.
    /// See [`Raft::set_priorities`](crate::raft::Raft::set_priorities).
    pub fn set_priority(&mut self, tag: T, id: NodeId, priority: Priority) {
        self.begin_order(tag, Order::Priority(id, priority));
    }

    /// Starts a call that sets the state's Unix time back to that of the voters' clocks, and ends with an [`Action::Done`] that
    /// returns `tag`. The call fails with [`Refused::NotRaised`] before cluster version 12.
    pub fn align_time(&mut self, tag: T) {
        self.begin_order(tag, Order::AlignTime);
    }

    #[cold]
    pub(in crate::node::embedded) fn begin_order(&mut self, tag: T, order: Order) {
        match () {
            () if self.stage != Stage::Serving => self.early.push(refusal(tag, Refused::Stopping)),
            () if self.members.orders.len() + self.members.upgrades.len() >= MAX_ORDERS => {
                self.early.push(refusal(tag, Refused::Busy))
            }
            () => self.members.orders.push(OpenOrder::new(Caller::Program(tag), order, None, 0)),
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
        let open =
            OpenOrder::new(Caller::Peer(link, id), order, Some(self.now.mono.saturating_add(timeout)), term);
        match self.members.orders.len() < MAX_ORDERS {
            true => self.members.orders.push(open),
            false => self.end_order(open, Receipt::Refused(Refused::Busy)),
        }
    }

    /// Takes this node's own outcome for the request with this `number`.
    pub(in crate::node::embedded) fn take_outcome(&mut self, number: u64, outcome: Outcome) {
        let is_it =
            |it: &&mut OpenOrder<T>| matches!(it.progress, Progress::Confirming(sent) if sent == number);
        let Some(open) = self.members.orders.iter_mut().find(is_it) else {
            let receipt = match outcome {
                Outcome::Reply(reply) => match Amended::decode(&reply) {
                    Some((Amended::Done, _)) => Receipt::Reconfigured(self.applied()),
                    // Another call has changed the same record, and this node has not applied that yet.
                    Some((Amended::Conflict, _)) => Receipt::Refused(Refused::Busy),
                    Some((Amended::Refused, _)) | None => Receipt::Refused(Refused::TooLarge),
                },
                other => other.into(),
            };
            return self.take_receipt(number, receipt);
        };
        open.is_confirmed = matches!(outcome, Outcome::ReadIndex(_) | Outcome::Applied(_));
        open.progress =
            Progress::Due(if open.is_confirmed { 0 } else { self.now.mono.saturating_add(PAUSE) });
        self.members.wake_at = Some(0);
    }

    /// Takes the result of the attempt with this `number`, from the leader or from this node.
    pub(super) fn take_receipt(&mut self, number: u64, receipt: Receipt) {
        let is_it = |it: &&mut OpenOrder<T>| matches!(it.progress, Progress::Sent(sent, _) if sent == number);
        if let Some(open) = self.members.orders.iter_mut().find(is_it) {
            (open.progress, self.members.wake_at) = (Progress::Answered(receipt), Some(0));
        }
    }

    pub(super) fn tend_orders(&mut self) {
        for mut open in mem::take(&mut self.members.orders) {
            match self.advance_order(&mut open) {
                Some(receipt) => self.end_order(open, receipt),
                None => self.members.orders.push(open),
            }
        }
    }

    /// Ends all orders, because the node has ended.
    pub(in crate::node::embedded) fn abort_orders(&mut self) {
        for mut open in mem::take(&mut self.members.orders) {
            open.is_in_doubt |= matches!(open.progress, Progress::Sent(..));
            open.refusal = Refused::Stopping;
            let answered =
                if let Progress::Answered(it) = open.progress { self.conclude(&mut open, it) } else { None };
            let receipt = answered.or_else(|| self.observed_success(&open)).unwrap_or(open.failure());
            self.end_order(open, receipt);
        }
        self.end_upgrades(Micros::MAX);
    }

    fn end_order(&mut self, open: OpenOrder<T>, receipt: Receipt) {
        let tag = match open.caller {
            Caller::Program(tag) => tag,
            Caller::Peer(link, id) => return self.send_frame(link, seal(Content::Receipt { id, receipt })),
        };
        if let Some(version) = self.version_to_apply(&open.order, receipt) {
            let (is_repeated, deadline) =
                (matches!(receipt, Receipt::Refused(_)), open.deadline.unwrap_or(0));
            return self.members.upgrades.push(OpenUpgrade { tag, version, is_repeated, deadline });
        }
        let result = match receipt {
            Receipt::Reconfigured(index) => Ok(Outcome::Reconfigured(index)),
            Receipt::Transferred => Ok(Outcome::Transferred),
            Receipt::Raised(version) => Ok(Outcome::Raised(version)),
            Receipt::Refused(why) => Err(CallError::Refused(why)),
            Receipt::Undetermined => Err(CallError::Undetermined),
        };
        self.early.push(Action::Done { tag, result });
    }

    /// Returns the result of `open`, or `None` if it goes on.
    fn advance_order(&mut self, open: &mut OpenOrder<T>) -> Option<Receipt> {
        let (now, node) = (self.now.mono, &self.node);
        let deadline = *open.deadline.get_or_insert(now.saturating_add(self.call_timeout));
        let is_lost = |link| {
            node.network.links.peer_of(link).is_none()
                || (node.situation.term != open.term && node.leader().is_some())
        };
        let is_overdue = deadline.saturating_add(node.situation.config.raft.election_timeout) <= now;
        let is_deposed = !node.leads() || node.situation.term != open.term;
        match open.progress {
            Progress::Sent(_, link) if is_overdue || link.is_some_and(is_lost) => {
                self.conclude(open, Receipt::Undetermined)
            }
            Progress::Answered(receipt) => self.conclude(open, receipt),
            Progress::Due(_) if self.observed_success(open).is_some() => self.observed_success(open),
            Progress::Due(_) | Progress::Confirming(_) if deadline <= now => Some(open.failure()),
            // The follower finds the next leader itself.
            Progress::Due(_) if matches!(open.caller, Caller::Peer(link, _) if is_deposed || is_lost(link)) =>
            {
                open.refusal = Refused::NoLeader;
                Some(open.failure())
            }
            Progress::Due(at) if at <= now => match self.attempt_order(open, deadline).err()? {
                Refused::Change(why) if why.rests_on_the_membership() && !open.is_confirmed => {
                    open.progress = Progress::Confirming(self.ask_node(Request::ReadIndex, deadline));
                    None
                }
                why => self.conclude(open, Receipt::Refused(why)),
            },
            Progress::Due(_) | Progress::Sent(..) | Progress::Confirming(_) => None,
        }
    }

    fn attempt_order(&mut self, open: &mut OpenOrder<T>, deadline: Micros) -> Result<(), Refused> {
        let (leader, term) = (self.node.leader().ok_or(Refused::NoLeader)?, self.node.situation.term);
        if matches!(open.order, Order::Priority(..) | Order::AlignTime) {
            return self.attempt_amendment(open, deadline);
        }
        if !self.node.leads() {
            let route = self.node.network.links.route_to(leader).ok_or(Refused::NoLeader)?;
            if !self.node.situation.config.forward {
                return Err(Refused::NotLeader(leader));
            }
            let (id, timeout) = (self.next_number(), deadline - self.now.mono);
            let frame = seal(Content::Order { id, term, timeout, order: open.order.clone() });
            if frame.wire_len() > MAX_HEADER {
                return Err(Refused::TooLarge);
            }
            self.send_frame(route.link, frame);
            (open.progress, open.term) = (Progress::Sent(id, Some(route.link)), term);
            return Ok(());
        }
        let request = match open.order.clone() {
            Order::AddLearner { id, address } => return Err(self.greet(id, address)),
            Order::Change(change) => {
                // A repair has taken the node out for a moment. The attempt ends that repair, and so has an effect.
                open.is_in_doubt |=
                    matches!(*change.steps, [MemberChange::Remove(id)] if has_seat(id, self.node.scene()));
                Request::Reconfigure(change)
            }
            Order::Transfer(to) => Request::Transfer(to),
            Order::Raise(version) => Request::Raise(version),
            // No peer sends these orders.
            Order::Priority(..) | Order::AlignTime => return Err(Refused::Busy),
        };
        (open.progress, open.term) = (Progress::Sent(self.ask_node(request, deadline), None), term);
        Ok(())
    }

    /// Amends the catalog, after a barrier has brought this node's membership, catalog and version up to date.
    fn attempt_amendment(&mut self, open: &mut OpenOrder<T>, deadline: Micros) -> Result<(), Refused> {
        if !open.is_confirmed {
            open.progress = Progress::Confirming(self.ask_node(Request::Barrier, deadline));
            return Ok(());
        }
        let request = match open.order {
            Order::Priority(id, priority) => self.amendment_of_priority(id, priority)?,
            _ if self.node.version().can_align_time() => Request::Amend(ALIGNMENT.into()),
            _ => return Err(Refused::NotRaised),
        };
        open.progress = Progress::Sent(self.ask_node(request, deadline), None);
        Ok(())
    }

    fn amendment_of_priority(&self, id: NodeId, priority: Priority) -> Result<Request, Refused> {
        let (node, is_default) = (&self.node, priority == DEFAULT_PRIORITY);
        // The default needs no record, so it also clears the priority of a node that has left.
        if !(is_default
            || node.network.roster().configuration.members.contains_key(&id)
            || has_seat(id, node.scene()))
        {
            return Err(Refused::Change(ChangeRefused::NotMember(id)));
        }
        let value = if is_default { String::new() } else { format!("{priority}") };
        let (mut amendment, name) = (Amendment::default(), format!("{}{id}", Catalog::PRIORITY));
        amendment.set(node.replica().ok_or(Refused::NoLeader)?.catalog(), name.as_bytes(), value.as_bytes());
        Ok(amendment.into_request())
    }

    /// Handles the result of an attempt. Returns the result of the order, or schedules another attempt.
    fn conclude(&self, open: &mut OpenOrder<T>, receipt: Receipt) -> Option<Receipt> {
        let was_sent = !matches!(open.progress, Progress::Due(_));
        let is_greeting = matches!(open.order, Order::AddLearner { .. }) && self.node.leads();
        open.progress =
            Progress::Due(self.now.mono.saturating_add(if is_greeting { GREETING_PAUSE } else { PAUSE }));
        let may_help = match receipt {
            Receipt::Undetermined => {
                open.is_in_doubt = true;
                true
            }
            Receipt::Refused(Refused::Transfer(TransferFailed::AlreadyLeads)) => {
                return Some(Receipt::Transferred);
            }
            Receipt::Refused(why) => {
                let why = self.blame_old_leader(&open.order, why);
                open.refusal = why;
                match why {
                    Refused::NotLeader(named) => {
                        was_sent && open.term != self.node.situation.term || Some(named) != self.node.leader()
                    }
                    Refused::Change(why) => why.is_temporary(),
                    Refused::Transfer(TransferFailed::UnderWay(_)) => open.is_in_doubt,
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
        self.observed_success(open).or((!may_help).then(|| open.failure()))
    }

    /// A leader with an older build takes its own version for the newest. Returns a refusal that names that leader.
    fn blame_old_leader(&self, order: &Order, why: Refused) -> Refused {
        match (order, why) {
            (Order::Raise(wanted), Refused::Raise(RaiseRefused::Newest(version)))
                if !version.covers(&self.node.can_do().common(*wanted)) =>
            {
                let outdated = |leader| Refused::Raise(RaiseRefused::Outdated(leader, version));
                self.node.leader().map_or(Refused::NoLeader, outdated)
            }
            _ => why,
        }
    }

    /// Returns the result of an order in doubt, if its aim is known to be reached.
    fn observed_success(&self, open: &OpenOrder<T>) -> Option<Receipt> {
        use {ChangeRefused as Is, MemberChange as Step};
        let (node, raft) = (&self.node, self.node.replica().filter(|_| open.is_in_doubt)?.raft());
        let is_at = |id, address: &str| {
            raft.configuration().members.get(&id).is_some_and(|it| it.peer_address == address)
        };
        let is_done = match (&open.order, open.steps(), open.refusal) {
            (Order::Transfer(to), ..) => {
                let has_moved = to.map_or(node.situation.term > open.term, |to| node.leader() == Some(to));
                return has_moved.then_some(Receipt::Transferred);
            }
            (Order::Raise(_), _, Refused::Raise(RaiseRefused::Newest(version))) => {
                return Some(Receipt::Raised(version));
            }
            (_, [Step::Remove(id)], _) if *id == node.situation.config.raft.id => {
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

    /// Asks the node at `address` for its disk, and returns the reason why it cannot be added now.
    fn greet(&mut self, id: NodeId, address: String) -> Refused {
        if self.node.network.roster().configuration.members.contains_key(&id) {
            let is_certain = self.node.belonging.is_settled_leader(self.node.scene());
            return if is_certain {
                Refused::Change(ChangeRefused::AlreadyMember(id))
            } else {
                Refused::Busy
            };
        }
        if let Some(facts) = self.node.facts() {
            let enclosure = Enclosure {
                card: self.node.belonging.card(id, self.node.scene()),
                application: None,
                decision: None,
            };
            let hello = self.node.seal_handshake(&PeerMessage::Hello(facts), &enclosure);
            self.probe(id, address, hello);
        }
        Refused::Change(ChangeRefused::Unreachable(id))
    }

    /// Turns the orders that add the node `id` at `address` into changes, if the `answer` is that node's.
    pub(super) fn take_greeting(&mut self, id: NodeId, address: &str, answer: Answer) {
        let (now, order) = (self.now.mono, Order::AddLearner { id, address: address.into() });
        let is_waiting =
            |it: &&mut OpenOrder<T>| it.order == order && matches!(it.progress, Progress::Due(_));
        let orders = self.members.orders.iter_mut().filter(is_waiting);
        let why = match answer
            .map(|it| (PeerMessage::open(&it).map(|it| it.0), Announcement::read(&it).map(|it| it.0.can_do)))
        {
            Ok((Ok(PeerMessage::Welcome(facts)), _)) if facts.node != id => {
                // Each further greeting would replace the link to that node.
                orders.for_each(|it| it.deadline = Some(now));
                format!("node {} answers there", facts.node)
            }
            Ok((Ok(PeerMessage::Welcome(_)), None)) => "it runs a release before 0.2.0".into(),
            Ok((Ok(PeerMessage::Welcome(_)), Some(can_do))) if !can_do.covers(&self.node.version()) => {
                let receipt = Receipt::Refused(Refused::Raise(RaiseRefused::Outdated(id, can_do)));
                return orders.for_each(|it| it.progress = Progress::Answered(receipt));
            }
            Ok((Ok(PeerMessage::Welcome(facts)), _)) => {
                let member =
                    Member { disk: facts.disk, peer_address: address.into(), client_address: String::new() };
                let change = Order::Change(Change::one(MemberChange::AddLearner { id, member }));
                return orders.for_each(|it| (it.order, it.progress) = (change.clone(), Progress::Due(0)));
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
