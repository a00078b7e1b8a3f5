//! The subcommands that replay the past with this build: `log` and `verify`.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, BufWriter, Write};
use std::path::Path;

use lexopt::Parser;
use quorate_core::Context;
use quorate_core::typed::TypedMachine;
use quorate_handle::{Applied, History, HistoryError, Panicked};
use serde::Serialize;

use super::backup::Described;
use super::kind::{Kind, directories};
use super::show::{json, progress, tell, time};
use super::{parse, unusable};
use crate::arguments::Arguments;
use crate::flags::{self, Usage};
use crate::shell::{Failure, complain, is_written, printable};

const LOG_HELP: &str = "\
usage: quorate log DIR… [--from INDEX] [--voided] [--json]

Shows each command with its index, its time and its reply, each expiry, and each command that was voided
because it panicked. DIR is the directory of a stopped node, or a copy of a running node's directory.
Nothing is written.

The log reaches back to the node's last snapshot, or as far as its program keeps a history. A node saves a
snapshot when it shuts down, so copy the directory while the node runs.

  --from INDEX  begin at this index
  --voided      show only the commands that have panicked
  --json        print one JSON object for each line

Exit codes: 0 done; 2 a flag, a directory or the output cannot be used; 3 this build cannot apply an entry.
";

const VERIFY_HELP: &str = "\
usage: quorate verify FILE [--json]
       quorate verify DIR… [--json]

With a FILE, checks that this backup is intact, and that this build can load it.

With directories as for 'quorate log', replays their history with this build, and compares the state with
each snapshot on the way. Run that with a new build before you roll it out. It needs a snapshot that
follows a command, so take the directory of a node that has shut down, or of one that keeps a history.

  --json  print JSON

Exit codes: 0 all is well; 1 this build comes to another state; 2 a flag, a file or a directory cannot be
used, also a damaged file; 3 nothing was compared, or this build cannot apply an entry.
";

/// The exit code for a negative result.
const DIFFERS: u8 = 1;

/// One line of `log`.
#[derive(Serialize)]
#[serde(bound = "")]
struct Line<S: TypedMachine> {
    index: u64,
    time: String,
    kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    command: Option<S::Command>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reply: Option<S::Reply>,
    #[serde(skip_serializing_if = "Option::is_none")]
    panic: Option<String>,
}

impl<S: TypedMachine> Line<S> {
    fn new(context: Context, kind: &'static str) -> Self {
        Self {
            index: context.index,
            time: time(context.unix_ms),
            kind,
            command: None,
            reply: None,
            panic: None,
        }
    }

    fn of_change(change: Applied<S::Command, S::Reply>) -> Self {
        match change {
            Applied::Command { context, command, reply } => {
                Self { command: Some(command), reply: Some(reply), ..Self::new(context, "command") }
            }
            Applied::Expiry { context } => Self::new(context, "expiry"),
        }
    }

    fn of_void(void: Panicked<S::Command>) -> Self {
        Self { command: void.command, panic: Some(void.message), ..Self::new(void.context, "voided") }
    }

    fn text(&self) -> String {
        let command = self.command.as_ref().map_or_else(|| "a command that was not kept".into(), json);
        let what = match (&self.reply, &self.panic) {
            (Some(reply), _) => format!("{command} -> {}", json(reply)),
            (None, Some(message)) => format!("voided {command}, which has panicked: {message}"),
            (None, None) => self.kind.into(),
        };
        printable(&format!("{} {} {what}", self.index, self.time))
    }
}

fn failure(error: HistoryError) -> Failure {
    match error {
        HistoryError::Files(_) => unusable(error),
        HistoryError::Differs { .. } => {
            Failure::Failed { code: DIFFERS, text: printable(&error.to_string()) }
        }
        _ => Failure::not_done(printable(&error.to_string())),
    }
}

fn open<S: TypedMachine>(command: &str, arguments: &Arguments) -> Result<History<S>, Failure> {
    if arguments.operands.is_empty() {
        return Err(Usage(format!("{command} takes a directory; see 'quorate {command} --help'")).into());
    }
    History::open(directories(&arguments.operands)?).map_err(failure)
}

pub(super) fn log<S: TypedMachine>(parser: Parser) -> Result<(), Failure> {
    let arguments = parse("log", LOG_HELP, parser, &["from=", "voided"])?;
    let from =
        arguments.flag("from").map(|it| flags::number("from", it, 0..=u64::MAX)).transpose()?.unwrap_or(0);
    let reading = progress("reading the log", "");
    let mut history = open::<S>("log", &arguments)?;
    let panics = history.panics();
    drop(reading);
    complain(format_args!(
        "the directories have the entries after index {}, up to {}",
        history.range().start(),
        history.range().end()
    ));

    let mut out = BufWriter::new(io::stdout().lock());
    // Returns `false` once the reader has gone, as `head` does.
    let mut print = |line: Line<S>| {
        let text = || if arguments.flag("json").is_some() { json(&line) } else { line.text() };
        line.index < from || is_written(writeln!(out, "{}", text()))
    };
    if arguments.flag("voided").is_some() {
        panics.map_err(failure)?.into_iter().map(Line::of_void).all(print);
    } else {
        // An entry that cannot be applied is reported after the changes before it.
        print_changes(&mut history, panics.unwrap_or_default(), &mut print)?;
    }
    is_written(out.flush());
    Ok(())
}

/// Prints the changes of `history` and its `panics` in the order of the log, until `print` returns `false`.
fn print_changes<S: TypedMachine>(
    history: &mut History<S>,
    panics: Vec<Panicked<S::Command>>,
    mut print: impl FnMut(Line<S>) -> bool,
) -> Result<(), Failure> {
    let mut voids = VecDeque::from_iter(panics.into_iter().map(Line::of_void));
    loop {
        let next = match history.next_change() {
            Err(error @ HistoryError::Reply(..)) => {
                complain(printable(&error.to_string()));
                continue;
            }
            next => next.map_err(failure)?.map(Line::of_change),
        };
        while let Some(void) = voids.pop_front_if(|void| next.as_ref().is_none_or(|it| void.index < it.index))
        {
            print(void);
        }
        if !next.is_some_and(&mut print) {
            return Ok(());
        }
    }
}

pub(super) fn verify<S: TypedMachine>(parser: Parser, kind: &Kind<S>) -> Result<(), Failure> {
    let arguments = parse("verify", VERIFY_HELP, parser, &[])?;
    if let [path] = &arguments.operands[..]
        && !Path::new(path).is_dir()
    {
        let backup = Described::from(&kind.check_backup(path.as_ref())?);
        let text = format!(
            "{} is intact, and this build can load it: index {}, {} bytes",
            path.display(),
            backup.index,
            backup.bytes
        );
        tell(&arguments, &backup, &text);
        return Ok(());
    }
    if kind.database.is_some() {
        return Err(unusable(
            "for a database, verify takes only a backup; its log has statements, which any build repeats",
        ));
    }
    let replaying = progress("replaying the history", "");
    let (first, last) = open::<S>("verify", &arguments)?.verify().map_err(failure)?.into_inner();
    drop(replaying);
    let text = format!("this build comes to the same states for the entries {first} to {last}");
    tell(&arguments, &BTreeMap::from([("first", first), ("last", last)]), &text);
    Ok(())
}
