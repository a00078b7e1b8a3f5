//! One client: its socket, its [`Connection`], and the reads and writes between them.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};

use quorate::gateway::Connection;
use quorate::time::{Micros, Now};

use super::ring;
use crate::net::read_size::ReadSize;
use crate::net::work_list::WorkList;
use crate::tls::Stream;

/// Bytes read from one connection in one turn.
const READ_PER_TURN: usize = 128 << 10;

/// Bytes written to one connection in one turn.
const WRITE_PER_TURN: u64 = 4 << 20;

/// Least space for one read.
const READ_SPACE: usize = 4096;

/// Most space for one read of short commands. A long command announces its own length.
pub(super) const MAX_READ_SPACE: usize = 16 << 10;

/// A read that brings more than this shows that the client has sent a long command.
const LONG_READ: usize = 4 * MAX_READ_SPACE;

/// How long the client of a closing connection may read none of its output, unless that has the reply to a
/// write. Microseconds.
const CLOSING: Micros = 2_000_000;

/// The space for the next read of a client whose reads have brought `recent` bytes.
fn read_space(recent: usize) -> usize {
    if recent <= LONG_READ {
        return recent.clamp(READ_SPACE, MAX_READ_SPACE);
    }
    // Another long command is likely. With room for its beginning too, it takes one read and no copy.
    (recent + MAX_READ_SPACE + READ_SPACE).min(READ_PER_TURN)
}

#[derive(Debug)]
pub(super) struct Client {
    pub(super) stream: Stream,
    pub(super) connection: Connection,
    /// The socket may have input. It is not read while the connection wants none.
    pub(super) readable: bool,
    pub(super) writable: bool,
    pub(super) read_size: ReadSize,
    /// The poll has reported a hang-up, so reading continues after a short read, up to the end.
    pub(super) ending: bool,
    /// Nothing more is read.
    pub(super) ended: bool,
    /// The connection has input that it has not parsed.
    pub(super) fresh: bool,
    /// The connection closes once its output is written.
    pub(super) closing: bool,
    /// Its input stays unparsed, and no more is read, until the node has room for long writes.
    pub(super) is_held: bool,
    /// No more is read until it has a turn for its long input.
    pub(super) awaits_turn: bool,
    pub(super) in_ready: bool,
    pub(super) in_touched: bool,
    pub(super) in_answered: bool,
    pub(super) in_dirty: bool,
    /// The entry of this connection among the timers.
    pub(super) timer: Option<Micros>,
    pub(super) close_by: Option<Micros>,
}

impl Client {
    pub(super) fn wants_input(&self) -> bool {
        !(self.ended || self.is_held || self.awaits_turn)
            && (self.connection.wants_input() || (!self.writable && self.connection.may_read_ahead()))
    }

    /// Gives the client of a closing connection time to read more of its output.
    pub(super) fn extend_closing(&mut self, now: Now) {
        let patience = if self.connection.owes_reply() { Connection::PATIENCE } else { CLOSING };
        self.close_by = Some(now.mono.saturating_add(patience));
    }

    /// Tries to write although the poll has not reported space. The kernel reports that only when a third of
    /// its buffer is free, so a slow reader may look like one that has stopped. Returns whether bytes were taken.
    pub(super) fn has_read_more(&mut self, now: Now, total: &mut u64) -> bool {
        let before = *total;
        self.writable |= !self.connection.output().is_empty();
        let has_read = self.write(total).is_ok() && *total > before;
        self.connection.note_progress(now);
        has_read
    }

    /// Whether it has recently sent more than a few short commands at once.
    pub(super) fn has_long_input(&self) -> bool {
        self.read_size.get() >= READ_SPACE
    }

    /// Adds the client to the lists for reading and writing, where it has work.
    pub(super) fn queue(&mut self, key: u64, ready: &mut WorkList, dirty: &mut WorkList) {
        if self.readable && !self.in_ready && self.wants_input() {
            self.in_ready = true;
            ready.push(key);
        }
        if self.writable && !self.in_dirty && !self.connection.output().is_empty() {
            self.in_dirty = true;
            dirty.push(key);
        }
    }

    /// Sets the timer. A timer that moves to a later time keeps its old entry until that fires, because most
    /// timers move with each command.
    pub(super) fn arm(&mut self, key: u64, timers: &mut BTreeSet<(Micros, u64)>) {
        let wake_at = self.connection.wake_at().into_iter().chain(self.close_by).min();
        if let Some(at) = wake_at.filter(|at| self.timer.is_none_or(|timer| *at < timer)) {
            if let Some(old) = self.timer.replace(at) {
                timers.remove(&(old, key));
            }
            timers.insert((at, key));
        }
    }

    /// Reads up to the limit of a turn, or `once`. `readable` stays set if there may be more.
    pub(super) fn read(&mut self, once: bool, total: &mut u64) -> io::Result<()> {
        let mut left = if once { 1 } else { READ_PER_TURN };
        while self.readable && left > 0 && !self.ended {
            let space = self.connection.space(read_space(self.read_size.get()));
            let room = space.len();
            let read = self.stream.read(space);
            left = left.saturating_sub(self.count_read(read, room, total)?);
        }
        Ok(())
    }

    /// Whether one read of the ring is likely to get all of its input.
    pub(super) fn can_read_in_batch(&self) -> bool {
        self.readable && !self.stream.is_tls() && self.read_size.get() < ring::SPACE && self.wants_input()
    }

    /// Takes what the ring has read.
    pub(super) fn receive(&mut self, read: io::Result<&[u8]>, total: &mut u64) -> io::Result<()> {
        let copied = read.map(|bytes| {
            self.connection.space(ring::SPACE)[..bytes.len()].copy_from_slice(bytes);
            bytes.len()
        });
        self.count_read(copied, ring::SPACE, total).map(drop)
    }

    /// Takes the result of a read into `room` bytes of the connection's space. Returns the bytes read.
    fn count_read(&mut self, read: io::Result<usize>, room: usize, total: &mut u64) -> io::Result<usize> {
        match read {
            Ok(0) => self.ended = true,
            Ok(n) => {
                *total += n as u64;
                self.read_size.record(n);
                self.connection.advance(n);
                self.fresh = true;
                self.readable = n == room || self.ending || self.stream.has_more();
                return Ok(n);
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.readable = false,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
        Ok(0)
    }

    pub(super) fn write(&mut self, total: &mut u64) -> io::Result<()> {
        let end = *total + WRITE_PER_TURN;
        while self.writable && !self.connection.output().is_empty() && *total < end {
            let written = self.stream.write(self.connection.output());
            self.after_write(written, total)?;
        }
        Ok(())
    }

    /// Whether the ring can write its output.
    pub(super) fn can_write_in_batch(&self) -> bool {
        self.writable && !self.stream.is_tls() && !self.connection.output().is_empty()
    }

    /// Takes the result of a write of all its output.
    pub(super) fn after_write(&mut self, written: io::Result<usize>, total: &mut u64) -> io::Result<()> {
        match written {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(n) => {
                *total += n as u64;
                self.writable = n == self.connection.output().len();
                self.connection.written(n);
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.writable = false,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_client_with_long_commands_gets_space_for_a_whole_one() {
        let kib = [0, 10, 64, 84, 8192].map(|recent| read_space(recent << 10) >> 10);
        assert_eq!(kib, [4, 10, 16, 104, 128]);
    }
}
