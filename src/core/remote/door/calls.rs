//! Turns the requests of clients into calls at the node, and the results of those into answers.

use alloc::boxed::Box;
use alloc::string::String;
use core::mem;

use bytes::Bytes;

use super::Door;
use super::connection::{Connection, Stage};
use crate::clerk::{Call, CallError};
use crate::codec::frame::FrameError;
use crate::node::LinkId;
use crate::node::embedded::Standing;
use crate::remote::Action;
use crate::remote::pipe::CHUNK;
use crate::remote::wire::{Answer, Ask, MAX_REPLY, Notice, Question};
use crate::replica::{Outcome, Owner, Refused, Request};
use crate::watches::Watch;

const TOO_LONG: &[u8] = b"\xffit has more than 1 GiB, which no client takes";

/// A call at the node.
pub(super) struct InProgress {
    link: LinkId,
    /// The id under which the client awaits the answer.
    id: u64,
    reserved: usize,
    purpose: Purpose,
}

enum Purpose {
    Read,
    Write,
    /// A barrier, after which the node knows whether the cluster has the version and the level for this write.
    Level(u64, Box<Request>),
}

/// A client's user, and the owner of that user's sessions.
type Identity = Result<(String, Owner), CallError>;

/// Copies short bytes, which would otherwise keep their connection's whole buffer alive.
fn detach(bytes: Bytes) -> Bytes {
    if bytes.len() < CHUNK / 2 { Bytes::copy_from_slice(&bytes) } else { bytes }
}

impl Door {
    /// Takes at `most` this many requests of `connection`, as far as the limits allow, and returns their number.
    pub(super) fn take_requests(&mut self, connection: &mut Connection, most: usize) -> usize {
        // All these requests were sent before this step, so one look at the token serves them all.
        let (mut identity, mut taken) = (None, 0);
        while taken < most
            && connection.has_requests()
            && self.has_room(connection)
            && let Stage::Open { token } = &connection.stage
        {
            let identity = identity.get_or_insert_with(|| self.identify(token));
            taken += 1;
            let malformed = FrameError::Malformed("a request ends early or has an unknown kind");
            let frame = connection.pipe.decoder.next_frame();
            match frame.and_then(|it| it.and_then(Question::decode).ok_or(malformed)) {
                Ok(question) => self.take_question(connection, question, identity),
                Err(error) => self.hang_up_on_error(connection, error),
            }
        }
        taken
    }

    fn identify(&self, token: &str) -> Identity {
        let user = self.judge.user(token)?;
        let owner = if self.is_for_hosts || planted!("remote-sessions-have-no-owner") {
            Owner::default()
        } else {
            Owner::identified(user.as_bytes(), 0)
        };
        Ok((user, owner))
    }

    fn take_question(
        &mut self,
        connection: &mut Connection,
        Question { id, ask }: Question,
        identity: &Identity,
    ) {
        connection.age = 0;
        connection.sending.complete();
        self.end_upload(connection);
        if let Ask::Order(order) = ask {
            return self.take_order(connection, id, &order);
        } else if let Ask::Watch { seen, wait, query } = ask {
            let user = identity.as_ref().map(|it| it.0.as_str()).map_err(Clone::clone);
            let watch = Watch { link: connection.link, id, seen, wait, load: connection.share.watches };
            return self.begin_watch(connection, watch, detach(query), user);
        }
        match identity.as_ref().map_err(Clone::clone).and_then(|(user, owner)| self.check(ask, user, *owner))
        {
            Ok((call, purpose)) => self.call(connection, id, call, purpose),
            Err(error) => self.send(connection, Notice::Answer(id, answer_of(Err(error), &self.standing))),
        }
    }

    /// Returns the node's call for `ask`, if `user` may make it.
    fn check(&self, ask: Ask, user: &str, owner: Owner) -> Result<(Call, Purpose), CallError> {
        let (request, needed) = match ask {
            Ask::Read { query } | Ask::Watch { query, .. } => {
                return self.judge.query(user, &query).map(|()| (Call::Read(detach(query)), Purpose::Read));
            }
            Ask::Order(_) => return Err(CallError::Denied("an order is no call".into())),
            Ask::Open { nonce } => {
                self.judge.session()?;
                // The nonce is never empty, so no random number is needed.
                (Request::OpenSession { nonce: owner.nonce(&nonce, || 0) }, 0)
            }
            Ask::Close { session } => {
                self.judge.session()?;
                (owner.sign(Request::CloseSession { session: owner.claim(session) }), 0)
            }
            Ask::Write { session, seq, ack, command } => {
                let (needed, command) = (self.judge.command(user, &command)?, detach(command));
                planted!("door-writes-in-its-own-session" => return Ok((Call::Write(command), Purpose::Write)));
                (owner.sign(Request::Once { session: owner.claim(session), seq, ack, command }), needed)
            }
        };
        if self.require(needed).is_err() && !planted!("door-ignores-the-level") {
            // This node may only lag behind the upgrade.
            return Ok((Call::Other(Request::Barrier), Purpose::Level(needed, Box::new(request))));
        }
        Ok((Call::Other(request), Purpose::Write))
    }

    /// Fails unless the node knows that the cluster has the feature level `needed`.
    const fn require(&self, needed: u64) -> Result<(), CallError> {
        let version = self.standing.version;
        if version.machine < needed {
            Err(CallError::NotUpgraded { needed, cluster: version.machine })
        } else {
            Ok(())
        }
    }

    fn call(&mut self, connection: &mut Connection, id: u64, call: Call, purpose: Purpose) {
        let reserved = connection.share.window.begin_call();
        self.totals.reserved += reserved;
        self.last_tag += 1;
        self.calls.insert(self.last_tag, InProgress { link: connection.link, id, reserved, purpose });
        self.actions.push(Action::Call { tag: self.last_tag, call });
    }

    pub(super) fn take_results(&mut self) {
        let mut results = mem::take(&mut self.results);
        for (tag, result) in results.drain(..) {
            // A watch compares the hashes of what its client gets, so the topics too must see the reply without the
            // message.
            let mut result = super::panics::without_message(result);
            if matches!(&result, Ok(Outcome::Reply(reply)) if reply.len() > MAX_REPLY) {
                result = Ok(Outcome::Reply(Bytes::from_static(TOO_LONG)));
            }
            let Some(call) = self.calls.remove(tag) else {
                self.topics.end_read(tag, &result, self.now, self.standing.applied);
                continue;
            };
            self.totals.reserved -= call.reserved;
            self.with_connection(call.link, |door, connection| {
                if matches!(connection.stage, Stage::Open { .. }) {
                    door.end_call(connection, call, result);
                }
            });
        }
        self.results = results;
    }

    fn end_call(
        &mut self,
        connection: &mut Connection,
        call: InProgress,
        mut result: Result<Outcome, CallError>,
    ) {
        let len = if let Ok(Outcome::Reply(reply)) = &result { reply.len() } else { 0 };
        connection.share.window.end_call(call.reserved, len);
        let has_effect = matches!(call.purpose, Purpose::Write);
        match call.purpose {
            Purpose::Read | Purpose::Write => {}
            Purpose::Level(needed, write) => match result.and_then(|_| self.require(needed)) {
                Ok(()) => return self.call(connection, call.id, Call::Other(*write), Purpose::Write),
                Err(error) => result = Err(error),
            },
        }
        if self.totals.must_drop(len, connection.pipe.held()) {
            result =
                Err(if has_effect { CallError::Undetermined } else { CallError::Refused(Refused::Busy) });
        }
        self.send(connection, Notice::Answer(call.id, answer_of(result, &self.standing)));
    }
}

/// Turns a result of the node's clerk back into the outcome of one attempt, which the client's clerk needs.
pub(super) fn answer_of(result: Result<Outcome, CallError>, standing: &Standing) -> Answer {
    Answer::Outcome(match result {
        Ok(outcome) => outcome,
        // Another node may forward what this one does not.
        Err(CallError::Refused(Refused::NotLeader(_))) => Outcome::Refused(Refused::NoLeader),
        Err(CallError::Refused(why)) => Outcome::Refused(why),
        Err(CallError::NotMigrated(_)) => Outcome::Refused(Refused::Stopping),
        Err(CallError::TimedOut) => Outcome::Refused(Refused::TimedOut),
        Err(CallError::Session(why)) => Outcome::Session(why),
        Err(CallError::UnreadableCommand(why)) => return Answer::Unreadable(standing.version.machine, why),
        Err(error @ (CallError::Denied(_) | CallError::NotUpgraded { .. } | CallError::Panicked(_))) => {
            return Answer::Rejected(error);
        }
        Err(_) => Outcome::Undetermined,
    })
}
