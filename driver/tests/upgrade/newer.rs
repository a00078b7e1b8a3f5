//! Collections, and databases besides 0: refused on every route until the cluster is raised, and served afterwards.

use std::fs;
use std::time::Instant;

use quorate::codec::resp::{Value, write};

use crate::asks_for_retry;
use crate::support::{Cluster, PATIENCE};

/// A script runs on the released nodes too, and can store the text of an error. So it gets their errors, which
/// name no cure.
const IN_A_SCRIPT: [&str; 2] =
    ["ERR Unknown Redis command called from script", "ERR DB index is out of range"];

/// A leader of the first release has no scripts at all.
const NO_SCRIPTS: &str = "ERR no command of this version has the opcode 0x44";

/// `quorate upgrade` sends UPGRADE.
fn names_the_cure(error: &str) -> bool {
    error.contains("quorate upgrade") || error.contains("send UPGRADE")
}

/// The newer commands of a cluster whose database 0 has the key `old:kept`, with the value 0.
pub(crate) struct Newer<'c>(pub(crate) &'c Cluster);

impl Newer<'_> {
    /// For each type a write, and a read that then counts one element.
    const TYPES: [[&'static str; 2]; 4] = [
        ["HSET new:hash field value", "HLEN new:hash"],
        ["RPUSH new:list element", "LLEN new:list"],
        ["SADD new:set member", "SCARD new:set"],
        ["ZADD new:sorted 1 member", "ZCARD new:sorted"],
    ];

    /// The lines that carry `line` on each route. They are sent together. `session` is for ONCE.
    fn routes(line: &str, session: i64) -> [(&'static str, String); 5] {
        [
            ("alone", line.to_owned()),
            ("pipeline", format!("SET old:a 1\r\n{line}\r\nGET old:a")),
            ("MULTI", format!("MULTI\r\n{line}\r\nEXEC")),
            ("ONCE", format!("ONCE {session} 1 0 {line}")),
            ("script", format!("EVAL \"return redis.call(unpack(ARGV))\" 0 {line}")),
        ]
    }

    /// Sends `lines` on a new connection, and returns the replies once none asks for a retry.
    fn send(&self, id: u64, lines: &str) -> Vec<Value> {
        self.0.wait_for(lines, || {
            let (mut connection, until) = (self.0.connection(id), Instant::now() + PATIENCE);
            connection.send(format!("{lines}\r\n").as_bytes(), until).unwrap();
            let replies: Vec<_> = lines.lines().map(|_| connection.reply(until).unwrap()).collect();
            (!replies.iter().any(asks_for_retry)).then_some(replies)
        })
    }

    /// Sends `line` to node `id` on each route, after `before`. ONCE takes only writes.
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

    /// Node `id` runs this build, whichever build leads.
    pub(crate) fn are_refused(&self, id: u64) {
        for line in Self::lines() {
            self.on_each_route(id, line, "PING", |what, replies| {
                let said = format!("{replies:?}");
                let is_as_released = what.contains("script")
                    && IN_A_SCRIPT.iter().chain([&NO_SCRIPTS]).any(|text| said.contains(text));
                assert!(names_the_cure(&said) || is_as_released, "{what}: {said}");
            });
        }
        // A client that ignores the refusal must not overwrite the keys of database 0.
        self.send(id, "SELECT 1\r\nSET old:kept 1");
        self.find_only_the_old_data(id);
    }

    /// At level 1, both builds run the rest of a transaction that meets a limit. Every node must agree on that.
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

    /// Imports an AOF of these lines. Returns whether that succeeded, and what was said.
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

    /// Every node has what [`work`](Self::work) has imported, beside the old data.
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
