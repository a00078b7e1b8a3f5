//! The rules of the I/O contract that a check can name, each with its advice.

use alloc::string::String;
use core::fmt;

macro_rules! rules {
    ($($variant:ident $name:literal $advice:literal)*) => {
        /// A rule of the I/O contract.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum Rule {
            $(#[doc = concat!("`", $name, "`: ", $advice)] $variant,)*
        }

        impl Rule {
            /// All rules that the checks can name.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// Returns the rule's name in the manual, such as `durable-first`. Names never change.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            const fn advice(self) -> &'static str {
                match self { $(Self::$variant => $advice,)* }
            }
        }
    };
}

rules! {
    DurableFirst "durable-first"
        "Write, then fsync, and only then report the write. Leave votes and acknowledgements to the core."
    LogOrder "log-order"
        "Perform and report the log's writes in the order of their ids, and skip none. Use one queue for them."
    ReportErrors "report-errors"
        "Report the first error of a batch. Never retry an fsync alone: it can succeed although the data is lost."
    ReportOnce "report-once"
        "Finish all work that an action asks for, and then step its result exactly once, even after a failure."
    EndDials "end-dials"
        "Answer each `Dial` with one `LinkOpened` that names the peer, or with one `DialFailed`."
    LinkOrder "link-order"
        "Give each link a new id. Step its `LinkOpened` first, then its frames, and its `LinkClosed` last."
    MonotonicClock "monotonic-clock"
        "Read `Now::mono` from one monotonic clock, just before each step."
    WakeOnTime "wake-on-time"
        "Step `Wake`, or call `Embedded::wake`, once the requested time has come, even while other events arrive."
    WakeLast "wake-last"
        "Add `Wake` after the messages of its batch, so that a waiting heartbeat prevents an election."
    DiskOperations "disk-operations"
        "Perform each `DiskOp` exactly as its documentation says."
    KeepVote "keep-vote"
        "Store the term and the vote durably, and keep both when a `Persist` has no `vote`."
    KeepEntries "keep-entries"
        "Store every entry durably, with its position, kind, stamp and data, and read entries back in order."
    TruncateLog "truncate-log"
        "Before appending, durably remove all entries from the index of the first new entry on."
    SwitchSnapshot "switch-snapshot"
        "Store the snapshot's metadata, and drop the entries that it covers. Keep the rest only with `keeps_suffix`."
    CommitHint "commit-hint"
        "Recover a commit index that a `Persist` has carried, or 0. The end of the log may not be committed."
    KeepIdentity "keep-identity"
        "Recover the same `disk` at every start, and a new `life`, such as a durable count of the starts."
    ClockUnit "clock-unit"
        "Pass `Now::mono` in microseconds, and `Now::wall` in milliseconds of Unix time."
}

impl Rule {
    pub(super) fn broken(self, what: impl Into<String>) -> Violation {
        Violation { rule: self, what: what.into() }
    }
}

/// A broken rule of the I/O contract. Its text names the rule, says what has happened, and says what to do.
#[derive(Clone, PartialEq, Eq)]
pub struct Violation {
    rule: Rule,
    what: String,
}

impl Violation {
    /// Returns the rule that was broken.
    pub const fn rule(&self) -> Rule {
        self.rule
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, what, advice) = (self.rule.name(), self.what.trim_end_matches('.'), self.rule.advice());
        write!(f, "the rule `{name}` of the I/O contract is broken: {what}. {advice}")
    }
}

// `unwrap` and a failing `main` print this form, which should have the advice too.
impl fmt::Debug for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl core::error::Error for Violation {}

/// Returns a violation of `$rule` from the enclosing function unless `$holds`.
macro_rules! require {
    ($holds:expr, $rule:ident, $($what:tt)*) => {
        let holds: bool = $holds;
        if !holds {
            return Err($crate::contract::Rule::$rule.broken(alloc::format!($($what)*)));
        }
    };
}
pub(super) use require;
