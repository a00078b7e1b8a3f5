//! Checks the commands for collections and for databases other than 0. They must be refused, however they are
//! sent, until the cluster version is upgraded, and must work afterwards.

use std::fs;
use std::time::Instant;

use quorate::redis::resp::{Value, write};

use crate::asks_for_retry;
use crate::support::{Cluster, PATIENCE};

/// The errors that a script gets for the newer commands. A script also runs on nodes with the released build
/// and could store an error's text, so the current build must use the released texts, which do not suggest an
/// upgrade.
const IN_A_SCRIPT: [&str; 2] =
    ["ERR Unknown Redis command called from script", "ERR DB index is out of range"];

/// The error for any script while the leader runs the first release, which has no scripting.
const NO_SCRIPTS: &str = "ERR no command of this version has the opcode 0x44";

/// Returns whether `error` tells the user to upgrade, with either `quorate upgrade` or the `UPGRADE` command
/// that it sends.
fn names_the_cure(error: &str) -> bool {
    error.contains("quorate upgrade") || error.contains("send UPGRADE")
}

/// Runs checks of the newer commands against a cluster. Database 0 of the cluster must hold the key `old:kept`
/// with the value 0.
pub(crate) struct Newer<'c>(pub(crate) &'c Cluster);

impl Newer<'_> {
    /// For each collection type, a write that adds one element and a read that returns the number of elements.
    const TYPES: [[&'static str; 2]; 4] = [
        ["HSET new:hash field value", "HLEN new:hash"],
        ["RPUSH new:list element", "LLEN new:list"],
        ["SADD new:set member", "SCARD new:set"],
        ["ZADD new:sorted 1 member", "ZCARD new:sorted"],
    ];

    /// Returns the five ways to send the command `line`, each with its name: alone, in a pipeline, in a
    /// transaction, with `ONCE` in `session`, and from a script.
    fn routes(line: &str, session: i64) -> [(&'static str, String); 5] {
        [
            ("alone", line.to_owned()),
            ("pipeline", format!("SET old:a 1\r\n{line}\r\nGET old:a")),
            ("MULTI", format!("MULTI\r\n{line}\r\nEXEC")),
            ("ONCE", format!("ONCE {session} 1 0 {line}")),
            ("script", format!("EVAL \"return redis.call(unpack(ARGV))\" 0 {line}")),
        ]
    }

    /// Sends `lines` to node `id` on a new connection, and returns the replies. Retries while any reply is a
    /// transient error.
    fn send(&self, id: u64, lines: &str) -> Vec<Value> {
        self.0.wait_for(lines, || {
            let (mut connection, until) = (self.0.connection(id), Instant::now() + PATIENCE);
            connection.send(format!("{lines}\r\n").as_bytes(), until).unwrap();
            let replies: Vec<_> = lines.lines().map(|_| connection.reply(until).unwrap()).collect();
            (!replies.iter().any(asks_for_retry)).then_some(replies)
        })
    }

    /// Sends `line` to node `id` in each of the ways that `routes` lists, each time after the command `before`,
    /// and passes the replies to `check`. Reads are not sent with `ONCE`, which accepts only writes.
    fn on_each_route(&self, id: u64, line: &str, before: &str, check: impl Fn(&str, Vec<Value>)) {
        let [Value::Integer(session)] = self.send(id, "SESSION OPEN")[..] else { panic!("no session") };
        let is_write = Self::TYPES.iter().any(|[write, _]| *write == line);
        for (route, lines) in Self::routes(line, session) {
            if is_write || route != "ONCE" {
                self.send(id, before);
                check(&format!("node {id}, {route}: {line}"), self.send(id, &lines));
            }
        }
    }

    fn lines() -> impl Iterator<Item = &'static str> {
        Self::TYPES.into_iter().flatten().chain(["SELECT 1"])
    }

    /// Asserts that node `id` refuses all newer commands. That node must run the current build, while the
    /// leader may run either build.
    pub(crate) fn are_refused(&self, id: u64) {
        for line in Self::lines() {
            self.on_each_route(id, line, "PING", |what, replies| {
                let said = format!("{replies:?}");
                let is_as_released = what.contains("script")
                    && IN_A_SCRIPT.iter().chain([&NO_SCRIPTS]).any(|text| said.contains(text));
                assert!(names_the_cure(&said) || is_as_released, "{what}: {said}");
            });
        }
        // A client that ignores the failure of `SELECT 1` must not overwrite keys in database 0.
        self.send(id, "SELECT 1\r\nSET old:kept 1");
        self.find_only_the_old_data(id);
    }

    /// Runs a transaction on node `id` in which one command exceeds a limit, and asserts that all nodes have
    /// the result that belongs to the feature level `level`. At level 1, both builds execute the remaining
    /// commands. From level 2 on, the transaction has no effect.
    pub(crate) fn has_transactions_of_level(&self, level: u64, id: u64) {
        self.send(id, "SET old:job 1\r\nMULTI\r\nSETRANGE old:long 200000000 x\r\nDEL old:job\r\nEXEC");
        for other in self.0.ids() {
            assert_eq!(
                self.send(other, "EXISTS old:job"),
                [Value::Integer((level >= 2).into())],
                "node {other}"
            );
        }
    }

    fn find_only_the_old_data(&self, id: u64) {
        let replies = self.send(id, "GET old:kept\r\nEXISTS new:hash new:list new:set new:sorted");
        assert_eq!(replies, [Value::Bulk("0".into()), Value::Integer(0)], "node {id}");
    }

    /// Imports an AOF file with the commands in `lines`. Returns whether the import succeeded, and its standard
    /// error.
    fn import(&self, lines: &[&str]) -> (bool, String) {
        let (file, mut bytes) = (self.0.directory.path().join("newer.aof"), Vec::new());
        lines.iter().for_each(|line| write::request(&mut bytes, &line.split(' ').collect::<Vec<_>>()));
        fs::write(&file, bytes).unwrap();
        let output = self.0.run(&["import", file.to_str().unwrap()]);
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    }

    fn imports() -> impl Iterator<Item = Vec<&'static str>> {
        Self::TYPES.into_iter().map(|[write, _]| vec![write]).chain([vec!["SELECT 1", "SET old:kept 1"]])
    }

    pub(crate) fn are_not_imported(&self) {
        for lines in Self::imports() {
            let (is_done, said) = self.import(&lines);
            assert!(!is_done && names_the_cure(&said), "{lines:?}: {said}");
        }
        self.find_only_the_old_data(1);
    }

    pub(crate) fn work(&self) {
        for id in self.0.ids() {
            for line in Self::lines() {
                self.on_each_route(id, line, "DEL new:hash new:list new:set new:sorted", |what, replies| {
                    assert!(!format!("{replies:?}").contains("Error("), "{what}: {replies:?}");
                    for [_, read] in Self::TYPES.iter().filter(|[write, _]| *write == line) {
                        assert_eq!(self.send(id, read), [Value::Integer(1)], "{what}");
                    }
                });
            }
            assert_eq!(self.send(id, "SELECT 1\r\nDBSIZE")[1], Value::Integer(0), "node {id}");
            self.find_only_the_old_data(id);
        }
        for lines in Self::imports() {
            let (is_done, said) = self.import(&lines);
            assert!(is_done, "{lines:?}: {said}");
        }
    }

    /// Asserts that every node has both the old data and the data that [`work`](Self::work) imported.
    pub(crate) fn are_kept(&self) {
        for id in self.0.ids() {
            for [_, read] in Self::TYPES {
                assert_eq!(self.send(id, read), [Value::Integer(1)], "node {id}: {read}");
            }
            let replies = self.send(id, "GET old:kept\r\nSELECT 1\r\nGET old:kept");
            assert_eq!([&replies[0], &replies[2]], [&Value::Bulk("0".into()), &Value::Bulk("1".into())]);
        }
    }
}
