//! Checks a log store: gives the same writes to the store and to the test kit's disk, and compares what both recover.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::error::Error;

use super::rule::require;
use super::{Rule, Violation};
use crate::raft::testing::{Disk, configuration};
use crate::raft::{
    Entry, EntryKind, HardState, LogId, NodeId, Persist, Recovered, SnapshotId, SnapshotMeta, SnapshotPoint,
    SnapshotSwitch, Stamp, Version,
};
use crate::rng::Rng;

/// Your store for the log and the vote of a `Raft` or a `Replica`, as [`check_log_store`] uses it.
pub trait LogStore {
    /// Performs `persist`, and returns at the moment at which your driver would step `Persisted`.
    fn persist(&mut self, persist: &Persist) -> Result<(), Box<dyn Error>>;

    /// Forgets all that is in memory, and reads the store as a starting process does.
    ///
    /// Flush nothing first. If your storage can discard what was not fsynced, do that here: the check cannot find a
    /// missing fsync otherwise.
    fn reopen(&mut self) -> Result<Recovered, Box<dyn Error>>;

    /// Saves a snapshot with any content at `point`. The next `persist` switches to that snapshot.
    ///
    /// The default saves nothing, which suits a store that keeps only the metadata of snapshots.
    fn save_snapshot(&mut self, point: SnapshotPoint) -> Result<SnapshotMeta, Box<dyn Error>> {
        let SnapshotPoint { last, stamp, configuration } = point;
        Ok(SnapshotMeta { id: SnapshotId { last, checksum: !last.index }, len: 1, stamp, configuration })
    }
}

/// Checks that a log store recovers exactly what it was given: votes, appends, replaced entries and snapshots.
///
/// `store` must be new: empty, or with only [`Recovered::formed`]. The check makes about a hundred writes, and reopens
/// the store between them. It does not interrupt a write, so test torn writes yourself.
///
/// # Panics
///
/// Panics if the store fails or breaks a [`Rule`]. The message names the rule, the last writes and the fix.
#[track_caller]
pub fn check_log_store(store: &mut impl LogStore) {
    let mut writes = Vec::new();
    if let Err(violation) = run(store, &mut writes) {
        panic!("{violation}\nThe writes since the store was last correct:\n{}", writes.join("\n"));
    }
}

/// The kinds of writes.
#[derive(Debug, Clone, Copy)]
enum Kind {
    /// A new term and vote, with entries.
    Elect,
    /// A new term without a vote.
    Term,
    /// A vote, in the current term if that has no vote yet.
    Vote,
    Append,
    /// Replaces the uncommitted entries by a single entry, so that overwriting without truncating shows.
    Replace,
    /// Replaces only the last entry, by several entries.
    ReplaceLast,
    /// A snapshot within the log, whose later entries stay.
    Compact,
    /// A snapshot that contradicts the log, whose later entries go.
    Contradict,
    /// A snapshot beyond the end of the log.
    Overtake,
}

impl Kind {
    /// Returns the rule to name if the store returns an error for such a write.
    const fn rule(self) -> Rule {
        match self {
            Self::Term | Self::Vote => Rule::KeepVote,
            Self::Elect | Self::Append => Rule::KeepEntries,
            Self::Replace | Self::ReplaceLast => Rule::TruncateLog,
            Self::Compact | Self::Contradict | Self::Overtake => Rule::SwitchSnapshot,
        }
    }
}

fn run(store: &mut dyn LogStore, writes: &mut Vec<String>) -> Result<(), Violation> {
    use Kind::{Append, Compact, Contradict, Elect, Overtake, Replace, ReplaceLast, Term, Vote};
    const SCRIPT: [Kind; 15] = [
        Elect,
        Append,
        Term,
        Vote,
        Replace,
        Append,
        ReplaceLast,
        Replace,
        Append,
        Compact,
        Append,
        Contradict,
        Append,
        Overtake,
        Append,
    ];
    let failed = |rule: Rule, call, error| rule.broken(format!("{call}() has failed: {error}"));
    let mut before = store.reopen().map_err(|error| failed(Rule::KeepEntries, "reopen", error))?;
    let (mut model, mut lives, mut rng) = (Disk::new(&before), BTreeSet::from([before.life]), Rng::new(1));
    // Each kind of write comes alone first, so that a failure has one cause. Random series follow. Every sixth series
    // is empty, which finds a store that loses data while it opens.
    for round in 0..SCRIPT.len() + 30 {
        let (scripted, mut rule) = (SCRIPT.get(round).copied(), Rule::KeepEntries);
        for id in 1..=scripted.map_or(round as u64 % 6, |_| 1) {
            let kind = scripted.unwrap_or_else(|| SCRIPT[rng.below(SCRIPT.len() as u64) as usize]);
            rule = kind.rule();
            let drawn = draw(kind, scripted.is_none(), &model.recover(), store, &mut rng);
            let persist = Persist { id, ..drawn.map_err(|error| failed(rule, "save_snapshot", error))? };
            writes.push(describe(&persist));
            model.write(&persist);
            store.persist(&persist).map_err(|error| failed(rule, "persist", error))?;
        }
        let got = store.reopen().map_err(|error| failed(rule, "reopen", error))?;
        compare(&got, &model.recover(), &before, scripted.map(Kind::rule))?;
        require!(lives.insert(got.life), KeepIdentity, "two starts have the life {}", got.life);
        before = got;
        writes.clear();
    }
    Ok(())
}

/// Returns a write that a follower with this `log` could issue. With `is_mixed`, entries may follow a snapshot.
fn draw(
    kind: Kind,
    is_mixed: bool,
    log: &Recovered,
    store: &mut dyn LogStore,
    rng: &mut Rng,
) -> Result<Persist, Box<dyn Error>> {
    let last = log.entries.last_id().map_or(base(log), |it| it.index);
    let (term, uncommitted) = (log.vote.term, log.commit + 1);
    let (elected, candidate) = (HardState { term: term + 2, vote: None }, Some(NodeId(1 + rng.below(3))));
    let (many, some) = (3 + rng.below(12), if is_mixed { rng.below(3) } else { 0 });
    let within = log.entries.iter().find(|it| it.id.index == uncommitted).map(|it| it.id);
    let foreign = |index| Some((LogId::new(term + 1, index), false));
    // A follower may have stored the new leader's term before that leader's entries arrive.
    let last_term =
        log.entries.last_id().or(log.snapshot.as_ref().map(|it| it.id.last)).map_or(0, |it| it.term);
    let (deposing, far) = ((last_term == term).then_some(elected), ((last + (1 << 32)) | 255) - 1);
    let (vote, switch, first, count) = match kind {
        Kind::Elect => (Some(HardState { vote: candidate, ..elected }), None, last + 1, many),
        Kind::Term => (Some(elected), None, last + 1, 0),
        Kind::Vote => {
            let term = term + u64::from(log.vote.vote.is_some());
            (Some(HardState { term, vote: candidate }), None, last + 1, 0)
        }
        Kind::Compact if within.is_some() => (None, within.map(|it| (it, true)), last + 1, some),
        Kind::Append | Kind::Compact => (None, None, last + 1, many),
        Kind::Replace => (deposing, None, uncommitted, 1),
        Kind::ReplaceLast => (deposing, None, last.max(uncommitted), many),
        Kind::Contradict => (Some(elected), foreign(uncommitted), uncommitted + 1, some),
        // The jump takes indexes beyond 32 bits, and over the end of a byte, where keys in the wrong byte order stop sorting.
        Kind::Overtake => (Some(elected), foreign(far), far + 1, some),
    };
    let (mut snapshot, mut commit) = (None, log.commit + u64::from(count >= 3));
    if let Some((last, keeps_suffix)) = switch {
        let point =
            SnapshotPoint { last, stamp: stamp(last), configuration: configuration(&[1, 2, 3], &[4]) };
        snapshot = Some(Box::new(SnapshotSwitch { snapshot: store.save_snapshot(point)?, keeps_suffix }));
        commit = last.index;
    }
    let term = vote.map_or(term, |it| it.term);
    // A leader also sends entries of earlier terms.
    let term_of = |index| term - u64::from(index == first && term > last_term + 1);
    let entries = (first..first + count).map(|index| entry(LogId::new(term_of(index), index), rng)).collect();
    Ok(Persist { id: 0, vote, snapshot, entries, commit })
}

const fn stamp(id: LogId) -> Stamp {
    Stamp { unix_ms: 1_700_000_000_000 + id.index, cluster_ms: id.index }
}

fn entry(id: LogId, rng: &mut Rng) -> Entry {
    let (kind, data) = match rng.below(8) {
        // One entry is too long for a length of 16 bits.
        _ if id.index == 5 => (EntryKind::Command, alloc::vec![5; 70_000].into()),
        0 => (EntryKind::NoOp, Default::default()),
        1 => (EntryKind::Configuration, configuration(&[1, 2, 3], &[4]).to_cbor()),
        2 => (EntryKind::Version, Version::FIRST.to_cbor().into()),
        _ => (EntryKind::Command, (0..rng.below(40)).map(|_| rng.next_u64() as u8).collect()),
    };
    Entry { id, kind, stamp: stamp(id), data }
}

fn base(log: &Recovered) -> u64 {
    log.snapshot.as_ref().map_or(0, |it| it.id.last.index)
}

fn describe(Persist { vote, snapshot, entries, commit, .. }: &Persist) -> String {
    let vote = vote.map(|it| format!("term {}, vote {:?}, ", it.term, it.vote));
    let snapshot = snapshot
        .as_ref()
        .map(|it| format!("snapshot {:?}, keeps_suffix {}, ", it.snapshot.id.last, it.keeps_suffix));
    let entries =
        entries.first().zip(entries.last()).map(|(a, b)| format!("entries {:?} to {:?}, ", a.id, b.id));
    format!("  {}commit {commit}", [vote, snapshot, entries].into_iter().flatten().collect::<String>())
}

/// Compares what the store has recovered with what is `due`. `cause` is the rule that the only write since `before`
/// has tested, if there was only one write.
fn compare(
    got: &Recovered,
    due: &Recovered,
    before: &Recovered,
    cause: Option<Rule>,
) -> Result<(), Violation> {
    let is_unchanged = got.vote == before.vote && got.entries == before.entries;
    let is_lost = is_unchanged && got.vote != due.vote && got.entries != due.entries;
    require!(
        !is_lost,
        DurableFirst,
        "persist() has returned, but the reopened store has nothing of that write"
    );
    require!(got.vote == due.vote, KeepVote, "the reopened store has {:?}, and not {:?}", got.vote, due.vote);
    let (found, wanted) = (&got.snapshot, &due.snapshot);
    require!(
        found == wanted,
        SwitchSnapshot,
        "the reopened store has the snapshot {found:?}, and not {wanted:?}"
    );
    if got.entries[..] != due.entries[..] {
        let at = got.entries.iter().zip(due.entries.iter()).take_while(|(a, b)| a == b).count();
        let (found, wanted) = (got.entries.get(at), due.entries.get(at));
        let is_stale = |entry: &Entry| due.entries.iter().all(|it| it.id != entry.id);
        let rule = match (cause, found) {
            (Some(rule @ (Rule::TruncateLog | Rule::SwitchSnapshot)), _) => rule,
            (None, Some(entry)) if entry.id.index <= base(due) => Rule::SwitchSnapshot,
            (None, Some(entry)) if is_stale(entry) => Rule::TruncateLog,
            _ => Rule::KeepEntries,
        };
        let name = |entry: Option<&Entry>| entry.map_or("its end".into(), |it| format!("the entry {it:?}"));
        return Err(rule.broken(match found.zip(wanted).filter(|(a, b)| a.id == b.id && a.kind == b.kind) {
            Some((a, b)) if a.stamp != b.stamp => format!("the entry {b:?} has come back with another stamp"),
            Some((_, b)) => format!("the entry {b:?} has come back with other data"),
            None => format!("the reopened log has {} in place of {}", name(found), name(wanted)),
        }));
    }
    let (found, most) = (got.commit, due.commit);
    require!(
        found <= most,
        CommitHint,
        "the reopened store has the commit index {found}, but was given {most}"
    );
    require!(
        got.disk == due.disk,
        KeepIdentity,
        "the disk's id has changed from {:?} to {:?}",
        due.disk,
        got.disk
    );
    Ok(())
}
