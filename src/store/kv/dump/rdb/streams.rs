//! Reads and writes streams in the RDB format.
//!
//! The entries of a stream are stored in nodes. A node consists of a base ID and a listpack, in which entry IDs
//! are stored as differences from the base ID.
//!
//! ```text
//! listpack = live entry count · deleted entry count · field count · field* · 0 · entry*
//! entry    = flags · ms · seq · (value* | field count · (field · value)*) · item count
//! ```
//!
//! There are five RDB type codes for streams. Type 15 is the original format. Type 19 adds counters, type 21
//! adds each consumer's active time, type 26 adds producer IDs, and type 27 adds pending entries without a
//! consumer.

use alloc::vec::Vec;

use alloc::collections::BTreeMap;

use crate::kv::StreamId;

use super::Result;
use super::foreign::Part;
use super::input::Reader;
use super::packed::{Elements, Packing, parsed};
use super::write::Writer;
use crate::kv::dump::stream::{Consumer, Group, Stream};

/// The RDB type code with which streams are written. Redis 7.0 and later can load this type.
pub(super) const STREAM: u8 = 19;

const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;

/// The maximum number of entries in a written stream node. `NODE_BYTES` is the approximate maximum size of a
/// node. Both values are Redis's defaults.
const NODE_ENTRIES: usize = 100;
const NODE_BYTES: usize = 4096;

/// The maximum number of bytes to which a node's shared field names may expand. The node stores these names
/// once, but decoding copies them into every entry.
const MOST_REPEATED: usize = 256 << 20;

fn id_of(bytes: [u8; 16]) -> StreamId {
    let both = u128::from_be_bytes(bytes);
    StreamId { ms: (both >> 64) as u64, seq: both as u64 }
}

fn bytes_of(id: StreamId) -> [u8; 16] {
    (u128::from(id.ms) << 64 | u128::from(id.seq)).to_be_bytes()
}

/// Decodes one stream node, and appends its entries to `all`. Returns `None` if the node is corrupt or exceeds
/// the size budget.
fn read_node(base: &[u8], listpack: &[u8], room: &mut super::SizeBudget, all: &mut Stream) -> Option<()> {
    let (base, words) =
        (id_of(base.try_into().ok()?), &mut Elements::open(Packing::Listpack, listpack, room)?);
    let number = |words: &mut Elements<'_>| parsed::<i64>(&words.next()?);
    let count = number(words)?.checked_add(number(words)?)?;
    let names: Vec<_> = (0..number(words)?).map(|_| words.next()).collect::<Option<_>>()?;
    let (shared, mut repeated) = (names.iter().map(|name| name.len()).sum::<usize>(), 0);
    number(words)?;
    for _ in 0..count {
        let (flags, ms, seq) = (number(words)?, number(words)?, number(words)?);
        let has_names = flags & SAME_FIELDS == 0;
        let len = if has_names { number(words)?.checked_mul(2)? } else { names.len() as i64 };
        let own: Vec<_> = (0..len).map(|_| words.next()).collect::<Option<_>>()?;
        number(words)?;
        let id = StreamId { ms: base.ms.wrapping_add_signed(ms), seq: base.seq.wrapping_add_signed(seq) };
        if !has_names {
            repeated = shared.saturating_add(repeated);
            words.room.spend(shared as u64)?;
        }
        match flags & DELETED {
            0 if repeated > MOST_REPEATED => all.flaw = Some("streams with very long names of fields"),
            0 if has_names => all.push(id, own.iter().map(|it| &**it)),
            0 => all.push(id, names.iter().zip(&own).flat_map(|(name, value)| [&**name, &**value])),
            _ => {}
        }
    }
    words.next().is_none().then_some(())
}

impl Reader<'_> {
    pub(super) fn stream(&mut self, code: u8) -> Result<Stream> {
        use Part::{Many, Number, Text};
        let mut all = Stream::new();
        for _ in 0..self.number()? {
            if self.only_weighs {
                all = Stream::new();
            }
            read_node(&self.text()?, &self.text()?, self.room, &mut all)
                .ok_or_else(|| self.damaged("a stream's node is wrong"))?;
        }
        (all.added, all.last) = (self.number()?, self.id()?);
        if all.added != all.len() as u64 && all.flaw.is_none() && !self.only_weighs {
            // Old servers sometimes stored a wrong stream length. Valkey loads such files, so a file import
            // should use the actual length. RESTORE, which runs with a limited size budget, rejects the
            // mismatch.
            if self.room.0.is_some() {
                return Err(self.damaged("a stream's length is wrong"));
            }
            all.added = all.len() as u64;
        }
        if code >= STREAM {
            (_, all.max_deleted, all.added) = (self.id()?, self.id()?, self.number()?);
        }
        for _ in 0..self.number()? {
            let group = self.group(code, &mut all)?;
            all.groups.push(group);
        }
        if code < STREAM {
            all.estimate_reads();
        }
        if code >= 26 {
            self.pass(&[Number, Number, Many(&[Text, Many(&[Text, Number, Number])]), Number, Number])?;
        }
        Ok(all.checked())
    }

    fn id(&mut self) -> Result<StreamId> {
        Ok(StreamId { ms: self.number()?, seq: self.number()? })
    }

    fn group(&mut self, code: u8, all: &mut Stream) -> Result<Group> {
        let mut group = Group { name: self.text()?, last: self.id()?, ..Group::default() };
        if code >= STREAM {
            group.read = Some(self.number()?).filter(|read| *read != u64::MAX);
        }
        let mut pending = BTreeMap::new();
        for _ in 0..self.number()? {
            let (id, delivery) = (id_of(self.array()?), (u64::from_le_bytes(self.array()?), self.number()?));
            if !self.only_weighs {
                pending.insert(id, delivery);
            }
        }
        for _ in 0..self.number()? {
            let mut consumer = Consumer {
                name: self.text()?,
                seen_at: u64::from_le_bytes(self.array()?),
                ..Consumer::default()
            };
            if code >= 21 {
                all.extras.active_at.push(u64::from_le_bytes(self.array()?));
            }
            for _ in 0..self.number()? {
                let id = id_of(self.array()?);
                if self.only_weighs {
                    continue;
                }
                let (at, count) =
                    pending.remove(&id).ok_or_else(|| self.damaged("a consumer's entry is not pending"))?;
                consumer.pending.push((id, at, count));
            }
            group.consumers.push(consumer);
        }
        if code >= 27 {
            self.pass(&[Part::Many(&[Part::Raw(16)])])?;
        }
        if !pending.is_empty() {
            all.flaw = Some("streams with pending entries that have no consumer");
        }
        Ok(group)
    }
}

/// A listpack that is being built: its encoded items and their number.
#[derive(Default)]
struct Listpack {
    bytes: Vec<u8>,
    count: usize,
}

impl Listpack {
    fn number(&mut self, number: u64) {
        match number {
            0..0x80 => self.word(&[number as u8], &[]),
            _ => self.word(&[0xf4], &number.to_le_bytes()),
        }
    }

    fn text(&mut self, text: &[u8]) {
        match (text.len() as u32).to_le_bytes() {
            [len @ 0..0x40, 0, 0, 0] => self.word(&[0x80 | len], text),
            [a, b, c, d] => self.word(&[0xf0, a, b, c, d], text),
        }
    }

    fn word(&mut self, head: &[u8], body: &[u8]) {
        let len = head.len() + body.len();
        self.bytes.extend_from_slice(head);
        self.bytes.extend_from_slice(body);
        // A listpack item ends with its own length, at 7 bits per byte. For the lengths 2^14 - 1 and 2^21 - 1,
        // Redis 7.0 expects one extra byte, while Redis 8.8 and Valkey 9 do not. No encoding suits both, so
        // this code follows the newer servers.
        let groups = len.ilog2() as usize / 7 + 1;
        let group = |at: usize| (len >> (7 * at)) as u8 & 0x7f | u8::from(at + 1 < groups) << 7;
        self.bytes.extend((0..groups).rev().map(group));
        self.count += 1;
    }

    fn of_node(entries: &[(StreamId, Vec<&[u8]>)]) -> Vec<u8> {
        let (mut all, (base, first)) = (Self::default(), &entries[0]);
        let names = || first.iter().step_by(2);
        [entries.len(), 0, first.len() / 2].into_iter().for_each(|it| all.number(it as u64));
        names().for_each(|name| all.text(name));
        all.number(0);
        for (id, words) in entries {
            let (before, is_same) = (all.count, words.iter().step_by(2).eq(names()));
            all.number(if is_same { SAME_FIELDS as u64 } else { 0 });
            all.number(id.ms.wrapping_sub(base.ms));
            all.number(id.seq.wrapping_sub(base.seq));
            if !is_same {
                all.number(words.len() as u64 / 2);
            }
            words.iter().skip(is_same.into()).step_by(1 + usize::from(is_same)).for_each(|it| all.text(it));
            all.number((all.count - before) as u64);
        }
        let (len, count) = (all.bytes.len() as u32 + 7, all.count.min(0xffff) as u16);
        [&len.to_le_bytes()[..], &count.to_le_bytes(), &all.bytes, &[0xff]].concat()
    }
}

/// Splits the entries of a stream into RDB nodes, and yields the entries of each node.
fn nodes(all: &Stream) -> impl Iterator<Item = Vec<(StreamId, Vec<&[u8]>)>> {
    let mut entries = all.entries();
    core::iter::from_fn(move || {
        let (mut node, mut bytes) = (Vec::new(), 0);
        while node.len() < NODE_ENTRIES
            && bytes < NODE_BYTES
            && let Some(entry) = entries.next()
        {
            bytes += entry.1.iter().map(|word| word.len()).sum::<usize>();
            node.push(entry);
        }
        (!node.is_empty()).then_some(node)
    })
}

impl Writer<'_> {
    pub(super) fn stream(&mut self, all: &Stream) {
        self.number(nodes(all).count() as u64);
        for node in nodes(all) {
            self.text(&bytes_of(node[0].0));
            self.text(&Listpack::of_node(&node));
        }
        self.number(all.len() as u64);
        let first = all.entries().next().map(|it| it.0).unwrap_or_default();
        [all.last, first, all.max_deleted]
            .iter()
            .flat_map(|id| [id.ms, id.seq])
            .for_each(|it| self.number(it));
        self.number(all.added);
        self.number(all.groups.len() as u64);
        all.groups.iter().for_each(|group| self.group(group));
    }

    fn group(&mut self, Group { name, last, read, consumers }: &Group) {
        let mut pending: Vec<_> = consumers.iter().flat_map(|it| &it.pending).collect();
        pending.sort_unstable();
        self.text(name);
        [last.ms, last.seq, read.unwrap_or(u64::MAX), pending.len() as u64]
            .into_iter()
            .for_each(|it| self.number(it));
        for &(id, at, count) in pending {
            self.put(&bytes_of(id));
            self.put(&at.to_le_bytes());
            self.number(count);
        }
        self.number(consumers.len() as u64);
        for Consumer { name, seen_at, pending, .. } in consumers {
            self.text(name);
            self.put(&seen_at.to_le_bytes());
            self.number(pending.len() as u64);
            pending.iter().for_each(|it| self.put(&bytes_of(it.0)));
        }
    }
}
