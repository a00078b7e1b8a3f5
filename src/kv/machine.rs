//! What a replica asks of the store, and what others ask about encoded commands.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::any::Any;
use core::mem;
use core::sync::atomic::Ordering;

use bytes::Bytes;

use super::encoding::operation::{Operation, whole};
use super::encoding::packing::READ;
use super::encoding::words::Words;
use super::store::snapshot::{KvRestorer, KvView};
use super::store::{Keyed, KvStore};
use super::strings::ranges::Get;
use super::{Classes, effects, pipeline, scripted, table, transaction};
use crate::pubsub::Message;
use crate::raft::Version;
use crate::replica::{Context, MemoryLimit, StateMachine, StateSize, Usage};
use crate::time::Millis;

impl StateMachine for KvStore {
    type View = KvView;
    type Restorer = KvRestorer;

    fn empty(seed: u128) -> Self {
        Self::new(seed)
    }

    /// Level 1 has all commands that release 0.1.4 lacks. It is not frozen, and has no golden files yet.
    ///
    /// Below an operation's level, the store answers its opcode as a build without it does. So all builds
    /// agree on any bytes in the log, and none has to halt at a client's malformed command.
    const LEVEL: u64 = 1;

    fn raised(&mut self, level: u64) {
        self.level = level.min(Self::LEVEL);
    }

    const LOG_TIME: bool = true;

    fn next_deadline(&self) -> Option<Millis> {
        self.deadlines.first(self.time).map(|(deadline, _)| self.time.end(deadline))
    }

    /// What died at a date must not be alive again: it has to be taken out first.
    fn correct_unix_time(&mut self, offset: i64) -> bool {
        let is_dead = |deadline| self.time.is_over(deadline) && !planted!("dates-live-twice");
        if self.has_dates && offset < self.time.offset && self.deadlines.first_date().is_some_and(is_dead) {
            return false;
        }
        self.time.offset = offset;
        self.has_dates = true;
        true
    }

    fn prolongs(command: &[u8]) -> bool {
        match command.split_first() {
            None => false,
            Some((&pipeline::WRITES, commands)) => pipeline::each(commands).any(Self::prolongs),
            Some((&opcode, arguments)) => {
                table::operation(opcode).is_none_or(|operation| (operation.prolongs)(arguments))
            }
        }
    }

    /// Takes dead keys out. They are dead already, to whoever asks: when they are taken out is a matter of memory.
    fn expire(&mut self, context: Context, most: usize) {
        self.time.log_ms = context.unix_ms;
        self.bury_some(most);
    }

    /// Runs an encoded command, or answers an encoded read as of its entry.
    fn apply(&mut self, context: Context, command: &[u8], out: &mut Vec<u8>) {
        self.time.log_ms = context.unix_ms;
        if !self.has_room_for(command, out) {
            return;
        }
        let done = match command.split_first() {
            Some((opcode, _)) if opcode & READ != 0 => return self.query(context, command, out),
            Some((&transaction::WRITES, all)) => transaction::run(self, context, all, out),
            Some((&pipeline::WRITES, all)) => pipeline::run(self, context, all, out),
            Some((&effects::OPCODE, all)) if self.has_scripts => effects::run(self, context, all, out),
            _ => table::write(self, context, command, false, out),
        };
        done.unwrap_or_else(|malformed| malformed.reply(out));
    }

    fn query(&self, context: Context, query: &[u8], out: &mut Vec<u8>) {
        let done = match query.split_first() {
            Some((&transaction::READS, all)) => transaction::answer(self, context, all, out),
            Some((&pipeline::READS, all)) => pipeline::answer(self, context, all, out),
            _ => table::read(self, context, query, false, out),
        };
        done.unwrap_or_else(|malformed| malformed.reply(out));
    }

    fn query_or_share(&self, context: Context, query: &[u8], out: &mut Vec<u8>) -> Option<Bytes> {
        if let Some((&Get::OPCODE, arguments)) = query.split_first()
            && let Ok(key) = whole::<Get>(arguments)
        {
            return Get::run_or_share(self, key, out);
        }
        self.query(context, query, out);
        None
    }

    fn work(&self, command: &[u8]) -> u64 {
        if let Some((operation, arguments)) = table::split(command) {
            return (operation.work)(self, arguments);
        }
        match command.split_first() {
            Some((&(transaction::WRITES | transaction::READS), all)) => transaction::work(self, all),
            Some((&pipeline::WRITES, all)) => pipeline::work_of_writes(all),
            Some((&pipeline::READS, all)) => pipeline::each(all).map(|read| self.work(read)).sum(),
            Some((&effects::OPCODE, all)) => effects::work(self, all),
            _ => 0,
        }
    }

    /// Looks for the first keys of the commands.
    fn prefetch<'a>(&self, commands: impl Iterator<Item = &'a [u8]>) {
        self.look_for(commands.filter_map(table::first_key));
    }

    fn words(command: &[u8]) -> Vec<Bytes> {
        words(command)
    }

    fn view(&self) -> KvView {
        KvView::new(self)
    }

    fn restorer() -> KvRestorer {
        KvRestorer::new()
    }

    fn digest(&self) -> u128 {
        self.digest.wrapping_add(self.sources.digest)
    }

    fn take_garbage(&mut self) -> Option<Box<dyn Any + Send>> {
        if self.flushed.is_empty() { None } else { Some(Box::new(mem::take(&mut self.flushed))) }
    }

    fn usage(&self) -> Usage {
        let [hits, misses] = [&self.hits, &self.misses].map(|count| count.load(Ordering::Relaxed) as u64);
        Usage { bytes: Some(self.bytes), hits, misses, expired: self.expired, evicted: self.evicted }
    }

    fn limit_memory(&mut self, limit: MemoryLimit) {
        self.max_bytes = if limit.bytes == 0 { u64::MAX } else { limit.bytes };
        self.evicts = limit.evicts;
    }

    /// Only an empty store changes its order: cursors of SCAN would skip keys.
    fn cluster_raised(&mut self, cluster: u16, secret: u128) {
        if Version::new(cluster, 0).has_scripts()
            && !mem::replace(&mut self.has_scripts, true)
            && self.is_empty()
        {
            self.keyed = Keyed::new(self.keyed.seed ^ secret);
            self.keyed.by_slot = true;
        }
    }

    #[inline]
    fn is_script(command: &[u8]) -> bool {
        scripted::is_script(command)
    }

    fn fork_state(&self) -> Option<Self> {
        Some(self.fork())
    }

    fn keep_published(&mut self, events: Option<&[u8]>) {
        self.events.is_heard = events.is_some();
        self.events.classes = events.and_then(Classes::parse).unwrap_or_default();
    }

    fn take_published(&mut self) -> Vec<Message> {
        mem::take(&mut self.events.messages)
    }

    fn size(&self) -> StateSize {
        StateSize { keys: self.tree.len() as u64, mortal: self.deadlines.len() as u64 }
    }
}

/// The arguments of an encoded command. Several commands can have the same encoding, such as INCR
/// and INCRBY; then the most general one is returned. For joined commands, the result is only
/// `EXEC` or `PIPELINE`. It is empty if the bytes are not a command of this build.
pub fn words(packed: &[u8]) -> Vec<Bytes> {
    let words = match packed.split_first() {
        Some((&(transaction::WRITES | transaction::READS), all)) => {
            transaction::unpack(all, KvStore::LEVEL).map(|_| Words::of("EXEC"))
        }
        Some((&(pipeline::WRITES | pipeline::READS), all)) => {
            pipeline::unpack(all).map(|_| Words::of("PIPELINE"))
        }
        Some((&effects::OPCODE, _)) => Some(Words::of("EVAL")),
        _ if scripted::is_script(packed) => return scripted::shown(packed),
        _ => table::split(packed).and_then(|(operation, arguments)| (operation.words)(arguments)),
    };
    words.map(|words| words.0).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::{COMMANDS, Call, parse};

    fn split(line: &str) -> Vec<Bytes> {
        line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
    }

    #[test]
    fn the_words_of_a_packed_command_pack_to_the_same_bytes() {
        let lines = [
            "append k v",
            "dbsize",
            "decr k",
            "decrby k 5",
            "del a b",
            "exists a b",
            "get k",
            "getdel k",
            "getrange k -3 7",
            "getset k v",
            "incr k",
            "incrby k -5",
            "mget a b c",
            "mset a 1 b 2",
            "scan 0",
            "scan 17 match a* count 3 type string",
            "set k v",
            "set k v xx get keepttl",
            "set k v nx",
            "setnx k v",
            "strlen k",
            "substr k 0 1",
            "bitcount k",
            "bitcount k 1 -2",
            "bitcount k 1 -2 bit",
            "bitpos k 1",
            "bitpos k 0 3",
            "bitpos k 0 3 5 bit",
            "copy a b",
            "copy a b replace db 0",
            "delex k",
            "delex k ifne v",
            "expire k 10 xx gt",
            "expireat k 10 nx",
            "expiretime k",
            "flushall",
            "flushdb async",
            "getbit k 7",
            "getex k",
            "getex k persist",
            "getex k exat 5",
            "incrbyfloat k -1.50",
            "keys a*",
            "lcs a b",
            "lcs a b len",
            "lcs a b idx minmatchlen 3 withmatchlen",
            "msetex 2 a 1 b 2 xx px 5",
            "msetex 1 a 1 keepttl",
            "msetnx a 1 b 2",
            "persist k",
            "pexpire k -10 lt",
            "pexpireat k 10",
            "pexpiretime k",
            "psetex k 10 v",
            "pttl k",
            "randomkey",
            "rename a b",
            "renamenx a b",
            "set k v ifeq w get ex 10",
            "set k v ifne w keepttl",
            "set k v nx pxat 10",
            "setbit k 7 1",
            "setex k 10 v",
            "setrange k 5 x",
            "touch a b",
            "ttl k",
            "type k",
            "unlink a b",
        ];
        for line in lines {
            let (Call::Write(packed) | Call::Read(packed)) = parse(&split(line)).expect(line);
            let (Call::Write(again) | Call::Read(again)) = parse(&words(&packed)).expect(line);
            assert_eq!(packed, again, "{line}");
            let flags = crate::kv::CommandInfo::find(&split(line)[0]).unwrap().flags;
            assert_eq!(table::grows(&packed, KvStore::LEVEL), flags.contains(&"denyoom"), "{line}");
        }
        for info in COMMANDS {
            let is_there = lines.iter().any(|line| line.split(' ').next() == Some(info.name));
            assert!(is_there, "{} has no line here", info.name);
        }
        assert_eq!(words(b""), Vec::<Bytes>::new());
        assert_eq!(words(&[0x7f, 1]), Vec::<Bytes>::new());
    }
}
