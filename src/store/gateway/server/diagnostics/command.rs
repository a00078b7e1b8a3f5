//! The COMMAND command and the HELP subcommands, which are generated from the command specs. Cluster clients
//! use COMMAND to find the keys of a command, and redis-cli uses it to show hints.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use bytes::Bytes;

use crate::command::{
    self, Argument, ArgumentKind, Categories, CommandError, CommandInfo, Flag, Group, KeyAccess,
    KeyPositions, KeySpec, describe,
};
use crate::gateway::connection::{Connection, Step};
use crate::gateway::reply::{Reply, fields, number};
use crate::gateway::server::{ANY_TIME, Answer, ServerCommand, answer, argument, rest, retain_matching};
use crate::gateway::table::{CommandSpec, Commands};
use crate::redis::resp::write;

#[rustfmt::skip]
pub(in crate::gateway::server) const COMMAND: ServerCommand = row("command", -1, "", "Returns details about all commands.")
    .since(Group::Server, "2.8.13").runs(info).containing(&[
        row("command|count", 2, "", "Return the total number of commands in this server.")
            .runs(|connection, _, _| answer(Reply::number(connection.commands.offered().count() as u64))),
        row("command|docs", -2, "[name...]", "Return documentation details about commands.").runs(docs),
        row("command|getkeys", -3, "command [arg]...", "Return the keys of a call.").runs(getkeys),
        row("command|getkeysandflags", -3, "command [arg]...", "Return the keys of a call, and how it uses them.")
            .runs(getkeysandflags),
        row("command|info", -2, "[name...]", "Return details about commands.").runs(info),
        row("command|list", -2, "[FILTERBY (MODULE name|ACLCAT category|PATTERN pattern:pattern)]",
            "Return the names of all commands and subcommands.").runs(list),
        command::help("command|help").also_in(Categories::CONNECTION).runs(help),
    ]);

const fn row(name: &'static str, arity: i32, syntax: &'static str, summary: &'static str) -> CommandInfo {
    describe(name, arity, ANY_TIME, syntax, summary).also_in(Categories::CONNECTION)
}

/// The maximum number of commands and subcommands that one COMMAND INFO or COMMAND DOCS may ask for by name.
/// The limit bounds the size of the reply, and is higher than the number of commands that exist.
const MAX_NAMES: usize = 1024;

/// Looks up the spec for each of `names`, such as `get` or `client|list`. An unknown name gives `None`. If
/// `names` is empty, returns the specs of all commands.
fn named(commands: &Commands, names: &[Bytes]) -> Result<Vec<Option<CommandSpec>>, Reply> {
    let find = |name: &[u8]| {
        commands.spec_of(name).filter(|row| row.server().is_none_or(|it| commands.supports(it)))
    };
    let find_subcommand = |name: &[u8]| {
        let mut parts = name.splitn(2, |byte| *byte == b'|');
        find(parts.next()?)?.subcommand(parts.next()?)
    };
    if names.is_empty() {
        return Ok(commands.offered().map(Some).collect());
    }
    let names = names.iter().take(MAX_NAMES + 1);
    let rows: Vec<_> = names.map(|name| find(name).or_else(|| find_subcommand(name))).collect();
    if rows.len() + rows.iter().flatten().flat_map(|row| row.subcommands()).count() > MAX_NAMES {
        return Err(Reply::error("ERR too many names: at most 1024 at once, with their subcommands"));
    }
    Ok(rows)
}

fn list(connection: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    let mut rows: Vec<_> = connection.commands.offered_with_subcommands().collect();
    match rest(arguments, 2) {
        [] => {}
        [by, kind, wanted] if by.eq_ignore_ascii_case(b"filterby") => match &kind.to_ascii_lowercase()[..] {
            b"pattern" => {
                retain_matching(&mut rows, rest(arguments, 4), |row| row.name.to_ascii_lowercase())?
            }
            b"aclcat" => {
                rows.retain(|row| Categories::find(wanted).is_some_and(|it| row.categories().contain(it)))
            }
            b"module" => rows.clear(),
            _ => return Err(CommandError::Syntax.into()),
        },
        _ => return Err(CommandError::Syntax.into()),
    }
    answer(Reply::list(rows.iter().map(|row| row.name.to_ascii_lowercase())))
}

fn getkeys(connection: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    answer(Reply::list(keys_of(connection.commands, rest(arguments, 2))?.into_iter().map(|(key, _)| key)))
}

fn getkeysandflags(connection: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    let keys = keys_of(connection.commands, rest(arguments, 2))?;
    answer(Reply::of(|out| {
        write::array(out, keys.len());
        for (key, access) in keys {
            write::array(out, 2);
            write::bulk(out, key);
            write_flags(out, access.flags());
        }
    }))
}

fn keys_of<'a>(commands: &Commands, call: &'a [Bytes]) -> Result<Vec<(&'a Bytes, KeyAccess)>, Reply> {
    let row = commands.resolve(call).filter(|row| !row.is_container());
    let row = row.ok_or_else(|| Reply::error("ERR Invalid command specified"))?;
    if !row.takes(call.len()) {
        return Err(Reply::error("ERR Invalid number of arguments specified for command"));
    }
    let (row, call) = commands.carried(row, call).unwrap_or((row, call));
    let keys: Vec<_> = row.keys_in(call).filter(|(_, access)| *access != KeyAccess::NOT_KEY).collect();
    if keys.is_empty() && !row.has(Flag::NoMandatoryKeys) {
        return Err(Reply::error("ERR The command has no key arguments"));
    }
    Ok(keys)
}

fn info(connection: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let rows = named(connection.commands, rest(arguments, 2))?;
    answer(Reply::of(|out| {
        write::array(out, rows.len());
        for row in rows {
            match row {
                Some(row) => write_info(out, row, step.context.process.sharding.table.is_some()),
                None => write::null(out),
            }
        }
    }))
}

/// Writes the ten-element array with which COMMAND INFO describes one command.
fn write_info(out: &mut Vec<u8>, row: CommandSpec, is_sharded: bool) {
    write::array(out, 10);
    write::bulk(out, row.name.to_ascii_lowercase().as_bytes());
    write::integer(out, row.arity.into());
    write_flags(out, row.flags.iter());
    for position in [row.keys.first, row.keys.last, row.keys.step] {
        write::integer(out, position.into());
    }
    write_flags(out, row.categories().names().map(|name| format!("@{name}")));
    let tips: Vec<_> = ["request_policy", "response_policy"]
        .into_iter()
        .zip(policies(row.name))
        .filter(|_| is_sharded)
        .collect();
    write::set(out, tips.len());
    tips.iter().for_each(|(kind, policy)| write::bulk(out, format!("{kind}:{policy}").as_bytes()));
    write::set(out, row.key_specs().count());
    row.key_specs().for_each(|spec| write_key_spec(out, spec));
    if row.is_container() {
        write::array(out, row.subcommands().count())
    } else {
        write::set(out, 0)
    }
    row.subcommands().for_each(|subcommand| write_info(out, subcommand, is_sharded));
}

/// Returns the Redis command tips `request_policy` and `response_policy` for a command. They tell a cluster
/// client which nodes to send the command to, and how to combine the replies. Only a sharded cluster reports
/// them, because otherwise any node can run any command.
fn policies(name: &str) -> &'static [&'static str] {
    match name {
        "dbsize" => &["all_shards", "agg_sum"],
        "keys" => &["all_shards"],
        "info" | "randomkey" => &["all_shards", "special"],
        "scan" => &["special", "special"],
        "wait" | "waitaof" => &["all_shards", "agg_min"],
        "script|exists" => &["all_shards", "agg_logical_and"],
        "script|kill" | "function|kill" => &["all_shards", "one_succeeded"],
        "flushall" | "flushdb" | "ping" | "script|load" | "script|flush" | "function|load"
        | "function|delete" | "function|flush" | "function|restore" | "acl|setuser" | "acl|deluser" => {
            &["all_shards", "all_succeeded"]
        }
        "config|set" => &["all_nodes", "all_succeeded"],
        "del" | "exists" | "touch" | "unlink" => &["multi_shard", "agg_sum"],
        "mget" => &["multi_shard"],
        "mset" => &["multi_shard", "all_succeeded"],
        _ => &[],
    }
}

fn write_flags(out: &mut Vec<u8>, flags: impl Iterator<Item: AsRef<str>>) {
    let flags: Vec<_> = flags.collect();
    write::set(out, flags.len());
    flags.iter().for_each(|flag| write::simple(out, flag.as_ref()));
}

fn write_key_spec(out: &mut Vec<u8>, spec: KeySpec) {
    let KeyPositions { first, last, step, are_counted } = spec.positions;
    let part = |out: &mut Vec<u8>, name: &str, kind, keyword: Option<&str>, numbers: &[(&str, i32)]| {
        write::bulk(out, name.as_bytes());
        write::map(out, 2);
        fields(out, [("type", kind)]);
        write::bulk(out, b"spec");
        write::map(out, usize::from(keyword.is_some()) + numbers.len());
        fields(out, keyword.map(|keyword| ("keyword", keyword)));
        for (name, number) in numbers {
            write::bulk(out, name.as_bytes());
            write::integer(out, (*number).into());
        }
    };
    write::map(out, 3);
    write::bulk(out, b"flags");
    write_flags(out, spec.access.flags().chain(spec.variable.map(|_| "variable_flags")));
    if spec.search.is_some() {
        part(out, "begin_search", "unknown", None, &[]);
        return part(out, "find_keys", "unknown", None, &[]);
    }
    match spec.keyword {
        Some((keyword, from)) => {
            part(out, "begin_search", "keyword", Some(keyword), &[("startfrom", from.into())])
        }
        None => part(out, "begin_search", "index", None, &[("index", first - i32::from(are_counted))]),
    }
    if are_counted {
        return part(
            out,
            "find_keys",
            "keynum",
            None,
            &[("keynumidx", 0), ("firstkey", 1), ("keystep", step)],
        );
    }
    // Redis reports `lastkey` relative to the first key, unless it is negative and so counts from the last
    // argument.
    let last = if last < 0 { last } else { last - first };
    part(
        out,
        "find_keys",
        "range",
        None,
        &[("lastkey", last), ("keystep", step), ("limit", spec.limit.into())],
    );
}

fn docs(connection: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    let rows: Vec<_> = named(connection.commands, rest(arguments, 2))?.into_iter().flatten().collect();
    answer(Reply::of(|out| write_docs(out, &rows, connection.commands)))
}

fn write_docs(out: &mut Vec<u8>, rows: &[CommandSpec], commands: &Commands) {
    write::map(out, rows.len());
    for row in rows {
        // A subcommand inherits its group and its `since` version from its parent command.
        let container = commands.spec_of(row.names().0.as_bytes()).unwrap_or(*row);
        let (group, since, arguments) = (container.group.name(), container.since, row.arguments());
        write::bulk(out, row.name.to_ascii_lowercase().as_bytes());
        write::map(out, 4 + usize::from(!arguments.is_empty()) + usize::from(row.is_container()));
        fields(
            out,
            [("summary", row.summary), ("since", since), ("group", group), ("complexity", row.complexity)],
        );
        if !arguments.is_empty() {
            let last_spec = row.key_specs().count().saturating_sub(1) as u64;
            write_arguments(out, &arguments, &mut (0..).map(|nth| last_spec.min(nth)));
        }
        if row.is_container() {
            write::bulk(out, b"subcommands");
            write_docs(out, &row.subcommands().collect::<Vec<_>>(), commands);
        }
    }
}

/// Writes the `arguments` field of a COMMAND DOCS reply. `specs` yields the index of the key specification for
/// each key argument, in order.
fn write_arguments(out: &mut Vec<u8>, arguments: &[Argument], specs: &mut dyn Iterator<Item = u64>) {
    write::bulk(out, b"arguments");
    write::array(out, arguments.len());
    for argument in arguments {
        let (of_type, parts) = match &argument.kind {
            ArgumentKind::Token => ("pure-token", None),
            ArgumentKind::Value { of_type, .. } => (*of_type, None),
            ArgumentKind::Block(parts) => ("block", Some(parts)),
            ArgumentKind::OneOf(parts) => ("oneof", Some(parts)),
        };
        let spec = if of_type == "key" { specs.next() } else { None };
        let flags = [
            ("optional", argument.is_optional),
            ("multiple", argument.is_multiple),
            ("multiple_token", argument.repeats_token),
        ];
        let has_flags = argument.is_optional || argument.is_multiple;
        let others = [spec.is_some(), argument.token.is_some(), has_flags, parts.is_some()];
        write::map(out, 2 + others.into_iter().filter(|is_there| *is_there).count());
        fields(out, [("name", name_of(argument).as_str()), ("type", of_type)]);
        if let Some(spec) = spec {
            write::bulk(out, b"key_spec_index");
            number(out, spec);
        }
        fields(out, argument.token.map(|token| ("token", token)));
        if has_flags {
            write::bulk(out, b"flags");
            write_flags(out, flags.into_iter().filter_map(|(name, is_set)| is_set.then_some(name)));
        }
        if let Some(parts) = parts {
            write_arguments(out, parts, specs);
        }
    }
}

fn name_of(argument: &Argument) -> String {
    match &argument.kind {
        ArgumentKind::Token => argument.token.unwrap_or_default().to_ascii_lowercase(),
        ArgumentKind::Value { name, .. } => name.to_string(),
        ArgumentKind::Block(parts) | ArgumentKind::OneOf(parts) => {
            parts.iter().map(name_of).collect::<Vec<_>>().join("_")
        }
    }
}

/// Handles the HELP subcommand of any container command, such as CLIENT HELP, by listing the syntax and summary
/// of each subcommand.
pub(in crate::gateway) fn help(connection: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    let container = connection.commands.spec_of(argument(arguments, 0)).ok_or(CommandError::Syntax)?;
    let title = container.name.to_ascii_uppercase();
    let mut lines = alloc::vec![format!("{title} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:")];
    for row in container.takes(1).then_some(container).into_iter().chain(container.subcommands()) {
        let name = row.names().1.map_or("(no subcommand)".into(), str::to_ascii_uppercase);
        lines.push(row.arguments().iter().fold(name, |usage, argument| format!("{usage} {argument}")));
        lines.push(format!("    {}", row.summary));
    }
    answer(Reply::of(|out| {
        write::array(out, lines.len());
        lines.iter().for_each(|line| write::simple(out, line));
    }))
}
