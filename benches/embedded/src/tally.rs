//! A counter for each client.

use std::collections::{BTreeMap, HashMap};

use quorate_mio::calls;
use serde::{Deserialize, Serialize};

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Tally(BTreeMap<u32, u64>);

/// The content of a large command. A `HashMap` beside it makes each node check the command closely.
#[derive(Serialize, Deserialize)]
pub enum Load {
    Numbers(Vec<u8>),
    Text(String),
    Texts(Vec<String>),
    Table(HashMap<String, u32>),
    Records(Vec<Record>),
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Record {
    pub id: u32,
    pub name: String,
}

#[calls]
impl Tally {
    pub fn add(&mut self, counter: u32) -> u64 {
        let count = self.0.entry(counter).or_default();
        *count += 1;
        *count
    }

    pub fn upload(&mut self, _labels: HashMap<String, serde_json::Value>, _load: Load) -> u64 {
        self.add(0)
    }

    pub fn count(&self, counter: u32) -> u64 {
        self.0.get(&counter).copied().unwrap_or(0)
    }
}
