//! Joins the watches of connections to their topics. Reads are shared, but each client's permissions are checked when its
//! watch arrives, and again before it is told a reply.

use bytes::Bytes;

use super::calls::answer_of;
use super::connection::{Connection, Stage};
use super::{Door, PER_STEP};
use crate::clerk::{Call, CallError};
use crate::remote::Action;
use crate::remote::wire::Notice;
use crate::replica::{Outcome, Refused};
use crate::watches::{News, OVERHEAD, Watch};

impl Door {
    pub(super) fn begin_watch(
        &mut self,
        connection: &mut Connection,
        watch: Watch,
        query: Bytes,
        user: Result<&str, CallError>,
    ) {
        let verdict = if self.has_room_to_watch(connection) {
            user.and_then(|user| self.judge.query(user, &query))
        } else {
            Err(CallError::Refused(Refused::Busy))
        };
        if let Err(error) = verdict {
            return self.send(connection, Notice::Answer(watch.id, answer_of(Err(error), &self.standing)));
        }
        connection.share.watches += query.len() + OVERHEAD;
        self.topics.add(watch, query, self.now);
    }

    /// Answers the watches that have ended, and begins further reads.
    pub(super) fn poll_watches(&mut self) {
        for _ in 0..PER_STEP {
            let Some(news) = self.topics.next_news() else { break };
            self.with_connection(news.watch.link, |door, connection| door.tell(connection, news));
        }
        self.topics.look(self.now, self.standing.applied);
        while self.topics.may_read(self.calls.len()) {
            self.last_tag += 1;
            if let Some(query) = self.topics.begin_read(self.last_tag, self.now, self.standing.applied) {
                self.actions.push(Action::Call { tag: self.last_tag, call: Call::Read(query) });
            }
        }
    }

    fn tell(&mut self, connection: &mut Connection, News { watch, query, result }: News) {
        let Stage::Open { token } = &connection.stage else { return };
        connection.share.watches -= query.len() + OVERHEAD;
        let unchanged = Ok(Outcome::Reply(Bytes::new()));
        let result = match result {
            // The client asks again, and that request waits for its turn.
            Some(Ok(Outcome::Reply(reply))) if !self.has_room_to_tell(connection, reply.len()) => {
                connection.share.window.expect(reply.len());
                unchanged
            }
            Some(result) => {
                self.judge.user(token).and_then(|user| self.judge.query(&user, &query)).and(result)
            }
            None => unchanged,
        };
        self.send(connection, Notice::Answer(watch.id, answer_of(result, &self.standing)));
    }
}
