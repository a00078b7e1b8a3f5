//! What the sockets of both drivers have in common.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind, IoSlice};
use std::net::SocketAddr;
use std::sync::Mutex;

use quorate_core::node::LinkId;
use quorate_core::remote::Endpoint;
pub use socket2::SockRef;

use crate::connection::is_lasting;
use crate::lock;

/// The most slices in one vectored write.
const MAX_SLICES: usize = 32;

/// The links that need attention in the next turn, so that a turn costs nothing for thousands of idle clients.
#[derive(Debug, Default)]
pub struct Agenda {
    reads: Vec<LinkId>,
    writes: Vec<LinkId>,
}

impl Agenda {
    /// Notes that the socket of `link` may have input, or room for output.
    pub fn note_ready(&mut self, link: LinkId) {
        self.reads.push(link);
        self.writes.push(link);
    }

    pub fn note_output(&mut self, link: LinkId) {
        if self.writes.last() != Some(&link) {
            self.writes.push(link);
        }
    }

    /// Calls `read` for each link that may have input. The link stays on the agenda if that returns `true`.
    pub fn read(&mut self, mut read: impl FnMut(LinkId) -> bool) {
        self.reads.sort_unstable();
        self.reads.dedup();
        self.reads.retain(|link| read(*link));
    }

    pub fn write(&mut self, write: impl FnMut(LinkId)) {
        self.writes.sort_unstable();
        self.writes.dedup();
        self.writes.drain(..).for_each(write);
    }
}

/// Reports that the handshake of `link` has ended. Its caller may [lack a
/// credential](crate::connection::Connection::lacks_credential).
pub fn connected(machine: &mut impl Endpoint, link: LinkId, lacks_credential: bool) {
    if lacks_credential { machine.connected_in_plain(link) } else { machine.connected(link) }
}

/// Reports that `link` has ended with `error`.
pub fn fail(machine: &mut impl Endpoint, link: LinkId, error: &io::Error) {
    if is_lasting(error) {
        // A transport with its own TLS tells only now that somebody listens there.
        machine.reached(link);
        machine.refused(link, error);
    } else {
        machine.closed(link, error);
    }
}

/// Reads from a socket for as long as the machine takes its bytes. Returns whether the socket may have more.
pub fn read(
    machine: &mut impl Endpoint,
    link: LinkId,
    mut read: impl FnMut(&mut [u8]) -> io::Result<usize>,
) -> bool {
    while let Some(space) = machine.input(link) {
        match read(space) {
            Ok(len) => machine.received(link, len),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => fail(machine, link, &error),
        }
    }
    true
}

/// Writes to a socket for as long as it takes the machine's bytes. Returns whether the socket may take more.
pub fn write(
    machine: &mut impl Endpoint,
    link: LinkId,
    mut write: impl FnMut(&[IoSlice<'_>]) -> io::Result<usize>,
) -> bool {
    while machine.output(link).next().is_some() {
        let (mut slices, mut count) = ([IoSlice::new(&[]); MAX_SLICES], 0);
        for chunk in machine.output(link).take(MAX_SLICES) {
            slices[count] = IoSlice::new(chunk);
            count += 1;
        }
        match write(&slices[..count]) {
            Ok(0) => machine.closed(link, ErrorKind::WriteZero),
            Ok(len) => machine.written(link, len),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => fail(machine, link, &error),
        }
    }
    true
}

/// Writes to `socket` without raising SIGPIPE, which ends a program that has restored that signal's default action.
pub fn send(socket: &SockRef<'_>, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    // On Apple's systems, `std` and mio set the option `SO_NOSIGPIPE` instead.
    #[cfg(all(unix, not(target_vendor = "apple")))]
    return socket.send_vectored_with_flags(slices, libc::MSG_NOSIGNAL);
    #[cfg(not(all(unix, not(target_vendor = "apple"))))]
    socket.send_vectored(slices)
}

/// Frees the port of a listener when it is dropped. Closing the listener would not, while a child process that has just
/// been forked shares it.
///
/// Create this value when the node starts. Until then, a program may fork to become a daemon, and its parent must not take
/// the port along when it ends.
#[derive(Debug)]
pub struct Port {
    listener: socket2::Socket,
    process: u32,
}

impl Port {
    pub fn of(listener: &SockRef<'_>) -> io::Result<Self> {
        Ok(Self { listener: listener.try_clone()?, process: std::process::id() })
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        if self.process == std::process::id() {
            let _ = self.listener.shutdown(std::net::Shutdown::Read);
        }
    }
}

/// Counts the lookups of each name that has several addresses, so that each attempt to connect begins at the next. The
/// first begins anywhere, so that the clients of one name spread over its nodes.
#[derive(Debug, Default)]
pub struct Rotation(Mutex<BTreeMap<String, usize>>);

impl Rotation {
    /// Returns the addresses that were `found` for `name`, in the order in which to try them.
    pub fn order(&self, name: &str, found: impl Iterator<Item = SocketAddr>) -> Vec<SocketAddr> {
        let mut all: Vec<_> = found.collect();
        // A name server may rotate its answers too, which would cancel this rotation.
        all.sort_unstable();
        if let count @ 2.. = all.len() {
            let mut turns = lock(&self.0);
            let turn = turns.entry(name.into()).or_insert_with(|| RandomState::new().hash_one(name) as usize);
            all.rotate_left(*turn % count);
            *turn = turn.wrapping_add(1);
        }
        all
    }
}
