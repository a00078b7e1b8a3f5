//! The subcommand `sql`.

use std::io::{self, Read};

use ciborium::Value;
use lexopt::Parser;
use quorate_core::internal::{SqlReply, SqlResult, has_effects};
use quorate_core::raft::Version;
use quorate_core::remote::Order;
use quorate_core::typed::decode;

use super::Program;
use super::doors::Doors;
use super::show::{json, table, tell};
use super::unusable;
use crate::shell::{Failure, printable};
use crate::{flags, text};

const HELP: &str = "\
usage: quorate sql SQL [--write] [FLAGS]

Runs statements in one transaction, and prints their rows. SQL may be - for standard input, as it must be
if it begins with a comment. The statements see every write that was acknowledged before, and can only read
unless you give --write. The table is for reading; --json has the exact values, with blobs in hexadecimal.

  --write                  run them as one command on all nodes; if any statement fails, nothing is changed
                           No function of the program runs, so its feeds and its checks are left out

Exit codes: 0 done; 2 a flag is invalid; 3 not done; 4 it is unknown whether a write was done.
";

pub(super) fn sql(parser: Parser, own: &Program) -> Result<(), Failure> {
    let (doors, arguments) = Doors::parse("sql", HELP, (parser, own), &["write"])?;
    if own.has_groups {
        arguments.required("group")?;
    }
    let text = match &arguments.exactly(["the SQL, in quotes"])?[0] {
        operand if operand == "-" => {
            let mut bytes = Vec::new();
            io::stdin().read_to_end(&mut bytes).map_err(unusable)?;
            text::decode(&bytes).map_err(|why| unusable(format!("standard input, {why}")))?
        }
        operand => flags::text("sql", operand.clone())?,
    };
    let writes = arguments.flag("write").is_some();
    // A node whose migration has failed is not ready, and this SQL may be the cure.
    let mut node = doors.choose(|it| match it.leader {
        _ if !has_effects(Version::new(it.build.0, 0)) => Err("its build is too old for this command".into()),
        Some(leader) => Ok((it.not_ready.is_none(), (leader == it.id) == writes)),
        None => Err("it knows no leader".into()),
    })?;
    let reply = decode::<SqlReply>(&node.order(&Order::Sql { text, writes })?).map_err(unusable)?;
    let results = reply.map_err(|why| {
        let advice =
            if !writes && why.contains("can only read") { "; to change anything, add --write" } else { "" };
        Failure::not_done(printable(&format!("not done: {why}{advice}")))
    })?;
    let texts = Vec::from_iter(results.iter().map(|it| describe(it, writes)));
    tell(&arguments, &results, &texts.join("\n"));
    Ok(())
}

fn describe(SqlResult { columns, rows, changes }: &SqlResult, writes: bool) -> String {
    let cell = |value: &Value| match value {
        Value::Null => "NULL".into(),
        Value::Text(text) => text.clone(),
        Value::Bytes(_) => format!("x'{}'", json(value).trim_matches('"')),
        _ => json(value),
    };
    let cells = rows.iter().map(|row| row.iter().map(cell).collect());
    let table = table(&Vec::from_iter((!rows.is_empty()).then(|| columns.clone()).into_iter().chain(cells)));
    match writes && (rows.is_empty() || *changes > 0) {
        true => format!("{table}changed rows: {changes}\n"),
        false if rows.is_empty() => "no rows\n".into(),
        false => table,
    }
}
