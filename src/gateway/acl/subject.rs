//! A command as rules see it: its name, its subcommand, its categories and its keys.

use alloc::string::String;

use bytes::Bytes;

use crate::command::{CommandInfo, Group, Rights};
use crate::gateway::command_stats::Row;
use crate::gateway::commands::Commands;
use crate::gateway::control::Verb;
use crate::gateway::help::{self, Subcommand};
use crate::pubsub::Scope;

/// A set of Redis's ACL categories.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Categories(u32);

impl Categories {
    /// All of Redis's, in its order, so that rules written for Redis are valid here.
    #[rustfmt::skip]
    pub(crate) const NAMES: [&str; 21] = [
        "keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap", "hyperloglog", "geo",
        "stream", "pubsub", "admin", "fast", "slow", "blocking", "dangerous", "connection", "transaction", "scripting",
    ];

    pub(crate) const NONE: Self = Self(0);
    pub(crate) const FAST: Self = Self::of("fast");
    pub(crate) const SLOW: Self = Self::of("slow");
    pub(crate) const CONNECTION: Self = Self::of("connection");
    pub(crate) const TRANSACTION: Self = Self::of("transaction");
    pub(crate) const PUBSUB: Self = Self::of("pubsub");
    pub(crate) const SCRIPTING: Self = Self::of("scripting");
    pub(crate) const DANGEROUS: Self = Self::of("dangerous");
    /// Every command of `@admin` is also in these two.
    pub(crate) const ADMIN: Self = Self::of("admin").and(Self::SLOW).and(Self::DANGEROUS);

    /// For constants, where an unknown name is an error of the compiler.
    const fn of(name: &str) -> Self {
        let mut at = 0;
        while !crate::gateway::is_same(Self::NAMES[at], name) {
            at += 1;
        }
        Self(1 << at)
    }

    pub(crate) fn find(name: &[u8]) -> Option<Self> {
        Self::NAMES
            .iter()
            .position(|known| name.eq_ignore_ascii_case(known.as_bytes()))
            .map(|at| Self(1 << at))
    }

    pub(crate) const fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) const fn contain(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    pub(crate) fn names(self) -> impl Iterator<Item = &'static str> {
        (0..).zip(Self::NAMES).filter(move |(at, _)| self.contain(Self(1 << at))).map(|(_, name)| name)
    }

    pub(crate) fn of_data(info: &CommandInfo) -> Self {
        let group = match info.group {
            Group::String => const { Self::of("string") },
            Group::Bitmap => const { Self::of("bitmap") },
            Group::Generic | Group::Server => const { Self::of("keyspace") },
            _ => Self::NONE,
        };
        let kind = if info.flags.contains(&"write") {
            const { Self::of("write") }
        } else {
            const { Self::of("read") }
        };
        let speed = if info.flags.contains(&"fast") { Self::FAST } else { Self::SLOW };
        let is_dangerous = matches!(info.name, "keys" | "flushall" | "flushdb");
        group.and(kind).and(speed).and(if is_dangerous { Self::DANGEROUS } else { Self::NONE })
    }
}

/// A command or a subcommand.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Subject {
    row: Row,
    pub(super) name: &'static str,
    pub(super) subcommand: Option<&'static Subcommand>,
    pub(super) categories: Categories,
    arity: i32,
}

impl Subject {
    /// What `arguments` ask for, whose first is the name of `row`.
    pub(in crate::gateway) fn of(row: Row, arguments: &[Bytes]) -> Option<Self> {
        let (name, categories, arity) = match row {
            Row::Data(info) => (info.name, Categories::of_data(info), info.arity),
            Row::Control(control) => (control.name, control.categories, control.arity),
            Row::None => return None,
        };
        let command = Self { row, name, subcommand: None, categories, arity };
        let first = arguments.get(1).filter(|_| matches!(row, Row::Control(_)));
        Some(first.and_then(|first| command.subcommand(first)).unwrap_or(command))
    }

    /// The same by the name in `arguments`.
    pub(in crate::gateway) fn find(commands: &Commands, arguments: &[Bytes]) -> Option<Self> {
        Self::of(Row::find(arguments.first()?, commands), arguments)
    }

    /// All commands and subcommands.
    pub(super) fn all(commands: &Commands) -> impl Iterator<Item = Self> {
        let rows = commands.iter().map(Row::Data).chain(commands.controls().map(Row::Control));
        rows.filter_map(|row| Self::of(row, &[])).flat_map(|command| command.subcommands().chain([command]))
    }

    fn subcommands(self) -> impl Iterator<Item = Self> {
        help::table(if self.verb().is_some() { self.name } else { "" }).map(move |row| {
            let categories =
                if row.is_admin { self.categories.and(Categories::ADMIN) } else { self.categories };
            // Some subcommands are in a category that their container is not in.
            let own = match self.verb() {
                Some(Verb::Client) => Categories::CONNECTION,
                Some(Verb::Script) => Categories::SCRIPTING,
                Some(Verb::Pubsub) if row.name() != "HELP" => Categories::PUBSUB,
                _ => Categories::NONE,
            };
            Self { subcommand: Some(row), categories: categories.and(own), arity: row.arity, ..self }
        })
    }

    pub(super) fn subcommand(self, name: &[u8]) -> Option<Self> {
        self.subcommands()
            .find(|it| it.subcommand.is_some_and(|row| name.eq_ignore_ascii_case(row.name().as_bytes())))
    }

    /// Whether it is a command that has subcommands, and not one of them.
    pub(in crate::gateway) fn is_container(self) -> bool {
        self.subcommand.is_none() && self.subcommands().next().is_some()
    }

    pub(in crate::gateway) fn verb(self) -> Option<Verb> {
        match self.row {
            Row::Control(control) => Some(control.verb),
            Row::Data(_) | Row::None => None,
        }
    }

    /// Whether everybody may run it, even before logging in.
    pub(super) fn is_free(self) -> bool {
        matches!(self.verb(), Some(Verb::Auth | Verb::Hello | Verb::Quit | Verb::Reset))
    }

    pub(super) fn is_admin(self) -> bool {
        self.categories.contain(Categories::ADMIN)
    }

    /// Whether it changes the whole database.
    pub(super) fn flushes(self) -> bool {
        matches!(self.row, Row::Data(info) if info.group == Group::Server && info.flags.contains(&"write"))
    }

    /// Redis's error if it does not take so many arguments.
    pub(in crate::gateway) fn arity_error(self, arguments: usize) -> Option<String> {
        (!crate::gateway::control::is_arity(self.arity, arguments))
            .then(|| alloc::format!("ERR wrong number of arguments for '{}' command", self.full_name()))
    }

    /// Such as `get` or `config|set`.
    pub(in crate::gateway) fn full_name(self) -> String {
        match self.subcommand {
            Some(row) => alloc::format!("{}|{}", self.name, row.name()).to_ascii_lowercase(),
            None => self.name.to_ascii_lowercase(),
        }
    }

    /// Whether rules judge its channels instead of its keys.
    pub(in crate::gateway) fn has_channels(self) -> bool {
        self.channels().is_some()
    }

    /// The scope of its channels, and how many of its first arguments are channels.
    pub(super) fn channels(self) -> Option<(Scope, usize)> {
        match self.verb()? {
            Verb::Publish(scope) => Some((scope, 1)),
            Verb::Subscribe(scope) => Some((scope, usize::MAX)),
            _ => None,
        }
    }

    /// The first key among `arguments` that is not `allowed`, and how many keys precede it.
    pub(super) fn first_refused(
        self,
        arguments: &[Bytes],
        mut allowed: impl FnMut(&[u8], Rights) -> bool,
    ) -> Option<(usize, &Bytes)> {
        let refused = |(nth, (key, rights))| (!allowed(Bytes::as_ref(key), rights)).then_some((nth, key));
        match self.row {
            Row::Data(info) => info
                .keys_in(arguments)
                .map(|(key, access)| (key, access.rights))
                .enumerate()
                .find_map(refused),
            Row::Control(control) if matches!(control.verb, Verb::Watch | Verb::Eval | Verb::EvalRo) => {
                let rights = Rights { read: control.verb != Verb::Watch, write: control.verb == Verb::Eval };
                control.keys().among(arguments).map(|key| (key, rights)).enumerate().find_map(refused)
            }
            Row::Control(_) | Row::None => None,
        }
    }
}
