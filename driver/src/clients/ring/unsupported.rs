//! A stub that replaces `queue.rs` on platforms without `io_uring`. `Queue::new` always returns `None`.

use std::io;
use std::os::fd::BorrowedFd;

use super::Transfer;

#[derive(Debug)]
pub(super) enum Queue {}

impl Queue {
    pub(super) fn new() -> Option<Self> {
        None
    }

    pub(super) fn works(&self) -> bool {
        match *self {}
    }

    pub(super) fn run<'s, 'b>(
        &mut self,
        _: impl Iterator<Item = (BorrowedFd<'s>, Transfer<'b>)>,
        _: &mut Vec<io::Result<usize>>,
    ) {
        match *self {}
    }
}
