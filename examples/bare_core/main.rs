//! A minimal driver for the bare Raft core, [`quorate::raft::Raft`]. Three processes, each with its own data
//! directory, replicate a table of word counts over TCP.
//!
//! `cargo run --example bare_core` runs a demo that kills and restarts nodes, and compares their states. To run
//! nodes by hand, create the directories and then start each node in its own terminal:
//!
//! ```text
//! cargo run --example bare_core -- form words
//! cargo run --example bare_core -- run words/1
//! ```
//!
//! `node.rs` is the event loop, `disk.rs` the storage and `network.rs` the TCP transport. To build your own
//! driver, copy `node.rs` and `disk.rs`, and replace the word counts with your state. If you need sessions,
//! exactly-once writes or faster storage, drive `quorate::node::Node` instead, which provides them.
//! `check.rs` tests the storage against the I/O contract.

mod check;
mod disk;
mod network;
mod node;

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;
use std::{env, thread};

use quorate::raft::{Configuration, DiskId, Member, NodeId};

use crate::disk::Disk;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["form", directory] => form(Path::new(directory)),
        ["run", directory] => Ok(node::run(Path::new(directory))?),
        [] => story(),
        _ => Err("bare_core [form DIRECTORY | run DIRECTORY/ID]".into()),
    }
}

/// Creates the data directories of the three founding members. Disk ids are generated only here, never when a
/// node starts.
fn form(directory: &Path) -> Result<()> {
    let mut members = BTreeMap::new();
    for id in 1..=3 {
        // The disk id is random, so that a node that has lost its disk cannot be mistaken for the node that
        // voted earlier.
        let mut disk = [0; 16];
        File::open("/dev/urandom")?.read_exact(&mut disk)?;
        let member = Member {
            disk: DiskId(u128::from_le_bytes(disk)),
            peer_address: format!("127.0.0.1:{}", 7300 + id),
            client_address: String::new(),
        };
        members.insert(NodeId(id), member);
    }
    let founders = Configuration::of_voters(members);
    for (&id, member) in &founders.members {
        Disk::form(&directory.join(id.to_string()), id, member.disk, &founders)?;
    }
    Ok(())
}

/// A node running as a child process, controlled through its standard input and output.
struct Process {
    id: usize,
    child: Child,
    answers: BufReader<ChildStdout>,
}

impl Process {
    fn start(directory: &Path, id: usize) -> Result<Self> {
        let mut command = Command::new(env::current_exe()?);
        command.arg("run").arg(directory.join(id.to_string()));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let answers = BufReader::new(child.stdout.take().ok_or("the node has no output")?);
        Ok(Self { id, child, answers })
    }

    fn ask(&mut self, line: &str) -> Result<String> {
        writeln!(self.child.stdin.as_ref().ok_or("the node has no input")?, "{line}")?;
        self.answer()
    }

    fn answer(&mut self) -> Result<String> {
        let mut answer = String::new();
        match self.answers.read_line(&mut answer)? {
            0 => Err("the node has ended".into()),
            _ => Ok(answer.trim_end().to_owned()),
        }
    }
}

impl Drop for Process {
    /// Kills the process without letting it shut down, to simulate a crash.
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Sends `line` to each node in turn until one of them executes it, and returns that node's answer. Retrying is
/// safe after an answer that says that the request was not executed.
fn ask(nodes: &mut [Process], line: &str) -> Result<String> {
    for attempt in 0..1000 {
        let index = attempt % nodes.len();
        let answer = nodes[index].ask(line)?;
        if answer.starts_with("not known") {
            // Bare Raft has no sessions, so a retry could count the word twice.
            return Err(format!("the leader changed, and the outcome is {answer}").into());
        }
        if !answer.starts_with("not") {
            // Move the leader to the front, so that the next request tries it first.
            nodes.swap(0, index);
            return Ok(answer);
        }
        thread::sleep(Duration::from_millis(10));
    }
    Err("nobody leads".into())
}

fn story() -> Result<()> {
    let directory = env::temp_dir().join(format!("bare_core-{}", std::process::id()));
    let told = check::log_store(&directory.join("check")).and_then(|()| tell(&directory));
    std::fs::remove_dir_all(&directory)?;
    told
}

fn tell(directory: &Path) -> Result<()> {
    form(directory)?;
    let start =
        |ids: &[usize]| ids.iter().map(|&id| Process::start(directory, id)).collect::<Result<Vec<_>>>();
    let say = |nodes: &mut [Process], from: usize| {
        for number in from..from + 500 {
            let word = format!("word-{}", number % 100);
            assert_eq!(ask(nodes, &word)?, format!("{word} {}", number / 100 + 1));
        }
        Ok::<_, Box<dyn Error>>(())
    };

    let mut nodes = start(&[1, 2, 3])?;
    say(&mut nodes, 0)?;
    let lost = nodes.pop().ok_or("there is no node")?.id;
    println!("500 words said; node {lost} was killed");

    say(&mut nodes, 500)?;
    println!("500 more said; node {lost} starts again");
    let mut returned = Process::start(directory, lost)?;
    let installed = returned.answer()?;
    println!("node {lost} {installed}");
    assert!(installed.starts_with("installed"));
    let known = returned.ask("")?;
    assert!(known.contains("word-99 10"));

    drop((nodes, returned));
    println!("all nodes were killed, and start again");
    assert_eq!(ask(&mut start(&[1, 2, 3])?, "")?, known);
    println!("they know what they knew");
    Ok(())
}
