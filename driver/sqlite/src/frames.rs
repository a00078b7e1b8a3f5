//! Knows which page each frame of the write-ahead log holds, and the hash of that page.
//!
//! SQLite verifies the log's own checksums only when it recovers the log at a start. So this table is filled by the same
//! verification, and then follows SQLite's writes. <https://www.sqlite.org/fileformat2.html#the_write_ahead_log> has the
//! format.

use std::io::{self, ErrorKind, Read};

use xxhash_rust::xxh3::xxh3_64;

const HEADER: usize = 32;
const FRAME_HEADER: usize = 24;
const MAGIC: u32 = 0x377f_0682;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Frame {
    /// The number of the page, from 1.
    page: u32,
    hash: u64,
}

/// A frame with its places, in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Placed {
    pub(crate) in_data: u64,
    pub(crate) in_wal: u64,
    hash: u64,
}

impl Placed {
    pub(crate) fn matches(&self, page: &[u8]) -> bool {
        xxh3_64(page) == self.hash
    }
}

#[derive(Debug, Default)]
pub(crate) struct Frames {
    /// The length of a page, or 0 if the log has no valid header.
    pub(crate) page_len: usize,
    /// The number that changes whenever the log starts over.
    pub(crate) salt: u64,
    /// The number of frames up to the last commit.
    pub(crate) committed: usize,
    /// The number of pages in the database after that commit.
    pub(crate) pages: u32,
    /// The highest page that any frame has.
    highest: u32,
    all: Vec<Frame>,
}

/// The end of the last commit.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Mark {
    salt: u64,
    committed: usize,
    pages: u32,
}

fn number(bytes: &[u8], at: usize) -> u32 {
    bytes.get(at..).and_then(<[u8]>::first_chunk).map_or(0, |it| u32::from_be_bytes(*it))
}

/// Continues SQLite's running checksum of the log over `bytes`.
fn continued([mut first, mut second]: [u32; 2], bytes: &[u8], is_big_endian: bool) -> [u32; 2] {
    let word = |pair, at| if is_big_endian { number(pair, at) } else { number(pair, at).swap_bytes() };
    for pair in bytes.as_chunks::<8>().0 {
        first = first.wrapping_add(word(pair, 0)).wrapping_add(second);
        second = second.wrapping_add(word(pair, 4)).wrapping_add(first);
    }
    [first, second]
}

/// Fills `buffer`, or returns `false` at the end of the file.
fn fill(file: &mut impl Read, buffer: &mut [u8]) -> io::Result<bool> {
    match file.read_exact(buffer) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(false),
        result => result.map(|()| true),
    }
}

impl Frames {
    /// Reads the commits that SQLite will recover from `file`: those before the first frame that is not valid.
    pub(crate) fn recover(mut file: impl Read) -> io::Result<Self> {
        let (mut frames, mut header) = (Self::default(), [0; HEADER]);
        let is_complete = fill(&mut file, &mut header)?;
        let (magic, page_len) = (number(&header, 0), number(&header, 8));
        let is_big_endian = magic & 1 == 1;
        let mut sum = continued([0; 2], &header[..24], is_big_endian);
        if !is_complete
            || magic & !1 != MAGIC
            || !(512..=65536).contains(&page_len)
            || sum != [number(&header, 24), number(&header, 28)]
        {
            return Ok(frames);
        }
        frames.record(0, &header);
        let (mut frame, mut offset) = (vec![0; FRAME_HEADER + frames.page_len], HEADER as u64);
        while fill(&mut file, &mut frame)? {
            let (head, page) = frame.split_at(FRAME_HEADER);
            sum = continued(continued(sum, &head[..8], is_big_endian), page, is_big_endian);
            if head[8..16] != header[16..24] || sum != [number(head, 16), number(head, 20)] {
                break;
            }
            frames.record(offset, head);
            frames.record(offset + FRAME_HEADER as u64, page);
            offset += frame.len() as u64;
        }
        frames.all.truncate(frames.committed);
        Ok(frames)
    }

    /// Returns the index of the frame at `offset`, and the offset within that frame.
    fn locate(&self, offset: u64) -> Option<(usize, usize)> {
        let (offset, len) = (offset.checked_sub(HEADER as u64)?, (FRAME_HEADER + self.page_len) as u64);
        Some(((offset / len) as usize, (offset % len) as usize))
    }

    /// Takes note of a write. SQLite writes the log's header, a frame's header and a page each by itself.
    pub(crate) fn record(&mut self, offset: u64, bytes: &[u8]) {
        let Some((index, within)) = self.locate(offset) else {
            let salt = u64::from(number(bytes, 16)) << 32 | u64::from(number(bytes, 20));
            *self = Self { page_len: number(bytes, 8) as usize, salt, ..Self::default() };
            return;
        };
        if self.all.len() <= index {
            self.all.resize(index + 1, Frame::default());
        }
        if within > 0 {
            self.all[index].hash = xxh3_64(bytes);
            return;
        }
        self.all[index].page = number(bytes, 0);
        self.highest = self.highest.max(number(bytes, 0));
        if let pages @ 1.. = number(bytes, 4) {
            self.committed = index + 1;
            self.pages = pages;
        }
    }

    pub(crate) const fn mark(&self) -> Mark {
        Mark { salt: self.salt, committed: self.committed, pages: self.pages }
    }

    /// Forgets the frames after `mark`, even if they end with a commit. Returns the length of the rest of the log.
    pub(crate) fn rewind(&mut self, mark: Mark) -> u64 {
        // The log may have started over since.
        let mark = if mark.salt == self.salt { mark } else { Mark::default() };
        (self.committed, self.pages) = (mark.committed, mark.pages);
        self.all.truncate(self.committed);
        self.highest = self.all.iter().map(|it| it.page).max().unwrap_or(0);
        (HEADER + self.committed * (FRAME_HEADER + self.page_len)) as u64
    }

    /// Returns the length that the database has at least once it has got all frames.
    pub(crate) const fn reach(&self) -> u64 {
        self.highest as u64 * self.page_len as u64
    }

    /// Returns whether the `bytes` that were read at `offset` are those that were written.
    pub(crate) fn verify(&self, offset: u64, bytes: &[u8]) -> bool {
        let Some((index, within)) = self.locate(offset) else { return true };
        match (within, self.all.get(index)) {
            (FRAME_HEADER, frame) if bytes.len() == self.page_len => {
                frame.is_some_and(|it| it.hash == xxh3_64(bytes))
            }
            // SQLite reads whole frames to compute their checksums again, and to recover the log.
            (0, Some(frame)) if bytes.len() == FRAME_HEADER + self.page_len => {
                frame.page == number(bytes, 0) && frame.hash == xxh3_64(&bytes[FRAME_HEADER..])
            }
            _ => true,
        }
    }

    /// Returns the frames with the indexes from `start` up to `end`.
    pub(crate) fn placed(&self, start: usize, end: usize) -> impl Iterator<Item = Placed> {
        let (page_len, frame_len) = (self.page_len as u64, (FRAME_HEADER + self.page_len) as u64);
        self.all.iter().enumerate().take(end).skip(start).map(move |(index, frame)| Placed {
            in_data: u64::from(frame.page.saturating_sub(1)) * page_len,
            in_wal: (HEADER + FRAME_HEADER) as u64 + index as u64 * frame_len,
            hash: frame.hash,
        })
    }
}
