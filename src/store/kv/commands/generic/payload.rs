//! DUMP and RESTORE: serialize and deserialize a single value in Redis's format.

use alloc::format;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::command::CommandError::{self, Text};
use crate::command::{Categories, CommandInfo, GROW, Group, KeyAccess, KeyPositions, READ, command};
use crate::kv::dump::rdb::{Payload, SizeBudget, write_payload};
use crate::kv::dump::{self, stream};
use crate::kv::encoding::meter::{STORE, combining};
use crate::kv::encoding::rest::Rest;
use crate::kv::encoding::*;
use crate::kv::limits::{CommandLimits, MAX_ELEMENTS};
use crate::kv::number::parse_i64;
use crate::kv::reply;
use crate::kv::store::{Classes, Db, DbMut, Element, Kind, Pending, StreamMut, Value};

#[rustfmt::skip]
const RESTORE: CommandInfo = command("restore", -4, GROW, KeyPositions::ONE, restore)
    .with_arguments("key ttl:int serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds:int] [FREQ frequency:int]")
    .using(KeyAccess::OW_UPDATE).also_in(Categories::DANGEROUS)
    .docs(Group::Generic, "2.6.0", "Create a key from the result of DUMP")
    .complexity("O(N log N) where N is the size of the value.").from_level(1);

#[rustfmt::skip]
const DUMP: CommandInfo = command("dump", 2, READ, KeyPositions::ONE, positional::<Dump>)
    .with_arguments("key").docs(Group::Generic, "2.6.0", "Return a value in the form that RESTORE takes")
    .complexity("O(N) where N is the size of the value.").from_level(1);

pub(super) const FAMILY: Family = Family {
    commands: &[DUMP, RESTORE],
    operations: &[OperationSpec::read::<Dump>(), OperationSpec::growing::<Restore>()],
    #[cfg(test)]
    examples: &["dump k", "restore k 0 payload replace absttl freq 3"],
};

/// The maximum weight of a RESTORE payload. The weight is the [`SizeBudget`] that decoding uses: about the
/// uncompressed bytes, plus a fixed amount for each element.
const MAX_WEIGHT: u64 = 1 << 30;
const TOO_LARGE: CommandError =
    CommandError::Limit("ERR the payload has more than one command may unpack: use 'quorate import'");
const BAD_FORMAT: CommandError = Text("ERR Bad data format");

struct Dump;

impl Operation for Dump {
    const OPCODE: u8 = 0xed;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "DUMP";
    type Arguments<'a> = Key<'a>;

    fn cost<'a>(meter: &mut Meter<'a>, Key(key): Key<'a>) -> u64 {
        combining(meter.elements(key)) + 2 * meter.size(key).max(meter.len(key)) as u64
    }
}

impl Read for Dump {
    fn run(db: Db<'_>, Key(key): Key<'_>, out: &mut Vec<u8>) -> Replied {
        let command_limits = db.command_limits();
        let (start, Some(entry)) = (out.len(), db.get(key)) else {
            reply::null(out);
            return Ok(());
        };
        command_limits.check_work(entry.value().as_collection().map_or(0, |all| all.slots()), 0)?;
        // Reject an oversized value before serializing it. Check only a third of its size, because up to half
        // of that size may be the collection's index, which is not dumped.
        command_limits.check_reply(entry.value().size().div_ceil(3))?;
        dump::show(db.stored(entry), &mut |it| reply::bulk(out, &write_payload(&[it.value])));
        command_limits.check_reply(out.len() - start)
    }

    fn footprint(meter: &Meter<'_>, Key(key): Self::Arguments<'_>) -> Footprint {
        // The value is serialized, then framed, and then copied to the reply.
        let len = meter.size(key).max(meter.len(key));
        Footprint::default()
            .collecting::<Element<'_>>(meter.elements(key))
            .collecting::<u8>(len)
            .working(len)
            .replying(1, len)
    }
}

/// Parses RESTORE. The length of a compressed payload says little about the work of unpacking it. The node that
/// the client is connected to therefore decodes the payload once, and stores its weight (about the uncompressed
/// size) in the encoded command.
fn restore(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let ((key, argv), mut room) = (Parser::new(args).take()?, SizeBudget(Some(MAX_WEIGHT)));
    // Ignore decoding errors here. They are reported when the command runs, because a `BUSYKEY` error takes
    // precedence.
    if let Some(payload) = args.get(3).and_then(|bytes| Payload::open(bytes)) {
        payload.weigh(&mut room);
    }
    Restore::encode((key, MAX_WEIGHT - room.0.ok_or(TOO_LARGE)?, argv), space)
}

struct Restore;

impl Operation for Restore {
    const OPCODE: u8 = 0x5b;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "RESTORE";
    const IS_ALWAYS_CHECKED: bool = true;
    /// The key, the weight of the payload (about its uncompressed size), and the client's remaining arguments,
    /// unparsed.
    type Arguments<'a> = (Key<'a>, u64, Rest<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), weight, argv): Self::Arguments<'a>) -> u64 {
        let bytes = weight as usize + argv.room();
        meter.writes(key, bytes.min(meter.command_limits().value));
        meter.adds(key, (weight / SizeBudget::ELEMENT) as usize, bytes);
        STORE + 4 * bytes as u64
    }

    fn is_valid((_, weight, _): Self::Arguments<'_>) -> bool {
        weight <= MAX_WEIGHT
    }

    fn fits((_, weight, argv): Self::Arguments<'_>, command_limits: CommandLimits) -> Replied {
        if command_limits.is_old && weight > MAX_ELEMENTS as u64 * SizeBudget::ELEMENT {
            return Err(TOO_LARGE);
        }
        command_limits.check_growth(weight).and(argv.check(command_limits.value))
    }

    fn words((key, _, argv): Self::Arguments<'_>) -> Argv {
        (key, argv).words(Argv::of(Self::NAME))
    }
}

impl Write for Restore {
    const PROLONGS: bool = false;

    fn run(
        db: &mut DbMut<'_>,
        (Key(key), weight, mut argv): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        let (ttl, payload) = (argv.word()?, argv.word()?);
        let ((replaces, unit, idle_time, frequency), existed) = (options(argv)?, db.get(key).is_some());
        if existed && !replaces {
            return Err(Text("BUSYKEY Target key name already exists."));
        }
        let deadline = match parse_i64(ttl).ok_or(CommandError::NotInteger)? {
            ..0 => return Err(Text("ERR Invalid TTL value, must be >= 0")),
            0 => 0,
            _ => unit.parse(ttl, "restore", false)?.deadline(db, 0),
        };
        let payload = Payload::open(payload).ok_or(Text("ERR DUMP payload version or checksum are wrong"))?;
        let mut done = Err(BAD_FORMAT);
        db.without_events(|db| {
            _ = payload.value(&mut SizeBudget(Some(weight)), &mut |value| done = put(db, key, value));
            if done.is_ok() && deadline != 0 {
                db.set_deadline(key, deadline);
            }
        });
        done?;
        if db.get(key).is_some() {
            db.restore_use(key, idle_time, frequency);
            db.notify(Classes::NEW, "new", key);
            db.notify(Classes::GENERIC, "restore", key);
        } else if existed {
            db.notify(Classes::GENERIC, "del", key);
        }
        reply::ok(out);
        Ok(())
    }

    fn footprint(_: &Meter<'_>, (_, weight, argv): Self::Arguments<'_>, _: Footprint) -> Footprint {
        let bytes = usize::try_from(weight).unwrap_or(usize::MAX).saturating_add(argv.room());
        Footprint::default().adding(bytes).working(bytes.saturating_mul(2)).copying(bytes)
    }
}

/// Parses the options of RESTORE. Returns whether REPLACE was given, the unit of the TTL argument (absolute
/// with ABSTTL), and the values of IDLETIME and FREQ.
fn options(mut argv: Rest<'_>) -> Result<(bool, TimeUnit, Option<u64>, Option<u8>), CommandError> {
    let (mut replaces, mut unit, mut idle_time, mut frequency) = (false, TimeUnit::Millis, None, None);
    while argv.len() > 0 {
        if argv.option("REPLACE", 0) {
            replaces = true;
        } else if argv.option("ABSTTL", 0) {
            unit = TimeUnit::UnixMillis;
        } else if frequency.is_none() && argv.option("IDLETIME", 1) {
            idle_time = Some(argv.natural("ERR Invalid IDLETIME value, must be >= 0")?);
        } else if idle_time.is_none() && argv.option("FREQ", 1) {
            frequency = Some(
                u8::try_from(argv.integer()?)
                    .or(Err(Text("ERR Invalid FREQ value, must be >= 0 and <= 255")))?,
            );
        } else {
            return Err(CommandError::Syntax);
        }
    }
    Ok((replaces, unit, idle_time, frequency))
}

/// Stores the decoded `value` at `key`, replacing any old value. Changes nothing on failure.
fn put(db: &mut DbMut<'_>, key: &[u8], value: dump::Value<'_>) -> Replied {
    if let Some(kind) = value.flaw().or_else(|| value.old_flaw().filter(|_| db.command_limits().is_old)) {
        return Err(CommandError::Quoting(format!("ERR this server cannot keep {kind}").into()));
    }
    match value {
        dump::Value::String(bytes) => db.put(key, Value::String(bytes), 0),
        dump::Value::Collection(all) => put_collection(db, key, all)?,
        dump::Value::Stream(all) => {
            db.delete(key);
            let is_old = db.command_limits().is_old;
            db.edit_stream(key, |stream| fill(stream, all, is_old))?;
        }
        dump::Value::Library(_) | dump::Value::Other(_) => return Err(BAD_FORMAT),
    }
    Ok(())
}

fn put_collection(db: &mut DbMut<'_>, key: &[u8], all: &dump::Collection) -> Replied {
    let kind = match all.kind {
        dump::Kind::List => Kind::List,
        dump::Kind::Set => Kind::Set,
        dump::Kind::SortedSet => Kind::SortedSet,
        dump::Kind::Hash => Kind::Hash,
    };
    let mut names: Vec<_> = all.iter().take_while(|_| kind != Kind::List).map(|it| it.name).collect();
    names.sort_unstable();
    if !names.is_sorted_by(|one, other| one < other) {
        return Err(BAD_FORMAT);
    }
    let now = db.as_read().unix_ms();
    // Adding 0.0 turns a score of -0.0 into 0.0.
    let elements = all.alive(now).map(|it| Element { name: it.name, value: it.value, score: it.score + 0.0 });
    db.store(key, db.build(kind, elements.collect()), "restore");
    let expiring: Vec<_> =
        all.alive(now).filter_map(|it| Some((it, db.deadline_at(it.expires_at?)))).collect();
    if expiring.is_empty() {
        return Ok(());
    }
    db.edit_hash(key, |hash| {
        expiring.iter().for_each(|(it, deadline)| _ = hash.insert(it.name, it.value, *deadline))
    })
}

fn fill(stream: &mut StreamMut<'_, '_>, all: &dump::Stream, is_old: bool) {
    for (id, argv) in all.entries() {
        stream.append(id, argv.as_chunks().0.iter().map(|&[name, value]| (name, value)));
    }
    let mut head = stream.view().head();
    (head.last, head.max_deleted, head.added) = (all.last, all.max_deleted, all.added);
    stream.set_head(head);
    let mut active_at = all.extras.active_at.iter().copied();
    for stream::Group { name, last, read, consumers } in &all.groups {
        stream.create_group(
            name,
            *last,
            read.filter(|_| !(is_old && all.extras.is_estimated)).map(u64::cast_signed),
        );
        let Some(group) = stream.view().group(name) else { continue };
        for consumer in consumers {
            let active = active_at
                .next()
                .filter(|_| !is_old)
                .map_or(Some(consumer.seen_at), |at| (at < u64::MAX).then_some(at));
            let owner = stream.set_consumer(group, &consumer.name, consumer.seen_at, |_| active);
            for &(id, delivered, deliveries) in &consumer.pending {
                stream.assign(group, Pending { id, owner, delivered, deliveries });
            }
        }
    }
}

#[cfg(test)]
mod tests {

    use crate::kv::tests::Client;

    /// Runs RESTORE with `body` as the payload, adding a valid version and checksum, and returns the reply.
    fn restore(client: &mut Client, body: &[u8]) -> String {
        let mut payload = [body, &[9, 0]].concat();
        payload.extend(crc::Crc::<u64>::new(&crc::CRC_64_REDIS).checksum(&payload).to_le_bytes());
        let reply = client.run(&["restore".into(), "k".into(), "0".into(), payload.into(), "replace".into()]);
        String::from_utf8(reply).unwrap()
    }

    #[test]
    fn restore_with_invalid_payload_keeps_the_old_value() {
        let mut client = Client::at_level(1);
        assert_eq!(restore(&mut client, b"\x02\x02\x01a\x01b"), "+OK\r\n");
        // The invalid payloads are: a duplicate member, an empty set, a truncated set, and an unknown type.
        for body in [&b"\x02\x02\x01a\x01a"[..], b"\x02\x00", b"\x02\x02\x01a", b"\x63"] {
            assert_eq!(restore(&mut client, body), "-ERR Bad data format\r\n");
        }
        // This payload has two compressed bytes, but claims to expand to a gigabyte.
        assert!(
            restore(&mut client, b"\x00\xc3\x02\x80\x40\0\0\0\0a").starts_with("-ERR the payload has more")
        );
        let wrong = "-ERR DUMP payload version or checksum are wrong|";
        client.check(&[("restore k 0 0123456789ab replace", wrong), ("scard k", ":2|")]);
    }
}
