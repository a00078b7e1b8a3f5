//! Tests of the log in memory, and of the check of its consistency.

use bytes::Bytes;

use super::super::EntryKind;
use super::*;

fn entry(term: Term, index: LogIndex) -> Entry {
    let stamp = Stamp { unix_ms: index, cluster_ms: index };
    Entry {
        id: LogId::new(term, index),
        kind: EntryKind::Command,
        stamp,
        data: Bytes::from_static(b"12345678"),
    }
}

/// Builds a log with one entry for each of `terms`, starting at index 11. The preceding position is index
/// 10 in term 2.
fn log(terms: &[Term]) -> Log {
    let mut log = Log::new(LogId::new(2, 10), Stamp { unix_ms: 1, cluster_ms: 1 });
    for (&term, index) in terms.iter().zip(11..) {
        log.push(entry(term, index));
    }
    log
}

const BYTES: usize = super::super::PACKED_HEADER + 8;

#[test]
fn log_returns_terms_only_from_its_base_to_its_last_index() {
    let log = log(&[2, 3, 3]);
    assert_eq!(
        [9, 10, 11, 12, 13, 14].map(|i| log.term(i)),
        [None, Some(2), Some(2), Some(3), Some(3), None]
    );
    assert_eq!(log.last(), LogId::new(3, 13));
    assert_eq!(log.stamp(10), Some(Stamp { unix_ms: 1, cluster_ms: 1 }));
    assert!(log.holds(LogId::new(2, 11)) && !log.holds(LogId::new(3, 11)) && !log.holds(LogId::new(0, 0)));
}

#[test]
fn conflict_search_skips_later_terms_and_stays_within_the_log() {
    let log = log(&[3, 3, 5, 5]);
    let at = |term, index| log.agreement(LogId::new(term, index));
    assert_eq!(at(5, 14), 14);
    assert_eq!(at(9, 99), 14);
    assert_eq!(at(4, 14), 12);
    assert_eq!(at(3, 11), 11);
    assert_eq!(at(2, 14), 10);
    assert_eq!(at(2, 4), 4);
}

#[test]
fn cached_log_range_is_reused_until_its_entries_are_truncated() {
    let mut log = log(&[2, 2, 2, 2]);
    let same = |a: &Entries, b: &Entries| core::ptr::eq(&a[..], &b[..]);
    let first = log.run(11, 12);
    assert!(same(&first, &log.run(11, 12)));
    let tail = log.run(12, 14);
    log.truncate(14);
    log.push(entry(3, 14));
    assert!(same(&first, &log.run(11, 12)));
    assert_eq!(log.run(12, 14).last_id(), Some(LogId::new(3, 14)));
    assert_eq!(tail.last_id(), Some(LogId::new(2, 14)));
    assert_eq!(log.defect(), None);
    assert!(log.run(15, 20).is_empty() && log.run(13, 12).is_empty());
}

#[test]
fn appended_batch_of_entries_is_returned_without_a_copy() {
    let mut log = log(&[2]);
    let run: Entries = [entry(2, 12), entry(3, 13)].into_iter().collect();
    log.extend(run.clone());
    assert!(core::ptr::eq(&run[..], &log.run(12, 13)[..]));
    let overlap: Entries = [entry(3, 13), entry(3, 14)].into_iter().collect();
    log.extend(overlap);
    assert_eq!(log.last(), LogId::new(3, 14));
    assert_eq!(log.defect(), None);
}

#[test]
fn size_limited_log_range_includes_at_least_one_entry() {
    let log = log(&[2, 2, 2, 2]);
    assert_eq!(log.fitting(11, 14, 0), (11, BYTES));
    assert_eq!(log.fitting(11, 14, 2 * BYTES), (12, 2 * BYTES));
    assert_eq!(log.fitting(11, 14, 3 * BYTES - 1), (12, 2 * BYTES));
    assert_eq!(log.fitting(12, 13, 99 * BYTES), (13, 2 * BYTES));
    assert_eq!(log.fitting(13, 99, 99 * BYTES), (14, 2 * BYTES));
}

#[test]
fn log_compaction_keeps_the_configured_amount_of_recent_entries() {
    let mut log = log(&[2, 2, 3, 3]);
    log.compact(13, BYTES);
    assert_eq!(log.base(), LogId::new(2, 12));
    assert_eq!(log.stamp(12), Some(Stamp { unix_ms: 12, cluster_ms: 12 }));
    assert_eq!(log.bytes(), 2 * BYTES);
    log.compact(13, 0);
    assert_eq!(log.base(), LogId::new(3, 13));
    assert_eq!(log.last(), LogId::new(3, 14));
    assert_eq!(log.defect(), None);
}

#[test]
fn truncating_below_the_first_index_leaves_an_empty_log() {
    let mut log = log(&[2, 2]);
    log.truncate(1);
    assert_eq!(log.last(), LogId::new(2, 10));
    assert_eq!(log.bytes(), 0);
}

#[test]
fn entries_pushed_one_by_one_are_returned_as_one_shared_slice() {
    let mut log = log(&[2, 2, 2]);
    let all = log.run(11, 13);
    log.push(entry(2, 14));
    assert!(core::ptr::eq(&all[..], &log.run(11, 13)[..]));
    assert_eq!(log.run(14, 14).len(), 1);
    assert_eq!(log.run(12, 14).len(), 3);
    assert_eq!(log.defect(), None);
}

/// Asserts that every query on `log` gives the same result as on the plain list `entries`.
fn compare(log: &mut Log, base: LogId, entries: &[Entry], rng: &mut crate::rng::Rng) {
    assert_eq!(log.defect(), None);
    assert_eq!((log.base(), log.last()), (base, entries.last().map_or(base, |e| e.id)));
    let (low, high) = (base.index.saturating_sub(2), log.last().index + 3);
    let among = |from, to| entries.iter().filter(move |e| e.id.index >= from && e.id.index <= to);
    assert!(log.between(low, high).eq(entries));
    assert!(log.between(low, high).rev().eq(entries.iter().rev()));
    for index in low..high {
        assert_eq!(log.entry(index), among(index, index).next());
        let term = rng.below(6);
        let not_later = entries.iter().take_while(|e| e.id.term <= term).count() as u64;
        assert_eq!(log.agreement(LogId::new(term, index)), index.min(base.index + not_later));
    }
    for _ in 0..8 {
        let from = base.index + 1 + rng.below(high - base.index);
        let to = from + rng.below(4);
        assert_eq!(log.bytes_between(from, to), among(from, to).map(Entry::packed_len).sum());
        let max = rng.below(5 * BYTES as u64) as usize;
        let (mut end, mut bytes) = (from, 0);
        for entry in among(from, to) {
            if bytes > 0 && bytes + entry.packed_len() > max {
                break;
            }
            (end, bytes) = (entry.id.index, bytes + entry.packed_len());
        }
        assert_eq!(log.fitting(from, to, max), (end, bytes));
        assert!(log.fitting_run(from, to, max).iter().eq(among(from, end)));
        assert!(log.run(from, to).iter().eq(among(from, to)));
    }
}

#[test]
fn log_matches_a_vec_under_random_appends_truncations_and_compactions() {
    let mut rng = crate::rng::Rng::new(5);
    for _ in 0..200 {
        let mut base = LogId::new(2, 10);
        let mut log = Log::new(base, Stamp { unix_ms: 1, cluster_ms: 1 });
        let mut entries: Vec<Entry> = Vec::new();
        for _ in 0..30 {
            let last = entries.last().map_or(base, |e| e.id);
            let term = last.term + rng.below(8) / 7;
            match rng.below(5) {
                0 | 1 => {
                    log.push(entry(term, last.index + 1));
                    entries.push(entry(term, last.index + 1));
                }
                2 => {
                    // Start the batch with up to two entries that the log already has.
                    let held = rng.below(3).min(entries.len() as u64) as usize;
                    let news: Vec<_> = (1..=rng.below(4)).map(|i| entry(term, last.index + i)).collect();
                    let run = entries[entries.len() - held..].iter().chain(&news).cloned();
                    log.extend(run.collect());
                    entries.extend(news);
                }
                3 => {
                    let from = last.index + 2 - rng.below(5).min(last.index);
                    log.truncate(from);
                    entries.retain(|e| e.id.index < from);
                }
                _ => {
                    let index = base.index + rng.below(entries.len() as u64 + 1);
                    let trailing = rng.below(3) as usize;
                    let before = log.bytes();
                    let gone = log.compact(index, trailing * BYTES);
                    let covered = entries.iter().filter(|e| e.id.index <= index).count();
                    let cut: Vec<_> = entries.drain(..covered.saturating_sub(trailing)).collect();
                    base = cut.last().map_or(base, |e| e.id);
                    assert_eq!(gone.len(), cut.len() as u64);
                    assert_eq!(before - log.bytes(), cut.len() * BYTES);
                }
            }
            compare(&mut log, base, &entries, &mut rng);
        }
    }
}

#[test]
fn each_corruption_of_a_log_is_reported() {
    type Damage = fn(&mut Log);
    fn first_run(log: &mut Log) -> &mut LogRun {
        log.seal_tail();
        &mut log.chunks[0]
    }
    let cases: [(Damage, &str); 9] = [
        (|it| it.tail[1].id.index = 14, "gap"),
        (|it| it.tail[2].id.term = 2, "terms fall"),
        (|it| it.tail[1].stamp.unix_ms = 10, "backwards"),
        (|it| it.tail[1].stamp.cluster_ms = 10, "backwards"),
        (|it| it.last.term = 4, "end is misplaced"),
        (|it| it.previous = LogId::new(3, 11), "before the last run"),
        (|it| it.end_offset += 1, "miscounted"),
        (|it| first_run(it).end += 1, "miscounted"),
        (|it| first_run(it).run.to += 1, "miscounted"),
    ];
    for (row, (damage, text)) in cases.into_iter().enumerate() {
        let mut log = log(&[2, 3, 3]);
        damage(&mut log);
        assert!(log.defect().is_some_and(|it| it.contains(text)), "row {row}: {:?}", log.defect());
    }
}

#[test]
fn cached_entry_must_equal_the_entry_in_the_log() {
    let held = entry(2, 11);
    for (cached, is_equal) in [
        (Entry { data: Bytes::copy_from_slice(&held.data), ..held.clone() }, true),
        (Entry { data: "87654321".into(), ..held.clone() }, false),
        (Entry { data: held.data.slice(..4), ..held.clone() }, false),
        (Entry { kind: EntryKind::NoOp, ..held.clone() }, false),
    ] {
        let mut log = log(&[]);
        log.push(held.clone());
        log.cache_run(Run { from: 11, to: 11, bytes: BYTES, entries: cached.into() });
        assert_eq!(log.defect().is_none(), is_equal);
    }
}

#[test]
fn stored_run_is_handed_out_whole_only_if_it_fits_and_is_not_truncated() {
    let mut log = log(&[2, 2, 2, 2]);
    assert_eq!(log.fitting(14, 14, 0), (14, BYTES));
    log.seal_tail();
    assert_eq!(log.fitting(11, 14, 2 * BYTES), (12, 2 * BYTES));
    assert_eq!(log.fitting_run(11, 14, 2 * BYTES).len(), 2);
    log.truncate(14);
    assert_eq!(log.run(11, 13).len(), 3);
}

#[test]
fn truncation_and_reset_remove_the_entries_that_are_in_no_run_yet() {
    let mut cut = log(&[2, 2]);
    cut.seal_tail();
    cut.push(entry(2, 13));
    cut.truncate(12);
    assert_eq!(([11, 12, 13].map(|index| cut.term(index)), cut.defect()), ([Some(2), None, None], None));
    assert_eq!(log(&[2, 2]).reset(LogId::new(3, 20), Stamp::default()).len(), 2);
}

#[test]
fn cache_keeps_the_four_latest_copies() {
    let mut log = log(&[2; 6]);
    log.seal_tail();
    for index in 11..=16 {
        log.run(index, index);
    }
    assert!((11..=16).filter(|&index| log.shared(index, index).is_some()).eq(13..=16));
}
