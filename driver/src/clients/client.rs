//! The state of a single client: its socket, its [`Connection`], and the code that copies bytes between the
//! two.

use std::io::{self, Read, Write};

use quorate::gateway::Connection;
use quorate::time::{Micros, Now};

use super::ring;
use super::timers::Timers;
use crate::net::read_size::ReadSize;
use crate::net::work_list::WorkList;
use crate::tls::Stream;

/// The maximum bytes to read from one connection in one turn of the event loop.
const READ_PER_TURN: usize = 128 << 10;

/// The maximum bytes to write to one connection in one turn of the event loop.
const WRITE_PER_TURN: u64 = 4 << 20;

/// The minimum buffer space for one read, in bytes.
const READ_SPACE: usize = 4096;

/// The maximum buffer space for one read of short commands, in bytes. A long command gets more space, because
/// its header announces its length.
pub(super) const MAX_READ_SPACE: usize = 16 << 10;

/// A read of more than this many bytes indicates that the client has sent a long command.
const LONG_READ: usize = 4 * MAX_READ_SPACE;

/// How long a closing connection waits for a client that reads none of its output, in microseconds. If the
/// output contains the reply to a write, `Connection::PATIENCE` applies instead.
const CLOSING: Micros = 2_000_000;

/// Returns the buffer size for the next read of a client whose recent reads returned `recent` bytes.
fn read_space(recent: usize) -> usize {
    if recent <= LONG_READ {
        return recent.clamp(READ_SPACE, MAX_READ_SPACE);
    }
    // The next command is probably long too. Reserve enough space for all of it, so that it needs only one read
    // and no copy.
    (recent + MAX_READ_SPACE + READ_SPACE).min(READ_PER_TURN)
}

#[derive(Debug)]
pub(super) struct Client {
    pub(super) stream: Stream,
    pub(super) connection: Connection,
    /// Whether the socket may have unread input. The socket is read only while the connection wants input.
    pub(super) readable: bool,
    pub(super) writable: bool,
    pub(super) read_size: ReadSize,
    /// Whether the poll has reported a hang-up or an error. If so, reading continues after a short read, until
    /// the end of the stream.
    pub(super) ending: bool,
    /// Whether the input has ended, so that the socket is not read again.
    pub(super) ended: bool,
    /// Whether the connection knows that the input has ended.
    pub(super) has_told_end: bool,
    /// Whether input has arrived of which the run queue does not know yet.
    pub(super) fresh: bool,
    /// Whether the connection closes as soon as its output is written.
    pub(super) closing: bool,
    /// Whether the client is waiting for permission to send a large command while memory is tight (see
    /// `memory.rs`). Its socket is not read meanwhile.
    pub(super) awaits_turn: bool,
    pub(super) in_ready: bool,
    pub(super) in_answered: bool,
    pub(super) in_dirty: bool,
    /// The time under which this connection is registered in `Clients::timers`, if any.
    pub(super) timer: Option<Micros>,
    pub(super) close_by: Option<Micros>,
}

impl Client {
    pub(super) fn wants_input(&self) -> bool {
        !(self.ended || self.awaits_turn)
            && (self.connection.wants_input() || (!self.writable && self.connection.may_read_ahead()))
    }

    /// Restarts the timeout within which the client of a closing connection must read more of its output.
    pub(super) fn extend_closing(&mut self, now: Now) {
        let patience = if self.connection.owes_reply() { Connection::PATIENCE } else { CLOSING };
        self.close_by = Some(now.mono.saturating_add(patience));
    }

    /// Tries to write even though the poll has not reported the socket as writable. Returns whether the socket
    /// accepted any bytes, which proves that the client is reading.
    ///
    /// The kernel reports a socket as writable only when a third of its buffer is free, so a slow reader can
    /// look as if it had stopped.
    pub(super) fn has_read_more(&mut self, now: Now, total: &mut u64) -> bool {
        let before = *total;
        self.writable |= !self.connection.output().is_empty();
        let has_read = self.write(total).is_ok() && *total > before;
        self.connection.note_progress(now);
        has_read
    }

    /// Adds the client to `ready` if it can read, and to `dirty` if it can write, unless it is already in that
    /// list.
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

    /// Registers the connection's next wake-up time in `timers`.
    pub(super) fn arm(&mut self, key: u64, timers: &mut Timers) {
        if let Some(at) = self.connection.wake_at().into_iter().chain(self.close_by).min() {
            timers.arm(key, &mut self.timer, at);
        }
    }

    /// Reads from the socket, up to `READ_PER_TURN` bytes, or only a single time if `once` is set. `readable`
    /// stays set if the socket may have more input.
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

    /// Returns whether the client can be read in an `io_uring` batch: it does not use TLS, and its input
    /// probably fits into one batch read.
    pub(super) fn can_read_in_batch(&self) -> bool {
        self.readable && !self.stream.is_tls() && self.read_size.get() < ring::SPACE && self.wants_input()
    }

    /// Copies the bytes that an `io_uring` batch has read into the connection's input buffer.
    pub(super) fn receive(&mut self, read: io::Result<&[u8]>, total: &mut u64) -> io::Result<()> {
        let copied = read.map(|bytes| {
            self.connection.space(ring::SPACE)[..bytes.len()].copy_from_slice(bytes);
            bytes.len()
        });
        self.count_read(copied, ring::SPACE, total).map(drop)
    }

    /// Updates the client's state after a read into a buffer of `room` bytes. Returns the number of bytes read.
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

    /// Returns whether the client has output that can be written in an `io_uring` batch, which excludes TLS.
    pub(super) fn can_write_in_batch(&self) -> bool {
        self.writable && !self.stream.is_tls() && !self.connection.output().is_empty()
    }

    /// Updates the client's state after an attempt to write all of its output. A short write means that the
    /// socket is full.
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
    fn read_buffer_exceeds_16_kib_only_after_a_long_command() {
        let kib = [0, 10, 64, 84, 8192].map(|recent| read_space(recent << 10) >> 10);
        assert_eq!(kib, [4, 10, 16, 104, 128]);
    }
}
