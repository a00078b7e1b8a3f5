//! Holds a stream of a dump in memory, and generates the commands that rebuild it with its consumer groups and
//! pending entries.

use alloc::format;
use alloc::string::ToString;
use alloc::vec;
use alloc::vec::Vec;

use alloc::borrow::Cow;
use alloc::collections::BTreeSet;
use core::iter;

use crate::kv::{MAX_KEY, MAX_VALUE, StoredConsumer, StoredGroup, StoredStream, StreamId};
use crate::time::Millis;

use super::collection::{CHUNK_BYTES, Command};
use super::{Collection, Element, Kind, Piece};

/// The maximum number of commands in one chunk.
const CHUNK_COMMANDS: usize = 1024;

/// The overhead in bytes that XADD adds to each field name and each value when it checks the size of an entry.
const PER_ARG: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stream {
    /// The ID of each entry, and the number of strings that the entry has in `items`. The strings alternate
    /// between field names and values.
    ids: Vec<(StreamId, usize)>,
    items: Collection,
    pub last: StreamId,
    pub max_deleted: StreamId,
    pub added: u64,
    pub groups: Vec<Group>,
    /// The reason why the stream cannot be imported, if any, as a plural noun phrase for an error message.
    pub flaw: Option<&'static str>,
    /// Whether an entry exceeds the size limit of feature level 1.
    pub(super) has_long: bool,
    pub extras: Extras,
}

/// Additional stream metadata that RESTORE reads from a dump, but that an export does not write.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Extras {
    /// Whether each group's `read` counter is an estimate. Dumps from before Redis 7.0 do not store this
    /// counter.
    pub(crate) is_estimated: bool,
    /// The time at which each consumer last received an entry, or `u64::MAX` if it never has. Only dumps from
    /// Redis 7.2 and later store these times.
    pub(crate) active_at: Vec<Millis>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Group {
    pub name: Vec<u8>,
    pub last: StreamId,
    pub read: Option<u64>,
    pub consumers: Vec<Consumer>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Consumer {
    pub name: Vec<u8>,
    /// The time of the consumer's last interaction with the group. An import loses this time, because no
    /// command can set it to a given value.
    pub seen_at: Millis,
    /// The consumer's pending entries, each as (entry ID, time of the last delivery, number of deliveries).
    pub pending: Vec<(StreamId, Millis, u64)>,
}

impl Default for Stream {
    fn default() -> Self {
        Self::new()
    }
}

impl Stream {
    pub fn new() -> Self {
        let (items, last) = (Collection::new(Kind::List), StreamId::default());
        Self {
            ids: Vec::new(),
            items,
            last,
            max_deleted: last,
            added: 0,
            groups: Vec::new(),
            flaw: None,
            has_long: false,
            extras: Extras::default(),
        }
    }

    pub(super) fn of(stored: StoredStream<'_>) -> Self {
        let consumer = |it: StoredConsumer<'_>| Consumer {
            name: it.name().into(),
            seen_at: it.seen_at(),
            pending: it.pending().collect(),
        };
        let group = |it: StoredGroup<'_>| Group {
            name: it.name().into(),
            last: it.last_id(),
            read: it.entries_read(),
            consumers: it.consumers().map(consumer).collect(),
        };
        let (last, max_deleted, added) = (stored.last_id(), stored.max_deleted_id(), stored.entries_added());
        let mut all =
            Self { last, max_deleted, added, groups: stored.groups().map(group).collect(), ..Self::new() };
        stored.entries().for_each(|it| all.push(it.id(), it.fields().flat_map(<[_; 2]>::from)));
        all
    }

    pub fn push<'w>(&mut self, id: StreamId, items: impl Iterator<Item = &'w [u8]>) {
        let (before, mut size) = (self.items.len(), 0);
        for word in items {
            size += word.len() + PER_ARG;
            self.has_long |= size > MAX_VALUE;
            if size > crate::kv::MAX_BULK_LEN {
                self.flaw = Some("streams with an entry longer than 512 MiB");
                break;
            }
            self.items.push(Element::named(word));
        }
        self.ids.push((id, self.items.len() - before));
    }

    /// Estimates how many entries each group has read, for dumps that lack this counter. The count is known
    /// only if the stream is empty or the group's last delivered ID lies at one end of the stream.
    pub(super) fn estimate_reads(&mut self) {
        let (first, len) = (self.ids.first().map(|it| it.0), self.len() as u64);
        for group in &mut self.groups {
            group.read = match first {
                Some(first) if group.last != self.last => {
                    (group.last <= first).then_some((group.last == first).into())
                }
                _ => Some(len),
            };
        }
        self.extras.is_estimated = true;
    }

    /// Validates the stream, and sets `flaw` if one of the commands that rebuild it would be rejected. Checking
    /// in advance keeps an import from failing halfway.
    pub fn checked(mut self) -> Self {
        let ids = iter::once(StreamId::default()).chain(self.ids.iter().map(|it| it.0));
        let fits = |number: u64| i64::try_from(number).is_ok();
        let is_sound = ids.is_sorted_by(|one, other| one < other)
            && self.ids.iter().all(|&(id, items)| id <= self.last && items > 0 && items % 2 == 0)
            && (self.len() as u64..1 << 63).contains(&self.added)
            && self.groups.iter().map(|it| &it.name).collect::<BTreeSet<_>>().len() == self.groups.len()
            && self.groups.iter().all(|it| it.read.is_none_or(fits))
            && self.pending().all(|&(id, at, count)| id != StreamId::default() && fits(at) && fits(count));
        let consumers = self.groups.iter().flat_map(|it| &it.consumers).map(|it| &it.name);
        if consumers.chain(self.groups.iter().map(|it| &it.name)).any(|name| name.len() > MAX_KEY) {
            self.flaw = Some("streams with a name longer than 64 KiB");
        } else if !is_sound {
            self.flaw = self.flaw.or(Some("streams whose ids, counters or groups contradict each other"));
        }
        self
    }

    #[expect(clippy::len_without_is_empty, reason = "a stream without entries still has its groups")]
    pub const fn len(&self) -> usize {
        self.ids.len()
    }

    pub fn entries(&self) -> impl Iterator<Item = (StreamId, Vec<&[u8]>)> {
        let mut items = self.items.iter().map(|it| it.name);
        self.ids.iter().map(move |&(id, len)| (id, items.by_ref().take(len).collect()))
    }

    /// Returns a lower bound on the bytes that the stream counts toward `maxmemory`.
    pub fn counted(&self) -> u64 {
        self.items.iter().map(|it| it.name.len() as u64).sum()
    }

    fn pending(&self) -> impl Iterator<Item = &(StreamId, Millis, u64)> {
        self.groups.iter().flat_map(|it| &it.consumers).flat_map(|it| &it.pending)
    }

    /// Returns the commands that rebuild the stream, in chunks that are each small enough for one transaction.
    pub fn chunks(&self) -> impl Iterator<Item = Piece<'_>> {
        let mut rest = self.commands().peekable();
        iter::from_fn(move || {
            let size = |(_, items): &Command<'_>| items.iter().map(|it| it.len() + PER_ARG).sum::<usize>();
            let first = rest.next()?;
            let mut bytes = size(&first);
            let more = iter::from_fn(|| {
                rest.next_if(|next| {
                    bytes += size(next);
                    bytes <= CHUNK_BYTES
                })
            });
            Some(Piece::Commands(iter::once(first).chain(more).take(CHUNK_COMMANDS).collect()))
        })
    }

    /// Returns the commands that rebuild the stream, in the order in which they must run.
    ///
    /// A pending ID may refer to an entry that has been deleted, but XCLAIM can only make an existing entry
    /// pending. For such an ID, the commands add a placeholder entry, claim it, and then remove it again.
    fn commands(&self) -> impl Iterator<Item = Command<'_>> {
        let is_gone = |id: &StreamId| self.ids.binary_search_by_key(id, |it| it.0).is_err();
        let gone: BTreeSet<_> = self.pending().map(|it| it.0).filter(is_gone).collect();
        let (mut entries, mut stand_ins) = (self.entries().peekable(), gone.clone().into_iter().peekable());
        let merged = iter::from_fn(move || {
            let stand_in = stand_ins.next_if(|id| entries.peek().is_none_or(|next| *id < next.0));
            stand_in.map(|id| (id, vec![&b""[..]; 2])).or_else(|| entries.next())
        });
        let adds =
            merged.map(|(id, items)| ("XADD", text(id).chain(items.into_iter().map(Cow::from)).collect()));

        let first = self.ids.first().map(|it| it.0);
        let create = [("XGROUP CREATE", "new 0 MKSTREAM"), ("XGROUP DESTROY", "new")];
        let create =
            create.into_iter().filter(move |_| first.is_none()).map(|(name, it)| (name, text(it).collect()));
        // Remove the placeholders before the first real entry with XTRIM, because XDEL would change the
        // stream's highest deleted ID.
        let trim = first.map_or_else(|| "MAXLEN 0".into(), |first| format!("MINID {first}"));
        let deleted = gone.into_iter().filter(move |id| first.is_some_and(|first| *id > first));
        let Self { last, max_deleted, added, .. } = *self;
        let head = format!("{} ENTRIESADDED {added} MAXDELETEDID {max_deleted}", last.max(max_deleted));
        let end = [("XTRIM", trim), ("XSETID", head)];
        create
            .chain(adds)
            .chain(self.groups.iter().flat_map(Group::commands))
            .chain(deleted.map(|id| ("XDEL", text(id).collect())))
            .chain(end.map(|(name, items)| (name, text(items).collect())))
    }
}

impl Group {
    fn commands(&self) -> impl Iterator<Item = Command<'_>> {
        let read = self.read.map_or(-1, u64::cast_signed);
        let create =
            iter::once(Cow::from(&self.name)).chain(text(format!("{} ENTRIESREAD {read}", self.last)));
        let consumers = self.consumers.iter().flat_map(|consumer| {
            let names = [Cow::from(&self.name), Cow::from(&consumer.name)];
            let create = ("XGROUP CREATECONSUMER", names.to_vec());
            iter::once(create).chain(consumer.pending.iter().map(move |(id, at, count)| {
                let options = text(format!("0 {id} TIME {at} RETRYCOUNT {count} FORCE JUSTID"));
                ("XCLAIM", names.clone().into_iter().chain(options).collect())
            }))
        });
        iter::once(("XGROUP CREATE", create.collect())).chain(consumers)
    }
}

/// Splits `line` at spaces into command arguments.
fn text<'a>(line: impl ToString) -> vec::IntoIter<Cow<'a, [u8]>> {
    line.to_string().split(' ').map(|word| word.as_bytes().to_vec().into()).collect::<Vec<_>>().into_iter()
}
