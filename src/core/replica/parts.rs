//! Requests that are too long for one log entry. Such a request is stored as a series of fragments (`Part`
//! entries), and runs when the final `Join` entry is applied.
//!
//! A value of 100 MB in one entry would need network frames and log files of that size. So from cluster
//! version 7 on, the leader splits a long request into *fragments* of at most 1 MiB (the code calls them
//! parts), and appends each as an entry. A last entry joins the fragments and runs the command. A follower
//! first uploads the whole request to the leader (`node/requests/uploads.rs`), because the leader may have to
//! run it as a script.
//!
//! **1. The fragments of a request follow each other in the log, and any other entry discards them.** Other
//! writes wait meanwhile. So the state holds the fragments of at most one request, and what a failed leader
//! has left is not mistaken for the start of the next request. (`replica/queue/sending.rs`;
//! `new-request-continues-old-parts`)
//!
//! **2. Fragments belong to the replicated state.** A snapshot that is taken between two fragments contains
//! the earlier ones. Otherwise a node that starts from the snapshot could not run the command.
//! (`replica/apply.rs`; `snapshot-without-parts`)
//!
//! **3. The joining entry names the request's origin.** Otherwise the follower that forwarded the request
//! would not recognize it after a failover, and would send it again. (`replica/envelope.rs`;
//! `joined-request-loses-its-origin`)

use alloc::vec::Vec;

use bytes::Bytes;

use crate::raft;

/// The maximum length in bytes (1.5 GiB) of a command that is [split across several
/// entries](super::Replica::defer_heavy_work).
pub const MAX_REQUEST: usize = 3 << 29;

/// The maximum number of fragments that may be in flight at the same time.
pub(crate) const WINDOW: usize = 4;

/// Returns whether a command of `len` bytes is too long for one log entry.
#[inline]
pub(crate) const fn is_long(len: usize, config: &raft::Config) -> bool {
    len + super::ENTRY_OVERHEAD > config.max_entry_bytes
}

/// Returns the length of a fragment in bytes. Fragments are at most 1 MiB, because a heartbeat may be queued
/// behind several of them.
pub(crate) fn part_len(config: &raft::Config) -> usize {
    (config.max_entry_bytes / 2).min(config.max_uncommitted_bytes / (2 * WINDOW)).clamp(1, 1 << 20)
}

/// The fragments of a long request that have been applied so far. They share the buffers of their log entries.
#[derive(Debug, Clone, Default)]
pub(super) struct Parts {
    pub(super) list: Vec<Bytes>,
    pub(super) len: usize,
}

impl Parts {
    /// Adds the fragment that starts at byte `offset` of its request.
    ///
    /// A fragment that does not continue the collected fragments discards them. It then starts a new request if
    /// its offset is 0, and is ignored otherwise.
    pub(super) fn add(&mut self, offset: u64, part: Bytes) {
        if offset != self.len as u64 && !planted!("new-request-continues-old-parts") {
            *self = Self::default();
        }
        if (offset == 0 || self.len > 0) && self.len <= MAX_REQUEST {
            self.len += part.len();
            self.list.push(part);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fragment_continues_its_request_or_discards_it() {
        for (offset, expected) in [(2, "abcd"), (0, "cd"), (1, ""), (3, "")] {
            let mut parts = Parts::default();
            parts.add(0, "ab".into());
            parts.add(offset, "cd".into());
            assert_eq!((parts.list.concat(), parts.len), (expected.into(), expected.len()), "{offset}");
        }
    }

    #[test]
    fn fragments_stop_being_collected_beyond_the_longest_request() {
        for (len, added) in [(MAX_REQUEST, 1), (MAX_REQUEST + 1, 0)] {
            let mut parts = Parts { list: Vec::new(), len };
            parts.add(len as u64, "a".into());
            assert_eq!(parts.list.len(), added);
        }
    }

    #[test]
    fn window_of_fragments_takes_at_most_half_of_the_uncommitted_bytes() {
        let mut config = raft::Config::new(raft::NodeId(1), 1);
        config.max_uncommitted_bytes = 8_000;
        assert_eq!(WINDOW * part_len(&config), 4_000);
    }
}
