//! Implements ACL LOG: a bounded list of the most recent logins and commands that this node has denied.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::gateway::reply::{fields, number};
use crate::redis::resp::write;
use crate::time::{Micros, Millis, Now};

/// The number of most recent entries that are searched for a duplicate of a new denial.
const SEARCHED: usize = 128;

/// The maximum number of bytes of a user name, command or key that an entry stores.
const MAX_TEXT: usize = 256;

/// Identical denials within this interval are merged into one entry with a count.
const SIMILAR: Micros = 60_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
    Auth,
    Command,
    Key,
    Channel,
}

impl Reason {
    fn name(self) -> &'static str {
        match self {
            Self::Auth => "auth",
            Self::Command => "command",
            Self::Key => "key",
            Self::Channel => "channel",
        }
    }
}

/// A denied login or command: the reason, the denied command, key or channel, and the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    reason: Reason,
    /// Where the command was issued: `toplevel`, `multi` or `lua`.
    context: &'static str,
    object: Vec<u8>,
    user: Vec<u8>,
}

impl Refusal {
    pub(crate) fn new(reason: Reason, context: &'static str, object: &[u8], user: &[u8]) -> Self {
        let [object, user] = [object, user].map(|text| text.get(..MAX_TEXT).unwrap_or(text).to_vec());
        Self { reason, context, object, user }
    }
}

#[derive(Debug, Clone)]
struct Entry {
    refusal: Refusal,
    count: u64,
    at: Now,
    id: u64,
    created: Millis,
    client: Vec<u8>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Refusals {
    /// The log entries, newest first.
    entries: VecDeque<Entry>,
    totals: [u64; 4],
    next_id: u64,
}

impl Refusals {
    pub(crate) fn add(&mut self, now: Now, refusal: Refusal, client: Vec<u8>, most: usize) {
        self.totals[refusal.reason as usize] += 1;
        let similar = self
            .entries
            .iter()
            .take(SEARCHED)
            .position(|old| old.refusal == refusal && now.mono.saturating_sub(old.at.mono) < SIMILAR);
        let old = similar.and_then(|at| self.entries.remove(at));
        let (count, id, created) =
            old.map_or((1, self.next_id, now.wall), |old| (old.count + 1, old.id, old.created));
        self.next_id += u64::from(count == 1);
        self.entries.push_front(Entry { refusal, count, at: now, id, created, client });
        self.entries.truncate(most);
    }

    pub(crate) fn totals(&self) -> [(&'static str, u64); 4] {
        [Reason::Auth, Reason::Command, Reason::Key, Reason::Channel]
            .map(|reason| (reason.name(), self.totals[reason as usize]))
    }

    pub(crate) fn clear(&mut self) {
        self.entries.clear();
    }

    pub(crate) fn describe(&self, now: Micros, most: usize, out: &mut Vec<u8>) {
        write::array(out, self.entries.len().min(most));
        for Entry { refusal, count, at, client, id, created } in self.entries.iter().take(most) {
            write::map(out, 10);
            write::bulk(out, b"count");
            number(out, *count);

            fields(out, [("reason", refusal.reason.name()), ("context", refusal.context)]);
            for text in [b"object", &refusal.object[..], b"username", &refusal.user, b"age-seconds"] {
                write::bulk(out, text);
            }
            write::double(out, (now.saturating_sub(at.mono) / 1000) as f64 / 1000.0);
            write::bulk(out, b"client-info");
            write::bulk(out, client.trim_ascii_end());
            for (name, value) in
                [("entry-id", *id), ("timestamp-created", *created), ("timestamp-last-updated", at.wall)]
            {
                write::bulk(out, name.as_bytes());
                number(out, value);
            }
        }
    }
}
