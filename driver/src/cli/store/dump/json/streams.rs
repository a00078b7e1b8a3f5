//! Reads and writes a stream in the JSON form shown by [`EXAMPLE`]. When reading, only the names of groups and
//! consumers are required: a missing `last_id` or `entries_added` of the stream is derived from its entries.

use json_event_parser::JsonEvent;
use quorate::kv::StreamId;

use super::{Line, number, text};
use crate::cli::store::dump::stream::{Consumer, Group, Stream};

pub(super) const EXAMPLE: &str = r#"{"last_id":"7-0","max_deleted_id":"0-0","entries_added":1,"entries":[["7-0","field","value"]],"groups":[{"name":"g","last_id":"7-0","entries_read":1,"consumers":[{"name":"c","pending":[["7-0",1797633801000,1]]}]}]}"#;

fn joined(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(",")
}

pub(super) fn write(all: &Stream, put: &mut dyn FnMut(String)) {
    let Stream { last, max_deleted, added, .. } = all;
    put(format!(
        r#"{{"last_id":"{last}","max_deleted_id":"{max_deleted}","entries_added":{added},"entries":["#
    ));
    for (n, (id, argv)) in all.entries().enumerate() {
        put(format!(r#"{}["{id}",{}]"#, if n == 0 { "" } else { "," }, joined(argv.into_iter().map(text))));
    }
    let consumer = |Consumer { name, pending, .. }: &Consumer| {
        let pending = joined(pending.iter().map(|(id, at, count)| format!(r#"["{id}",{at},{count}]"#)));
        format!(r#"{{"name":{},"pending":[{pending}]}}"#, text(name))
    };
    let group = |Group { name, last, read, consumers }: &Group| {
        let (name, consumers) = (text(name), joined(consumers.iter().map(consumer)));
        let read = read.map_or_else(|| "null".into(), |read| read.to_string());
        format!(r#"{{"name":{name},"last_id":"{last}","entries_read":{read},"consumers":[{consumers}]}}"#)
    };
    put(format!(r#"],"groups":[{}]}}"#, joined(all.groups.iter().map(group))));
}

fn id(event: &JsonEvent<'_>) -> Option<StreamId> {
    let JsonEvent::String(text) = event else { return None };
    let (ms, seq) = text.split_once('-')?;
    Some(StreamId { ms: ms.parse().ok()?, seq: seq.parse().ok()? })
}

/// Parsers for the parts of a stream. Each takes the first JSON event of its value, and returns `None` if the
/// value is malformed.
impl<'a> Line<'a> {
    pub(super) fn stream(&mut self, first: &JsonEvent<'_>) -> Option<Stream> {
        let (mut all, mut last, mut added) = (Stream::new(), None, None);
        self.fields(first, |line, name, event| {
            match name {
                "last_id" => last = Some(id(&event)?),
                "max_deleted_id" => all.max_deleted = id(&event)?,
                "entries_added" => added = Some(number(&event)?),
                "entries" => drop(line.items(&event, |line, event| line.entry(&event, &mut all))?),
                "groups" => all.groups = line.items(&event, |line, event| line.group(&event))?,
                _ => return None,
            }
            Some(())
        })?;
        (all.last, all.added) = (last.unwrap_or(all.last), added.unwrap_or(all.len() as u64));
        Some(all.checked())
    }

    fn entry(&mut self, first: &JsonEvent<'_>, all: &mut Stream) -> Option<()> {
        all.last = id(&self.next().ok().filter(|_| *first == JsonEvent::StartArray)?)?;
        let argv = self.items(first, |line, event| line.text(event))?;
        all.push(all.last, argv.iter().map(Vec::as_slice));
        Some(())
    }

    fn group(&mut self, first: &JsonEvent<'_>) -> Option<Group> {
        let (mut group, mut own) = (Group::default(), None);
        self.fields(first, |line, name, event| {
            match name {
                "name" => own = Some(line.text(event)?),
                "last_id" => group.last = id(&event)?,
                "entries_read" if event == JsonEvent::Null => {}
                "entries_read" => group.read = Some(number(&event)?),
                "consumers" => group.consumers = line.items(&event, |line, event| line.consumer(&event))?,
                _ => return None,
            }
            Some(())
        })?;
        Some(Group { name: own?, ..group })
    }

    fn consumer(&mut self, first: &JsonEvent<'_>) -> Option<Consumer> {
        let (mut own, mut pending) = (None, Vec::new());
        let delivery =
            |line: &mut Self, first: JsonEvent<'a>| match &line.items(&first, |_, event| Some(event))?[..] {
                [of, at, count] => Some((id(of)?, number(at)?, number(count)?)),
                _ => None,
            };
        self.fields(first, |line, name, event| {
            match name {
                "name" => own = Some(line.text(event)?),
                "pending" => pending = line.items(&event, delivery)?,
                _ => return None,
            }
            Some(())
        })?;
        Some(Consumer { name: own?, pending, ..Consumer::default() })
    }

    fn fields(
        &mut self,
        first: &JsonEvent<'_>,
        mut field: impl FnMut(&mut Self, &str, JsonEvent<'a>) -> Option<()>,
    ) -> Option<()> {
        while let JsonEvent::ObjectKey(name) =
            self.next().ok().filter(|_| *first == JsonEvent::StartObject)?
        {
            let event = self.next().ok()?;
            field(self, &name, event)?;
        }
        Some(())
    }

    fn items<T>(
        &mut self,
        first: &JsonEvent<'_>,
        mut item: impl FnMut(&mut Self, JsonEvent<'a>) -> Option<T>,
    ) -> Option<Vec<T>> {
        let mut all = Vec::new();
        loop {
            match self.next().ok().filter(|_| *first == JsonEvent::StartArray)? {
                JsonEvent::EndArray => return Some(all),
                event => all.push(item(self, event)?),
            }
        }
    }
}
