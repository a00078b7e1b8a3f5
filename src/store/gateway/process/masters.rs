//! Support for Redis Sentinel clients: the master names under which this node answers, and the channels on
//! which such clients expect announcements.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::cell::RefCell;

use crate::node::Reports;

pub(in crate::gateway) const SWITCH_MASTER: &[u8] = b"+switch-master";

/// Returns whether client libraries treat messages on this channel as Sentinel announcements. Only nodes may
/// publish to these channels.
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

/// The maximum number of master names that a node learns from its clients. `MAX_NAME` is the maximum length of
/// each name, in bytes.
const MAX_NAMES: usize = 64;
const MAX_NAME: usize = 256;

/// The master names that Sentinel clients have asked about, in addition to the configured names. They are kept
/// until the process exits.
#[derive(Debug, Clone, Default)]
pub(in crate::gateway) struct AskedNames {
    here: RefCell<BTreeSet<String>>,
    /// The names that clients have asked other nodes about. A client may query one node and subscribe to
    /// announcements at another.
    at_peers: BTreeSet<String>,
}

impl AskedNames {
    /// Remembers a master name that a client has asked about. Returns whether the name will be included in
    /// announcements.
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

/// Adds `name` to `names` if it is valid and the set has fewer than `most` names. Returns whether the set then
/// contains it. A name must not contain whitespace, which separates the fields of an announcement.
fn add_name(names: &mut BTreeSet<String>, name: &str, most: usize) -> bool {
    let is_word = (1..=MAX_NAME).contains(&name.len())
        && !name.contains(|it: char| it.is_whitespace() || it.is_control());
    names.contains(name) || (is_word && names.len() < most && names.insert(name.into()))
}
