//! Substitutes for the calls of `linux.rs`. With these, all data passes through the page cache, and space is
//! reserved by writing zeros.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::path::Path;

use memmap2::MmapMut;

pub fn reserve(_: &File, _offset: u64, _len: u64) -> io::Result<bool> {
    Ok(false)
}

pub fn first_hole(_: &File) -> Option<u64> {
    None
}

pub fn drop_from_cache(_: &File, _offset: u64, _len: NonZeroU64) {}

pub fn open_direct(_: &Path) -> Option<File> {
    None
}

/// Returns `false`, because only Linux is asked whether a file system is in memory.
pub const fn fleeting_home(_: &Path) -> Option<&'static str> {
    None
}

pub fn aligned_buffer(len: usize) -> io::Result<MmapMut> {
    MmapMut::map_anon(len)
}

pub const fn pulse() -> Option<u64> {
    None
}
