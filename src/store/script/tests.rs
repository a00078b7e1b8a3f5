//! Tests the script engine with a stub interpreter. The stub ignores the script's text, and calls the script's
//! arguments as commands, separated by `/`.

use bytes::{Bytes, BytesMut};
use quorate_core::internal::Hooks;

use super::*;
use crate::command::{Call, CommandInfo};
use crate::kv::Prefix;
use crate::replica::{Restorer, StateMachine, View};

struct CallsItsArguments;

impl Interpreter for CallsItsArguments {
    fn begin(&mut self) {}

    fn spent(&self) -> u64 {
        0
    }

    fn compile(&mut self, _: Script<'_>, _: &mut Vec<u8>) -> Result<bool, Abort> {
        Ok(true)
    }

    fn run(
        &mut self,
        _: Script<'_>,
        _: &[Bytes],
        arguments: &[Bytes],
        host: &mut dyn Host,
        out: &mut Vec<u8>,
    ) -> Result<(), Abort> {
        let start = out.len();
        arguments.split(|arg| arg == "/").try_for_each(|command| {
            out.truncate(start);
            host.call_for_resp2(command, out)
        })
    }
}

#[test]
fn script_cannot_call_a_command_that_needs_a_higher_feature_level() {
    static NEWER: Commands = Commands::new(&[CommandInfo::write("newset", 1, |_, _| {
        kv::parse(&["SET", "k", "v"].map(Bytes::from))
    })
    .from_level(1)]);
    let mut engine = Engine::new(CallsItsArguments, Settings::default());
    engine.caller = Caller::new(&NEWER, Settings::default());
    let argv = ["EVAL", "any text", "0", "NEWSET"].map(Bytes::from);
    let (Call::Write(script) | Call::Read(script)) = scripted::pack(&argv, true, &mut BytesMut::new());

    let mut run_at = |level| {
        let (mut store, at, mut reply) = (KvStore::empty(1), Context::at(9, 1_000), Vec::new());
        store.cluster_raised(5, 1);
        store.raised(level);
        let mut fork = store.fork_state().unwrap();
        let ran = engine.run(&mut fork, at, &Audience::default(), &script, &mut Vec::new());
        store.apply(at, &ran.effects, &mut reply);
        (String::from_utf8(reply).unwrap(), store.len())
    };
    let (reply, keys) = run_at(0);
    assert!(reply.starts_with("-ERR NEWSET is new") && keys == 0, "{reply}");
    assert_eq!(run_at(1), ("+OK\r\n".into(), 1));
}

fn words(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect()
}

/// Builds an EVAL request, sent in `database`, whose script calls `commands`.
fn script(database: u8, commands: &str) -> Call {
    let prefix = Prefix::select(&words(&format!("SELECT {database}"))).unwrap();
    let space = &mut BytesMut::new();
    prefix.wrap(scripted::pack(&words(&format!("EVAL text 0 {commands}")), true, space), space)
}

fn store_at(level: u64) -> KvStore {
    let mut store = KvStore::empty(1);
    store.cluster_raised(5, 1);
    store.raised(level);
    store
}

/// Runs a script on a fork, applies its effects, and returns its reply.
fn run(store: &mut KvStore, call: Call) -> String {
    let (Call::Write(script) | Call::Read(script)) = call;
    assert!(KvStore::is_script(&script));
    let (mut fork, at, mut reply) = (store.fork_state().unwrap(), Context::at(9, 1_000), Vec::new());
    let mut engine = Engine::new(CallsItsArguments, Settings::default());
    let ran = engine.run(&mut fork, at, &Audience::default(), &script, &mut Vec::new());
    store.apply(at, &ran.effects, &mut reply);
    assert!(ran.is_aborted || store.digest() == fork.digest());
    String::from_utf8(reply).unwrap().replace("\r\n", "|")
}

#[test]
fn a_script_starts_in_the_database_of_its_caller_and_may_select_another() {
    let store = &mut store_at(1);
    assert_eq!(run(store, script(3, "SET a 3 / SELECT 4 / SET b 4 / MOVE b 5")), ":1|");
    assert_eq!(run(store, script(0, "SELECT 16")), "-ERR DB index is out of range|");
    assert_eq!(run(store, script(4, "FLUSHDB / SELECT 5 / GET b")), "$1|4|");
    let all = [script(3, "SELECT 5 / DBSIZE"), script(0, "DBSIZE"), script(3, "GET a")];
    assert_eq!(run(store, kv::transaction(&[], &all)), "*3|:1|:0|$1|3|");
}

fn ask(store: &mut KvStore, line: &str) -> String {
    run(store, scripted::pack(&words(line), true, &mut BytesMut::new()))
}

/// Returns a distinct script text of almost 1 MiB. Sixteen such scripts fill one tier of the script cache.
fn large(number: usize) -> String {
    format!("{number:04}{}", "x".repeat(MAX_TEXT - 132))
}

fn load(store: &mut KvStore, text: &str) {
    assert!(ask(store, &format!("SCRIPT LOAD {text}")).starts_with("$40|"));
}

fn by_sha(store: &mut KvStore, text: &str) -> String {
    ask(store, &format!("EVALSHA {} 0 PING", sha1hex(text.as_bytes())))
}

#[test]
fn full_script_cache_evicts_idle_scripts_first() {
    let store = &mut store_at(1);
    let first = large(0);
    (0..16).for_each(|number| load(store, &large(number)));
    ["used", "idle"].into_iter().for_each(|text| load(store, text));
    let exists = format!("SCRIPT EXISTS {} {}", sha1hex(b"used"), sha1hex(b"idle"));
    for number in 16..33 {
        load(store, &large(number));
        assert_eq!(by_sha(store, "used"), "+PONG|");
        assert_eq!(ask(store, &exists), if number < 23 { "*2|:1|:1|" } else { "*2|:1|:0|" });
    }
    assert!(by_sha(store, "idle").starts_with("-NOSCRIPT") && by_sha(store, &first) == "+PONG|");

    // A store that is restored from a snapshot must evict the same scripts as the original.
    (33..49).for_each(|number| _ = ask(store, &format!("EVAL {} 0 PING", large(number))));
    let (mut view, mut restorer, mut chunk) = (store.view(), KvStore::restorer(), Vec::new());
    while view.read(1 << 20, &mut chunk) {
        restorer.push(&core::mem::take(&mut chunk)).unwrap();
    }
    let restored = &mut restorer.finish().unwrap();
    [&mut *store, restored].into_iter().for_each(|store| load(store, &large(49)));
    assert_eq!(store.digest(), restored.digest());
}

#[test]
fn script_stays_cached_while_clients_keep_calling_it() {
    let store = &mut store_at(KvStore::LEVEL);
    ask(store, "EVAL used 0 PING");
    for n in 0..600 {
        ask(store, &format!("EVAL {n} 0 PING"));
        assert_eq!(by_sha(store, "used"), "+PONG|");
    }
}

/// Runs `commands` as a script on a fork of `store`, without applying the effects. Returns the reply, and
/// whether the engine asks for a retry on the long-script thread.
fn tried(store: &KvStore, mut engine: Engine<CallsItsArguments>, commands: &str) -> (String, bool) {
    let (Call::Write(script) | Call::Read(script), mut reply) = (script(0, commands), Vec::new());
    engine.run(
        &mut store.fork_state().unwrap(),
        Context::at(9, 1_000),
        &Audience::default(),
        &script,
        &mut reply,
    );
    (String::from_utf8(reply).unwrap().replace("\r\n", "|"), engine.needs_more_time())
}

fn engine() -> Engine<CallsItsArguments> {
    Engine::new(CallsItsArguments, Settings::default())
}

#[test]
fn only_long_running_scripts_may_exceed_the_keys_command_limit() {
    let store = &mut store_at(1);
    let pairs: String = (0..=kv::MAX_LISTED_KEYS / 4).map(|n| format!(" #{n} v")).collect();
    for part in ["a", "b", "c", "d"] {
        run(store, script(0, &format!("MSET{}", pairs.replace('#', part))));
    }
    let (refusal, needs_more_time) = tried(store, engine(), "KEYS b750?");
    assert!(
        refusal.starts_with("-ERR the script meets a limit (KEYS looks at no more than") && !needs_more_time
    );
    assert!(tried(store, engine().deferring(), "KEYS b750?").1);
    let long = engine().for_long_script(StopFlag::default());
    assert_eq!(tried(store, long, "KEYS b750?"), ("*1|$5|b7500|".into(), false));
}

/// Regression test: a script stopped at the error of a limit but kept its earlier writes, so a job that it had
/// popped was lost.
#[test]
fn script_that_hits_a_limit_is_aborted_without_any_effect() {
    let (store, mut limit) = (&mut store_at(KvStore::LEVEL), crate::internal::MemoryLimit::default());
    limit.command_limits[..2].copy_from_slice(&[8 << 20, 10 << 20]);
    store.limit_memory(limit);
    assert_eq!(run(store, script(0, "SETRANGE long 8388607 x / RPUSH jobs job")), ":1|");
    let long_channel = format!("PUBLISH {} job", "c".repeat(70_000));
    for line in [&long_channel, &format!("EVAL {} 0", "t".repeat(2 << 20))] {
        let both = [script(0, "LPOP jobs"), scripted::pack(&words(line), true, &mut BytesMut::new())];
        assert!(run(store, kv::transaction(&[], &both)).starts_with("-ERR the script meets a limit ("));
    }
    let long_key = format!("GET {}", "k".repeat(70_000));
    for command in ["APPEND long y", "SETBIT bits 100000000 1", &long_key, &long_channel] {
        let reply = run(store, script(0, &format!("LPOP jobs / {command}")));
        assert!(reply.starts_with("-ERR the script meets a limit ("), "{reply}");
        assert_eq!(run(store, script(0, "LLEN jobs")), ":1|");
    }
}

#[test]
fn clients_and_scripts_cannot_publish_on_sentinel_channels() {
    let store = &mut store_at(1);
    store.keep_published(Some(b""));
    let line = "PUBLISH +switch-master elsewhere";
    for call in [script(0, line), scripted::pack(&words(line), true, &mut BytesMut::new())] {
        assert!(run(store, call).starts_with("-ERR only nodes publish") && store.take_published().is_empty());
    }
}

#[test]
fn xreadgroup_in_a_script_returns_all_entries_or_aborts_the_script() {
    // The reply limit is 16 MiB here, and each entry has about 1 MiB. Outside a script, XREADGROUP stops at
    // half of the limit. Below feature level 3, it also does so within a script.
    for (level, entries, delivered) in [(3, 12, 12), (3, 20, 0), (2, 12, 9)] {
        let (store, mut limit) = (&mut store_at(level), crate::internal::MemoryLimit::default());
        limit.command_limits[0] = 1 << 20;
        store.limit_memory(limit);
        run(store, script(0, "XGROUP CREATE s g 0 MKSTREAM"));
        let add = format!("XADD s * job {}", "x".repeat((1 << 20) - 100));
        (0..entries).for_each(|_| drop(run(store, script(0, &add))));
        let Call::Write(consumer) = script(0, "XREADGROUP GROUP g c STREAMS s > / XTRIM s MAXLEN 0") else {
            panic!("a script may write")
        };
        let (mut fork, at) = (store.fork_state().unwrap(), Context::at(9, 1_000));
        let mut engine = Engine::new(CallsItsArguments, Settings::default());
        let ran = engine.run(&mut fork, at, &Audience::default(), &consumer, &mut Vec::new());
        store.apply(at, &ran.effects, &mut Vec::new());
        assert!(ran.is_aborted || store.digest() == fork.digest());
        let pending = run(store, script(0, "XPENDING s g"));
        assert!(pending.starts_with(&format!("*4|:{delivered}|")), "level {level}: {pending}");
        assert_eq!(run(store, script(0, "XLEN s")), if delivered == 0 { ":20|" } else { ":0|" });
    }
}

#[test]
fn a_script_cannot_reach_a_key_or_a_shard_channel_of_another_group() {
    let store = &mut KvStore::newest(1);
    let (Call::Write(setup) | Call::Read(setup)) = crate::shard::tests::table(2).setup(0).call();
    store.apply(Context::at(1, 0), &setup, &mut Vec::new());
    assert_eq!(run(store, script(0, "SPUBLISH b 1")), ":0|");
    for foreign in ["SPUBLISH a 1", "SET a 1"] {
        let reply = run(store, script(0, foreign));
        assert!(reply.contains("non local key") && reply.ends_with("with one hash tag|"), "{reply}");
    }
}

#[test]
fn script_is_aborted_at_the_call_that_would_not_fit_into_memory() {
    let store = &mut store_at(KvStore::LEVEL);
    let calls = |count, call: fn(usize) -> String| (0..count).map(call).collect::<Vec<_>>().join(" / ");
    run(store, script(0, &calls(30_000, |n| format!("SET k{n} {:0100}", 0))));
    run(store, script(0, &format!("SET text {}", "v".repeat(1_000_000))));
    run(store, script(0, &format!("SADD set {}", calls(100, |n| format!("{n:01000}")).replace(" /", ""))));
    for (headroom, commands, reply) in [
        (3 << 20, calls(100, |_| "SUNIONSTORE own set / DEL own".into()), "-OOM"),
        (3 << 20, calls(100, |_| "SUNIONSTORE own set".into()), "-OOM"),
        (0, calls(5_000, |n| format!("DEL k{n}")), "-OOM"),
        (0, calls(100, |n| format!("DEL k{n}")), ":1|"),
        (0, calls(5_000, |_| "DEL k100".into()), ":0|"),
        (0, format!("ECHO {}", "v".repeat(2 << 20)), "-OOM"),
        (0, format!("ECHO{}", " v".repeat(50_000)), "-OOM"),
        (0, "DEL k101 / SET new v".into(), "-OOM"),
        (1 << 18, calls(8_000, |_| "INCR counter".into()), ":8000|"),
        (3 << 20, calls(100, |_| "COPY text own / DEL own".into()), ":1|"),
        (2 << 20, calls(3, |n| format!("COPY text {n}")), "-OOM"),
        (9 << 20, calls(3, |n| format!("COPY text {n}")), ":1|"),
    ] {
        store.limit_scripts(Some(headroom));
        let (digest, said) = (store.digest(), run(store, script(0, &commands)));
        assert!(said.starts_with(reply), "{}: {said}", &commands[..20]);
        assert!(store.digest() == digest || reply != "-OOM");
    }
}

#[test]
fn node_without_headroom_caches_no_new_script() {
    let store = &mut store_at(KvStore::LEVEL);
    let replies = [Some(0), None, Some(0)].map(|headroom| {
        store.limit_scripts(headroom);
        run(store, script(0, "DEL k"))[..3].to_owned()
    });
    assert_eq!(replies, ["-OO", ":0|", ":0|"]);
}
