//! The subcommand `log` for a database, whose entries have their replies and their statements.

use std::fmt::Write as _;
use std::io::{self, BufWriter, Write};

use ciborium::Value;
use lexopt::Parser;
use quorate_core::internal::{AFTER_OUTAGE, EXPIRE, Listed, LoggedStatement, SQL, is_internal};
use quorate_core::replica::StateMachine;
use quorate_core::typed::decode;
use quorate_handle::internal::DatabaseLog;
use serde::Serialize;

use super::kind::{Tools, directories};
use super::show::{json, progress, time};
use super::{parse, unusable};
use crate::flags::{self, Usage};
use crate::shell::{Failure, complain, is_written, printable};

const HELP: &str = "\
usage: quorate log DIR… [--from INDEX] [--json]

Shows each command with its index, its time, its reply and the statements that have changed the database.
It also shows each expiry, and the SQL of 'quorate sql --write'. DIR is the directory of a stopped node, or
a copy of a running node's directory. Nothing is written.

The log reaches back at least to the database's last sync, or as far as its program keeps a history. To undo
a command, give the index before it to 'quorate recover --until'.

  --from INDEX  begin at this index
  --json        print one JSON object for each line

Exit codes: 0 done; 2 a flag, a directory or the output cannot be used.
";

/// One command. It has no types of the program, so that any build can show the commands of any other.
#[derive(Serialize)]
struct Line {
    index: u64,
    time: String,
    kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    command: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reply: Option<Value>,
    statements: Vec<LoggedStatement>,
}

impl Line {
    /// Returns `None` for an internal command without statements.
    fn of<S: StateMachine>(Listed { context, command, result }: Listed, tools: &Tools<S>) -> Option<Self> {
        let (reply, effects) = result.unzip();
        let statements = (tools.statements)(&command, &effects.unwrap_or_default());
        let kind = match &command[..] {
            other if !is_internal(other) => "command",
            _ if statements.is_empty() => return None,
            EXPIRE => "expiry",
            AFTER_OUTAGE => "outage",
            other if other.starts_with(SQL) => "sql",
            _ => "internal",
        };
        let value = |bytes: &[u8]| decode(bytes).ok().filter(|_| kind == "command");
        let (command, reply) = (value(&command), reply.and_then(|it| value(&it)));
        Some(Self { index: context.index, time: time(context.unix_ms), kind, command, reply, statements })
    }

    fn text(&self) -> String {
        let what = self.command.as_ref().map_or_else(|| self.kind.into(), json);
        let reply = self.reply.as_ref().map(|it| format!(" -> {}", json(it))).unwrap_or_default();
        let mut text = printable(&format!("{} {} {what}{reply}", self.index, self.time));
        for LoggedStatement { sql, values, changes } in &self.statements {
            let sql = Vec::from_iter(sql.lines().map(str::trim)).join(" ");
            let values = if values.is_empty() { String::new() } else { format!(" {}", json(values)) };
            let ending = changes.map_or("failed".into(), |it| format!("changed rows: {it}"));
            _ = write!(text, "\n    {} -> {ending}", printable(&(sql + &values)));
        }
        text
    }
}

pub(super) fn log<S: StateMachine>(parser: Parser, tools: &Tools<S>) -> Result<(), Failure> {
    let arguments = parse("log", HELP, parser, &["from="])?;
    let from =
        arguments.flag("from").map(|it| flags::number("from", it, 0..=u64::MAX)).transpose()?.unwrap_or(0);
    let directories = directories(&arguments.operands)?;
    let first = directories.first().ok_or(Usage("log takes a directory; see 'quorate log --help'".into()))?;
    let reading = progress("reading the log", "");
    let log = DatabaseLog::open(&directories).map_err(unusable)?;
    drop(reading);
    complain(log.range().map_or("the directories have no entries".into(), |it| {
        format!("the directories have the entries {} to {}", it.start(), it.end())
    }));
    let mut out = BufWriter::new(io::stdout().lock());
    // Returns `false` once the reader has gone, as `head` does.
    let print = |listed: Listed| {
        let line = Some(listed).filter(|it| it.context.index >= from).and_then(|it| Line::of(it, tools));
        let text = line.map(|it| if arguments.flag("json").is_some() { json(&it) } else { it.text() });
        text.is_none_or(|text| is_written(writeln!(out, "{text}")))
    };
    log.list((tools.listing)(first), print).map_err(unusable)?;
    is_written(out.flush());
    Ok(())
}
