//! The format in which the log carries the statements of one command.
//!
//! ```text
//! effects    = nothing | foreign keys u8 | step…
//! step       = statement | 4 MIGRATION number text
//! statement  = head value… (5 ROW number step…)… (11 STOP number)? ending
//! head       = (1 CACHED | 2 UNCACHED | 3 READ | 10 IDLE) text count | 9 AGAIN, which repeats the last head
//! ending     = 6 DONE changes, rowid minus that of the last DONE | 7 VIOLATED | 8 FAILED
//! value      = 0 | 1 integer | 2 f64 | 3 text | 4 text, which are NULL, INTEGER, REAL, TEXT and BLOB
//! text       = 4 × length, bytes | 4 × length + 1, offset in the command | 4 × length + 2, offset in the effects
//! ```
//!
//! Numbers are LEB128, and signed numbers are zigzag-encoded first. The steps after `ROW` have run while the function
//! had that row of the enclosing statement, and `STOP` has the last row that it took of a `READ`. A text refers to an
//! earlier copy of itself where it can, so a loop logs its SQL once, and a long argument is not logged twice. **Logs
//! have this format, so only add to it,** and only under a new cluster version.

use std::mem;
use std::ops::Range;

use rusqlite::ToSql;
use rusqlite::types::{Null, ValueRef};
use smallvec::SmallVec;

const CACHED: u8 = 1;
const UNCACHED: u8 = 2;
const READ: u8 = 3;
const MIGRATION: u8 = 4;
const ROW: u8 = 5;
const DONE: u8 = 6;
const VIOLATED: u8 = 7;
const FAILED: u8 = 8;
const AGAIN: u8 = 9;
const IDLE: u8 = 10;
const STOP: u8 = 11;

const INLINE: u64 = 0;
const IN_COMMAND: u64 = 1;
const IN_EFFECTS: u64 = 2;

/// The length in bytes from which a text is looked for in its command.
const LONG: usize = 128;

/// The number of long texts that the command lacks, after which the search stops. Each costs a pass over the command.
const MAX_MISSES: u8 = 8;

/// The number of different statements whose SQL a later statement can refer to.
const RECENT: usize = 16;

/// How a statement has ended. A replay that ends otherwise has met other data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    /// Both numbers are 0 unless the statement is an `INSERT`, an `UPDATE` or a `DELETE`.
    Done {
        changes: u64,
        rowid: i64,
    },
    /// A constraint is violated. With `OR FAIL`, the statement keeps its earlier rows.
    Violated,
    Failed,
}

/// How a statement is run again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Manner {
    Cached,
    Uncached,
    /// A `SELECT` that has written to a virtual table.
    Read,
    /// A `SELECT` that has not. Only the steps within its rows are run.
    Idle,
}

/// The value of a parameter. Only rusqlite 0.44 could bind a `ValueRef`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Param<'a> {
    Null,
    Integer(i64),
    Real(f64),
    Text(&'a str),
    Blob(&'a [u8]),
}

impl<'a> Param<'a> {
    /// Fails for a text that is not UTF-8.
    pub(crate) fn of(value: ValueRef<'a>) -> rusqlite::Result<Self> {
        Ok(match value {
            ValueRef::Null => Self::Null,
            ValueRef::Integer(number) => Self::Integer(number),
            ValueRef::Real(number) => Self::Real(number),
            ValueRef::Text(text) => Self::Text(str::from_utf8(text)?),
            ValueRef::Blob(bytes) => Self::Blob(bytes),
        })
    }

    pub(crate) fn as_sql(&self) -> &dyn ToSql {
        match self {
            Self::Null => &Null,
            Self::Integer(number) => number,
            Self::Real(number) => number,
            Self::Text(text) => text,
            Self::Blob(bytes) => bytes,
        }
    }
}

fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn put_signed(out: &mut Vec<u8>, number: i64) {
    put_number(out, ((number << 1) ^ (number >> 63)).cast_unsigned());
}

/// Writes the effects of one command.
#[derive(Default)]
pub(crate) struct Recorder {
    out: Vec<u8>,
    /// The places of the latest SQL texts in `out`.
    recent: SmallVec<[Range<usize>; 2]>,
    /// The manner of the last statement and the place of its SQL, unless that is in the command.
    last_head: Option<(Manner, Range<usize>)>,
    last_rowid: i64,
    /// The offset in the command at which the last text was found. Arguments are mostly used in their order.
    cursor: usize,
    misses: u8,
    /// For each statement that has begun and not ended: the number of its current row, until a step has announced that.
    rows: SmallVec<[Option<u64>; 2]>,
}

/// What a [`Recorder`] was like before a statement.
pub(crate) struct Before {
    len: usize,
    last_head: Option<(Manner, Range<usize>)>,
    row: Option<u64>,
    /// The offset of the statement's head.
    start: usize,
}

impl Recorder {
    pub(crate) fn new(has_foreign_keys: bool) -> Self {
        let mut out = Vec::with_capacity(256);
        out.push(has_foreign_keys.into());
        Self { out, ..Self::default() }
    }

    /// Returns the length of the effects so far, in bytes.
    pub(crate) const fn len(&self) -> usize {
        self.out.len()
    }

    /// Forgets the last statement, which has no ending and no steps within its rows.
    pub(crate) fn forget(&mut self, before: Before) {
        self.rows.pop();
        self.rows.last_mut().into_iter().for_each(|row| *row = before.row);
        self.out.truncate(before.len);
        self.recent.retain(|it| it.end <= before.len);
        self.last_head = before.last_head;
    }

    /// Returns the effects, which are empty if there was no step.
    pub(crate) fn finish(self) -> Vec<u8> {
        if self.out.len() > 1 { self.out } else { Vec::new() }
    }

    /// Returns the offset of `text` in `command`, if that is worth a search.
    fn find(&mut self, command: &[u8], text: &[u8]) -> Option<usize> {
        if text.len() < LONG || text.len() > command.len() || self.misses == MAX_MISSES {
            return None;
        }
        // A search for the whole of a long text would spend more time on preparing itself than on searching.
        let search = |from: usize| {
            let mut starts =
                memchr::memmem::find_iter(&command[from..], &text[..LONG / 2]).map(|at| from + at);
            starts.by_ref().take(MAX_MISSES.into()).find(|at| command[*at..].starts_with(text))
        };
        let found = search(self.cursor).or_else(|| search(0));
        self.misses += u8::from(found.is_none());
        self.cursor = found.unwrap_or(self.cursor);
        found
    }

    /// Adds the next `value` of the statement of `command` that has just begun.
    pub(crate) fn add_value(&mut self, command: &[u8], value: Param<'_>) {
        match value {
            Param::Null => self.out.push(0),
            Param::Integer(number) => {
                self.out.push(1);
                put_signed(&mut self.out, number);
            }
            Param::Real(number) => {
                self.out.push(2);
                self.out.extend(number.to_le_bytes());
            }
            Param::Text(text) => self.add_text(command, 3, text.as_bytes()),
            Param::Blob(blob) => self.add_text(command, 4, blob),
        }
    }

    fn add_text(&mut self, command: &[u8], kind: u8, text: &[u8]) {
        let copy = self.find(command, text).map(|at| (IN_COMMAND, at));
        self.out.push(kind);
        put_text(&mut self.out, text, copy);
    }

    fn announce_row(&mut self) {
        if let Some(row) = self.rows.last_mut().and_then(Option::take) {
            self.out.push(ROW);
            put_number(&mut self.out, row);
        }
    }

    /// Begins a statement of `command` with `count` parameters. The steps until its end belong to its rows.
    pub(crate) fn begin(&mut self, command: &[u8], manner: Manner, sql: &str, count: usize) -> Before {
        let (len, last_head, row) =
            (self.out.len(), self.last_head.clone(), self.rows.last().copied().flatten());
        self.announce_row();
        let (start, sql) = (self.out.len(), sql.as_bytes());
        let is_repeated =
            last_head.clone().is_some_and(|(last, place)| last == manner && self.out[place] == *sql);
        if is_repeated && manner != Manner::Read {
            self.out.push(AGAIN);
        } else {
            self.put_head(command, manner, sql);
            put_number(&mut self.out, count as u64);
        }
        self.rows.push(None);
        Before { len, last_head, row, start }
    }

    fn put_head(&mut self, command: &[u8], manner: Manner, sql: &[u8]) {
        self.out.push(match manner {
            Manner::Cached => CACHED,
            Manner::Uncached => UNCACHED,
            Manner::Read => READ,
            Manner::Idle => IDLE,
        });
        let mut place = self.recent.iter().find(|it| self.out[(*it).clone()] == *sql).cloned();
        let earlier = place.as_ref().map(|it| (IN_EFFECTS, it.start));
        let copy = earlier.or_else(|| self.find(command, sql).map(|at| (IN_COMMAND, at)));
        put_text(&mut self.out, sql, copy);
        if copy.is_none() {
            self.recent.truncate(RECENT - 1);
            self.recent.insert(0, place.insert(self.out.len() - sql.len()..self.out.len()).clone());
        }
        self.last_head = place.map(|it| (manner, it));
    }

    /// Says that the function gets the `row` with this number, from 1, of the innermost statement.
    pub(crate) fn enter_row(&mut self, row: u64) {
        if let Some(current) = self.rows.last_mut() {
            *current = Some(row);
        }
    }

    /// Ends a [`Manner::Read`] that has written nothing. The effects had the length `len` before its first row.
    pub(crate) fn end_idle(&mut self, before: Before, len: usize) {
        if self.out.len() == len {
            return self.forget(before);
        }
        self.out[before.start] = IDLE;
        self.end(Ending::Done { changes: 0, rowid: 0 });
    }

    /// Says that the function has taken no row after the `row` with this number.
    pub(crate) fn stop_at(&mut self, row: u64) {
        self.out.push(STOP);
        put_number(&mut self.out, row);
    }

    pub(crate) fn end(&mut self, ending: Ending) {
        self.rows.pop();
        match ending {
            Ending::Done { changes, rowid } => {
                self.out.push(DONE);
                put_number(&mut self.out, changes);
                put_signed(&mut self.out, rowid.wrapping_sub(mem::replace(&mut self.last_rowid, rowid)));
            }
            Ending::Violated => self.out.push(VIOLATED),
            Ending::Failed => self.out.push(FAILED),
        }
    }

    /// Records that the migration `number`, whose SQL has this `hash`, counts as run.
    pub(crate) fn add_migration(&mut self, number: u32, hash: &str) {
        self.announce_row();
        self.out.push(MIGRATION);
        put_number(&mut self.out, number.into());
        put_text(&mut self.out, hash.as_bytes(), None);
    }
}

/// Appends `text`, or the source and the offset of its `copy`.
fn put_text(out: &mut Vec<u8>, text: &[u8], copy: Option<(u64, usize)>) {
    put_number(out, (text.len() as u64) << 2 | copy.map_or(INLINE, |it| it.0));
    match copy {
        Some((_, offset)) => put_number(out, offset as u64),
        None => out.extend(text),
    }
}

/// The beginning of a step.
pub(crate) enum Step<'a> {
    Statement { manner: Manner, sql: &'a str, values: SmallVec<[Param<'a>; 8]> },
    Migration { number: u32, hash: &'a str },
}

/// Reads the effects of one command. Each method returns `None` if they are malformed.
#[derive(Clone)]
pub(crate) struct Reader<'a> {
    command: &'a [u8],
    effects: &'a [u8],
    rest: &'a [u8],
    /// The manner, the SQL and the number of parameters of the last statement.
    last_head: Option<(Manner, &'a str, u64)>,
    last_rowid: i64,
    pub(crate) has_foreign_keys: bool,
}

impl<'a> Reader<'a> {
    /// Returns `None` if there are no effects.
    pub(crate) fn new(command: &'a [u8], effects: &'a [u8]) -> Option<Self> {
        let (first, rest) = effects.split_first()?;
        Some(Self { command, effects, rest, last_head: None, last_rowid: 0, has_foreign_keys: *first != 0 })
    }

    pub(crate) const fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    pub(crate) fn has_step(&self) -> bool {
        matches!(self.rest.first(), Some(CACHED..=MIGRATION | AGAIN..=IDLE))
    }

    fn byte(&mut self) -> Option<u8> {
        self.rest.split_off_first().copied()
    }

    fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    fn signed(&mut self) -> Option<i64> {
        self.number().map(|it| (it >> 1).cast_signed() ^ -(it & 1).cast_signed())
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let head = self.number()?;
        let len = usize::try_from(head >> 2).ok()?;
        let source = match head & 3 {
            INLINE => return self.rest.split_off(..len),
            IN_COMMAND => self.command,
            IN_EFFECTS => self.effects,
            _ => return None,
        };
        source.get(usize::try_from(self.number()?).ok()?..)?.get(..len)
    }

    fn text(&mut self) -> Option<&'a str> {
        str::from_utf8(self.bytes()?).ok()
    }

    fn value(&mut self) -> Option<Param<'a>> {
        Some(match self.byte()? {
            0 => Param::Null,
            1 => Param::Integer(self.signed()?),
            2 => Param::Real(f64::from_le_bytes(self.rest.split_off(..8)?.try_into().ok()?)),
            3 => Param::Text(self.text()?),
            4 => Param::Blob(self.bytes()?),
            _ => return None,
        })
    }

    pub(crate) fn step(&mut self) -> Option<Step<'a>> {
        let head = match self.byte()? {
            CACHED => (Manner::Cached, self.text()?, self.number()?),
            UNCACHED => (Manner::Uncached, self.text()?, self.number()?),
            READ => (Manner::Read, self.text()?, self.number()?),
            IDLE => (Manner::Idle, self.text()?, self.number()?),
            AGAIN => self.last_head?,
            MIGRATION => {
                return Some(Step::Migration { number: self.number()?.try_into().ok()?, hash: self.text()? });
            }
            _ => return None,
        };
        let (manner, sql, count) = *self.last_head.insert(head);
        let mut values = SmallVec::new();
        for _ in 0..count {
            values.push(self.value()?);
        }
        Some(Step::Statement { manner, sql, values })
    }

    /// Takes the next `mark` with its row number, if that number `fits`.
    fn takes(&mut self, mark: u8, fits: impl FnOnce(u64) -> bool) -> bool {
        let mut ahead = self.clone();
        let takes = ahead.byte() == Some(mark) && ahead.number().is_some_and(fits);
        if takes {
            *self = ahead;
        }
        takes
    }

    /// Returns whether the next steps have run at the `row` with this number, or at any row if that is `None`.
    pub(crate) fn enters_row(&mut self, row: Option<u64>) -> bool {
        self.takes(ROW, |it| row.is_none_or(|row| row == it))
    }

    pub(crate) fn stops_at(&mut self, row: Option<u64>) -> bool {
        self.takes(STOP, |it| row.is_none_or(|row| row == it))
    }

    pub(crate) fn ending(&mut self) -> Option<Ending> {
        match self.byte()? {
            DONE => {
                let changes = self.number()?;
                self.last_rowid = self.last_rowid.wrapping_add(self.signed()?);
                Some(Ending::Done { changes, rowid: self.last_rowid })
            }
            VIOLATED => Some(Ending::Violated),
            FAILED => Some(Ending::Failed),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONE: Ending = Ending::Done { changes: 0, rowid: 0 };

    fn record(recorder: &mut Recorder, command: &[u8], sql: &str, all: &[Param<'_>]) {
        recorder.begin(command, Manner::Cached, sql, all.len());
        all.iter().for_each(|value| recorder.add_value(command, *value));
    }

    #[test]
    fn effects_have_the_stored_format() {
        let mut recorder = Recorder::new(true);
        record(&mut recorder, b"", "A", &[Param::Null, Param::Integer(-65), Param::Text("t")]);
        recorder.enter_row(1);
        recorder.enter_row(2);
        record(&mut recorder, b"", "A", &[Param::Real(2.0), Param::Blob(b""), Param::Null]);
        recorder.end(Ending::Violated);
        recorder.end(Ending::Done { changes: 2, rowid: 3 });
        recorder.add_migration(7, "h");
        recorder.begin(b"", Manner::Read, "B", 0);
        recorder.stop_at(1);
        recorder.end(Ending::Failed);
        let idle = recorder.begin(b"", Manner::Read, "C", 0);
        let len = recorder.len();
        recorder.enter_row(1);
        let forgotten = recorder.begin(b"", Manner::Read, "D", 0);
        recorder.end_idle(forgotten, recorder.len());
        recorder.begin(b"", Manner::Uncached, "A", 0);
        recorder.end(NONE);
        recorder.end_idle(idle, len);
        let expected =
            b"\x01\x01\x04A\x03\x00\x01\x81\x01\x03\x04t\x05\x02\x09\x02\0\0\0\0\0\0\0\x40\x04\x00\x00\x07\
                         \x06\x02\x06\x04\x07\x04h\x03\x04B\x00\x0b\x01\x08\x0a\x04C\x00\x05\x01\
                         \x02\x06\x03\x00\x06\x00\x05\x06\x00\x00";
        assert_eq!(recorder.finish(), expected);
        assert_eq!(Recorder::new(true).finish(), []);
    }

    #[test]
    fn values_come_back_and_a_long_argument_is_not_logged_twice() {
        let long = String::from_iter((0..1_000).map(|it| it.to_string()));
        let command = [b"head", long.as_bytes()].concat();
        let numbers = [i64::MIN, -1, 0, i64::MAX].map(Param::Integer);
        let all =
            [&numbers[..], &[Param::Blob(&command[400..]), Param::Text(&long), Param::Blob(&[9; LONG])]]
                .concat();
        let mut recorder = Recorder::new(false);
        record(&mut recorder, &command, "SQL", &all);
        recorder.end(NONE);
        let effects = recorder.finish();
        assert!(effects.len() < 2 * LONG, "{}", effects.len());
        let mut reader = Reader::new(&command, &effects).unwrap();
        assert!(matches!(reader.step(), Some(Step::Statement { sql: "SQL", values, .. }) if *values == all));
        assert!(reader.ending() == Some(NONE) && reader.is_at_end() && !reader.has_foreign_keys);
        for len in 1..effects.len() - 3 {
            assert!(Reader::new(&command, &effects[..len]).unwrap().step().is_none(), "{len}");
        }
    }
}
