//! Verifies each page that is read from the database or from its write-ahead log.
//!
//! The database stays an ordinary SQLite file, which an older release can still open. Its checksums are in a second file:
//!
//! ```text
//! offset 0     "QSUMS001" | has a log u64 | salt u64 | frames u64 | XXH3 of these fields
//! offset 512   a u32 for each 512 bytes of the database; 0 for a block of zeros
//! ```
//!
//! **A crash does not separate a page from its checksums.** SQLite writes the database only in a checkpoint, and reads a
//! page from the log until that checkpoint has synced. The same sync covers the checksums.
//!
//! **A damaged log is noticed at a start.** SQLite drops the frames from the first bad one on. That only loses commits,
//! which the node applies again, unless a checkpoint has copied later frames already. The database would then be a mixture
//! of two moments, with valid checksums. So the header says how many frames of which log the database depends on.
//!
//! **The log has a second name.** If SQLite's shell opens the database of a killed node, it copies the log into the database
//! and deletes it. Those pages then lack their checksums. A start gets the log back by its hard link, so such a look does no
//! harm, and no checksum is ever computed from a page that may be damaged.
//!
//! **No sync is believed after a failure.** A failed fsync may drop the writes, and let the next fsync succeed. So after a
//! failed write or sync, nothing is written any more, and the log stays for the next start to copy again. That start first
//! writes the log over itself, because the system's cache may still show frames that the disk lacks.
//!
//! The log's checksums are kept in memory (`frames.rs`).

use quorate_files::internal::system;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, ErrorKind, Seek, Write};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Mutex, OnceLock};

use quorate_core::internal::Damaged;
use quorate_core::replica::StateError;
use xxhash_rust::xxh3::xxh3_64;

use crate::files::{self, read_at, write_at};
use crate::frames::{Frames, Mark, Placed};
use crate::{CHECKSUMS, DATA, WAL, lock};

const MAGIC: &[u8; 8] = b"QSUMS001";

/// The name of the hard link to the log.
const WAL_LINK: &str = "data.wal-link";

/// The length of the smallest page, and of the header. Every page size is a multiple of this.
const BLOCK: usize = 512;

/// The length of the database's header, which SQLite reads once without a lock, and then again with the first page.
const DATABASE_HEADER: u64 = 100;

/// The number of bytes that a scrub verifies at once.
const SLICE: usize = 1 << 20;

/// The position of a scrub at the log's first frame. Lower positions are offsets in the database.
const FIRST_FRAME: u64 = 1 << 62;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    Data,
    Wal,
}

impl Part {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Data => DATA,
            Self::Wal => WAL,
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Header {
    /// Whether a log has frames that may not be in the database yet.
    has_wal: bool,
    salt: u64,
    /// The number of the log's frames that a checkpoint may have copied.
    frames: u64,
}

impl Header {
    fn encode(self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.extend([self.has_wal.into(), self.salt, self.frames].map(u64::to_le_bytes).as_flattened());
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        bytes
    }

    fn read(file: &File) -> io::Result<Option<Self>> {
        let mut words = [[0; 8]; 5];
        read_at(file, 0, words.as_flattened_mut())?;
        let [_, has_wal, salt, frames, _] = words.map(u64::from_le_bytes);
        Ok(Some(Self { has_wal: has_wal != 0, salt, frames })
            .filter(|it| it.encode() == words.as_flattened()))
    }
}

fn sum(block: &[u8]) -> [u8; 4] {
    static OF_ZEROS: LazyLock<u64> = LazyLock::new(|| xxh3_64(&[0; BLOCK]));
    ((xxh3_64(block) ^ *OF_ZEROS) as u32).to_le_bytes()
}

fn has_bytes(path: &Path) -> bool {
    path.metadata().is_ok_and(|it| it.len() > 0)
}

/// Makes the link name the present log, or removes it if there is no log.
fn link_wal(directory: &Path) -> io::Result<()> {
    let (wal, link) = (directory.join(WAL), directory.join(WAL_LINK));
    match File::open(&link) {
        Ok(linked) if cfg!(unix) && !files::is_gone(&linked, &wal) => return Ok(()),
        Ok(_) => fs::remove_file(&link)?,
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    // On a file system without hard links, the shell's checkpoint counts as damage.
    let _ = fs::hard_link(wal, link);
    Ok(())
}

/// Gets the log back if it has been deleted. No older release may have used the database since the link was made.
pub(crate) fn restore_wal(directory: &Path) -> io::Result<()> {
    let (wal, link) = (directory.join(WAL), directory.join(WAL_LINK));
    if has_bytes(&link) && !has_bytes(&wal) && has_bytes(&directory.join(DATA)) {
        fs::hard_link(&link, &wal).or_else(|_| fs::rename(&link, &wal))?;
    }
    Ok(())
}

/// Returns the offset of the checksum for the block at `offset`.
const fn place(offset: u64) -> u64 {
    BLOCK as u64 + offset / BLOCK as u64 * 4
}

/// Writes the file of checksums for the database whose bytes it is given.
pub(crate) struct Summer<W: Write> {
    out: BufWriter<W>,
    block: Vec<u8>,
}

impl<W: Write> Summer<W> {
    pub(crate) fn new(out: W) -> io::Result<Self> {
        let (mut out, mut header) = (BufWriter::new(out), Header::default().encode());
        header.resize(BLOCK, 0);
        out.write_all(&header)?;
        Ok(Self { out, block: Vec::new() })
    }

    pub(crate) fn finish(self) -> io::Result<W> {
        self.out.into_inner().map_err(io::IntoInnerError::into_error)
    }
}

impl<W: Write> Write for Summer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = bytes.len().min(BLOCK - self.block.len());
        self.block.extend(&bytes[..len]);
        if self.block.len() == BLOCK {
            self.out.write_all(&sum(&self.block))?;
            self.block.clear();
        }
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// The checksums of one database file, and its log. An import brings a new value.
pub(crate) struct Checksums {
    sums: File,
    /// Closing any descriptor of the database would release SQLite's POSIX locks. This one outlives the connections.
    data: File,
    /// SQLite may create the log again when it opens the database, so this is opened afterwards.
    wal: OnceLock<File>,
    link: PathBuf,
    /// The frames, and the header as it was last written.
    log: Mutex<(Frames, Header)>,
    damage: OnceLock<Damaged>,
    /// The first write or sync that has failed.
    failure: OnceLock<String>,
    /// Once an import has replaced these files: the shared memory through which other programs read them.
    pub(crate) retired: OnceLock<File>,
}

/// Makes a program fail that still reads a replaced database, because it would otherwise show the old rows for ever.
impl Drop for Checksums {
    fn drop(&mut self) {
        if let (Some(memory), Some(wal)) = (self.retired.get(), self.wal.get())
            && files::has_no_name(&self.data)
        {
            // Without the header of that memory, a reader forgets its cache, and finds an empty database.
            let _ = self.data.set_len(0).and(wal.set_len(0)).and(write_at(memory, 0, &[0; 96]));
        }
    }
}

impl Checksums {
    /// Returns whether `directory` has a database and its checksums.
    pub(crate) fn exist(directory: &Path) -> io::Result<bool> {
        Ok(has_bytes(&directory.join(DATA)) && fs::exists(directory.join(CHECKSUMS))?)
    }

    /// Computes the checksums of the database as it is. No connection may be open.
    pub(crate) fn compute(directory: &Path) -> io::Result<()> {
        let mut summer = Summer::new(File::create(directory.join(CHECKSUMS))?)?;
        io::copy(&mut BufReader::with_capacity(SLICE, files::open(&directory.join(DATA))?), &mut summer)?;
        summer.finish()?.sync_all()
    }

    /// Opens the checksums, and reads the log. No connection may be open.
    pub(crate) fn open(directory: &Path) -> Result<Self, StateError> {
        link_wal(directory)?;
        let (sums, data) = (files::open(&directory.join(CHECKSUMS))?, files::open(&directory.join(DATA))?);
        let unreadable = |name, error| Damaged(format!("{name} cannot be read: {error}"));
        let header = Header::read(&sums).map_err(|it| unreadable(CHECKSUMS, it))?;
        let header = header.ok_or_else(|| Damaged(format!("{CHECKSUMS} has a bad header")))?;
        let frames = match File::options().read(true).write(true).open(directory.join(WAL)) {
            Ok(wal) => {
                let (mut slice, len) = (vec![0; SLICE], wal.metadata()?.len());
                for at in (0..len).step_by(SLICE) {
                    let slice = &mut slice[..(len - at).min(SLICE as u64) as usize];
                    read_at(&wal, at, slice).map_err(|it| unreadable(WAL, it))?;
                    write_at(&wal, at, slice)?;
                }
                wal.sync_data()?;
                (&wal).rewind()?;
                Frames::recover(BufReader::with_capacity(SLICE, wal)).map_err(|it| unreadable(WAL, it))?
            }
            Err(error) if error.kind() == ErrorKind::NotFound => Frames::default(),
            Err(error) => return Err(error.into()),
        };
        let has_started_over = frames.page_len > 0 && frames.salt != header.salt;
        if !has_started_over && (frames.committed as u64) < header.frames {
            return Err(Damaged(format!("{WAL} has lost a frame that a checkpoint has used")).into());
        }
        Ok(Self {
            sums,
            data,
            wal: OnceLock::new(),
            link: directory.join(WAL_LINK),
            log: Mutex::new((frames, header)),
            damage: OnceLock::new(),
            failure: OnceLock::new(),
            retired: OnceLock::new(),
        })
    }

    /// Opens the log that the first connection uses.
    pub(crate) fn follow_wal(&self, directory: &Path) -> io::Result<()> {
        let wal = File::options().read(true).write(true).open(directory.join(WAL))?;
        self.wal.get_or_init(|| wal);
        link_wal(directory)
    }

    pub(crate) fn wal(&self) -> &File {
        self.wal.get().expect("the database is not open before `follow_wal`")
    }

    pub(crate) const fn data(&self) -> &File {
        &self.data
    }

    /// Returns the first damage that was found.
    pub(crate) fn check(&self) -> Result<(), Damaged> {
        self.damage.get().cloned().map_or(Ok(()), Err)
    }

    /// Returns an error if a write or a sync has failed.
    pub(crate) fn check_writes(&self) -> Result<(), String> {
        let advice = "check the disk, and start the node again, which loses nothing";
        self.failure.get().map_or(Ok(()), |what| Err(format!("{what}; {advice}")))
    }

    /// Takes note that the `operation` on `part` has failed, for the reason `why`.
    pub(crate) fn fail(&self, part: Part, operation: &str, why: impl fmt::Display) {
        self.failure.get_or_init(|| format!("a {operation} of {} has failed: {why}", part.name()));
    }

    pub(crate) fn report(&self, text: String) -> Damaged {
        self.damage.get_or_init(|| Damaged(text)).clone()
    }

    fn mismatch(&self, part: Part, offset: u64) -> Damaged {
        self.report(format!("{} does not match its checksum at byte {offset}", part.name()))
    }

    /// Returns the offsets of the wrong blocks among the `bytes` from `offset` on.
    fn wrong_blocks(&self, offset: u64, bytes: &[u8]) -> io::Result<Vec<u64>> {
        let mut sums = vec![[0; 4]; bytes.len().div_ceil(BLOCK)];
        read_at(&self.sums, place(offset), sums.as_flattened_mut())?;
        let blocks = (offset..).step_by(BLOCK).zip(bytes.chunks(BLOCK)).zip(sums);
        Ok(blocks.filter(|((_, block), stored)| sum(block) != *stored).map(|((at, _), _)| at).collect())
    }

    /// Verifies the `bytes` that were read at `offset`.
    pub(crate) fn verify(&self, part: Part, offset: u64, bytes: &[u8]) -> Result<(), Damaged> {
        let wrong = match part {
            Part::Wal => (!lock(&self.log).0.verify(offset, bytes)).then_some(offset),
            Part::Data if offset + bytes.len() as u64 <= DATABASE_HEADER => None,
            Part::Data => {
                self.wrong_blocks(offset, bytes).map_err(|it| self.unreadable(&it))?.first().copied()
            }
        };
        wrong.map_or(Ok(()), |at| Err(self.mismatch(part, at)))
    }

    fn unreadable(&self, error: &io::Error) -> Damaged {
        self.report(format!("one of its files cannot be read: {error}"))
    }

    /// Takes note of the `bytes` that are about to be written at `offset`.
    pub(crate) fn record(&self, part: Part, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut log = lock(&self.log);
        let (frames, stored) = &mut *log;
        let header = match part {
            Part::Wal => {
                frames.record(offset, bytes);
                let copied = if frames.salt == stored.salt { stored.frames } else { 0 };
                // The old header holds until SQLite has synced the new log's header, which it does before the first frame.
                if offset == 0 {
                    *stored
                } else {
                    Header { has_wal: true, salt: frames.salt, frames: copied }
                }
            }
            Part::Data => {
                let count = frames.committed as u64;
                Header { has_wal: count > 0, salt: frames.salt, frames: count }
            }
        };
        if header != *stored {
            write_at(&self.sums, 0, &header.encode())?;
            *stored = header;
        }
        drop(log);
        match part {
            Part::Wal => Ok(()),
            Part::Data => {
                write_at(&self.sums, place(offset), &Vec::from_iter(bytes.chunks(BLOCK).flat_map(sum)))
            }
        }
    }

    pub(crate) fn truncate(&self, part: Part, len: u64) -> io::Result<()> {
        if part == Part::Data { self.sums.set_len(place(len)) } else { Ok(()) }
    }

    pub(crate) fn sync(&self, part: Part) -> io::Result<()> {
        if part == Part::Data { self.sums.sync_data() } else { Ok(()) }
    }

    /// Takes note that the log is about to be deleted, because the database has all its commits.
    pub(crate) fn forget_wal(&self) -> io::Result<()> {
        *lock(&self.log) = Default::default();
        write_at(&self.sums, 0, &Header::default().encode())?;
        self.sums.sync_data()?;
        // The next start removes a link that is left.
        let _ = fs::remove_file(&self.link);
        Ok(())
    }

    /// Returns the bytes by which a checkpoint would lengthen the database.
    pub(crate) fn growth(&self) -> u64 {
        lock(&self.log).0.reach().saturating_sub(self.data.metadata().map_or(0, |it| it.len()))
    }

    pub(crate) fn mark(&self) -> Mark {
        lock(&self.log).0.mark()
    }

    /// Gives back the space that a transaction has taken in the log since `mark`, and which SQLite would keep after its
    /// rollback.
    pub(crate) fn cut_wal(&self, mark: Mark) -> io::Result<()> {
        let mut log = lock(&self.log);
        let len = log.0.rewind(mark);
        if len < self.wal().metadata()?.len() { self.wal().set_len(len) } else { Ok(()) }
    }

    /// Returns the first `count` frames of the log.
    pub(crate) fn frames(&self, count: usize) -> Vec<Placed> {
        lock(&self.log).0.placed(0, count).collect()
    }

    /// Fills `page` from `frame`, and verifies it.
    pub(crate) fn read_frame(&self, frame: Placed, page: &mut [u8]) -> Result<(), Damaged> {
        read_at(self.wal(), frame.in_wal, page).map_err(|it| self.unreadable(&it))?;
        if frame.matches(page) { Ok(()) } else { Err(self.mismatch(Part::Wal, frame.in_wal)) }
    }

    /// Fills `bytes` from the database at `offset`, and verifies the blocks unless the log has a newer version of their page.
    pub(crate) fn read_data(
        &self,
        offset: u64,
        bytes: &mut [u8],
        is_in_wal: impl Fn(u64) -> bool,
    ) -> Result<(), Damaged> {
        let wrong = read_at(&self.data, offset, bytes).and_then(|()| self.wrong_blocks(offset, bytes));
        let wrong = wrong.map_err(|it| self.unreadable(&it))?.into_iter().find(|at| !is_in_wal(*at));
        wrong.map_or(Ok(()), |at| Err(self.mismatch(Part::Data, at)))
    }

    /// Verifies a slice from the position `from` on, and returns the next position. Any thread may call this.
    pub(crate) fn scrub(&self, from: u64) -> Result<Option<u64>, Damaged> {
        if from >= FIRST_FRAME {
            self.scrub_wal((from - FIRST_FRAME) as usize)
        } else {
            self.scrub_data(from)
        }
    }

    fn scrub_data(&self, from: u64) -> Result<Option<u64>, Damaged> {
        let mut bytes = vec![0; SLICE];
        // The cache may hold an intact copy of damaged data.
        system::drop_from_cache(&self.data, from, const { NonZeroU64::new(SLICE as u64).unwrap() });
        let read = read_at(&self.data, from, &mut bytes).and_then(|()| self.wrong_blocks(from, &bytes));
        let is_suspect = !read.is_ok_and(|wrong| wrong.is_empty());
        // While the log stands still, a checkpoint can write only the pages that are in it.
        let log = lock(&self.log);
        let (frames, page_len) = (&log.0, log.0.page_len as u64);
        let len = match frames.committed {
            0 => self.data.metadata().map_err(|it| self.unreadable(&it))?.len(),
            _ => u64::from(frames.pages) * page_len,
        };
        if is_suspect {
            bytes.truncate(len.saturating_sub(from).min(SLICE as u64) as usize);
            let starts = frames.placed(0, frames.committed).map(|it| it.in_data);
            let starts = Vec::from_iter(starts.filter(|at| (from..from + SLICE as u64).contains(at)));
            self.read_data(from, &mut bytes, |at| {
                starts.iter().any(|it| (*it..it + page_len).contains(&at))
            })?;
        }
        Ok(Some(Some(from + SLICE as u64).filter(|next| *next < len).unwrap_or(FIRST_FRAME)))
    }

    fn scrub_wal(&self, start: usize) -> Result<Option<u64>, Damaged> {
        // The lock keeps the log from starting over. The header of the last commit is written before its page.
        let log = lock(&self.log);
        let (frames, mut page) = (&log.0, vec![0; log.0.page_len]);
        let count = frames.committed.saturating_sub(1);
        let end = count.min(start + SLICE / page.len().max(BLOCK));
        frames.placed(start, end).try_for_each(|frame| self.read_frame(frame, &mut page))?;
        Ok((end < count).then_some(FIRST_FRAME + end as u64))
    }
}
