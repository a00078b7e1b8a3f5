//! Tests how a node presents itself to clients (as a standalone master or as a Sentinel), and that Redis
//! settings take effect.

use std::time::Instant;

use quorate::redis::resp::Value;
use quorate_driver::blocking_client::BlockingConnection;

use crate::support::{Cluster, PATIENCE, ask, done, ports};

/// Sends each command line and asserts that the reply contains the text paired with it. In a command line, `_`
/// stands for a space inside an argument.
#[track_caller]
fn expect(connection: &mut BlockingConnection, lines: &[(&str, &str)]) {
    for (line, part) in lines {
        let reply = say(connection, line);
        assert!(reply.contains(part), "{line}: {reply}");
    }
}

fn say(connection: &mut BlockingConnection, line: &str) -> String {
    let words: Vec<_> = line.split(' ').map(|word| word.replace('_', " ")).collect();
    format!("{:?}", ask(connection, &words.iter().map(String::as_str).collect::<Vec<_>>()))
}

fn soon() -> Instant {
    Instant::now() + PATIENCE
}

#[test]
fn standalone_mode_emulates_a_redis_master_and_a_sentinel() {
    let mut cluster = Cluster::calm(3, &["--redis-mode=standalone"]);
    let sentinels = [(); 3].map(|()| ports::address());
    for (id, at) in (1..).zip(&sentinels) {
        cluster
            .fleet
            .set_flags(id, vec![format!("--listen-sentinel={at}"), format!("--announce-sentinel=99{id}")]);
        cluster.restart(id);
    }
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let client = &mut cluster.connection(follower);
    expect(
        client,
        &[
            ("INFO", "redis_mode:standalone"),
            ("INFO", "cluster_enabled:0"),
            ("INFO replication", "role:master"),
            ("HELLO", "standalone"),
            ("ROLE", "master"),
            ("CLUSTER NODES", "cluster support disabled"),
            ("MSET a 1 b 2", "OK"),
            ("EVAL return_redis.call('info') 0", "redis_mode:standalone"),
        ],
    );
    let sentinel = &mut BlockingConnection::connect(&sentinels[follower as usize - 1], soon()).unwrap();
    cluster.wait_for("the other ports", || {
        say(sentinel, "SENTINEL SENTINELS mymaster").contains(&format!("\"99{leader}\"")).then_some(())
    });
    expect(
        sentinel,
        &[
            ("INFO", "redis_mode:sentinel"),
            ("INFO", cluster.address(leader)),
            ("HELLO", "sentinel"),
            ("ROLE", "sentinel"),
            ("GET a", "unknown command"),
            ("CLUSTER NODES", "unknown command"),
            ("CLIENT KILL ID 1", "unknown subcommand"),
            ("SENTINEL REPLICAS mymaster", "[]"),
            ("PSUBSCRIBE *", "psubscribe"),
        ],
    );
    expect(client, &[("PUBLISH news secret", "Integer(0)")]);
    done(&cluster, &["transfer", &follower.to_string()]);
    assert!(format!("{:?}", sentinel.reply(soon())).contains("+switch-master"));
}

#[test]
fn acl_denial_in_a_forwarded_script_appears_in_the_followers_acl_log() {
    let cluster = Cluster::start(3, &[]);
    expect(
        &mut cluster.connection(cluster.follower()),
        &[
            ("LLEN a", "0"),
            ("CONFIG SET acllog-max-len 1", "OK"),
            ("ACL SETUSER u on nopass +@all ~a", "OK"),
            ("AUTH u x", "OK"),
            ("GET first", "NOPERM"),
            ("EVAL redis.pcall('del','hidden')_return_7 0", "Integer(7)"),
            ("ACL LOG", r#"b"lua"), Bulk(b"object"), Bulk(b"hidden""#),
            ("INFO stats", "acl_access_denied_key:2"),
            ("MULTI", "OK"),
            ("CLIENT LIST USER u NOT-TYPE pubsub", "QUEUED"),
            ("EXEC", "user=u"),
        ],
    );
}

#[test]
fn busy_reply_threshold_and_client_output_buffer_limit_take_effect() {
    let cluster =
        Cluster::start(1, &["--busy-reply-threshold=1", "--client-output-buffer-limit=normal 100kb 0 0"]);
    let (mut script, other) = (cluster.connection(1), &mut cluster.connection(1));
    script.send(b"EVAL \"while true do end\" 0\r\n", soon()).unwrap();
    cluster.wait_for("BUSY", || say(other, "PING").contains("BUSY").then_some(()));
    expect(other, &[("FUNCTION KILL", "BUSY"), ("SCRIPT KILL", "OK"), ("SETRANGE k 200000 x", "200001")]);
    assert!(
        matches!(script.reply(soon()), Ok(Value::Error(_))) && script.ask(&["GET", "k"], soon()).is_err()
    );
    expect(other, &[("INFO stats", "client_output_buffer_limit_disconnections:1")]);
}

#[test]
fn blocking_xreadgroup_creates_its_consumer_and_claims_idle_entries() {
    let cluster = Cluster::start(1, &[]);
    expect(
        &mut cluster.connection(1),
        &[
            ("XGROUP CREATE s g $ MKSTREAM", "OK"),
            ("XREADGROUP GROUP g alive BLOCK 1 STREAMS s >", "Null"),
            ("XINFO CONSUMERS s g", "alive"),
            ("XADD s 1 job a", "1-0"),
            ("XREADGROUP GROUP g dead STREAMS s >", "1-0"),
            ("XREADGROUP GROUP g alive BLOCK 0 CLAIM 200 STREAMS s >", "1-0"),
            ("XPENDING s g", "alive"),
        ],
    );
}
