//! Tests of the replies to server commands such as HELLO, CLUSTER and INFO. The reference is Redis 7.0 in
//! cluster mode, without a password.

use bytes::Bytes;

use super::Harness;
use crate::gateway::SlowCommand;
use crate::kv;
use crate::node::Phase;
use crate::raft::{Entry, NodeId, PACKED_HEADER, Role};
use crate::replica::Saves;

#[test]
fn server_command_replies_and_errors_match_redis() {
    let arity = |name: &str| format!("-ERR wrong number of arguments for '{name}' command\r\n");
    let cases: Vec<(&str, String)> = [
        ("foo", "-ERR unknown command 'foo', with args beginning with: \r\n"),
        ("foo a b", "-ERR unknown command 'foo', with args beginning with: 'a' 'b' \r\n"),
        ("ping", "+PONG\r\n"),
        ("PING a", "$1\r\na\r\n"),
        ("echo \"a b\"", "$3\r\na b\r\n"),
        ("client foo", "-ERR unknown subcommand 'foo'. Try CLIENT HELP.\r\n"),
        ("client maint_notifications on", "-ERR unknown subcommand 'maint_notifications'. Try CLIENT HELP.\r\n"),
        ("cluster foo", "-ERR unknown subcommand 'foo'. Try CLUSTER HELP.\r\n"),
        ("config foo", "-ERR unknown subcommand 'foo'. Try CONFIG HELP.\r\n"),
        ("command foo", "-ERR unknown subcommand 'foo'. Try COMMAND HELP.\r\n"),
        ("config set a b", "-ERR Unknown option or number of arguments for CONFIG SET - 'a'\r\n"),
        ("config get foo", "*0\r\n"),
        ("config get slowlog-log*", "*2\r\n$23\r\nslowlog-log-slower-than\r\n$5\r\n10000\r\n"),
        ("config resetstat", "+OK\r\n"),
        ("time", "*2\r\n$10\r\n1700000000\r\n$1\r\n0\r\n"),
        ("slowlog len", ":0\r\n"),
        ("slowlog get", "*0\r\n"),
        ("slowlog get x", "-ERR count should be greater than or equal to -1\r\n"),
        ("slowlog get -2", "-ERR count should be greater than or equal to -1\r\n"),
        (
            "slowlog get 1 2",
            "-ERR unknown subcommand or wrong number of arguments for 'get'. Try SLOWLOG HELP.\r\n",
        ),
        ("slowlog foo", "-ERR unknown subcommand 'foo'. Try SLOWLOG HELP.\r\n"),
        ("config get save", "*2\r\n$4\r\nsave\r\n$0\r\n\r\n"),
        ("config get APPENDONLY", "*2\r\n$10\r\nappendonly\r\n$3\r\nyes\r\n"),
        ("hello 4", "-NOPROTO unsupported protocol version\r\n"),
        ("hello x", "-ERR Protocol version is not an integer or out of range\r\n"),
        ("hello 3 foo", "-ERR Syntax error in HELLO option 'foo'\r\n"),
        ("hello 3 \"foo\\x00bar\"", "-ERR Syntax error in HELLO option 'foo'\r\n"),
        ("hello 3 auth a", "-ERR Syntax error in HELLO option 'auth'\r\n"),
        ("hello 3 auth a b", "-WRONGPASS invalid username-password pair or user is disabled.\r\n"),
        ("hello 3 setname \"a b\"", "-ERR Client names cannot contain spaces, newlines or special characters.\r\n"),
        (
            "auth a",
            "-ERR AUTH <password> called without any password configured for the default user. Are you sure your \
             configuration is correct?\r\n",
        ),
        ("auth a b", "-WRONGPASS invalid username-password pair or user is disabled.\r\n"),
        ("auth default b", "+OK\r\n"),
        ("auth a b c", "-ERR syntax error\r\n"),
        ("select 0", "+OK\r\n"),
        ("select 16", "-ERR DB index is out of range\r\n"),
        (
            "select 2147483648",
            "-ERR value is out of range, value must between -2147483648 and 2147483647\r\n",
        ),
        ("select x", "-ERR value is not an integer or out of range\r\n"),
        ("client id", ":5\r\n"),
        ("client getname", "$-1\r\n"),
        ("client setname \"a b\"", "-ERR Client names cannot contain spaces, newlines or special characters.\r\n"),
        ("client setinfo lib-name redis-py", "+OK\r\n"),
        ("client setinfo foo x", "-ERR Unrecognized option 'foo'\r\n"),
        ("client no-evict on", "+OK\r\n"),
        ("client no-evict x", "-ERR syntax error\r\n"),
        ("client no-touch on", "+OK\r\n"),
        ("client list type x", "-ERR Unknown client type 'x'\r\n"),
        ("client list id x", "-ERR Invalid client ID\r\n"),
        ("client list id -1", "$0\r\n\r\n"),
        ("client list id 1 2", "$0\r\n\r\n"),
        ("client list type replica", "$0\r\n\r\n"),
        ("client list id 9", "$12\r\nid=9 addr=x\n\r\n"),
        ("client list id 12 9 3", "$12\r\nid=9 addr=x\n\r\n"),
        ("command getkeys get a", "*1\r\n$1\r\na\r\n"),
        ("command getkeys mset a b c d", "*2\r\n$1\r\na\r\n$1\r\nc\r\n"),
        ("command getkeys msetex 2 a 1 b 2 ex 10", "*2\r\n$1\r\na\r\n$1\r\nb\r\n"),
        ("command getkeys watch a b", "*2\r\n$1\r\na\r\n$1\r\nb\r\n"),
        ("command getkeys once 1 2 3 set k v", "*1\r\n$1\r\nk\r\n"),
        ("command getkeys ping a", "-ERR The command has no key arguments\r\n"),
        ("command getkeys foo a", "-ERR Invalid command specified\r\n"),
        ("command getkeys get a b", "-ERR Invalid number of arguments specified for command\r\n"),
        ("command list filterby x y", "-ERR syntax error\r\n"),
        ("command list filterby pattern gets*", "*1\r\n$6\r\ngetset\r\n"),
        ("command docs foo", "*0\r\n"),
        ("cluster keyslot foo", ":12182\r\n"),
        ("cluster countkeysinslot x", "-ERR value is not an integer or out of range\r\n"),
        ("cluster countkeysinslot 16384", "-ERR Invalid slot\r\n"),
        ("cluster replicas x", "-ERR Unknown node x\r\n"),
        ("readonly", "+OK\r\n"),
        ("readwrite", "+OK\r\n"),
        ("asking", "+OK\r\n"),
        ("wait x 10", "-ERR value is not an integer or out of range\r\n"),
        ("wait 0 x", "-ERR timeout is not an integer or out of range\r\n"),
        ("wait 0 -1", "-ERR timeout is negative\r\n"),
        ("info foo", "$0\r\n\r\n"),
        ("reset", "+RESET\r\n"),
        ("dbsize", ":0\r\n"),
    ]
    .into_iter()
    .map(|(command, argv)| (command, String::from(argv)))
    .chain(
        [
            ("get", "get"),
            ("echo", "echo"),
            ("ping a b", "ping"),
            ("client", "client"),
            ("client id a", "client|id"),
            ("client no-evict", "client|no-evict"),
            ("cluster keyslot", "cluster|keyslot"),
            ("config get", "config|get"),
            ("command count a", "command|count"),
            ("command getkeys", "command|getkeys"),
            ("reset a", "reset"),
            ("auth", "auth"),
        ]
        .map(|(command, name)| (command, arity(name))),
    )
    .collect();
    let mut h = Harness::new();
    for (command, argv) in cases {
        assert_eq!(h.say(format!("{command}\r\n")), argv, "{command}");
        assert!(!h.closed);
    }
}

#[test]
fn commands_with_subcommands_list_them_in_their_help() {
    let mut h = Harness::new();
    for (container, lines) in [
        ("ACL", 27),
        ("CLIENT", 39),
        ("CLUSTER", 27),
        ("COMMAND", 17),
        ("CONFIG", 11),
        ("SESSION", 9),
        ("SLOWLOG", 9),
    ] {
        let help = h.say(format!("{container} HELP\r\n"));
        let start =
            format!("*{lines}\r\n+{container} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:\r\n");
        assert!(help.starts_with(&start) && help.ends_with("+HELP\r\n+    Prints this help.\r\n"), "{help}");
        assert_eq!(help.matches("\r\n").count(), lines + 1);
    }
}

#[test]
fn hello_replies_in_the_requested_protocol_version() {
    let mut h = Harness::new();
    let fields = "$6\r\nserver\r\n$5\r\nredis\r\n$7\r\nversion\r\n$5\r\n7.4.0\r\n$5\r\nproto\r\n:3\r\n$2\r\nid\r\n:5\r\n$4\r\nmode\r\n\
        $7\r\ncluster\r\n$4\r\nrole\r\n$6\r\nmaster\r\n$7\r\nmodules\r\n*0\r\n";
    assert_eq!(h.say("HELLO 3 AUTH default x SETNAME me\r\n"), format!("%7\r\n{fields}"));
    assert_eq!(h.say("CLIENT GETNAME\r\n"), "$2\r\nme\r\n");
    assert_eq!(
        h.say("HELLO 9\r\nCLIENT GETNAME\r\n"),
        "-NOPROTO unsupported protocol version\r\n$2\r\nme\r\n"
    );
    assert_eq!(h.say("HELLO 2\r\n"), format!("*14\r\n{}", fields.replace(":3", ":2")));
    assert!(h.say("HELLO\r\n").starts_with("*14\r\n"));
}

#[test]
fn cluster_commands_show_the_leader_as_master_and_followers_as_replicas() {
    let mut h = Harness::new();
    h.status.id = NodeId(2);
    if let Some(raft) = &mut h.status.raft {
        raft.role = Role::Follower;
    }
    let id = |n: u64| format!("{n:040x}");
    let node = |n: u64| format!("*4\r\n$8\r\n10.0.0.{n}\r\n:710{n}\r\n$40\r\n{}\r\n*0\r\n", id(n));
    let slots = |order: &[u64]| {
        let nodes: String = order.iter().map(|&n| node(n)).collect();
        format!("*1\r\n*{}\r\n:0\r\n:16383\r\n{nodes}", 2 + order.len())
    };
    // Regression test: when the slot map included a dead follower, node-redis failed to connect within 15 s.
    assert_eq!(h.say("CLUSTER SLOTS\r\n"), slots(&[1, 2]), "node 3 is not reached");
    h.say("HELLO 3\r\n");
    let metadata_is_a_map = h.say("CLUSTER SLOTS\r\n");
    assert!(metadata_is_a_map.ends_with("\r\n%0\r\n"), "{metadata_is_a_map}");
    h.say("HELLO 2\r\n");
    assert_eq!(h.say("CLUSTER MYID\r\n"), format!("$40\r\n{}\r\n", id(2)));
    let nodes = h.say("CLUSTER NODES\r\n");
    let lines: Vec<&str> = nodes.split_once("\r\n").unwrap().1.lines().collect();
    assert_eq!(
        lines[..3],
        [
            format!("{} 10.0.0.1:7101@7201 master - 0 0 7 connected 0-16383", id(1)),
            format!("{} 10.0.0.2:7102@7202 myself,slave {} 0 0 7 connected", id(2), id(1)),
            format!("{} 10.0.0.3:7103@7203 slave,fail {} 0 0 7 disconnected", id(3), id(1)),
        ]
    );
    let info = h.say("CLUSTER INFO\r\n");
    assert!(info.contains("\r\ncluster_state:ok\r\ncluster_slots_assigned:16384\r\n"), "{info}");
    let shards = h.say("CLUSTER SHARDS\r\n");
    assert!(
        shards.contains("$4\r\nrole\r\n$6\r\nmaster\r\n")
            && shards.contains("$6\r\nhealth\r\n$4\r\nfail\r\n")
    );
    assert!(h.say(format!("CLUSTER REPLICAS {}\r\n", id(1))).starts_with("*2\r\n"));

    // Regression test: until the election timeout expired, the surviving nodes sent clients to the port of the
    // killed leader, where redis-py used up its retries.
    h.status.connected.remove(&NodeId(1));
    assert_eq!(h.say("CLUSTER SLOTS\r\n"), slots(&[2]), "the link to the leader is lost");
    h.status.connected.insert(NodeId(1));
    h.status.connected.insert(NodeId(3));
    assert_eq!(h.say("CLUSTER SLOTS\r\n"), slots(&[1, 2, 3]));
    h.status.raft.as_mut().unwrap().leader = None;
    assert_eq!(
        h.say("CLUSTER SLOTS\r\n"),
        slots(&[2, 1, 3]),
        "without a leader, clients are sent to ask here"
    );
    assert!(h.say("CLUSTER INFO\r\n").contains("cluster_state:fail\r\n"));
    h.status.raft = None;
    h.status.phase = Phase::Forming;
    assert_eq!(h.say("CLUSTER SLOTS\r\n"), "*0\r\n");
    let info = h.say("CLUSTER INFO\r\n");
    assert!(info.contains("cluster_state:fail\r\ncluster_slots_assigned:0\r\n"), "{info}");
    assert!(!h.say("CLUSTER NODES\r\n").contains("0-16383"));
}

/// The leader knows each follower's match index. A follower that is still catching up is left out of CLUSTER
/// SLOTS, because reads sent to it would have to wait.
#[test]
fn cluster_slots_omits_followers_that_lag_far_behind() {
    let mut h = Harness::new();
    h.status.connected.insert(NodeId(3));
    let count = |h: &mut Harness| h.say("CLUSTER SLOTS\r\n").matches("$8\r\n10.0.0.").count();
    assert_eq!(count(&mut h), 3);
    h.status.raft.as_mut().unwrap().commit = 1_000_000;
    h.status.matched.insert(NodeId(2), 999_000);
    assert_eq!(count(&mut h), 2);
}

/// Regression test: when an append-only file with several databases was replayed, its `SELECT 3` failed, and
/// the following writes overwrote keys in database 0.
#[test]
fn writes_are_refused_after_select_of_a_nonexistent_database() {
    let mut h = Harness::new();
    assert_eq!(h.say("SET a 1\r\nSELECT 16\r\n"), "+OK\r\n-ERR DB index is out of range\r\n");
    let refused = h.say("SET a 2\r\n");
    assert!(
        refused.starts_with("-ERR this connection has selected a database that is not there"),
        "{refused}"
    );
    assert!(h.say("MULTI\r\nSET a 3\r\nEXEC\r\n").starts_with("+OK\r\n+QUEUED\r\n-ERR this connection"));
    assert_eq!(h.say("GET a\r\n"), "$1\r\n1\r\n");
    assert_eq!(h.say("SELECT 0\r\nSET a 4\r\nGET a\r\n"), "+OK\r\n+OK\r\n$1\r\n4\r\n");
    let within = h.say("MULTI\r\nSELECT 16\r\nSET a 5\r\nEXEC\r\nGET a\r\n");
    assert!(within.ends_with("EXEC\r\n$1\r\n4\r\n") || within.ends_with("$1\r\n4\r\n"), "{within}");
    assert_eq!(h.say("RESET\r\nSET a 6\r\n"), "+RESET\r\n+OK\r\n");
}

/// Regression test: the `clear()` method of common cache libraries, which sends KEYS, failed with 30,000 or
/// more keys.
#[test]
fn keys_command_lists_a_large_keyspace_in_chunks() {
    let mut h = Harness::new();
    for n in 0..31_000 {
        h.store_runs(&format!("SET key:{n} v"));
    }
    h.feed(b"KEYS key:1234*\r\nKEYS *\r\n");
    h.settle();
    let reply = h.output();
    let length = crate::redis::resp::reply_length(&reply).unwrap().unwrap();
    let mut some: Vec<_> =
        reply[..length].split(|b| *b == b'\n').filter(|line| line.starts_with(b"key:")).collect();
    some.sort_unstable();
    assert_eq!(some.len(), 11, "key:1234 and key:12340 to key:12349");
    assert!(reply[length..].starts_with(b"*31000\r\n"));
    let mut all: Vec<_> =
        reply[length..].split(|b| *b == b'\n').filter(|line| line.starts_with(b"key:")).collect();
    all.sort_unstable();
    all.dedup();
    assert_eq!(all.len(), 31_000);
    assert_eq!(h.say("READONLY\r\nKEYS key:7\r\n"), "+OK\r\n*1\r\n$5\r\nkey:7\r\n");
}

#[test]
fn loading_node_answers_info_but_refuses_ping_and_data_commands() {
    let mut h = Harness::new();
    h.process.loading = true;
    let loading = "-LOADING this node is loading its data; nothing was done\r\n";
    assert_eq!(h.say("PING\r\nGET a\r\nSET a 1\r\n"), loading.repeat(3));
    assert!(h.say("INFO server\r\n").contains("redis_version"));
    h.process.loading = false;
    assert_eq!(h.say("PING\r\nSET a 1\r\n"), "+PONG\r\n+OK\r\n");
}

#[test]
fn info_reports_server_replication_persistence_and_raft_fields() {
    let mut h = Harness::new();
    let info = h.say("INFO\r\n");
    for line in [
        "# Server",
        "redis_mode:cluster",
        "process_id:77",
        "tcp_port:7101",
        "connected_clients:3",
        "loading:0",
        &format!("log_memory:{}", 1234 + 42 * (size_of::<Entry>() - PACKED_HEADER)),
        "rdb_bgsave_in_progress:0",
        "rdb_last_bgsave_status:ok",
        "role:master",
        "connected_slaves:1",
        "slave0:ip=10.0.0.2,port=7102,state=online,offset=42,lag=0",
        "cluster_enabled:1",
        "db0:keys=12,expires=3,avg_ttl=0",
        "# Quorate",
        "node_id:1",
        "term:7",
        "commit_index:41",
        "applied_index:40",
        "snapshot_index:0",
        "log_held_bytes:1234",
        "log_syncs:11",
        "log_batches:9",
    ] {
        assert!(info.contains(&format!("\r\n{line}\r\n")), "{line} is not in {info}");
    }
    let server = h.say("INFO server Clients\r\n");
    assert!(server.contains("# Server") && server.contains("# Clients") && !server.contains("# Memory"));
    h.status.raft.as_mut().unwrap().role = Role::Follower;
    h.status.raft.as_mut().unwrap().leader = Some(NodeId(2));
    let info = h.say("INFO replication\r\n");
    assert!(
        info.contains("role:slave\r\nmaster_host:10.0.0.2\r\nmaster_port:7102\r\nmaster_link_status:up\r\n"),
        "{info}"
    );
    h.status.phase = Phase::Recovering;
    h.status.saves = Saves { under_way: true, last_failed: true };
    let info = h.say("INFO persistence\r\n");
    for line in ["loading:1", "rdb_bgsave_in_progress:1", "rdb_last_bgsave_status:err"] {
        assert!(info.contains(line), "{info}");
    }
    assert!(info.contains("aof_last_write_status:ok"), "{info}");
    let info = h.say("INFO quorate\r\n");
    assert!(info.contains("\r\ndisk:ok\r\n") && info.contains("\r\nabsent_members:3\r\n"), "{info}");
    h.process.disk_full = true;
    h.status.connected.remove(&NodeId(2));
    let info = h.say("INFO persistence quorate\r\n");
    for line in ["aof_last_write_status:err", "disk:full", "absent_members:2,3"] {
        assert!(info.contains(&format!("\r\n{line}\r\n")), "{line} is not in {info}");
    }
    h.say("HELLO 3\r\n");
    assert!(h.say("INFO cluster\r\n").starts_with("=34\r\ntxt:# Cluster\r\n"));
}

#[test]
fn slowlog_lists_slow_commands_until_it_is_reset() {
    let mut h = Harness::new();
    let (kv::Call::Write(packed) | kv::Call::Read(packed)) =
        kv::parse(&[Bytes::from_static(b"get"), Bytes::from_static(b"key")]).expect("a command");
    for spent in [10_000, 25_000] {
        h.process.slow_log.add(h.now.wall, SlowCommand::new(&packed, spent));
    }
    let entry = |id: u64, spent: u64| {
        let argv = "*2\r\n$3\r\nGET\r\n$3\r\nkey\r\n$0\r\n\r\n$0\r\n\r\n";
        format!("*6\r\n:{id}\r\n:1700000000\r\n:{spent}\r\n{argv}")
    };
    assert_eq!(h.say("SLOWLOG GET 1\r\n"), format!("*1\r\n{}", entry(1, 25_000)));
    let both = format!("*2\r\n{}{}", entry(1, 25_000), entry(0, 10_000));
    assert_eq!(h.say("slowlog get\r\nslowlog get -1\r\n"), both.repeat(2));
    assert_eq!(h.say("SLOWLOG LEN\r\nSLOWLOG RESET\r\nSLOWLOG LEN\r\n"), ":2\r\n+OK\r\n:0\r\n");
}

#[test]
fn commandstats_measures_latency_from_parsing_to_reply() {
    let mut h = Harness::new().without_logged_reads();
    h.feed(b"SET k v\r\nINCR k\r\nGET\r\nGET k\r\nPING\r\nnonsense\r\n");
    h.now.mono += 1_000;
    h.settle();
    h.output();
    h.now.mono += 500;
    let text = h.say("INFO commandstats\r\n");
    for line in [
        "cmdstat_set:calls=1,usec=1000,usec_per_call=1000.00,rejected_calls=0,failed_calls=0",
        "cmdstat_incr:calls=1,usec=1000,usec_per_call=1000.00,rejected_calls=0,failed_calls=1",
        // GET is parsed together with the writes before it, so its latency includes the wait for them.
        "cmdstat_get:calls=1,usec=1000,usec_per_call=1000.00,rejected_calls=1,failed_calls=0",
        // PING is not parsed until the GET before it has stopped waiting, so its latency is zero.
        "cmdstat_ping:calls=1,usec=0,usec_per_call=0.00,rejected_calls=0,failed_calls=0",
    ] {
        assert!(text.contains(&format!("\r\n{line}\r\n")), "{line} is not in {text}");
    }
    assert!(!text.contains("nonsense"), "{text}");
    let text = h.say("INFO latencystats\r\n");
    let line = "latency_percentiles_usec_set:p50=1007.000,p99=1007.000,p99.9=1007.000";
    assert!(text.contains(line), "{text}");
    assert!(!h.say("INFO\r\n").contains("cmdstat_"), "only when it is asked for");
    assert!(h.say("INFO all\r\n").contains("# Commandstats\r\ncmdstat_"));
    h.say("CONFIG RESETSTAT\r\n");
    assert!(!h.say("INFO commandstats\r\n").contains("cmdstat_set"));
}

#[test]
fn command_info_count_list_and_docs_describe_the_commands() {
    let mut h = Harness::new();
    h.say("HELLO 3\r\n");
    let get = "*10\r\n$3\r\nget\r\n:2\r\n~2\r\n+readonly\r\n+fast\r\n:1\r\n:1\r\n:1\r\n~3\r\n+@read\r\n+@string\r\n+@fast\r\n~0\r\n~1\r\n\
        %3\r\n$5\r\nflags\r\n~2\r\n+RO\r\n+access\r\n$12\r\nbegin_search\r\n%2\r\n$4\r\ntype\r\n$5\r\nindex\r\n$4\r\nspec\r\n%1\r\n\
        $5\r\nindex\r\n:1\r\n$9\r\nfind_keys\r\n%2\r\n$4\r\ntype\r\n$5\r\nrange\r\n$4\r\nspec\r\n%3\r\n$7\r\nlastkey\r\n:0\r\n\
        $7\r\nkeystep\r\n:1\r\n$5\r\nlimit\r\n:0\r\n~0\r\n";
    assert_eq!(h.say("COMMAND INFO foo GET\r\n"), format!("*2\r\n_\r\n{get}"));
    let counted = h.say("COMMAND INFO msetex\r\n");
    assert!(counted.contains("+movablekeys\r\n:2\r\n:-1\r\n:2\r\n"), "{counted}");
    assert!(counted.contains("$6\r\nkeynum\r\n$4\r\nspec\r\n%3\r\n$9\r\nkeynumidx\r\n:0\r\n"), "{counted}");
    for verb in ["INFO", "DOCS"] {
        let of = |names| h.say(format!("COMMAND {verb}{}\r\n", " get".repeat(names)));
        assert_eq!([1024, 1025].map(of).map(|said| said.starts_with('-')), [false, true], "{verb}");
    }
    let count = h.say("COMMAND COUNT\r\n");
    let count = count.trim_start_matches(':').trim_end();
    assert!(h.say("COMMAND\r\n").starts_with(&format!("*{count}\r\n")));
    let names = h.say("COMMAND LIST\r\n");
    assert_eq!(
        names.lines().skip(2).step_by(2).filter(|name| !name.contains('|')).count(),
        count.parse().unwrap()
    );
    assert!(h.say("COMMAND DOCS\r\n").starts_with(&format!("%{count}\r\n")));
    let docs = h.say("COMMAND DOCS ping\r\n");
    assert!(docs.starts_with("%1\r\n$4\r\nping\r\n%5\r\n$7\r\nsummary\r\n"), "{docs}");
    let docs = h.say("COMMAND DOCS slowlog\r\n");
    assert!(docs.starts_with("%1\r\n$7\r\nslowlog\r\n%5\r\n"), "{docs}");
    assert!(docs.contains("$11\r\nsubcommands\r\n%4\r\n$11\r\nslowlog|get\r\n%5\r\n"), "{docs}");
}

#[test]
fn client_info_and_client_list_describe_the_connection() {
    let mut h = Harness::new();
    h.say("CLIENT SETNAME me\r\nCLIENT SETINFO LIB-NAME lib\r\nCLIENT SETINFO lib-ver 1.2\r\n");
    h.now.mono += 3_000_000;
    let info = h.say("CLIENT INFO\r\n");
    let line = info.lines().nth(1).unwrap();
    assert!(
        line.starts_with("id=5 addr=10.9.9.9:4711 laddr= fd=-1 name=me age=3 idle=0 flags=N db=0 "),
        "{line}"
    );
    assert!(
        line.ends_with(" cmd=client|info user=default redir=-1 resp=2 lib-name=lib lib-ver=1.2"),
        "{line}"
    );
    let list = h.say("CLIENT LIST\r\n");
    assert_eq!(list.matches("\nid=").count(), 2, "{list}");
    let own = h.say("CLIENT LIST ID 5\r\n");
    assert!(own.contains("id=5 ") && !own.contains("id=9 "));
}

#[test]
fn session_commands_accept_only_valid_arguments() {
    let mut h = Harness::new();
    assert_eq!(h.say("SESSION OPEN\r\nsession open n\r\n"), ":100\r\n:100\r\n");
    assert_eq!(h.say("ONCE 100 1 1 INCRBY n 5\r\n"), ":5\r\n");
    assert_eq!(h.say("SESSION CLOSE 100\r\n"), "+OK\r\n");
    for (command, error) in [
        (
            "ONCE 100 2 1 GET n",
            "-ERR a command that changes nothing may be sent again as it is: send it without ONCE\r\n",
        ),
        ("ONCE x 2 1 INCR n", "-ERR value is not an integer or out of range\r\n"),
        ("ONCE 1 -2 1 INCR n", "-ERR value is not an integer or out of range\r\n"),
        ("ONCE 1 2 1", "-ERR wrong number of arguments for 'once' command\r\n"),
        ("ONCE 1 2 1 INCR", "-ERR wrong number of arguments for 'incr' command\r\n"),
        ("ONCE 1 2 1 PING", "-ERR unknown command 'PING', with args beginning with: \r\n"),
        ("SESSION", "-ERR wrong number of arguments for 'session' command\r\n"),
        ("SESSION CLOSE", "-ERR wrong number of arguments for 'session|close' command\r\n"),
        ("SESSION CLOSE x", "-ERR value is not an integer or out of range\r\n"),
        ("SESSION OPEN a b", "-ERR wrong number of arguments for 'session|open' command\r\n"),
        ("SESSION foo", "-ERR unknown subcommand 'foo'. Try SESSION HELP.\r\n"),
    ] {
        assert_eq!(h.say(format!("{command}\r\n")), error, "{command}");
    }
    let long = format!("SESSION OPEN {}\r\n", "n".repeat(65));
    assert_eq!(h.say(long), "-ERR a session's name has at most 64 bytes\r\n");
}

#[test]
fn bgsave_requests_a_snapshot() {
    let mut harness = Harness::new();
    assert_eq!(harness.say("BGSAVE\r\n"), "+Background saving started\r\n");
    assert_eq!(harness.say("BGSAVE schedule\r\n"), "+Background saving started\r\n");
    assert_eq!(harness.say("BGSAVE now\r\n"), "-ERR syntax error\r\n");
    assert_eq!(harness.snapshots, 2);
}

#[test]
fn cluster_epoch_increases_with_each_slot_migration_repair_and_term() {
    use crate::shard_table::{Claim, Slots};
    let mut h = Harness::new();
    let mut epoch = |term, table: &crate::shard_table::Table| {
        (h.status.raft.as_mut().unwrap().term, h.process.sharding.table) = (term, Some(table.clone().into()));
        let info = h.say("CLUSTER INFO\r\n");
        let epoch = info.lines().find_map(|line| line.strip_prefix("cluster_my_epoch:")).unwrap();
        assert!(h.say("CLUSTER NODES\r\n").contains(&format!("myself,master - 0 0 {epoch} connected")));
        epoch.parse::<u64>().unwrap()
    };
    let first = crate::shard::tests::table(2);
    let (mut table, mut seen) = (first.clone(), vec![epoch(7, &first)]);
    // Slot 5 migrates away and back. Then slot 9000 arrives, which has been migrated less often and so has a
    // lower epoch.
    for (slot, claim) in [(5, Claim(1, 1)), (5, Claim(0, 2)), (9000, Claim(0, 1))] {
        table.learn(Slots(slot, slot), claim, 0);
        seen.push(epoch(7, &table));
    }
    table.era = 1 << 32;
    table.learn(Slots::ALL, Claim(0, table.era), 0);
    seen.push(epoch(7, &table));
    // The epoch must increase with a new term, even if the new leader has not applied these migrations yet.
    seen.extend([epoch(8, &first), epoch(8, &table)]);
    assert!(seen.is_sorted_by(|earlier, later| earlier < later), "{seen:?}");
}
