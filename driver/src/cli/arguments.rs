//! A command line of operands and long flags, read as a whole.

use std::collections::BTreeMap;
use std::ffi::OsString;

use lexopt::{Arg, Parser};

use super::connect_flags::ConnectFlags;
use crate::flags::Usage;

pub(super) struct Arguments {
    command: &'static str,
    pub(super) operands: Vec<OsString>,
    flags: BTreeMap<String, OsString>,
}

impl Arguments {
    /// `known` are the flags of `command`, with `=` after those that take a value, and `[=]` after those that may
    /// have one attached. `None` if help is asked for.
    pub(super) fn parse(
        command: &'static str,
        mut parser: Parser,
        known: &[&str],
        mut target: Option<&mut ConnectFlags>,
    ) -> Result<Option<Self>, Usage> {
        let refused = |error: lexopt::Error| Usage::refused(command, &error);
        let mut arguments = Self { command, operands: Vec::new(), flags: BTreeMap::new() };
        while let Some(argument) = parser.next().map_err(refused)? {
            match (argument, &mut target) {
                (Arg::Long("help") | Arg::Short('h'), _) => return Ok(None),
                (Arg::Value(operand), _) => arguments.operands.push(operand),
                (Arg::Long(flag), _) if known.contains(&flag) => {
                    drop(arguments.flags.insert(flag.into(), OsString::new()))
                }
                (Arg::Long(flag), _) if known.contains(&&*format!("{flag}=")) => {
                    arguments.flags.insert(flag.into(), parser.value().map_err(refused)?);
                }
                (Arg::Long(flag), _) if known.contains(&&*format!("{flag}[=]")) => {
                    let flag = String::from(flag);
                    let value = parser.optional_value();
                    // An empty variable of a script must not turn into the meaning of the bare flag.
                    if value.as_ref().is_some_and(|it| it.is_empty()) {
                        return Err(Usage::flag(&flag, "has an empty value"));
                    }
                    arguments.flags.insert(flag, value.unwrap_or_default());
                }
                (Arg::Long(flag), Some(target)) if ConnectFlags::takes(flag) => {
                    target.take(command, &String::from(flag), &mut parser)?
                }
                (other, _) => return Err(refused(other.unexpected())),
            }
        }
        target.map(ConnectFlags::complete).transpose()?;
        Ok(Some(arguments))
    }

    /// The operands, if there is one for each of `names`.
    pub(super) fn exactly<const N: usize>(&self, names: [&str; N]) -> Result<&[OsString; N], Usage> {
        let command = self.command;
        self.operands[..].try_into().map_err(|_| {
            Usage(format!("{command} takes {}; see 'quorate {command} --help'", names.join(" and ")))
        })
    }

    pub(super) fn flag(&self, name: &str) -> Option<&OsString> {
        self.flags.get(name)
    }

    pub(super) fn required(&self, name: &str) -> Result<OsString, Usage> {
        self.flag(name).cloned().ok_or_else(|| Usage::missing(self.command, name))
    }
}
