//! Runs a node in a process of its own, so that it can be killed and its memory is its own.

use std::io::{self, BufRead, BufReader, Lines, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{self, Child, ChildStdout, Stdio};
use std::{env, fs};

use crate::Result;
use crate::nodes::Spawn;

/// Returns `count` addresses on loopback that are free at present.
pub fn free_addresses(count: usize) -> Result<Vec<String>> {
    let ports = (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<io::Result<Vec<_>>>()?;
    ports.into_iter().map(|it| Ok(it.local_addr()?.to_string())).collect()
}

/// Returns the processor time in seconds of the process or the thread that has this `folder` in `/proc`.
pub fn processor_time(folder: impl AsRef<Path>) -> f64 {
    let stat = fs::read_to_string(Path::new("/proc").join(folder).join("stat")).unwrap_or_default();
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    fields.skip(11).take(2).filter_map(|it| it.parse::<f64>().ok()).sum::<f64>() / 100.0
}

/// Returns the processor time in seconds of this process's threads that have this `name`.
pub fn thread_time(name: &str) -> f64 {
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten().map(|it| it.path());
    let has_name = |it: &PathBuf| fs::read_to_string(it.join("comm")).is_ok_and(|it| it.trim() == name);
    threads.filter(has_name).map(processor_time).sum()
}

/// Prints the numbers that `obey` returns for each line of the input, until the input ends.
pub fn take_orders(mut obey: impl FnMut(&[&str]) -> Result<Vec<u64>>) -> Result<()> {
    for line in io::stdin().lines() {
        let numbers = obey(&Vec::from_iter(line?.split(' ')))?;
        println!("{}", Vec::from_iter(numbers.iter().map(u64::to_string)).join(" "));
    }
    Ok(())
}

/// A process that runs a node, and obeys the lines of its input. Dropping it kills the process.
pub struct Process(Child, Lines<BufReader<ChildStdout>>);

impl Process {
    /// `case` selects the code of the node.
    pub fn start<D: Spawn>(case: &str, id: usize, root: &Path, addresses: &[String]) -> Result<Self> {
        let mut command = process::Command::new(env::current_exe()?);
        command.args([D::NAME, case, &id.to_string()]).arg(root.join(id.to_string())).args(addresses);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let lines = BufReader::new(child.stdout.take().ok_or("no pipe")?).lines();
        Ok(Self(child, lines))
    }

    pub fn id(&self) -> u32 {
        self.0.id()
    }

    pub fn ask<const N: usize>(&mut self, order: &str) -> Result<[u64; N]> {
        writeln!(self.0.stdin.as_ref().ok_or("no pipe")?, "{order}")?;
        let line = self.1.next().ok_or("a node has ended")??;
        let numbers =
            line.split_whitespace().map(str::parse).collect::<std::result::Result<Vec<u64>, _>>()?;
        Ok(numbers.try_into().map_err(|_| format!("`{line}` is no answer to `{order}`"))?)
    }

    /// Closes the input, at which the node shuts down.
    pub fn stop(&mut self) -> Result<()> {
        self.0.wait()?.success().then_some(()).ok_or("a node has failed".into())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // A process that has ended needs neither.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}
