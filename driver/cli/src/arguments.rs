//! A generic parser for subcommands that take operands and long flags. It collects the whole command line
//! first, and the subcommand then looks up what it needs.

use std::collections::BTreeMap;
use std::ffi::OsString;

use lexopt::{Arg, Parser};

use crate::flags::Usage;

/// Flags that several subcommands share, and that a type of their own collects.
pub trait Group {
    fn has(&self, flag: &str) -> bool;

    /// Records `flag`, and reads its value from `parser` if it has one.
    fn parse(&mut self, command: &str, flag: &str, parser: &mut Parser) -> Result<(), Usage>;

    /// Fills in what the command line has not given.
    fn finish(&mut self) -> Result<(), Usage>;
}

#[derive(Debug)]
pub struct Arguments {
    command: &'static str,
    pub operands: Vec<OsString>,
    flags: BTreeMap<String, OsString>,
}

impl Arguments {
    /// Parses the command line of `command`. Returns `None` if the user asked for help.
    ///
    /// `known` lists the accepted flags. `name=` means that the flag requires a value, and `name[=]` that it
    /// takes an optional value in the form `--name=value`. If `target` is given, its flags are
    /// accepted too and stored there.
    pub fn parse(
        command: &'static str,
        mut parser: Parser,
        known: &[&str],
        mut target: Option<&mut dyn Group>,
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
                    // Reject an empty value. Otherwise `--flag=$VAR` with an unset shell variable would mean
                    // the same as `--flag` without a value.
                    if value.as_ref().is_some_and(|it| it.is_empty()) {
                        return Err(Usage::flag(&flag, "has an empty value"));
                    }
                    arguments.flags.insert(flag, value.unwrap_or_default());
                }
                (Arg::Long(flag), Some(target)) if target.has(flag) => {
                    target.parse(command, &String::from(flag), &mut parser)?
                }
                (other, _) => return Err(refused(other.unexpected())),
            }
        }
        target.map(Group::finish).transpose()?;
        Ok(Some(arguments))
    }

    /// Returns the operands, or a usage error unless there is exactly one operand for each entry of `names`.
    pub fn exactly<const N: usize>(&self, names: [&str; N]) -> Result<&[OsString; N], Usage> {
        let command = self.command;
        self.operands[..].try_into().map_err(|_| {
            let wanted = if N == 0 { "no operand".into() } else { names.join(" and ") };
            Usage(format!("{command} takes {wanted}; see 'quorate {command} --help'"))
        })
    }

    pub fn flag(&self, name: &str) -> Option<&OsString> {
        self.flags.get(name)
    }

    pub fn required(&self, name: &str) -> Result<OsString, Usage> {
        self.flag(name).cloned().ok_or_else(|| Usage::missing(self.command, name))
    }
}
