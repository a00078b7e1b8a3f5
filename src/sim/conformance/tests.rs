//! Tests that each conformance check detects at least three deliberate bugs in a state machine or a disk, and
//! that its message suggests the fix.
#![allow(clippy::disallowed_types, reason = "the order of a `HashMap` is one of the mistakes")]

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;

use super::*;
use crate::replica::{Context, RestoreError, StateMachine, Whole};
use crate::sim::Disk;
use crate::storage::{DiskError, DiskOp, DiskReply};

/// Runs `check` and returns its panic message, or an empty string if it does not panic.
fn said(check: impl FnOnce()) -> String {
    let text = |panic: Box<dyn Any + Send>| match panic.downcast::<String>() {
        Ok(text) => *text,
        Err(panic) => panic.downcast::<&str>().map(|text| String::from(*text)).unwrap_or_default(),
    };
    catch_unwind(AssertUnwindSafe(check)).err().map(text).unwrap_or_default()
}

/// No bug. This constant and those below are the values of `MISTAKE`, which selects a deliberate bug in
/// [`Stock`].
const NONE: u8 = 0;
const READS_A_CLOCK: u8 = 1;
const LEAVES_HOLDS_OUT: u8 = 2;
const NEVER_EXPIRES: u8 = 3;
const HAS_A_HASH_ORDER: u8 = 4;
const HASHES_EVERYTHING: u8 = 5;
const PANICS: u8 = 6;
const IS_WRONG_ONCE: u8 = 7;

std::thread_local! {
    /// The bug that `Stock` currently has. This is not a const generic parameter, because each value would
    /// instantiate and compile the whole node again.
    static MISTAKE: Cell<u8> = const { Cell::new(NONE) };
    /// A fake system clock, in milliseconds, that advances on every read.
    static CLOCK: Cell<u64> = const { Cell::new(1_700_000_000_000) };
    static WAS_WRONG: Cell<bool> = const { Cell::new(false) };
}

/// A test state machine: the inventory of a shop, where a customer can reserve (hold) an item for a limited
/// time.
///
/// The command `[item, count]` adds stock, and the command `[item]` reserves one unit. A query returns the
/// number of reserved units.
#[derive(Debug, Clone, Default)]
struct Stock {
    goods: BTreeMap<u8, u64>,
    /// The number of reserved units, keyed by expiry time and item.
    holds: BTreeMap<(u64, u8), u64>,
    digest: u128,
    order: HashMap<u8, u64>,
}

impl Stock {
    fn bytes(&self) -> Vec<u8> {
        let mut out = self.digest.to_le_bytes().to_vec();
        out.extend((self.goods.len() as u64).to_le_bytes());
        for (item, count) in &self.goods {
            out.push(*item);
            out.extend(count.to_le_bytes());
        }
        for ((until, item), count) in self.holds.iter().filter(|_| MISTAKE.get() != LEAVES_HOLDS_OUT) {
            out.extend(until.to_le_bytes());
            out.push(*item);
            out.extend(count.to_le_bytes());
        }
        out
    }
}

impl TryFrom<Vec<u8>> for Stock {
    type Error = RestoreError;

    fn try_from(bytes: Vec<u8>) -> Result<Self, RestoreError> {
        let mut rest = &bytes[..];
        let mut take = |n: usize| -> Result<Vec<u8>, RestoreError> {
            let (taken, after) = rest.split_at_checked(n).ok_or(RestoreError::Length)?;
            rest = after;
            Ok(taken.to_vec())
        };
        let number = |bytes: Vec<u8>| u64::from_le_bytes(bytes.try_into().expect("eight bytes"));
        let mut stock =
            Self { digest: u128::from_le_bytes(take(16)?.try_into().expect("16")), ..Self::default() };
        for _ in 0..number(take(8)?) {
            let item = take(1)?[0];
            stock.goods.insert(item, number(take(8)?));
        }
        while let Ok(until) = take(8) {
            let item = take(1)?[0];
            stock.holds.insert((number(until), item), number(take(8)?));
        }
        Ok(stock)
    }
}

impl StateMachine for Stock {
    type View = Vec<u8>;
    type Restorer = Whole<Self>;

    fn empty(_: u128) -> Self {
        Self::default()
    }

    fn apply(&mut self, at: Context, command: &[u8], out: &mut Vec<u8>) {
        let now = match MISTAKE.get() {
            READS_A_CLOCK => CLOCK.replace(CLOCK.get() + 7),
            _ => at.unix_ms,
        };
        if MISTAKE.get() == IS_WRONG_ONCE && !WAS_WRONG.replace(true) {
            out.push(b'!');
        }
        match command {
            [item, count] => {
                *self.goods.entry(*item).or_default() += u64::from(*count);
                out.extend(self.goods[item].to_le_bytes());
            }
            [item] => {
                let count = self.goods.entry(*item).or_default();
                let is_there = *count > 0;
                *count = count.saturating_sub(1);
                if is_there {
                    *self.holds.entry((now + 500, *item)).or_default() += 1;
                }
                out.push(is_there.into());
            }
            _ if MISTAKE.get() == PANICS => panic!("{}", command[1]),
            _ => out.push(b'?'),
        }
        if MISTAKE.get() == HAS_A_HASH_ORDER {
            self.order = self.goods.clone().into_iter().collect();
            out.extend(self.order.keys().next());
        }
        let mut hashed = self.digest.to_le_bytes().to_vec();
        hashed.extend_from_slice(command);
        hashed.extend(now.to_le_bytes());
        self.digest = xxhash_rust::xxh3::xxh3_128(&hashed);
    }

    fn query(&self, _: Context, _: &[u8], out: &mut Vec<u8>) {
        out.extend((self.holds.values().sum::<u64>()).to_le_bytes());
    }

    fn next_deadline(&self) -> Option<u64> {
        self.holds.keys().next().map(|(until, _)| *until)
    }

    fn expire(&mut self, at: Context, most: usize) {
        for _ in 0..most {
            let due =
                self.next_deadline().filter(|until| *until <= at.unix_ms && MISTAKE.get() != NEVER_EXPIRES);
            let Some(((_, item), count)) = due.and_then(|_| self.holds.pop_first()) else { return };
            *self.goods.entry(item).or_default() += count;
        }
    }

    fn view(&self) -> Vec<u8> {
        self.bytes()
    }

    fn restorer() -> Self::Restorer {
        Whole::default()
    }

    fn digest(&self) -> u128 {
        match MISTAKE.get() {
            // Hash the state 500 times, to be as slow as hashing a large state without having to build it.
            HASHES_EVERYTHING => (0..500).fold(0, |_, _| xxhash_rust::xxh3::xxh3_128(&self.bytes())),
            _ => self.digest,
        }
    }
}

fn ask(rng: &mut Rng) -> Request {
    let item = rng.below(30) as u8;
    match rng.below(5) {
        0 => Request::Read(Bytes::new()),
        1 => Request::Write(vec![item, rng.below(9) as u8].into()),
        _ => Request::Write(vec![item].into()),
    }
}

#[test]
fn conformance_check_accepts_correct_state_machines() {
    check_machine::<Stock>(ask);
    check_machine::<crate::kv::KvStore>(lines::<crate::kv::KvStore>(|rng| {
        let key = rng.below(500);
        match rng.below(6) {
            0 => format!("set k{key} v{}", rng.below(99)),
            1 => format!("set k{key} v px {}", 1 + rng.below(5_000)),
            2 => format!("incr n{key}"),
            3 => format!("del k{key}"),
            4 => format!("mget k{key} n{key}"),
            _ => format!("append k{key} x"),
        }
    }));
}

#[test]
fn conformance_check_suggests_a_fix_for_each_state_machine_bug() {
    for (mistake, expected) in [
        (READS_A_CLOCK, "use no clock but Context"),
        (LEAVES_HOLDS_OUT, "The view leaves something out"),
        (NEVER_EXPIRES, "next_deadline() stays at"),
        (HAS_A_HASH_ORDER, "no order of a HashMap"),
        (HASHES_EVERYTHING, "instead of hashing the whole state"),
        (PANICS, "reply with an error instead"),
    ] {
        MISTAKE.set(mistake);
        let text = said(|| check_machine::<Stock>(ask));
        assert!(text.contains(expected), "{expected}: {text}");
    }
}

#[test]
fn bug_search_reports_the_seed_that_reproduces_a_violation() {
    hunt(2, || requests::<Stock>(ask));
    for mistake in [READS_A_CLOCK, HAS_A_HASH_ORDER, LEAVES_HOLDS_OUT] {
        MISTAKE.set(mistake);
        let text = said(|| hunt(20, || requests::<Stock>(ask)));
        for expected in ["VIOLATION", "to repeat it: QUORATE_SEED=", "Run check_machine"] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
    }
}

#[test]
fn bug_search_reports_when_a_failure_is_not_reproducible() {
    MISTAKE.set(IS_WRONG_ONCE);
    let text = said(|| hunt(1, || requests::<Stock>(ask)));
    for expected in ["VIOLATION", "wrong reply", "did not fail again", "QUORATE_SEED=1"] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
}

/// Runs `check_disk` on a disk with a bug, and returns the panic message. `mistake` may override the result of
/// an operation; if it returns `None`, the operation runs normally.
fn disk(mistake: impl Fn(&DiskOp, &mut Disk) -> Option<DiskResult>) -> String {
    let disk = RefCell::new(Disk::new());
    said(|| {
        check_disk(|op| {
            let mut disk = disk.borrow_mut();
            mistake(op, &mut disk).unwrap_or_else(|| disk.perform(op, &mut Rng::new(0)))
        });
    })
}

type DiskResult = Result<DiskReply, DiskError>;

#[test]
fn conformance_check_names_the_rule_that_a_faulty_disk_breaks() {
    assert_eq!(disk(|_, _| None), "");
    let perform = |disk: &mut Disk, op: DiskOp| disk.perform(&op, &mut Rng::new(0));
    // A disk that writes only the first 64 chunks, as a single vectored write may do.
    let short = disk(|op, disk| match op {
        DiskOp::WriteAt { file, offset, data } if data.len() > 64 => {
            let data = data.iter().take(64).cloned().collect();
            Some(perform(disk, DiskOp::WriteAt { file: *file, offset: *offset, data }))
        }
        _ => None,
    });
    assert!(short.contains("Write all chunks"), "{short}");
    // A disk that creates a missing file on a write, as many I/O libraries do.
    let creates = disk(|op, disk| match op {
        DiskOp::WriteAt { file, .. } if disk.read(*file).is_none() => {
            perform(disk, DiskOp::Create { file: *file }).expect("it is created");
            None
        }
        _ => None,
    });
    assert!(creates.contains("Never create the file"), "{creates}");
    // A disk that reports an error when it removes a file that does not exist.
    let strict = disk(|op, disk| match op {
        DiskOp::Remove { file } if disk.read(*file).is_none() => Some(Err(DiskError::NotFound(*file))),
        _ => None,
    });
    assert!(strict.contains("One that does not exist is no error"), "{strict}");
    let lazy = Cell::new(0);
    // A disk that does not implement `Truncate` but reports success.
    let unknown = disk(|op, _| {
        lazy.set(lazy.get() + 1);
        matches!(op, DiskOp::Truncate { .. }).then_some(Ok(DiskReply::Done))
    });
    assert!(unknown.contains("Shorten the file"), "{unknown}");
}
