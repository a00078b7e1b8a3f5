//! Tests Lua scripts that run longer than one step of the event loop, and the limits and settings of the
//! interpreter.

use std::thread;

use quorate::redis::resp::Value;

use crate::support::{Cluster, SLOW_ELECTIONS, ask};

/// Flags with timeouts so long that nothing times out and no election starts, even on a busy machine.
const CALM: &[&str] = &["--script-timeout-ms=40000", SLOW_ELECTIONS];

const ENDLESS: &str = "redis.call('set', 'k', 'script') while true do end";

fn error(value: Value) -> String {
    let Value::Error(text) = value else { panic!("{value:?} is no error") };
    String::from_utf8_lossy(&text).into()
}

fn kill(cluster: &Cluster, id: u64) {
    let mut connection = cluster.connection(id);
    cluster.wait_for("a script to kill", || match ask(&mut connection, &["SCRIPT", "KILL"]) {
        idle @ Value::Error(_) => {
            assert!(error(idle).starts_with("NOTBUSY"));
            None
        }
        _ => Some(()),
    });
}

#[test]
fn killed_or_timed_out_script_leaves_no_changes() {
    let cluster = Cluster::start(3, CALM);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    for (eval, script, at, killed_at) in [
        ("EVAL", ENDLESS, leader, follower),
        ("EVAL", ENDLESS, follower, leader),
        ("EVAL_RO", "while true do end", follower, follower),
        ("EVAL_RO", "while true do end", leader, follower),
    ] {
        let mut connection = cluster.connection(at);
        let running = thread::spawn(move || ask(&mut connection, &[eval, script, "0"]));
        kill(&cluster, killed_at);
        assert!(error(running.join().unwrap()).starts_with("ERR Script killed by user"));
    }
    let connection = &mut cluster.connection(leader);
    ask(connection, &["CONFIG", "SET", "script-timeout-ms", "100"]);
    assert!(error(ask(connection, &["EVAL", ENDLESS, "0"])).starts_with("ERR the script takes too long"));
    assert_eq!(ask(connection, &["DBSIZE"]), Value::Integer(0));
}

#[test]
fn script_deletes_a_prefix_with_keys_or_scan_in_a_large_keyspace() {
    let cluster = Cluster::start(3, CALM);
    let connection = &mut cluster.connection(cluster.follower());
    let mut eval = |script: &str| ask(connection, &["EVAL", script, "0"]);
    for part in 0..4 {
        let fill = format!("for n = 1, 10000 do redis.call('set', '{part}:' .. n, n) end return 1");
        assert_eq!(eval(&fill), Value::Integer(1));
    }
    let by_keys = "local keys, gone = redis.call('keys', '0:*'), 0
        for at = 1, #keys, 5000 do gone = gone + redis.call('del', unpack(keys, at, math.min(at + 4999, #keys))) end
        return gone";
    let by_scan = "local cursor, gone = '0', 0
        repeat
          local page = redis.call('scan', cursor, 'match', '1:*')
          for _, key in ipairs(page[2]) do gone = gone + redis.call('del', key) end
          cursor = page[1]
        until cursor == '0'
        return gone";
    assert_eq!([by_keys, by_scan].map(&mut eval), [10_000, 10_000].map(Value::Integer));
    assert_eq!(eval("return redis.call('dbsize')"), Value::Integer(20_000));
    cluster.converged();
}

#[test]
fn long_running_scripts_return_correct_results_with_eval_and_eval_ro() {
    let cluster = Cluster::start(1, CALM);
    let connection = &mut cluster.connection(cluster.leader());
    for (script, result) in [
        ("local t = {} for n = 1, 2e5 do t[n] = n % 10 end return #table.concat(t, ', ')", 599_998),
        ("local t = {} for n = 1, 3000 do t[n] = n end return #table.concat(t, '-', 1000, 2024)", 5_124),
        ("return #string.format('%q', ('x'):rep(1e6))", 1_000_002),
        (
            "return select(2, pcall(function() local s = 'x' for _ = 1, 24 do s = s .. s end return #s end))",
            1 << 24,
        ),
    ] {
        for eval in ["EVAL", "EVAL_RO"] {
            assert_eq!(ask(connection, &[eval, script, "0"]), Value::Integer(result), "{script}");
        }
    }
}

#[test]
fn cjson_settings_apply_only_to_the_script_that_sets_them() {
    let cluster = Cluster::start(1, &[]);
    let mut connection = cluster.connection(1);
    let mut encode = |setting: &str, value: &str| {
        ask(&mut connection, &["EVAL", &format!("cjson.{setting} return cjson.encode({value})"), "0"])
    };
    for (setting, value, json) in [
        ("encode_sparse_array(true)", "{[99] = 1}", r#"{"99":1}"#),
        ("encode_sparse_array(nil, 3)", "{cjson.encode_sparse_array()}", "[false,3,10]"),
        ("encode_number_precision(3)", "{[1.2345] = 12345}", r#"{"1.23":1.23e+04}"#),
        ("encode_invalid_numbers(true)", "{1/0, -1/0, 0/0}", "[inf,-inf,nan]"),
        ("encode_invalid_numbers('null')", "{1/0, 12345}", "[null,12345]"),
    ] {
        assert_eq!(encode(setting, value), Value::from(json), "{setting}");
    }
    for (setting, value, why) in [
        ("encode_keep_buffer(false)", "1/0", "must not be NaN or Inf"),
        ("encode_number_precision(0)", "1", "expected integer between 1 and 14"),
        ("encode_max_depth(1)", "{{1}}", "excessive nesting"),
        ("decode_max_depth(1)", "cjson.decode('[[1]]')", "too many nested"),
        ("decode_max_depth(1e9)", "cjson.decode(('['):rep(9000))", "nothing of it was done"),
    ] {
        assert!(error(encode(setting, value)).contains(why), "{setting}");
    }
}

/// Regression test: each of these scripts, which Redis runs to the end, hit a limit of the interpreter after
/// its `LPOP`. The popped job must not be lost.
#[test]
fn script_that_hits_an_interpreter_limit_is_rolled_back() {
    let cluster = Cluster::start(1, CALM);
    let connection = &mut cluster.connection(cluster.leader());
    ask(connection, &["RPUSH", "jobs", "job"]);
    for rest in [
        "cjson.decode(('['):rep(300) .. (']'):rep(300))",
        "local all = {} for n = 1, 7700 do all[n] = n end cmsgpack.pack(unpack(all))",
    ] {
        let script = format!("redis.call('lpop', 'jobs') {rest}");
        assert!(error(ask(connection, &["EVAL", &script, "0"])).contains("nothing of it was done"), "{rest}");
        assert_eq!(ask(connection, &["LLEN", "jobs"]), Value::Integer(1));
    }
    let binary = ask(connection, &["EVAL", r#"return cjson.decode('"\255é\\u00e9"')"#, "0"]);
    assert_eq!(binary, Value::Bulk(b"\xff\xc3\xa9\xc3\xa9"[..].into()));
}
