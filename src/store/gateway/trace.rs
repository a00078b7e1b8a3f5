//! The data that a connection exchanges with the node that runs its script, from feature level 2 on. The script
//! may run on a different node than the connection.
//!
//! The connection sends `Terms` with the script: the user's ACL rules and a few flags. The script runner
//! returns a `Report` of the commands that the script called, for MONITOR, ACL LOG and CLIENT TRACKING.
//!
//! ```text
//! terms  = 0 · flags u8 · user · space · rules       sent in place of the plain rules of a restricted script
//! report = | · an array of arrays, in RESP           prepended to the script's reply, unless it is empty
//! ```

use alloc::string::ToString;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::redis::resp::{Value, reply_length, write};

/// The maximum size of a report, and of each argument in a report, in bytes.
const MAX_REPORT: usize = 1 << 20;
const MAX_ARG_BYTES: usize = 16 << 10;

/// Flags that a connection sends along with a script: which calls to report, and whether the client's node
/// currently refuses writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Terms {
    /// Whether to report the commands that ACL rules denied. `reports_calls` does the same for allowed
    /// commands.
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

    /// Decodes the terms, the user's name and the user's ACL rules. If `bytes` are plain rules without terms,
    /// returns default terms and an empty name.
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

/// The list of commands that a script has called. Each command is an array of its database number and its
/// arguments. A denied command has an empty string in place of the database.
#[derive(Debug, Default)]
pub(crate) struct Report {
    calls: Vec<u8>,
    count: usize,
    /// Whether commands or arguments were left out because of the size limits. An empty array in `calls` tells
    /// the receiver so.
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

    /// Inserts the report into `out`, in front of the script's reply, which begins at offset `start`.
    pub(crate) fn insert(self, out: &mut Vec<u8>, start: usize) {
        if self.count > 0 {
            out.splice(start..start, alloc::format!("|*{}\r\n", self.count).bytes().chain(self.calls));
        }
    }

    /// Strips the report from the front of `reply`, and returns the reported commands. Returns `None` if the
    /// reply has no report.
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
