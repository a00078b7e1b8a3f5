//! The state that both libraries replicate: a map of strings.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// A write command. The benchmark never sends `Append`, which exists so that the type is serialized as an enum,
/// like the commands of a real application.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Command {
    Put {
        key: String,
        value: String,
    },
    Append {
        key: String,
        value: String,
    },
    /// A statement for the mode `sqlite`. The map ignores it.
    Sql {
        sql: String,
        params: Vec<String>,
    },
    Empty,
}

// openraft requires its command type to implement `Display`.
impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The replicated map, with a count of applied commands that lets the benchmark detect lost or duplicated
/// writes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Store {
    values: BTreeMap<String, String>,
    applied: u64,
}

impl Store {
    /// Runs a command, and returns the new length of the key's value.
    pub fn execute(&mut self, command: Command) -> u64 {
        self.applied += 1;
        match command {
            Command::Put { key, value } => {
                let length = value.len() as u64;
                self.values.insert(key, value);
                length
            }
            Command::Append { key, value } => {
                let stored = self.values.entry(key).or_default();
                stored.push_str(&value);
                stored.len() as u64
            }
            Command::Sql { .. } | Command::Empty => 0,
        }
    }

    /// Returns the number of commands that have been executed.
    pub fn applied(&self) -> u64 {
        self.applied
    }
}
