//! Tests of SELECT, and that every kind of request runs in the selected database.

use super::Harness;
use crate::command::CommandInfo;
use crate::gateway::{Commands, Connection, Event, Settings};
use crate::internal::methods::*;
use crate::kv;
use crate::replica::{Outcome, Refused, Request};
use quorate_core::internal::Hooks;

const STRAY: &str = "-ERR this connection has selected a database";

/// Sends `commands`, which are separated by `;`, as one pipeline. Returns the replies with each line ending
/// replaced by `|`.
fn run(h: &mut Harness, commands: &str) -> String {
    h.say(commands.replace(';', "\r\n") + "\r\n").replace("\r\n", "|")
}

fn selected(h: &mut Harness) -> String {
    run(h, "client info").split(' ').find_map(|field| field.strip_prefix("db=")).unwrap().into()
}

#[test]
fn select_applies_to_the_commands_after_it_until_reset() {
    let mut h = Harness::new();
    h.feed(b"set k 0\r\nselect 1\r\nset k 1\r\nselect 15\r\nset k 15\r\n");
    assert_eq!(h.waiting(), "W", "writes to several databases are joined");
    assert_eq!(run(&mut h, "get k;select 1;get k"), "+OK|+OK|+OK|+OK|+OK|$2|15|+OK|$1|1|");
    assert_eq!(run(&mut h, "once 100 1 0 incr k;flushdb;dbsize"), ":2|+OK|:0|");
    assert_eq!(selected(&mut h), "1");
    assert_eq!(run(&mut h, "reset;get k;config get databases"), "+RESET|$1|0|*2|$9|databases|$2|16|");
}

#[test]
fn select_inside_multi_takes_effect_only_if_the_transaction_runs() {
    let mut h = Harness::new();
    let replies = run(&mut h, "multi;set k 0;select 2;set k 2;exec;get k");
    assert!(replies.ends_with("*3|+OK|+OK|+OK|$1|2|"), "{replies}");
    for (failing, end) in [
        ("multi;select 0;discard", "+OK|"),
        ("multi;select 0;nonsense;exec", "errors.|"),
        ("watch k;set k 2;multi;select 0;exec", "*-1|"),
    ] {
        let replies = run(&mut h, &format!("{failing};get k"));
        assert!(replies.ends_with(&format!("{end}$1|2|")), "{replies}");
    }
    assert!(run(&mut h, "multi;select 0;exec;get k").ends_with("*1|+OK|$1|0|"));
    assert!(run(&mut h, "multi;select 3;incr n;once 100 1 0 exec;get n").ends_with("*2|+OK|:1|$1|1|"));

    h.feed(b"multi\r\nselect 4\r\nincr n\r\nexec\r\n");
    h.answer(Outcome::Refused(Refused::NoLeader));
    assert_eq!(selected(&mut h), "3");
    h.feed(b"multi\r\nselect 4\r\nincr n\r\nexec\r\n");
    h.answer(Outcome::Undetermined);
    h.text();
    assert!(run(&mut h, "incr n").starts_with(STRAY));
}

#[test]
fn write_after_a_failed_select_does_not_run_in_the_previous_database() {
    let mut h = Harness::new();
    assert!(run(&mut h, "select 16;set k v").contains(STRAY));
    assert!(run(&mut h, "select 0;multi;select 16;set k v;select 0;exec").contains(STRAY));
    assert!(h.store.is_empty());
    let replies = run(&mut h, "select 0;multi;select 16;select 1;set k v;exec;dbsize");
    assert!(replies.ends_with("*3|-ERR DB index is out of range|+OK|+OK|:1|"), "{replies}");
}

#[test]
fn watch_tracks_a_key_in_the_database_that_was_selected_at_the_time() {
    let mut h = Harness::new();
    for (changed, end) in [(0, "*-1|"), (1, "*-1|"), (2, "*1|+OK|")] {
        let replies = run(
            &mut h,
            &format!("select 0;watch k;select 1;watch k;select {changed};incr k;multi;set x 1;exec"),
        );
        assert!(replies.ends_with(end), "{changed}: {replies}");
    }
}

#[test]
fn chunked_keys_command_lists_the_selected_database() {
    let mut h = Harness::new();
    (0..=kv::MAX_LISTED_KEYS).for_each(|n| h.store_runs(&format!("set k{n} v")));
    assert_eq!(run(&mut h, "swapdb 0 7;select 7;keys k77"), "+OK|+OK|*1|$3|k77|");
}

#[test]
fn custom_service_has_only_database_0() {
    static NONE: Commands = Commands::new(&[]);
    let mut h = Harness::new();
    h.connection = Connection::serving(5, "10.9.9.9:4711", h.now, &Settings::default(), &NONE);
    let replies = run(&mut h, "select 1;select 0;config get databases");
    assert_eq!(replies, "-ERR DB index is out of range|+OK|*2|$9|databases|$1|1|");
}

#[test]
fn protocol_dependent_write_records_that_its_client_uses_resp2() {
    static SHAPED: Commands =
        Commands::new(&[
            CommandInfo::write("shaped", 1, |_, _| kv::parse(&["DEL".into(), "k".into()])).by_protocol()
        ]);
    let mut h = Harness::new();
    h.connection = Connection::serving(5, "10.9.9.9:4711", h.now, &Settings::default(), &SHAPED);
    for (line, start) in [
        ("shaped", &b"\x47\x10\x05"[..]),
        ("once 100 1 0 shaped", b"\x47\x10\x05"),
        ("hello 3\r\nshaped", b"\x05"),
    ] {
        h.feed(format!("{line}\r\n").as_bytes());
        let (number, _, request) = h.requests.pop_front().unwrap();
        let (Request::Write(command) | Request::Once { command, .. }) = request.bare() else {
            panic!("{line}")
        };
        assert!(command.starts_with(start), "{line}: {command:?}");
        h.step(Event::Reply { number, outcome: Outcome::Reply(":0\r\n".into()) });
    }
}

#[test]
fn info_has_a_line_for_each_database_with_keys() {
    let mut h = Harness::new();
    run(&mut h, "set a 1;select 15;set a 1 ex 100;set b 1");
    (h.status.size, h.process.usage) = (h.store.size(), h.store.usage());
    let info = run(&mut h, "info keyspace");
    assert!(
        info.ends_with("Keyspace|db0:keys=1,expires=0,avg_ttl=0|db15:keys=2,expires=1,avg_ttl=0||"),
        "{info}"
    );
}
