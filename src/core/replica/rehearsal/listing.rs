//! Finds the commands in the log of a database, with their replies and their effects. That needs no state, because the
//! entries have all three.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::raft::{Entry, EntryKind, offset_of};
use crate::replica::durable::unix_time_in;
use crate::replica::envelope::Envelope;
use crate::replica::timers::is_internal;
use crate::replica::unix_time::{ALIGNMENT, UnixTime};
use crate::replica::{Context, StateMachine};

/// A command in the log.
#[derive(Debug, PartialEq, Eq)]
pub struct Listed {
    /// The index and the time with which the command has run.
    pub context: Context,
    /// The encoded command.
    pub command: Bytes,
    /// The encoded reply and the effects. An entry from before cluster version 12 has neither.
    pub result: Option<(Bytes, Bytes)>,
}

/// A statement among the effects of a command.
#[derive(Debug, PartialEq, serde::Serialize)]
pub struct LoggedStatement {
    /// The text.
    pub sql: alloc::string::String,
    /// The parameters.
    pub values: Vec<ciborium::Value>,
    /// The number of rows that it has changed, unless it has failed.
    pub changes: Option<u64>,
}

/// Takes consecutive entries, which may begin anywhere in a log.
#[derive(Debug, Default)]
pub struct Listing {
    unix: UnixTime,
    /// The fragments of a long request so far, and their number.
    fragments: (Vec<u8>, u64),
}

impl Listing {
    /// Takes the offset of the Unix time from the `records` of a database of `S`, if they can be read. A log that has
    /// been cut lacks the entry that has set that offset.
    pub fn new<S: StateMachine>(records: Vec<(u64, Vec<u8>)>) -> Self {
        let unix = UnixTime { since: 0, from: 0, ..unix_time_in::<S>(records).unwrap_or_default() };
        Self { unix, ..Self::default() }
    }

    /// Returns the command that ends with `entry`, unless a session has refused that command or had run it before.
    pub fn read(&mut self, entry: &Entry) -> Option<Listed> {
        let (mut whole, count) = core::mem::take(&mut self.fragments);
        if entry.kind == EntryKind::Clock {
            self.unix.correct(entry.stamp.unix_ms, offset_of(&entry.data)?);
        }
        let (data, index) =
            match Envelope::decode(&entry.data).filter(|_| entry.kind == EntryKind::Command)? {
                Envelope::Part { offset: 0, bytes } => {
                    self.fragments = (bytes.into(), 1);
                    return None;
                }
                Envelope::Part { bytes, .. } => {
                    whole.extend_from_slice(bytes);
                    self.fragments = (whole, count + 1);
                    return None;
                }
                Envelope::Amend(ALIGNMENT) => {
                    self.unix.align(entry.stamp.unix_ms);
                    return None;
                }
                Envelope::Join { len } if len == whole.len() as u64 => (whole.into(), entry.id.index - count),
                _ => (entry.data.clone(), entry.id.index),
            };
        let (command, result) = match Envelope::decode(&data)? {
            Envelope::Effects { request, reply, effects } => {
                let command = Envelope::decode(request)?.command()?;
                if reply.is_empty() && !is_internal(command) {
                    return None;
                }
                (command, Some((data.slice_ref(reply), data.slice_ref(effects))))
            }
            other => (other.command()?, None),
        };
        let context =
            Context { term: entry.id.term, ..Context::at(index, self.unix.at(entry.stamp.unix_ms)) };
        Some(Listed { context, command: data.slice_ref(command), result })
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::raft::{LogId, Stamp};
    use crate::replica::envelope::{in_fragments, of_write, with_effects};

    #[test]
    fn long_command_has_its_first_index_and_a_repeated_one_is_left_out() {
        let space = &mut BytesMut::new();
        let [ran, repeated] =
            [&b"reply"[..], b""].map(|it| with_effects(&of_write(b"add"), it, b"INSERT", space));
        let (fragments, join) = in_fragments(&ran, 10, space);
        // The log begins within an earlier request.
        let all = [&fragments[1..], &[join.clone(), repeated], &fragments, &[join]].concat();
        let entry = |(index, data)| Entry {
            id: LogId::new(0, index),
            kind: EntryKind::Command,
            stamp: Stamp { unix_ms: 7, cluster_ms: 0 },
            data,
        };
        let mut listing = Listing::default();
        let found = Vec::from_iter((1..).zip(all).filter_map(|it| listing.read(&entry(it))));
        let result = Some(("reply".into(), "INSERT".into()));
        assert_eq!(found, [Listed { context: Context::at(5, 7), command: "add".into(), result }]);
    }
}
