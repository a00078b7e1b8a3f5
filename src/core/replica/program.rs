//! What a node needs to know of a user's program, in order to guard it against its own later builds
//! (`node/guards/builds/`). The Redis store has no such description, because its golden files freeze what it does.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::raft::Version;

/// The most names of one type that a handshake carries. A type with more counts as unknown.
const MAX_NAMES: usize = 128;

/// Functions that examine the commands of one build. None of them needs the state.
#[derive(Debug, Clone, Copy)]
pub struct Program {
    /// Fails with the reason if a snapshot would lose a part of the state.
    pub check_state: fn(Option<super::Supervisor>) -> Result<(), String>,
    /// Returns the names by which this program is told from another.
    pub outline: fn() -> Outline,
    /// Returns the variants of the commands and of the queries.
    pub call_names: fn() -> [&'static [&'static str]; 2],
    /// Fails with the reason if this build cannot read a command in a cluster of the given version.
    pub check: fn(&[u8], Version) -> Result<(), String>,
    /// Like `check`, but also returns what another build must know to read the command.
    pub demands: fn(&[u8], Version) -> Result<Demands, String>,
    /// Returns the name of a command or a query, unless it is CBOR.
    pub name: fn(&[u8]) -> Option<&[u8]>,
    /// Returns a hash of a command without its data, much faster than `demands`. The given names are no data.
    pub skeleton: fn(&[u8], &Names) -> Option<u64>,
    /// Passes on the forms that a command may have had in other builds, which lack some of its unused fields, until the function
    /// returns `true`. No form has marks. The first has all fields, and the second, if there is any, has no unused field.
    pub each_form: EachForm,
    /// Returns whether this build can read a reply, which another build may have written.
    pub can_read_reply: fn(&[u8]) -> bool,
    /// Appends the reply to a command or a query that has panicked with the given message.
    pub reply_to_panic: fn(&str, &mut Vec<u8>),
}

pub(super) type EachForm = fn(&[u8], &mut dyn FnMut(&[u8]) -> bool);

/// What a build must know to read one command.
#[derive(Debug, Default)]
pub struct Demands {
    /// A hash for each variant, field and type that the command uses. Equal sets have the same order.
    pub all: Vec<u64>,
    /// All commands with the same skeleton have these demands, if that skeleton was made with at least these names. `None`
    /// means that no skeleton shows the demands.
    pub names: Option<Names>,
    /// The number of bytes at the start of the command that another build needs for its `check`.
    pub sample_len: usize,
}

/// Texts that stand in the place of a value and are no data, such as the variants without content.
#[derive(Debug, Default)]
pub struct Names {
    /// A bit for the length of each name, so that most data needs no search.
    lengths: u64,
    texts: BTreeSet<Box<[u8]>>,
}

impl Names {
    /// The number of names from which all are forgotten.
    const MAX: usize = 4096;

    /// Adds `name`, or returns `false` if it is too long.
    pub(crate) fn add(&mut self, name: &[u8]) -> bool {
        let bit = Self::bit_of(name);
        if bit != 0 {
            self.lengths |= bit;
            self.texts.insert(name.into());
        }
        bit != 0
    }

    pub(crate) fn add_all(&mut self, other: Self) {
        if self.texts.len() >= Self::MAX {
            *self = Self::default();
        }
        self.lengths |= other.lengths;
        self.texts.extend(other.texts);
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.lengths == 0
    }

    #[inline]
    pub(crate) fn has(&self, text: &[u8]) -> bool {
        self.lengths & Self::bit_of(text) != 0 && self.texts.contains(text)
    }

    #[inline]
    const fn bit_of(text: &[u8]) -> u64 {
        if text.len() < 64 { 1 << text.len() } else { 0 }
    }
}

/// Hashes of the names of a program's commands, and of its state's fields. An empty list means that they are unknown.
///
/// The name of a Rust type would not do, because a new build may rename its types. Commands and fields are stored by
/// name, so two builds of one program have some in common.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outline([Vec<u16>; 2]);

impl Outline {
    /// Returns the outline of a program with these names.
    pub fn new(commands: &[&str], fields: &[&str]) -> Self {
        Self([commands, fields].map(|names| {
            let names = if names.len() <= MAX_NAMES { names } else { &[] };
            names.iter().map(|name| xxh3_64(name.as_bytes()) as u16).collect()
        }))
    }

    pub(crate) fn is_unknown(&self) -> bool {
        self.0.iter().all(Vec::is_empty)
    }

    /// Returns what the two programs have none of in common, or `None` if they may be builds of one program.
    pub(crate) fn conflict(&self, other: &Self) -> Option<&'static str> {
        let is_apart = |at: &usize| {
            let (ours, theirs) = (&self.0[*at], &other.0[*at]);
            !ours.is_empty() && !theirs.is_empty() && !ours.iter().any(|name| theirs.contains(name))
        };
        (0..2).find(is_apart).map(|at| ["command", "field of the state"][at])
    }
}

/// What tells the state behind a door from that of another program.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StateOutline {
    is_database: bool,
    names: Outline,
}

impl StateOutline {
    /// Describes the state `S`.
    pub fn of<S: super::StateMachine>(is_database: bool) -> Self {
        let mut names = super::StateKind::<S>::of_type().program.map(|it| (it.outline)()).unwrap_or_default();
        // Every program on SQLite has this command.
        let common = Outline::new(&["quorate_migration"], &[]);
        names.0[0].retain(|it| !common.0[0].contains(it));
        Self { is_database, names }
    }

    /// Returns why a node with the state `theirs` runs another program. Unless `compares_names`, only a database and a
    /// state in memory differ.
    pub fn conflict(&self, theirs: &Self, compares_names: bool) -> Option<String> {
        match (self.is_database, theirs.is_database) {
            (true, false) => Some("it has a state in memory, and this program has a database".into()),
            (false, true) => Some("it has a database, and this program has a state in memory".into()),
            _ => {
                let what = self.names.conflict(&theirs.names).filter(|_| compares_names)?;
                Some(alloc::format!("its program and this program have no {what} in common"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn type_with_too_many_names_counts_as_unknown() {
        assert_eq!(
            [MAX_NAMES, MAX_NAMES + 1].map(|len| Outline::new(&vec!["a"; len], &[]).is_unknown()),
            [false, true]
        );
    }

    #[test]
    fn unknown_names_conflict_with_nothing() {
        let [a, b, unknown] = [&["a"][..], &["b"], &[]].map(|commands| Outline::new(commands, &[]));
        assert_eq!(
            [a.conflict(&b), a.conflict(&unknown), unknown.conflict(&a)],
            [Some("command"), None, None]
        );
    }
}
