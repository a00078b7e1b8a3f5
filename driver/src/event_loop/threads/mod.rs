//! The work that the loop hands to helper threads, and the way back for its results.
//!
//! | file | purpose |
//! | --- | --- |
//! | `mailbox` | carries messages from helper threads to the loop |
//! | `tasks`, `scripts` | run heavy commands and long scripts on their own threads |
//! | `backups` | streams a backup or an RDB file to a client |
//! | `gossip` | sends gossip and migrating keys to the other groups of a sharded cluster |

pub(crate) mod backups;
pub(super) mod gossip;
pub(crate) mod mailbox;
pub(super) mod scripts;
pub(super) mod tasks;
