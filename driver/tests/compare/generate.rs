//! Generates episodes: random sequences of commands that run on an empty database and on new connections.

use std::fmt;

use quorate::redis::resp::write;
use quorate::rng::Rng;

use super::arguments::{pick, recased, stray};
use super::commands::{CLUSTER, CONTROL, Compare, DATA, Form, MORTAL, OTHERS, Opt, QUEUED, UNKNOWN};

/// A generated command, with the information needed to send it and to compare its replies.
#[derive(Debug, Clone)]
pub(crate) struct Command {
    /// The index (0 or 1) of the connection that sends the command.
    pub(crate) connection: usize,
    pub(crate) argv: Vec<Vec<u8>>,
    /// Whether the command is sent as an inline command instead of a RESP array.
    pub(crate) inline: bool,
    /// The labels under which the statistics count this command: its form and each of its options.
    pub(crate) counts: Vec<String>,
    pub(crate) compare: Compare,
    /// Whether the collections in this command's episode may grow too large for Quorate's compact encoding,
    /// which keeps insertion order.
    pub(crate) meets_large: bool,
}

impl Command {
    pub(crate) fn plain(argv: &[&str]) -> Self {
        Self {
            connection: 0,
            argv: argv.iter().map(|word| word.as_bytes().to_vec()).collect(),
            inline: false,
            counts: Vec::new(),
            compare: Compare::Exact,
            meets_large: false,
        }
    }

    fn counted(argv: &[&str]) -> Self {
        Self { counts: vec![argv[0].to_lowercase()], ..Self::plain(argv) }
    }

    /// Returns whether the command must be the last of a pipelined batch, because checking its reply sends
    /// further commands.
    pub(crate) fn is_last(&self) -> bool {
        matches!(self.compare, Compare::Free(_))
    }

    /// Returns whether the command must be sent on its own, outside any pipelined batch.
    pub(crate) fn is_alone(&self) -> bool {
        !matches!(self.compare, Compare::Exact | Compare::Near(_) | Compare::Time | Compare::Set)
            && !self.is_last()
    }

    pub(crate) fn is(&self, name: &str) -> bool {
        self.argv.first().is_some_and(|word| word.eq_ignore_ascii_case(name.as_bytes()))
    }

    /// Returns whether this is the command `name` with the given `subcommand`, ignoring case.
    pub(crate) fn is_sub(&self, name: &str, subcommand: &str) -> bool {
        self.is(name) && self.argv.get(1).is_some_and(|w| w.eq_ignore_ascii_case(subcommand.as_bytes()))
    }

    pub(crate) fn bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        if self.inline {
            for word in &self.argv {
                bytes.push(b'"');
                for &byte in word {
                    match byte {
                        b'"' | b'\\' => bytes.extend([b'\\', byte]),
                        b' '..=b'~' => bytes.push(byte),
                        _ => bytes.extend(format!("\\x{byte:02x}").bytes()),
                    }
                }
                bytes.extend(b"\" ");
            }
            bytes.extend(b"\r\n");
        } else {
            write::request(&mut bytes, &self.argv);
        }
        bytes
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}{}",
            ["", "(second connection) "][self.connection],
            if self.inline { "(inline)" } else { "" }
        )?;
        for word in &self.argv {
            match word.len() {
                0..200 => write!(f, " \"{}\"", word.escape_ascii())?,
                length => write!(f, " ({length} bytes, the first \"{}\")", word[..1].escape_ascii())?,
            }
        }
        Ok(())
    }
}

/// The kinds of commands that an episode (a generated command sequence) contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Commands on keys, transactions, and connection and server commands.
    Mixed,
    /// Only commands on keys, and transactions.
    Keys,
    /// Commands on hashes, lists, sets, sorted sets and databases.
    Collections,
    /// Commands of Redis Cluster.
    Cluster,
    /// Raw bytes, which need not be valid commands.
    Bytes,
}

/// Yields `command`, followed by `SELECT 0` if `command` selects a database that does not exist.
///
/// After such a failed `SELECT`, Redis stays in the previous database, whereas Quorate refuses writes (see
/// `redis_compatibility.md`). The extra `SELECT 0` brings both servers back to the same state.
pub(crate) fn going_back(command: Command) -> impl Iterator<Item = Command> {
    let database = command.argv.get(1).and_then(|word| std::str::from_utf8(word).ok()?.parse::<i32>().ok());
    let strays = command.is("select")
        && command.argv.len() == 2
        && database.is_some_and(|number| !(0..16).contains(&number));
    let back = strays.then(|| Command { connection: command.connection, ..Command::plain(&["SELECT", "0"]) });
    std::iter::once(command).chain(back)
}

/// A seeded generator of random commands.
pub(crate) struct Generator {
    rng: Rng,
}

impl Generator {
    pub(crate) fn new(seed: u64) -> Self {
        Self { rng: Rng::stream(seed, 0xc0) }
    }

    pub(crate) fn episode(&mut self, kind: Kind, length: usize) -> Vec<Command> {
        let mut commands = Vec::new();
        if self.rng.chance(3, 4) {
            commands.push(Command::plain(&["HELLO", "3"]));
        }
        while commands.len() < length {
            match kind {
                Kind::Collections | Kind::Bytes => panic!("{kind:?} has episodes of its own"),
                Kind::Cluster => commands.push(self.one(CLUSTER)),
                Kind::Mixed | Kind::Keys if self.rng.chance(1, 60) => self.transaction(&mut commands),
                Kind::Keys => commands.push(self.one(DATA)),
                Kind::Mixed => commands.push(self.anything()),
            }
        }
        commands.into_iter().flat_map(going_back).collect()
    }

    fn anything(&mut self) -> Command {
        match self.rng.below(400) {
            0..5 => self.one(MORTAL),
            5..8 => self.one(UNKNOWN),
            8..10 => self.one(OTHERS),
            10..70 => self.one(CONTROL),
            _ => self.one(DATA),
        }
    }

    /// Generates a command from one of `forms`, chosen at random by weight.
    pub(crate) fn one(&mut self, forms: &[Form]) -> Command {
        let total = forms.iter().map(|form| form.weight).sum();
        let mut left = self.rng.below(total);
        let drawn = forms.iter().find(|form| match left.checked_sub(form.weight) {
            Some(rest) => {
                left = rest;
                false
            }
            None => true,
        });
        self.draw(drawn.expect("less than all weights"))
    }

    /// Generates a data command for the given `connection`. Returns `None` if the command cannot be pipelined
    /// with others.
    fn beside(&mut self, connection: usize) -> Option<Command> {
        let command = self.one(DATA);
        (!command.is_alone()).then_some(Command { connection, ..command })
    }

    fn draw(&mut self, form: &Form) -> Command {
        let may_fail = form.compare != Compare::Mortal && self.rng.chance(1, 4);
        let mut command = if may_fail { self.perhaps_wrong(form) } else { self.right(form) };
        for word in command.argv.iter_mut().take(2) {
            if form.name.split(' ').any(|name| word.eq_ignore_ascii_case(name.as_bytes())) {
                *word = recased(word, &mut self.rng);
            }
        }
        command.inline = self.rng.chance(1, 12) && command.argv.iter().map(Vec::len).sum::<usize>() < 1000;
        command
    }

    /// Generates a command with valid arguments. The command may still fail because of the key's value.
    fn right(&mut self, form: &Form) -> Command {
        let mut command = self.begin(form);
        for _ in 0..if form.more.is_empty() { 0 } else { self.rng.below(4) } {
            command.argv.extend(form.more.iter().map(|argument| argument.good(&mut self.rng)));
        }
        let mut options: Vec<Opt> = Vec::new();
        for _ in 0..self.rng.below(4) {
            if form.options.is_empty() {
                break;
            }
            let option = pick(&mut self.rng, form.options);
            let excluded =
                options.iter().any(|o| o.word == option.word || (o.group == option.group && o.group > 0));
            if !excluded {
                options.push(option);
            }
        }
        for option in options {
            command.counts.push(format!("{} {}", form.name, option.word));
            command.argv.push(recased(option.word.as_bytes(), &mut self.rng));
            command.argv.extend(option.arguments.iter().map(|argument| argument.good(&mut self.rng)));
        }
        command
    }

    fn begin(&mut self, form: &Form) -> Command {
        let mut argv: Vec<_> = form.name.split(' ').map(|word| word.as_bytes().to_vec()).collect();
        argv.extend(form.arguments.iter().map(|argument| argument.good(&mut self.rng)));
        let counts = if form.fails { Vec::new() } else { vec![form.label.to_owned()] };
        Command { argv, counts, compare: form.compare, ..Command::plain(&[]) }
    }

    /// Generates a command that is probably invalid: it may have an unusual argument, the wrong number of
    /// arguments, or conflicting or repeated options.
    fn perhaps_wrong(&mut self, form: &Form) -> Command {
        let mut command = self.right(form);
        command.counts.clear();
        let name = form.name.split(' ').count();
        for _ in 0..1 + self.rng.below(2) {
            let at = name + usize::try_from(self.rng.below(form.arguments.len() as u64)).unwrap();
            match self.rng.below(8) {
                0 if command.argv.len() > name => {
                    let at = self.rng.below((command.argv.len() - name) as u64);
                    command.argv.remove(name + usize::try_from(at).unwrap());
                }
                1 => command.argv.push(stray(&mut self.rng)),
                2 => command.argv.truncate(name),
                3..5 if !form.options.is_empty() => {
                    let option = pick(&mut self.rng, form.options);
                    command.argv.push(option.word.as_bytes().to_vec());
                    command.argv.extend(option.arguments.iter().map(|argument| {
                        if self.rng.chance(1, 2) {
                            argument.odd(&mut self.rng)
                        } else {
                            argument.good(&mut self.rng)
                        }
                    }));
                }
                _ if at < command.argv.len() && at - name < form.arguments.len() => {
                    command.argv[at] = form.arguments[at - name].odd(&mut self.rng);
                }
                _ => {}
            }
        }
        command
    }

    /// Appends a random transaction to `out`. Some transactions contain invalid commands, lack their `MULTI`,
    /// or race with writes on the second connection.
    fn transaction(&mut self, out: &mut Vec<Command>) {
        let others = self.rng.chance(1, 2);
        if self.rng.chance(1, 2) {
            self.watch(out);
        }
        if self.rng.chance(1, 12) {
            out.push(Command::plain(&[pick(&mut self.rng, &["EXEC", "DISCARD"])]));
            // `EXEC` or `DISCARD` without `MULTI` fails and leaves the keys watched, so unwatch them
            // explicitly.
            return out.push(Command::plain(&["UNWATCH"]));
        }
        out.push(Command::counted(&["MULTI"]));
        let wrong = self.rng.chance(1, 6);
        for _ in 0..self.rng.below(7) {
            let queued = match self.rng.below(20) {
                0 => self.one(QUEUED),
                1 if wrong => self.one(UNKNOWN),
                2 if wrong => Command::plain(pick(
                    &mut self.rng,
                    &[&["GET"][..], &["MULTI"], &["WATCH", "a"], &["EXEC", "a"]],
                )),
                3 => Command::counted(&["UNWATCH"]),
                _ => self.one(DATA),
            };
            out.extend((!queued.is_alone()).then_some(queued));
            if others && self.rng.chance(1, 20) {
                out.extend(self.beside(1));
            }
        }
        let end = if self.rng.chance(1, 6) { "DISCARD" } else { "EXEC" };
        out.push(Command::counted(&[end]));
    }

    /// Appends a `WATCH` of existing or missing keys to `out`, followed by random commands that may or may not
    /// modify those keys.
    fn watch(&mut self, out: &mut Vec<Command>) {
        let there = self.rng.chance(2, 3);
        let before =
            if there { &["MSET", "a", "1", "b", "2", "c", "3"][..] } else { &["DEL", "a", "b", "c"] };
        out.push(Command::plain(before));
        let keys = ["a", "b", "c"];
        let keys = &keys[..1 + usize::try_from(self.rng.below(3)).unwrap()];
        out.push(Command::counted(&[&["WATCH"][..], keys].concat()));
        for _ in 0..self.rng.below(3) {
            out.extend(self.beside(0));
        }
        if self.rng.chance(1, 2) {
            out.extend(self.beside(1));
        }
        if self.rng.chance(1, 5) {
            out.push(Command::counted(&["UNWATCH"]));
        }
    }
}
