//! Tests numbered databases (`SELECT`) on real nodes, and how Lua scripts see RESP2 and RESP3 replies.

use quorate::redis::resp::Value;

use crate::support::{Cluster, ask};

#[test]
fn numbered_databases_survive_a_snapshot_and_a_restart() {
    let mut cluster = Cluster::start(3, &[]);
    let run = |cluster: &Cluster, id, lines: &[&str]| {
        let mut connection = cluster.connection(id);
        lines.iter().fold(Value::Null, |_, line| ask(&mut connection, &line.split(' ').collect::<Vec<_>>()))
    };
    let follower = cluster.follower();
    run(&cluster, follower, &["SELECT 1", "SET k one", "RPUSH l a", "MOVE l 15", "SWAPDB 1 2"]);
    cluster.converged();
    run(&cluster, follower, &["BGSAVE"]);
    cluster.wait_for("a snapshot", || cluster.info(follower)?.number("snapshots_saved").filter(|n| *n > 0));
    run(
        &cluster,
        follower,
        &["SET k zero", "SELECT 2", "EVAL redis.call('COPY','k','k','DB',3) 0", "FLUSHDB"],
    );
    cluster.ids().into_iter().for_each(|id| cluster.fleet.kill(id));
    cluster.ids().into_iter().for_each(|id| cluster.restart(id));
    cluster.converged();
    for id in cluster.ids() {
        assert_eq!(run(&cluster, id, &["GET k"]), Value::from("zero"));
        assert_eq!(run(&cluster, id, &["SELECT 2", "DBSIZE"]), Value::Integer(0));
        assert_eq!(run(&cluster, id, &["SELECT 3", "GET k"]), Value::from("one"));
        assert_eq!(run(&cluster, id, &["SELECT 15", "LINDEX l 0"]), Value::from("a"));
    }
}

#[test]
fn scripts_receive_replies_in_the_resp_version_chosen_with_setresp() {
    let cluster = Cluster::start(1, &[]);
    let mut connection = cluster.connection(1);
    for line in ["SELECT 9", "ZADD z 1.5 a inf b", "SADD s x", "HSET h f v"] {
        ask(&mut connection, &line.split(' ').collect::<Vec<_>>());
    }
    for (version, expression, json) in [
        (2, "call('ZSCORE', 'z', 'a')", r#""1.5""#),
        (3, "call('ZSCORE', 'z', 'a')", r#"{"double":1.5}"#),
        (3, "call('ZSCORE', 'z', 'b').double == math.huge", "true"),
        (2, "call('ZRANGE', 'z', 0, 0, 'WITHSCORES')", r#"["a","1.5"]"#),
        (3, "call('ZRANGE', 'z', 0, 0, 'WITHSCORES')", r#"[["a",{"double":1.5}]]"#),
        (2, "call('SMEMBERS', 's')", r#"["x"]"#),
        (3, "call('SMEMBERS', 's')", r#"{"set":{"x":true}}"#),
        (2, "call('HGETALL', 'h')", r#"["f","v"]"#),
        (3, "call('HGETALL', 'h')", r#"{"map":{"f":"v"}}"#),
        (2, "call('LPOP', 'missing', 2)", "false"),
        (3, "call('LPOP', 'missing', 2)", "null"),
    ] {
        let script = format!("redis.setresp({version}) return cjson.encode(redis.{expression})");
        assert_eq!(ask(&mut connection, &["EVAL", &script, "0"]), Value::from(json), "{script}");
    }
}
