//! Builds episodes (random command sequences) for collections. An episode mixes valid and invalid commands,
//! sends them directly, in transactions and in scripts, and interleaves commands on strings, keys and
//! databases.

use std::collections::BTreeSet;

use quorate::rng::Rng;

use super::forms::{
    BESIDE_NEWER, BY_NAME, Family, GENERIC, HASHES, LISTS, NEWER_HASHES, NEWER_SORTED_SETS, SETS, SORTED_SETS,
};
use super::replies::{SCRIPTS, is_decided, is_for_one_step, is_run_by_one, way_to_compare};
use super::values::{Drawn, Values, is_option};
use crate::arguments::{Arg, pick, recased, stray};
use crate::commands::{Compare, DATA};
use crate::generate::{Command, Generator, going_back};

/// The minimum number of collection commands in one episode. Other commands are interleaved and do not count.
pub(super) const OF_THE_TYPES: u64 = 250;

/// The set of commands to compare with one version of Redis.
#[derive(Debug)]
pub(super) struct Subject {
    /// The command families (one per collection type) to choose from. Each episode uses one or two families.
    families: &'static [&'static Family],
    others: &'static [&'static str],
    /// Whether the reference server is Redis 8. If so, only the commands in `families` get invalid arguments.
    is_newer: bool,
}

pub(super) const OF_REDIS_7: Subject = Subject {
    families: &[&HASHES, &LISTS, &SETS, &SORTED_SETS, &SORTED_SETS],
    others: GENERIC,
    is_newer: false,
};

pub(super) const OF_REDIS_8: Subject = Subject {
    families: &[&NEWER_HASHES, &NEWER_HASHES, &NEWER_HASHES, &NEWER_HASHES, &NEWER_SORTED_SETS],
    others: BESIDE_NEWER,
    is_newer: true,
};

impl Subject {
    /// Returns the labels of all commands and options that the statistics count.
    pub(super) fn labels(&self) -> BTreeSet<String> {
        let forms = self.families.iter().flat_map(|family| family.forms).chain(self.others);
        forms.flat_map(|form| labels(form, form.split(' ').filter(|token| is_option(token)))).collect()
    }

    pub(super) fn episode(&self, seed: u64, protocol: &str) -> Vec<Command> {
        let mut values = Values::new(Rng::stream(seed, 0xc1));
        let families = [0, 1].map(|_| pick(&mut values.rng, self.families));
        let has_events = values.rng.chance(1, 2);
        let strings = Generator::new(seed);
        let mut episode = Episode { subject: self, values, strings, families, has_events, out: Vec::new() };
        if has_events {
            episode.out.push(Command::plain(&["CONFIG", "SET", "notify-keyspace-events", "EAn"]));
        }
        for connection in [0, 1] {
            let hello = Command::plain(&["HELLO", protocol]);
            episode.out.push(Command { connection, ..hello });
        }
        episode.fill_all();
        let mut of_the_types = 0;
        while of_the_types < OF_THE_TYPES {
            of_the_types += episode.step();
        }
        episode.read_all();
        let meets_large = episode.values.may_be_large();
        episode.out.into_iter().flat_map(going_back).map(|it| Command { meets_large, ..it }).collect()
    }
}

fn labels<'a>(form: &str, options: impl Iterator<Item = &'a str>) -> Vec<String> {
    let name = form.split(' ').next().unwrap_or_default();
    options.map(|option| format!("{name} {option}")).chain([name.to_owned()]).collect()
}

struct Episode<'s> {
    subject: &'s Subject,
    values: Values,
    strings: Generator,
    families: [&'static Family; 2],
    /// Whether this episode compares keyspace events. Such an episode lets no key expire, because the servers
    /// would emit the expiry events at different times.
    has_events: bool,
    out: Vec<Command>,
}

impl Episode<'_> {
    fn rng(&mut self) -> &mut Rng {
        &mut self.values.rng
    }

    /// Appends a few random commands, and returns how many of them are collection commands.
    fn step(&mut self) -> u64 {
        match self.rng().below(200) {
            0..6 => return self.transaction(),
            6..12 => return self.watch(),
            12 if !self.has_events => self.let_expire(),
            13..19 if !self.has_events && !self.subject.is_newer => self.on_a_string(),
            19..49 => {
                let command = self.other();
                let may_empty = ["flushdb", "select", "swapdb"].iter().any(|name| command.is(name));
                self.push(command);
                if may_empty && self.rng().chance(2, 3) {
                    self.fill_all();
                }
            }
            _ => {
                let command = self.of_a_type();
                self.push(command);
                return 1;
            }
        }
        0
    }

    /// Appends commands that fill most of the episode's keys with many elements.
    fn fill_all(&mut self) {
        for family in self.families {
            for key in family.keys {
                self.values.keys = vec![key];
                let fills = [(); 4].map(|()| self.command(family.fill, false));
                let longest = fills.into_iter().max_by_key(|fill| fill.argv.len());
                self.out.extend(longest.filter(|_| self.values.rng.chance(3, 4)));
            }
        }
    }

    /// Appends `command`, occasionally wrapped in a Lua script or sent on the second connection.
    fn push(&mut self, mut command: Command) {
        command.connection = usize::from(self.rng().chance(1, 20));
        let fits = is_for_one_step(&command) && command.argv.len() < 1000;
        if fits && self.rng().chance(1, 10) {
            let head = ["EVAL", pick(self.rng(), SCRIPTS), "0"];
            command.argv.splice(..0, head.map(|word| word.as_bytes().to_vec()));
            command.counts.clear();
        }
        self.out.push(command);
    }

    fn of_a_type(&mut self) -> Command {
        let family = pick(&mut self.values.rng, &self.families);
        self.values.keys = family.keys.to_vec();
        if self.rng().chance(1, 7) {
            return self.command(family.fill, false);
        }
        let (form, is_spoiled) = (pick(self.rng(), family.forms), self.rng().chance(1, 6));
        self.command(form, is_spoiled)
    }

    fn other(&mut self) -> Command {
        let family = if self.subject.is_newer { &HASHES } else { pick(&mut self.values.rng, &self.families) };
        self.values.keys = family.keys.to_vec();
        let form = pick(&mut self.values.rng, self.subject.others);
        let is_spoiled = !self.subject.is_newer && self.rng().chance(1, 6);
        self.command(form, is_spoiled)
    }

    fn command(&mut self, form: &'static str, is_spoiled: bool) -> Command {
        loop {
            let Drawn { mut argv, options } = self.values.draw(form);
            let mut counts = labels(form, options.into_iter());
            if is_spoiled {
                (0..1 + self.rng().below(2)).for_each(|_| self.spoil(form, &mut argv));
                counts.clear();
            }
            argv[0] = recased(&argv[0], self.rng());
            let mut command = Command { argv, counts, ..Command::plain(&[]) };
            command.compare = way_to_compare(&command);
            if is_decided(&command) && !is_run_by_one(&command) {
                return command;
            }
        }
    }

    /// Mutates `argv` so that it is probably invalid: replaces, removes, adds or swaps arguments, or inserts an
    /// option.
    fn spoil(&mut self, form: &'static str, argv: &mut Vec<Vec<u8>>) {
        let another = self.values.draw(form).argv;
        let options: Vec<_> = form.split(' ').filter(|token| is_option(token)).collect();
        let rng = self.rng();
        let [at, other] = [0, 1].map(|_| 1 + usize::try_from(rng.below(argv.len() as u64 - 1)).unwrap());
        match rng.below(10) {
            _ if at >= argv.len() => argv.push(stray(rng)),
            0 => drop(argv.remove(at)),
            1 => argv.truncate(at),
            2 => argv.swap(at, other),
            3 => argv.push(stray(rng)),
            4 => argv.extend_from_slice(&another[another.len().saturating_sub(at).max(1)..]),
            5 if !options.is_empty() => argv.insert(at + 1, pick(rng, &options).into()),
            6 => {
                argv[at] =
                    pick(rng, &["0", "-1", "16", "(", "[", "(nan", "(1", "[a", "WITHSCORES", "LIMIT"]).into()
            }
            _ => argv[at] = Arg::Integer.odd(rng),
        }
    }

    /// Appends a command from the string comparison tests, with its keys replaced by keys that hold
    /// collections.
    fn on_a_string(&mut self) {
        let mut command = self.strings.one(DATA);
        self.values.keys = self.families[0].keys.to_vec();
        for word in command.argv.iter_mut().filter(|word| matches!(&word[..], b"a" | b"b")) {
            *word = self.values.one("key");
        }
        self.out.push(Command { counts: Vec::new(), ..command });
    }

    /// Appends a command that makes a key or some hash fields expire, followed by a read of them. The read is
    /// needed because Redis counts expired data until it is accessed.
    fn let_expire(&mut self) {
        self.values.keys = self.families[0].keys.to_vec();
        let (form, read, fields) = match self.subject.is_newer {
            true => ("hpexpire <key> 2 FIELDS #( <member> )", "hmget", 5),
            false => ("pexpire <key> 2", "exists", 3),
        };
        let argv = self.values.draw(form).argv;
        let read = [&[read.into(), argv[1].clone()], &argv[fields..]].concat();
        self.out.push(Command { argv, compare: Compare::Mortal, ..Command::plain(&[]) });
        self.out.push(Command { argv: read, ..Command::plain(&[]) });
    }

    fn transaction(&mut self) -> u64 {
        self.out.push(Command::plain(&["MULTI"]));
        let mut of_the_types = 0;
        for _ in 0..self.rng().below(7) {
            let is_other = self.rng().chance(1, 4);
            let command = if is_other { self.other() } else { self.of_a_type() };
            if is_for_one_step(&command) {
                self.out.push(command);
                of_the_types += u64::from(!is_other);
            }
        }
        self.out.push(Command::plain(&["EXEC"]));
        of_the_types
    }

    /// Appends `WATCH`, one random command and a transaction, to compare whether that command counts as
    /// modifying the watched key. Returns the number of collection commands added.
    fn watch(&mut self) -> u64 {
        let is_other = self.rng().chance(1, 3);
        let command = if is_other { self.other() } else { self.of_a_type() };
        if !is_for_one_step(&command) {
            return 0;
        }
        let watch = vec![b"WATCH".to_vec(), self.values.one("key")];
        self.out.push(Command { argv: watch, ..Command::plain(&[]) });
        let connection = usize::from(self.rng().chance(1, 2));
        let name = String::from_utf8_lossy(&command.argv[0]).to_lowercase();
        self.out.push(Command { connection, ..command });
        // Echo the command's name, so that the reply to `EXEC` shows which command was tested.
        self.out.extend([&["MULTI"][..], &["ECHO", &name], &["EXEC"]].map(Command::plain));
        u64::from(!is_other)
    }

    /// Appends reads of all keys at the end of an episode, so that a wrong write cannot go unnoticed.
    fn read_all(&mut self) {
        for database in ["0", "1", "15"] {
            self.out.push(Command::plain(&["SELECT", database]));
            let keys = self.command("keys *", false);
            self.out.push(keys);
            for family in self.families {
                for key in family.keys.iter().chain(family.keys.contains(&"z1").then_some(&BY_NAME)) {
                    let line = family.read.replace("<key>", key);
                    let read = Command::plain(&line.split(' ').collect::<Vec<_>>());
                    self.out.push(Command { compare: way_to_compare(&read), ..read });
                }
            }
        }
    }
}
