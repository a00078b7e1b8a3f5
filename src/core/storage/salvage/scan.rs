//! Reads one data directory, and notes its intact entries, its damage, and how its log ends.
//!
//! The scan follows the node's log record by record, as startup recovery does, but tracks only terms. Where a
//! record is unreadable, the scan forgets all entries that were not known to be committed at that point,
//! because the record may have replaced them.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};
use core::{fmt, mem};

use bytes::Bytes;

use super::ancestry::{Ancestry, Lineage, Span};
use super::records::{Record, records, resembles_header};
use crate::raft::{Configuration, DiskId, EntryKind, LogId, LogIndex, SnapshotSwitch, Term};
use crate::storage::block::{BLOCK, Owner, Unreadable};
use crate::storage::identity::Stored;
use crate::storage::record::SegmentHeader;
use crate::storage::vote::VoteReader;
use crate::storage::{BackupError, BackupMeta, FileName, FoundPromises, Identity, OpenError};

const HEADER: u64 = BLOCK as u64;

const IN_DATABASE: &str = "was never written, because this node's state is in a database; use the command recover \
                           of its program, or Recovery::read_on_disk";

/// A place in a directory that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// The damaged or missing file.
    pub file: FileName,
    /// The offset of the damage in bytes, or `None` if the file is unusable as a whole.
    pub offset: Option<u64>,
    /// What is wrong, and which entries it affects.
    pub what: String,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.offset {
            Some(offset) => write!(f, "{} at offset {offset}: {}", self.file, self.what),
            None => write!(f, "{} {}", self.file, self.what),
        }
    }
}

/// How reliable the end of a directory's log is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogEnd {
    /// Nothing suggests that the node has stored a later entry.
    Intact,
    /// The segments hold no entry, and only name a snapshot. That is normal if the snapshot covers the whole
    /// log, but the directory looks the same if an older segment with later entries was deleted.
    Unconfirmed,
    /// An unreadable record follows that is not proven to have been synced. A crash leaves such records, but so
    /// does damage to the last acknowledged write.
    Torn,
    /// Synced data is unreadable, and may have held later entries.
    Lost,
}

/// What a [`Scan`] has found in one directory.
#[derive(Debug, Clone)]
pub struct Directory {
    /// The node, disk and cluster that the directory belongs to.
    pub identity: Identity,
    /// The term of the newest readable vote.
    pub term: Term,
    /// The last entry that the log is known to have had. The entry itself may be damaged.
    pub last: LogId,
    /// Whether `last` is really the end of the log.
    pub end: LogEnd,
    /// The places that cannot be read.
    pub damage: Vec<Damage>,
    pub(super) owner: Owner,
    pub(super) ancestry: Ancestry,
    /// The highest index that is known to be committed, even if the term at that index is unknown.
    pub(super) commit: LogIndex,
    /// The intact entries, each with the number of its segment.
    pub(super) intact: Vec<(u64, Span)>,
    /// The intact snapshots, each with its last entry.
    pub(super) snapshots: Vec<(FileName, LogId)>,
    /// The configurations of the intact entries and snapshots.
    pub(super) configurations: BTreeMap<LogId, Configuration>,
    /// The committed indexes that the members' disks are known to have stored.
    pub(super) promises: Vec<(DiskId, LogIndex)>,
}

impl Directory {
    /// Makes the history start from a database that has applied the entries up to `last`, in place of any snapshot.
    pub fn start_from_database(&mut self, last: LogId) {
        self.ancestry.commit(last);
        self.damage.retain(|it| it.what != IN_DATABASE);
        self.snapshots = Vec::from([(FileName::snapshot(last), last)]);
    }

    /// Returns whether the directory shows no entry and has no intact snapshot.
    pub fn is_empty(&self) -> bool {
        self.last.index == 0 && self.intact.is_empty() && self.snapshots.is_empty()
    }
}

/// The state of the scan just before an unreadable record. If that record turns out to be an incomplete write,
/// the log ends here.
#[derive(Debug, Clone, Copy)]
struct Break {
    sequence: u64,
    last: LogId,
    is_last_known: bool,
}

/// Reads the files of one directory. Pass the segments in ascending order of their numbers, and the other
/// files in any order.
#[derive(Debug)]
pub struct Scan {
    found: Directory,
    /// The entries that are certain to be in the node's log after the records that have been read.
    log: Lineage,
    /// The last entry of `log` that is known to be committed. No later record can have removed it.
    committed: LogId,
    /// Whether `log` reaches to the end of the node's log. After unreadable records it does not, until a record
    /// appends entries.
    is_last_known: bool,
    /// Whether any record has appended entries or replaced the whole log, and has so shown where the log ends.
    is_last_confirmed: bool,
    /// The sequence number that the next record should have, or 0 before the first segment.
    next: u64,
    /// The segment number and the offset at which the next record should be.
    position: (u64, u64),
    /// The boot number of the last record, or `None` before the first record.
    life: Option<u64>,
    /// The highest sequence number that any block states to have been synced.
    synced: u64,
    breaks: Vec<Break>,
    /// What the bytes after the last record of the latest segment say about the end of the log.
    tail: LogEnd,
    /// The snapshot file that the log continues from, and whether it is a checkpoint, which has no file.
    needed: Option<(FileName, bool)>,
}

impl Scan {
    /// The number of bytes from the start of a segment that [`new`](Self::new) needs.
    pub const HEAD: usize = BLOCK;

    /// Starts a scan with the content of the file `identity`, which is empty if the file is missing. If the
    /// content is unusable, the owner is taken from `heads`, the first bytes of the segments.
    ///
    /// # Errors
    ///
    /// No file names the owner, or a newer build has written the directory.
    pub fn new(identity: &Bytes, mut heads: impl Iterator<Item = Bytes>) -> Result<Self, OpenError> {
        let mut notes = Vec::new();
        let stored = match Stored::read(identity, &mut notes) {
            Ok(stored) => stored.identity.owner().ok_or(OpenError::Unformed),
            Err(OpenError::IdentityLost) => Err(OpenError::IdentityLost),
            Err(error) => return Err(error),
        };
        let what = match stored {
            Ok(_) => notes.first().map(|_| "has one unreadable copy"),
            Err(_) => Some("is missing or unreadable"),
        };
        let owner = stored
            .or_else(|error| heads.find_map(|it| Some(SegmentHeader::open(&it).ok()?.owner)).ok_or(error))?;
        let found = Directory {
            identity: Identity {
                node: owner.node,
                disk: owner.disk,
                cluster: Some(owner.cluster),
                boots: 0,
                name: None,
            },
            term: 0,
            last: LogId::ZERO,
            end: LogEnd::Lost,
            damage: Vec::new(),
            owner,
            ancestry: Ancestry::default(),
            commit: 0,
            intact: Vec::new(),
            snapshots: Vec::new(),
            configurations: BTreeMap::new(),
            promises: Vec::new(),
        };
        let mut scan = Self {
            found,
            log: Lineage::default(),
            committed: LogId::ZERO,
            is_last_known: true,
            is_last_confirmed: false,
            next: 0,
            position: (0, 0),
            life: None,
            synced: 0,
            breaks: Vec::new(),
            tail: LogEnd::Lost,
            needed: None,
        };
        what.into_iter().for_each(|what| scan.damaged(FileName::Identity, None, what));
        Ok(scan)
    }

    fn damaged(&mut self, file: FileName, offset: Option<u64>, what: impl Into<String>) {
        self.found.damage.push(Damage { file, offset, what: what.into() });
    }

    /// Reads the file `vote`. Pass no bytes if the file is missing. The vote itself does not matter to a new
    /// cluster, but its record proves how much of the log was synced.
    pub fn vote(&mut self, bytes: &[u8]) {
        let (mut reader, mut notes) = (VoteReader::default(), Vec::new());
        match reader.push(&self.found.owner, 0, bytes).and_then(|()| reader.finish(&mut notes)) {
            Ok((vote, _)) => {
                (self.found.term, self.synced) = (vote.state.term, self.synced.max(vote.synced));
                if !notes.is_empty() {
                    self.damaged(FileName::Vote, None, "has one unreadable copy");
                }
            }
            Err(_) => self.damaged(FileName::Vote, None, "is missing or unreadable"),
        }
    }

    /// Reads the file `promises`, which can reveal that another directory has lost the end of its log.
    pub fn promises(&mut self, promises: &FoundPromises) {
        let all = promises.open(&self.found.identity);
        self.found.promises = all.into_iter().map(|(disk, promise)| (disk, promise.held)).collect();
    }

    /// Notes a snapshot file. `checked` is what a [`BackupReader`](crate::storage::BackupReader) has found.
    ///
    /// # Errors
    ///
    /// A newer build has written the file.
    pub fn snapshot(
        &mut self,
        file: FileName,
        checked: Result<BackupMeta, BackupError>,
    ) -> Result<(), OpenError> {
        match checked {
            Ok(meta) if meta.cluster == self.found.owner.cluster => {
                self.found.ancestry.commit(meta.point.last);
                self.found.snapshots.push((file, meta.point.last));
                self.found.configurations.insert(meta.point.last, meta.point.configuration);
            }
            Ok(_) => self.damaged(file, None, "belongs to another cluster"),
            Err(BackupError::Version(found)) => return Err(OpenError::Version { file, found }),
            Err(_) => self.damaged(file, None, "is damaged or cut short"),
        }
        Ok(())
    }

    /// Reads segment `number`. If the disk could not read some parts of the file, pass zeros in their place,
    /// and the offset of the first such part as `unreadable`.
    ///
    /// # Errors
    ///
    /// A newer build has written the segment.
    pub fn segment(&mut self, number: u64, bytes: &Bytes, unreadable: Option<u64>) -> Result<(), OpenError> {
        let (file, len) = (FileName::Segment(number), bytes.len() as u64);
        let header = match SegmentHeader::open(bytes) {
            Err(Unreadable::Version(found)) => return Err(OpenError::Version { file, found }),
            opened => opened.ok().filter(|it| it.owner == self.found.owner && it.number == number),
        };
        match header {
            Some(header) => {
                if self.next > 0 && header.first > self.next {
                    self.skip_records();
                }
                (self.next, self.position) = (self.next.max(header.first), (number, HEADER));
                self.synced = self.synced.max(header.synced);
            }
            None => self.damaged(file, Some(0), "the segment's header is unreadable, or of another disk"),
        }
        for record in records(self.found.owner, number, bytes) {
            self.record(number, &record?);
        }

        let is_short = header.is_some_and(|it| len < it.allocated);
        if is_short {
            self.damaged(file, Some(len), "the file is cut short here");
        }
        if unreadable.is_some() {
            self.damaged(file, unreadable, "the disk cannot read the file here");
        }
        let end = if self.position.0 == number { self.position.1 } else { HEADER };
        let after = usize::try_from(end).ok().and_then(|end| bytes.get(end..)?.get(..BLOCK));
        let is_torn = after.is_some_and(|block| resembles_header(block, number, self.next));
        // A cut in the unused part of the file loses nothing. The cut is known to be there only if a whole
        // block that is no record remains after the last record.
        let may_be_cut = (is_short || header.is_none()) && after.is_none() || is_short && is_torn;
        self.tail = match (may_be_cut || unreadable.is_some(), is_torn || end == HEADER) {
            (true, _) => LogEnd::Lost,
            (false, true) => LogEnd::Torn,
            (false, false) => LogEnd::Intact,
        };
        Ok(())
    }

    fn record(&mut self, number: u64, record: &Record) {
        let header = &record.header;
        let life = self.life.unwrap_or(0);
        if header.life < life || (header.life == life && header.sequence < self.next) {
            // The record is a leftover that recovery has cut off the log.
            return;
        }
        if self.position.0 != number && record.offset > HEADER {
            self.position = (number, HEADER);
        }
        if header.sequence < self.next {
            // A later boot has reused the sequence number, so the records before this one were leftovers. They
            // say nothing about the log that this record continues.
            self.committed = LogId::ZERO;
            self.breaks.retain(|it| it.sequence < header.sequence);
            self.forget();
        } else if header.sequence - self.next == 1
            && self.position == (number, record.offset.saturating_sub(HEADER))
        {
            // A record of a single block has no body, and cannot have changed the log.
            self.damaged(FileName::Segment(number), Some(self.position.1), "an empty record is unreadable");
        } else if header.sequence > self.next && (self.next > 0 || record.offset > HEADER) {
            self.skip_records();
        }
        (self.next, self.position) = (header.sequence, (number, record.offset));
        match &record.body {
            Some((switch, entries)) => {
                switch.iter().for_each(|switch| self.switch(switch));
                self.begin_append(record);
                for run in entries.chunk_by(|a, b| a.id.term == b.id.term) {
                    if let (Some(first), Some(last)) = (run.first(), run.last()) {
                        self.append_intact(number, Span { last: last.id.index, ..Span::of(first.id) });
                    }
                }
                let changes = entries.iter().filter(|entry| entry.kind == EntryKind::Configuration);
                let decoded =
                    changes.filter_map(|it| Some((it.id, Configuration::from_cbor(&it.data).ok()?)));
                self.found.configurations.extend(decoded);
            }
            None => self.damaged_body(record),
        }
        self.commit(header.commit);
        if self.is_last_known {
            self.found.last = self.log.up_to(LogIndex::MAX);
        }
        (self.next, self.position) = (header.sequence.saturating_add(1), (number, record.end));
        (self.life, self.synced) = (Some(header.life), self.synced.max(header.synced));
    }

    /// Handles a record of which only the header is intact. The header still says where the record truncated
    /// the log, and which entry it ended with.
    fn damaged_body(&mut self, record: &Record) {
        let header = &record.header;
        let last = header.first.saturating_add(header.count.saturating_sub(1));
        let what = match header.count {
            0 => "a record without entries is damaged".into(),
            1 => format!("the record of entry {last} is damaged"),
            _ => format!("the record of the entries {} to {last} is damaged", header.first),
        };
        self.interrupt(what);
        if header.switch_len > 0 {
            // The unreadable snapshot switch may have replaced the whole log.
            self.forget();
        }
        self.begin_append(record);
        if header.count > 0 {
            self.append(Span::of(LogId::new(header.last_term, last)));
        }
    }

    /// Handles records of which not even the headers can be read.
    fn skip_records(&mut self) {
        self.interrupt(match self.found.last.index {
            0 => "the records from here on are unreadable or missing".into(),
            index => format!("the records that follow entry {index} are unreadable or missing"),
        });
        self.forget();
    }

    /// Reports that the next record is unreadable.
    fn interrupt(&mut self, what: String) {
        self.damaged(FileName::Segment(self.position.0), Some(self.position.1), what);
        let (last, is_last_known) = (self.found.last, self.is_last_known);
        self.breaks.push(Break { sequence: self.next, last, is_last_known });
    }

    /// Forgets the entries that an unreadable record may have replaced.
    fn forget(&mut self) {
        self.log.truncate(self.committed.index);
        self.is_last_known = false;
    }

    fn switch(&mut self, switch: &SnapshotSwitch) {
        let last = switch.snapshot.id.last;
        let old = mem::replace(&mut self.log, Lineage(vec![Span::of(last)]));
        self.commit(last.index);
        self.needed = Some((FileName::snapshot(last), switch.snapshot.is_checkpoint()));
        if switch.snapshot.is_checkpoint() {
            self.found.configurations.insert(last, switch.snapshot.configuration.clone());
        }
        if switch.keeps_suffix {
            let suffix = old.0.iter().filter_map(|it| it.within(last.index.saturating_add(1), LogIndex::MAX));
            suffix.for_each(|span| self.append(span));
        } else {
            (self.is_last_known, self.is_last_confirmed) = (true, true);
        }
    }

    /// Truncates the log before the first entry of `record`, if the record has entries.
    fn begin_append(&mut self, record: &Record) {
        if record.header.count > 0 {
            self.log.truncate(record.header.first.saturating_sub(1));
            (self.is_last_known, self.is_last_confirmed) = (true, true);
        }
    }

    fn append(&mut self, span: Span) {
        self.found.ancestry.note(LogId::new(span.term, span.first), self.log.up_to(LogIndex::MAX));
        match self.log.0.last_mut() {
            Some(last) if last.term == span.term => last.last = span.last,
            _ => self.log.0.push(span),
        }
    }

    fn append_intact(&mut self, number: u64, span: Span) {
        self.append(span);
        match self.found.intact.last_mut() {
            Some((segment, last))
                if (*segment, last.term, last.last.checked_add(1))
                    == (number, span.term, Some(span.first)) =>
            {
                last.last = span.last;
            }
            _ => self.found.intact.push((number, span)),
        }
    }

    fn commit(&mut self, index: LogIndex) {
        let id = self.log.up_to(index);
        self.committed = self.committed.max(id);
        self.found.ancestry.commit(id);
        self.found.commit = self.found.commit.max(index);
    }

    /// Decides how the log ends, and returns what the scan has found. Call this after all files have been read.
    pub fn finish(mut self) -> Directory {
        let is_listed = |file| {
            self.found.snapshots.iter().any(|it| it.0 == file)
                || self.found.damage.iter().any(|it| it.file == file)
        };
        if let Some((file, is_checkpoint)) = self.needed.filter(|(file, _)| !is_listed(*file)) {
            self.damaged(file, None, if is_checkpoint { IN_DATABASE } else { "is missing" });
        }
        let torn = self.breaks.iter().find(|it| it.sequence > self.synced).copied();
        self.found.end = if self.life.is_none() {
            LogEnd::Lost
        } else if self.synced >= self.next {
            self.skip_records();
            LogEnd::Lost
        } else if self.tail == LogEnd::Lost {
            LogEnd::Lost
        } else if let Some(torn) = torn {
            self.found.last = torn.last;
            if torn.is_last_known { LogEnd::Torn } else { LogEnd::Lost }
        } else if !self.is_last_known || self.found.commit > self.found.last.index {
            LogEnd::Lost
        } else if self.tail == LogEnd::Intact && !self.is_last_confirmed {
            LogEnd::Unconfirmed
        } else {
            self.tail
        };
        if self.found.end == LogEnd::Torn && torn.is_none() {
            let (number, offset) = self.position;
            self.damaged(FileName::Segment(number), Some(offset), "the last record is incomplete or damaged");
        }
        self.found
    }
}
