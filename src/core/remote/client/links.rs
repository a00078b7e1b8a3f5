//! The messages on one of a client's connections.

use alloc::format;
use alloc::string::{String, ToString};
use core::fmt;

use bytes::Bytes;

use super::Client;
use super::addresses::Failure;
use crate::clerk::{CallError, Event};
use crate::node::LinkId;
use crate::raft::NodeId;
use crate::remote::pipe::Pipe;
use crate::remote::wire::{self, Answer, Ask, MAX_HEAD, MAX_REPLY, NO_DOOR, Notice, Question, Reason};
use crate::remote::{Action, Endpoint};
use crate::replica::{Outcome, Refused};
use crate::tags::Tagged;
use crate::time::Micros;

/// The bytes that one connection may bring into a step.
const INPUT_PER_STEP: usize = 1 << 20;

pub(super) struct Link {
    /// The number of its address, or `None` if the link is retired.
    pub(super) address: Option<NodeId>,
    pub(super) pipe: Pipe,
    /// The longest command that the door takes, once it has welcomed the client.
    max_command: Option<usize>,
    /// The attempts without an answer with their times, and the number of those that are no watches.
    pub(super) sent: Tagged<(Kind, Micros)>,
    pub(super) calls: usize,
    /// The ticks since the dial, or since an open connection was last heard from.
    pub(super) silent: u32,
    received: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Open,
    Close,
    Call,
    Watch,
}

impl Link {
    pub(super) fn new(address: NodeId) -> Self {
        let (pipe, sent) = (Pipe::new(), Tagged::default());
        Self { address: Some(address), pipe, max_command: None, sent, calls: 0, silent: 0, received: 0 }
    }

    pub(super) const fn is_open(&self) -> bool {
        self.max_command.is_some()
    }

    /// Returns whether the door owes a message.
    pub(super) fn is_awaited(&self) -> bool {
        !self.is_open() || self.sent.len() > 0
    }
}

impl<T> Client<T> {
    /// Appends an attempt to an open link.
    pub(super) fn write(&mut self, link: LinkId, question: Question) {
        let Some(link) = self.links.get_mut(&link) else { return };
        let (kind, len) = match &question.ask {
            Ask::Open { .. } => (Kind::Open, 0),
            Ask::Close { .. } => (Kind::Close, 0),
            Ask::Write { command: it, .. } | Ask::Read { query: it } | Ask::Order(it) => {
                (Kind::Call, it.len())
            }
            Ask::Watch { query, .. } => (Kind::Watch, query.len()),
        };
        if Some(len) > link.max_command {
            let outcome = Outcome::Refused(Refused::TooLarge);
            return self.events.push(Event::Answer { attempt: question.id, outcome });
        }
        link.sent.insert(question.id, (kind, self.now));
        link.pipe.send(question);
        if kind != Kind::Watch {
            link.calls += 1;
            self.load.total += 1;
            self.load.open += 1;
        }
    }

    /// Ends the watches, which would hold up the end of the client.
    pub(super) fn give_up_watches(&mut self) {
        let watches = self.links.values().flat_map(|it| it.sent.iter()).filter(|it| it.1.0 == Kind::Watch);
        // Unlike a lost attempt, this refusal does not make the clerk change to an address without a connection.
        let refuse = |(attempt, _)| Event::Answer { attempt, outcome: Outcome::Refused(Refused::Busy) };
        self.events.extend(watches.map(refuse));
    }

    /// Lets the links take input again. Their sockets may have more if they have brought all that a step allows.
    pub(super) fn renew_input(&mut self) {
        for link in self.links.values_mut() {
            self.is_stirred |= link.received >= INPUT_PER_STEP;
            link.received = 0;
        }
    }

    /// Handles the whole frames of a link.
    fn decode(&mut self, id: LinkId) -> Result<(), Failure> {
        while let Some(link) = self.links.get_mut(&id) {
            let notice = match link.pipe.decoder.next_frame() {
                Ok(None) => break,
                Ok(Some(frame)) => Notice::decode(frame),
                Err(_) => None,
            };
            match (notice, link.is_open()) {
                (Some(Notice::Welcome { version: 1..=wire::VERSION, cluster, max_command }), false) => {
                    self.take_welcome(id, cluster, max_command)?;
                }
                (Some(Notice::Farewell(reason, why)), is_open) => {
                    let address = link.address.map_or("", |at| &self.addresses[&at].text);
                    return Err(failure_of(address, reason, why, is_open));
                }
                (Some(Notice::Pulse), true) => {}
                (Some(Notice::Doors(list)), true) => {
                    if let Some(at) = link.address {
                        self.learn(at, &list);
                    }
                }
                (Some(Notice::Answer(attempt, answer)), true) => {
                    let Some(kind) =
                        link.sent.get(attempt).map(|it| it.0).filter(|it| it.may_end_with(&answer))
                    else {
                        return Err(Failure::Passing("it has answered a request that was not made".into()));
                    };
                    link.sent.remove(attempt);
                    if kind != Kind::Watch {
                        link.calls -= 1;
                        self.answered += 1;
                    }
                    let address = link.address;
                    self.take_answer(address, attempt, answer);
                }
                (_, true) => return Err(Failure::Passing("its answer is malformed".into())),
                (_, false) => return Err(Failure::Passing(NO_DOOR.into())),
            }
        }
        Ok(())
    }

    /// Passes an answer to the clerk. `address` is that of its link, unless the link is retired.
    fn take_answer(&mut self, address: Option<NodeId>, attempt: u64, answer: Answer) {
        // The node's own timeout has passed before that of this client.
        if let (Some(at), Answer::Outcome(Outcome::Refused(Refused::TimedOut) | Outcome::Undetermined)) =
            (address, &answer)
        {
            self.leave(at);
        }
        self.events.push(match answer {
            Answer::Outcome(outcome) => Event::Answer { attempt, outcome },
            Answer::Failed(_) => Event::Lost { attempt },
            // The denial may be meant for a token that has been replaced.
            Answer::Rejected(CallError::Denied(_)) if address.is_none() => Event::Unsent { attempt },
            Answer::Rejected(error) => Event::Rejected { attempt, error },
            Answer::Unreadable(cluster, why) => {
                let command = self.clerk.call_of(attempt).filter(|it| it.is_command());
                // The caller sees the same error during an upgrade, whichever build its node runs.
                let error = match command.map_or(0, |it| (self.level_of)(it.payload())) {
                    needed if needed > cluster => CallError::NotUpgraded { needed, cluster },
                    _ => CallError::UnreadableCommand(why),
                };
                Event::Rejected { attempt, error }
            }
        });
    }

    fn take_welcome(&mut self, id: LinkId, cluster: u128, max_command: u32) -> Result<(), Failure> {
        let Some((at, link)) = self.links.get_mut(&id).and_then(|it| Some((it.address?, it))) else {
            return Ok(());
        };
        if *self.cluster.get_or_insert(cluster) != cluster && !planted!("client-takes-any-cluster") {
            return Err(Failure::Lasting(CallError::OtherCluster(format!(
                "{}: the node is not in the cluster that this client has used, although the names are equal; check \
                 the address, and create a new client only if your cluster was restored or founded again",
                self.addresses[&at].text
            ))));
        }
        (link.max_command, link.silent) = (Some(max_command as usize), 0);
        link.pipe.decoder.set_limit(MAX_REPLY + MAX_HEAD);
        self.open(id, at);
        Ok(())
    }
}

impl Kind {
    const fn may_end_with(self, answer: &Answer) -> bool {
        match answer {
            Answer::Outcome(Outcome::SessionOpened(_)) => matches!(self, Self::Open),
            Answer::Outcome(Outcome::SessionClosed) => matches!(self, Self::Close),
            Answer::Outcome(Outcome::Reply(_)) => matches!(self, Self::Call | Self::Watch),
            Answer::Outcome(_) | Answer::Rejected(_) | Answer::Unreadable(..) => true,
            Answer::Failed(_) => false,
        }
    }
}

fn failure_of(address: &str, reason: Reason, why: String, was_open: bool) -> Failure {
    match reason {
        Reason::Denied if !was_open => Failure::Lasting(CallError::Denied(format!("{address}: {why}"))),
        Reason::OtherCluster if !was_open => {
            Failure::Lasting(CallError::OtherCluster(format!("{address}: {why}")))
        }
        Reason::NoGroup if !was_open => Failure::Lasting(CallError::NoGroup(why)),
        Reason::Denied | Reason::OtherCluster | Reason::NoGroup | Reason::Malformed | Reason::Unavailable => {
            Failure::Passing(why)
        }
    }
}

impl<T> Endpoint for Client<T> {
    fn accept(&mut self) -> Option<LinkId> {
        None
    }

    fn connected(&mut self, id: LinkId) {
        let Some(link) = self.links.get_mut(&id) else { return self.actions.push(Action::Close(id)) };
        // The link was retired during its dial, and its address may not be fit for the present token.
        if link.address.is_none() {
            return self.closed(id, "");
        }
        link.pipe.send(self.greeting.clone());
        link.pipe.flush();
        self.actions.push(Action::Write(id));
    }

    fn closed(&mut self, link: LinkId, why: impl fmt::Display) {
        self.drop_link(link, Failure::Passing(why.to_string()));
    }

    fn refused(&mut self, link: LinkId, why: impl fmt::Display) {
        self.drop_link(link, Failure::Lasting(CallError::Unreachable(why.to_string())));
    }

    fn input(&mut self, link: LinkId) -> Option<&mut [u8]> {
        self.links.get_mut(&link).filter(|it| it.received < INPUT_PER_STEP).map(|it| it.pipe.space())
    }

    fn received(&mut self, id: LinkId, len: usize) {
        let Some(link) = self.links.get_mut(&id) else { return };
        if len == 0 {
            let why = if link.is_open() { "it has closed the connection" } else { NO_DOOR };
            return self.closed(id, why);
        }
        link.pipe.decoder.advance(len);
        link.received += len;
        if link.is_open() {
            link.silent = 0;
        }
        self.is_stirred = true;
        if let Err(failure) = self.decode(id) {
            self.drop_link(id, failure);
        }
    }

    fn output(&self, link: LinkId) -> impl Iterator<Item = &Bytes> {
        self.links.get(&link).into_iter().flat_map(|it| it.pipe.output())
    }

    fn written(&mut self, link: LinkId, len: usize) {
        if let Some(link) = self.links.get_mut(&link) {
            link.pipe.written(len);
        }
    }
}
