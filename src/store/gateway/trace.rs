//! What a connection and the runner of its script tell each other, from level 2 on. They may be on different nodes.
//!
//! ```text
//! terms  = 0 · flags u8 · user · space · rules                    in place of the rules of a restricted script
//! report = | · an array of arrays, in RESP                        before its reply, if there is anything to report
//! ```

use alloc::string::ToString;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::codec::resp::{Value, reply_length, write};

/// The most bytes of a report, and of one word in it.
const MAX_REPORT: usize = 1 << 20;
const MAX_ARG_BYTES: usize = 16 << 10;

/// The facts about its client's node that a script runs with.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Terms {
    /// Whether denied commands are reported, and whether the others are.
    pub(super) reports_denials: bool,
    pub(super) reports_calls: bool,
    pub(crate) lacks_replicas: bool,
    pub(crate) lacks_memory: bool,
}

impl Terms {
    pub(super) fn encode(self, user: &[u8], rules: &[u8]) -> Vec<u8> {
        let flags = u8::from(self.reports_denials)
            | u8::from(self.reports_calls) << 1
            | u8::from(self.lacks_replicas) << 2
            | u8::from(self.lacks_memory) << 3;
        [&[0, flags], user, b" ", rules].concat()
    }

    /// Also returns the user and its rules. Plain rules have no name.
    pub(super) fn decode(bytes: &[u8]) -> (Self, &[u8], &[u8]) {
        let [0, flags, rest @ ..] = bytes else { return (Self::default(), b"", bytes) };
        let (user, rules) = rest.split_at(rest.iter().position(|byte| *byte == b' ').unwrap_or(0));
        (
            Self {
                reports_denials: flags & 1 != 0,
                reports_calls: flags & 2 != 0,
                lacks_replicas: flags & 4 != 0,
                lacks_memory: flags & 8 != 0,
            },
            user,
            rules,
        )
    }
}

/// The commands of a script, each behind its database. A denied one has an empty word there.
#[derive(Debug, Default)]
pub(crate) struct Report {
    calls: Vec<u8>,
    count: usize,
    /// Whether something is left out. An empty array says so.
    is_cut: bool,
}

impl Report {
    #[cold]
    pub(super) fn add(&mut self, database: Option<u8>, argv: &[Bytes]) {
        let has_long = argv.iter().any(|arg| arg.len() > MAX_ARG_BYTES);
        let argv = argv.iter().map(|arg| &arg[..arg.len().min(MAX_ARG_BYTES)]);
        let fits = self.calls.len() + argv.clone().map(|arg| arg.len() + 8).sum::<usize>() < MAX_REPORT;
        if (has_long || !fits) && !core::mem::replace(&mut self.is_cut, true) {
            write::array(&mut self.calls, 0);
            self.count += 1;
        }
        if fits {
            write::array(&mut self.calls, 1 + argv.len());
            write::bulk(&mut self.calls, database.map(|it| it.to_string()).unwrap_or_default().as_bytes());
            argv.for_each(|arg| write::bulk(&mut self.calls, arg));
            self.count += 1;
        }
    }

    /// Puts it before the reply that begins at `start`.
    pub(crate) fn insert(self, out: &mut Vec<u8>, start: usize) {
        if self.count > 0 {
            out.splice(start..start, alloc::format!("|*{}\r\n", self.count).bytes().chain(self.calls));
        }
    }

    /// Removes it from a reply, and returns its arrays.
    pub(super) fn take(reply: &mut Bytes) -> Option<Vec<Vec<Bytes>>> {
        let len = reply_length(reply.strip_prefix(b"|")?).ok()??;
        let items = |value| if let Value::Array(items) = value { items } else { Vec::new() };
        let calls = items(Value::parse(&reply.split_to(1 + len).slice(1..)).ok()?);
        Some(
            calls
                .into_iter()
                .map(|call| items(call).iter().filter_map(Value::text).cloned().collect())
                .collect(),
        )
    }
}
