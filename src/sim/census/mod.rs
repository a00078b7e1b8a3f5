//! The coverage that a series of random runs must reach before its success means anything. The series must
//! encounter every fault, every reachable row of the table of storage faults, and the cluster's reactions to
//! them.
//!
//! A single run may miss any of these events. A thousand runs of ten minutes encounter each event at least
//! [`ENOUGH`] times.
//!
//! `node.rs` checks that the simulations together meet every event, action and option of a node.

pub(super) mod node;

use std::collections::BTreeSet;

use super::disk::Counts;
use super::faults::{self, Profile, Quirk};
use super::network::Shape;

/// The minimum number of times that each expected event must occur in a long series of runs.
pub const ENOUGH: u64 = 20;

/// The names of the events that a [`Tally`](super::Tally) counts. A name that begins with "row N" refers to
/// that row of [the table of storage faults](crate::storage#disk-faults).
pub mod met {
    use quorate_core::internal::sim_parts::met as of_core;

    macro_rules! names {
        ($($name:ident = $words:expr,)+) => {
            $(#[allow(missing_docs, reason = "the words say it")] pub const $name: &str = $words;)+
            /// All event names that this module defines.
            pub const ALL: &[&str] = &[$($name),+];
        };
    }

    names! {
        TORN_TAIL = "row 1: torn tail cut and kept aside",
        LOST_RECORD = of_core::LOST_RECORD,
        QUIET_TAIL = "row 3: started with a log that is proven to its end",
        FAILED_SYNC = "row 4: halted by a failed sync or write",
        CACHE_ONLY = "row 5: started over bytes that only the cache had",
        SLOW_SYNC = "row 6: sync of more than 10 ms",
        NO_ROOM = "row 7: write refused for want of room",
        NO_ROOM_TO_START = "row 7: halted at the start for want of room",
        FAILED_READ = "row 8: halted by a failed read",
        RECYCLED = "row 9: segment recycled",
        WILD_LENGTH = of_core::WILD_LENGTH,
        ASTRAY = of_core::ASTRAY,
        LOST_NAMES = "row 12: names lost by a power failure",
        UNNAMED_SNAPSHOT = "row 13: started with a snapshot that the log did not name",
        BAD_SNAPSHOT = of_core::BAD_SNAPSHOT,
        FROM_SNAPSHOT = "row 15: state and sessions loaded from a snapshot",
        ONE_VOTE_COPY = "row 16: started with one copy of the vote",
        NO_VOTE = of_core::NO_VOTE,
        WRONG_DIRECTORY = "row 18: another node's directory refused",
        NO_IDENTITY = of_core::NO_IDENTITY,
        WIPED = of_core::WIPED,
        ROLLED_BACK = of_core::ROLLED_BACK,
        SET_BACK_HARMLESS = "row 19: disk that was rolled back had promised nothing more",
        UNNOTICED = "row 19: disk that was rolled back and that nobody could notice",
        REPLACED = "row 19: refused node replaced",
        COPY_BESIDE = "copy: started beside its original",
        COPY_AFTER = "copy: started after the end of its original",
        COPY_REFUSED = "copy: refused",
        COPY_REPLACED = "copy: took the place of its original",
        LATE_HELLO = "late hello",
        SET_BACK_LEADER = "rolled back: disk of a leader",
        SET_BACK_FOLLOWER = "rolled back: disk of a follower",
        SET_BACK_MOMENT = "rolled back: by less than a second",
        SET_BACK_SECONDS = "rolled back: by seconds",
        SET_BACK_LONG = "rolled back: as far as the run has it",
        SET_BACK_ALONE = "rolled back: nobody else was restarted",
        SET_BACK_WITH_SOME = "rolled back: some others were restarted",
        SET_BACK_WITH_ALL = "rolled back: all others were killed",
        SET_BACK_BLACKOUT = "rolled back: all others lost power",
        SINGLE_COMMIT = "row 20: single node committed after its own sync",
        SINGLE_START = "row 20: single node started again",
        DIGESTS = "row 21: states of two nodes compared at one index",
        VERSION = of_core::VERSION,
        LEADER = "raft: leader elected",
        DEPOSED = "raft: leader stepped down",
        TRUNCATED = "raft: entries of another leader cut off",
        SNAPSHOT_TAKEN = "raft: snapshot taken",
        SNAPSHOT_INSTALLED = "raft: snapshot of the leader installed",
        CHANGED = "membership: change committed",
        CHANGE_UNDER_WAY = "membership: refused, another change is under way",
        NOT_CAUGHT_UP = "membership: refused, not caught up",
        UNREACHABLE = "membership: refused, learner not there",
        COULD_NOT_COMMIT = "membership: refused, could not commit",
        NO_CHANGE = "membership: refused, makes no sense",
        REMOVED = "membership: removed node stopped",
        JOINT = of_core::JOINT,
        JOINT_LEFT = of_core::JOINT_LEFT,
        JOINT_START = of_core::JOINT_START,
        JOINT_SNAPSHOT = "membership: snapshot during a joint configuration",
        LEARNER_START = of_core::LEARNER_START,
        CHANGE_CUT = of_core::CHANGE_CUT,
        HANDED_OVER = "leadership: handed over",
        NOT_HANDED_OVER = "leadership: transfer aborted",
        NO_HANDOVER = "leadership: transfer refused",
        LOG_FULL = "row 7: log write waited for room",
        STOPPED = "process stopped in good order",
        UNDETERMINED = "answer: not known whether it was done",
        BUSY = "answer: refused, too much waits",
        NO_LEADER = "answer: refused, no leader",
        EXPIRED = "answer: session expired",
        REPLY_LOST = "clients: reply lost with its connection",
        CONNECTION_BROKEN = "clients: connection broken",
        JOINED = "clients: commands joined to one entry",
        EXECUTED = "clients: EXEC executed what MULTI began",
        GIVEN_UP = "clients: EXEC given up, a watched key has changed",
        ABORTED = "clients: EXEC aborted, a command was not queued",
        DISCARDED = "clients: DISCARD",
        STARTED_AGAIN = "process started again",
        KILLED = "process killed",
        POWER_FAILED = "power failed",
        WITHIN_OPERATION = "crash within a disk operation",
        HEALED = "partition healed",
        REPLAYED = "history: replayed",
        LINEARIZABLE = "history: found linearizable",
    }
}

/// Rare cases in which a copied or rolled-back disk is not refused. These events are counted, but a series of
/// runs is not required to encounter them.
const LEFT_OVER: [&str; 2] = [met::COPY_REPLACED, met::UNNOTICED];

/// Returns the names of all events that a long series of runs must encounter.
pub fn expected() -> BTreeSet<&'static str> {
    let disks = Counts::default();
    let disks = disks.each().map(|(what, _)| what);
    let quirks = Quirk::ALL.into_iter().map(Quirk::name);
    let profiles = Profile::ALL.into_iter().map(Profile::of_runs);
    let network = super::network::Counts::default();
    let network: BTreeSet<_> = network.faults().map(|(what, _)| what).collect();
    let named = met::ALL.iter().copied().chain(quirks).chain(profiles).chain(Shape::NAMES);
    let all = named.chain(faults::names()).chain(disks).chain(network);
    all.filter(|name| !LEFT_OVER.contains(name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simulator_coverage_checklist_includes_every_kind_of_fault() {
        let expected = expected();
        let has = |prefix: &str| expected.iter().filter(|name| name.starts_with(prefix)).count();
        assert_eq!((has("partition: "), has("quirk: "), has("runs: ")), (7, Quirk::ALL.len(), 5));
        assert!(has("fault: ") >= 35, "{}", has("fault: "));
        let rows: BTreeSet<u64> = expected
            .iter()
            .filter_map(|name| name.strip_prefix("row ")?.split(':').next()?.parse().ok())
            .collect();
        let all: BTreeSet<u64> = (1..=22).filter(|row| *row != 17).collect();
        assert_eq!(rows, all, "a simulated directory has no lock, and every other row is reached");
    }
}
