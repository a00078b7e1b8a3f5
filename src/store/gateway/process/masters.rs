//! The names under which a node answers as a Sentinel, and the channels on which clients believe it.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::cell::RefCell;

use crate::node::Reports;

pub(in crate::gateway) const SWITCH_MASTER: &[u8] = b"+switch-master";

/// Whether libraries take a message of this channel for the word of a Sentinel. Only nodes may publish there.
pub(crate) fn is_sentinel_channel(name: &[u8]) -> bool {
    matches!(
        name,
        SWITCH_MASTER
            | b"+sentinel"
            | b"+slave"
            | b"+slave-reconf-done"
            | b"+replica-reconf-done"
            | b"+sdown"
            | b"-sdown"
            | b"+odown"
            | b"-odown"
    )
}

/// The most names of masters that a node learns from its clients, and the length of one.
const MAX_NAMES: usize = 64;
const MAX_NAME: usize = 256;

/// The names for which clients have asked, besides those of the settings. They last until the process ends.
#[derive(Debug, Clone, Default)]
pub(in crate::gateway) struct AskedNames {
    here: RefCell<BTreeSet<String>>,
    /// A client may ask one node, and listen at another.
    at_peers: BTreeSet<String>,
}

impl AskedNames {
    /// Returns whether the name is announced from now on.
    pub(in crate::gateway) fn add(&self, name: &str) -> bool {
        add_name(&mut self.here.borrow_mut(), name, MAX_NAMES)
    }

    pub(in crate::gateway) fn here(&self) -> Vec<String> {
        self.here.borrow().iter().cloned().collect()
    }

    pub(in crate::gateway) fn all(&self) -> BTreeSet<String> {
        &*self.here.borrow() | &self.at_peers
    }

    #[cold]
    pub(in crate::gateway) fn learn(&mut self, reports: &Reports) {
        let most = MAX_NAMES * reports.vitals.len();
        for name in reports.vitals.values().flat_map(|it| &it.master_names) {
            add_name(&mut self.at_peers, name, most);
        }
    }
}

/// Returns whether `names` has it afterwards. The words of an announcement are separated by spaces.
fn add_name(names: &mut BTreeSet<String>, name: &str, most: usize) -> bool {
    let is_word = (1..=MAX_NAME).contains(&name.len())
        && !name.contains(|it: char| it.is_whitespace() || it.is_control());
    names.contains(name) || (is_word && names.len() < most && names.insert(name.into()))
}
