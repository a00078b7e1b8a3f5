//! The syntax of each command as text, from which a test generates the manual's list of commands.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::Commands;
use crate::command::{Argument, ArgumentKind, CommandInfo};

impl Commands {
    /// Every command and subcommand that a client can call, with its syntax, such as `DEL key [key ...]`.
    /// A subcommand has the group and the release of its command, as in `COMMAND DOCS`.
    #[doc(hidden)]
    pub fn usages(&self) -> Vec<(CommandInfo, String)> {
        let mut all = Vec::new();
        for command in self.offered() {
            let is_callable = !command.is_container() || command.takes(1);
            for spec in is_callable.then_some(command).into_iter().chain(command.subcommands()) {
                let name = spec.name.replace('|', " ").to_ascii_uppercase();
                let usage = spec.arguments().iter().fold(name, |usage, it| format!("{usage} {}", syntax(it)));
                let info = spec.info().since(command.group, command.since);
                all.push((info.from_level(spec.level.max(command.level)), usage));
            }
        }
        all
    }
}

/// One argument, with `[…]` if it is optional, `(a|b)` for a choice, and `a [a ...]` for a repetition.
fn syntax(argument: &Argument) -> String {
    let join = |all: &[Argument], by| all.iter().map(syntax).collect::<Vec<_>>().join(by);
    let needs_parentheses = !argument.is_optional || argument.is_multiple || argument.token.is_some();
    let value = match &argument.kind {
        ArgumentKind::Token => None,
        ArgumentKind::Value { name, .. } => Some(String::from(*name)),
        ArgumentKind::Block(all) => Some(join(all, " ")),
        ArgumentKind::OneOf(all) if needs_parentheses => Some(format!("({})", join(all, "|"))),
        ArgumentKind::OneOf(all) => Some(join(all, "|")),
    };
    let once = argument.token.into_iter().chain(value.as_deref()).collect::<Vec<_>>().join(" ");
    let repeated = value.as_ref().filter(|_| !argument.repeats_token).unwrap_or(&once);
    match (argument.is_optional, argument.is_multiple) {
        (false, false) => once,
        (true, false) => format!("[{once}]"),
        (false, true) => format!("{once} [{repeated} ...]"),
        (true, true) => format!("[{once} [{repeated} ...]]"),
    }
}
