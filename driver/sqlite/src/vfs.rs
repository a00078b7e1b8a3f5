//! All unsafe code of this crate: a layer between SQLite and its files, and three calls that rusqlite lacks.
//!
//! Each connection has its own *VFS*, which is SQLite's interface to the operating system
//! (<https://www.sqlite.org/vfs.html>). The VFS passes each call on to SQLite's default VFS, with these changes:
//!
//! * Reads and writes of the database and of its write-ahead log pass through `checksums.rs`.
//! * The clock shows the time of the running command.
//! * Temporary files lie beside the database, because a container may have no other writable directory.
//! * A command's writes fail before the disk is full (`space.rs`).
//! * A file that cannot be opened for lack of descriptors is tried again.
//!
//! SQLite hides some errors, above all those of a checkpoint. So this layer classifies each error of the database's files:
//!
//! | operation | error | meaning | the node |
//! | --- | --- | --- | --- |
//! | read | any, or a wrong checksum | damage | repairs itself |
//! | write, truncation | no space | nothing is lost | fails the command, or waits |
//! | write, truncation | any other | failure | halts, and writes nothing further |
//! | sync | any | failure | the same |
#![allow(unsafe_code)]

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::{io, ptr, slice};

use rusqlite::ffi::{self, SQLITE_OK, sqlite3_file, sqlite3_vfs};
use rusqlite::{Connection, OpenFlags, functions};

use crate::activity::Activity;
use crate::checksums::{Checksums, Part};
use crate::files::Patience;
use crate::space::Allowance;

/// The start of Unix time on SQLite's clock, which counts the milliseconds of Julian days.
const UNIX_EPOCH: i64 = 210_866_760_000_000;

/// What a connection and its VFS tell each other.
#[derive(Default)]
pub(crate) struct Environment {
    pub(crate) checksums: Option<Arc<Checksums>>,
    /// The folder for temporary files. Without one, SQLite chooses.
    pub(crate) temporary: Option<PathBuf>,
    pub(crate) patience: Patience,
    /// The time in Unix milliseconds, or 0 for the system's clock.
    pub(crate) time: AtomicU64,
    pub(crate) activity: Arc<Activity>,
    pub(crate) allowance: Allowance,
    pub(crate) has_met_damage: AtomicBool,
    pub(crate) has_met_full_disk: AtomicBool,
}

/// SQLite passes a pointer to the first field, which is therefore a pointer to the whole.
#[repr(C)]
struct Vfs {
    methods: std::cell::UnsafeCell<sqlite3_vfs>,
    base: *mut sqlite3_vfs,
    name: CString,
    environment: Environment,
}

// SAFETY: SQLite changes `methods` only under its global mutex, and the default VFS serves all threads.
unsafe impl Send for Vfs {}
unsafe impl Sync for Vfs {}

struct Registration(Arc<Vfs>);

impl Drop for Registration {
    fn drop(&mut self) {
        // SAFETY: the VFS is alive, and each file that is still open keeps it alive.
        unsafe { ffi::sqlite3_vfs_unregister(self.0.methods.get()) };
    }
}

/// A connection with its VFS. The fields are dropped in this order.
pub(crate) struct Db {
    connection: Connection,
    vfs: Registration,
}

impl Db {
    pub(crate) fn open(path: &Path, flags: OpenFlags, environment: Environment) -> rusqlite::Result<Self> {
        let name = CString::new(format!("quorate-{}", next_number()))?;
        // SAFETY: SQLite's default VFS is never freed. Its methods ignore the fields that differ in the copy, or get `base`.
        let vfs = unsafe {
            let base = ffi::sqlite3_vfs_find(ptr::null());
            if base.is_null() || (*base).iVersion < 2 {
                return Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_CANTOPEN), None));
            }
            // The copy leaves out `pNext`, which another thread may be changing.
            let methods = sqlite3_vfs {
                iVersion: 2,
                szOsFile: size_of::<File>() as c_int + (*base).szOsFile,
                mxPathname: (*base).mxPathname,
                zName: name.as_ptr(),
                pAppData: (*base).pAppData,
                xOpen: Some(open),
                xDelete: Some(delete),
                xAccess: (*base).xAccess,
                xFullPathname: (*base).xFullPathname,
                xDlOpen: (*base).xDlOpen,
                xDlError: (*base).xDlError,
                xDlSym: (*base).xDlSym,
                xDlClose: (*base).xDlClose,
                xRandomness: (*base).xRandomness,
                xSleep: (*base).xSleep,
                xCurrentTime: (*base).xCurrentTime,
                xGetLastError: (*base).xGetLastError,
                xCurrentTimeInt64: Some(current_time),
                ..std::mem::zeroed()
            };
            let vfs = Arc::new(Vfs { methods: methods.into(), base, name, environment });
            ffi::sqlite3_vfs_register(Arc::as_ptr(&vfs).cast_mut().cast(), 0);
            Registration(vfs)
        };
        Ok(Self { connection: Connection::open_with_flags_and_vfs(path, flags, vfs.0.name.as_c_str())?, vfs })
    }

    pub(crate) fn environment(&self) -> &Environment {
        &self.vfs.0.environment
    }

    /// Returns whether a commit would fail because of a deferred foreign key.
    ///
    /// The safe way, `PRAGMA foreign_key_check`, takes 0.2 s for a million rows, and each command would need it.
    pub(crate) fn has_deferred_violations(&self) -> bool {
        let (mut count, mut highest) = (0, 0);
        // SAFETY: the handle is open, no other thread can use it, and the call writes only the two numbers.
        unsafe {
            ffi::sqlite3_db_status(
                self.handle(),
                ffi::SQLITE_DBSTATUS_DEFERRED_FKS,
                &mut count,
                &mut highest,
                0,
            )
        };
        count != 0
    }

    pub(crate) fn forget_last_rowid(&self) {
        // SAFETY: the handle is open, and no other thread can use it.
        unsafe { ffi::sqlite3_set_last_insert_rowid(self.handle(), 0) }
    }
}

impl Deref for Db {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}

impl DerefMut for Db {
    fn deref_mut(&mut self) -> &mut Connection {
        &mut self.connection
    }
}

/// Returns the last inserted row id and the number of changes of the connection that makes `call`.
pub(crate) fn counters(call: &functions::Context<'_>) -> rusqlite::Result<(i64, i64)> {
    // SAFETY: the connection is used only on this thread, and only during the call.
    let db = unsafe { call.get_connection() }?;
    Ok((db.last_insert_rowid(), db.changes() as i64))
}

fn next_number() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1, Relaxed)
}

/// An open file. The file of the default VFS follows it in the same allocation.
#[repr(C, align(8))]
struct File {
    methods: sqlite3_file,
    vfs: Arc<Vfs>,
    part: Option<Part>,
    /// The name that this VFS has given to a temporary file, or null.
    name: *const c_char,
}

impl File {
    fn checked(&self) -> Option<(&Checksums, Part)> {
        self.vfs.environment.checksums.as_deref().zip(self.part)
    }

    /// Performs a write, a truncation or a sync by `change`, which gets the checksums if the file has any. Returns
    /// SQLite's code for the outcome.
    fn change(
        &self,
        operation: &str,
        change: impl FnOnce(Option<(&Checksums, Part)>) -> io::Result<c_int>,
    ) -> c_int {
        if self.checked().is_some_and(|(checksums, _)| checksums.check_writes().is_err()) {
            return ffi::SQLITE_IOERR_WRITE;
        }
        let (code, error) = match change(self.checked()) {
            Ok(SQLITE_OK) => return SQLITE_OK,
            Ok(code) => (code, io::Error::last_os_error()),
            Err(error) if error.kind() == io::ErrorKind::StorageFull => (ffi::SQLITE_FULL, error),
            Err(error) => (ffi::SQLITE_IOERR_WRITE, error),
        };
        if code == ffi::SQLITE_FULL {
            self.vfs.environment.has_met_full_disk.store(true, Relaxed);
        }
        if let Some((checksums, part)) =
            self.checked().filter(|_| code != ffi::SQLITE_FULL || operation == SYNC)
        {
            checksums.fail(part, operation, error);
        }
        code
    }
}

const SYNC: &str = "sync";

// SAFETY for all functions below: SQLite passes the VFS that was registered, a file that `open` has filled, and buffers of
// the given lengths. Each file has the methods of version 1, and `open` offers the others only if it has them.

unsafe fn inner(file: *mut sqlite3_file) -> *mut sqlite3_file {
    unsafe { file.cast::<File>().add(1).cast() }
}

/// Calls a method of the default VFS's file.
macro_rules! pass {
    ($file:ident.$method:ident($($argument:expr),*)) => {
        (*(*inner($file)).pMethods).$method.expect("the default VFS has this method")(inner($file), $($argument),*)
    };
}

/// Defines a method that only passes its call on.
macro_rules! passing {
    ($method:ident($($argument:ident: $type:ty),*) -> $result:ty) => {{
        unsafe extern "C" fn method(file: *mut sqlite3_file, $($argument: $type),*) -> $result {
            unsafe { pass!(file.$method($($argument),*)) }
        }
        Some(method)
    }};
}

/// Version 2 has no methods for mapped memory, through which SQLite would read pages unverified.
static METHODS: ffi::sqlite3_io_methods = ffi::sqlite3_io_methods {
    iVersion: 2,
    xClose: Some(close),
    xRead: Some(read),
    xWrite: Some(write),
    xTruncate: Some(truncate),
    xSync: Some(sync),
    xFileSize: passing!(xFileSize(size: *mut i64) -> c_int),
    xLock: passing!(xLock(level: c_int) -> c_int),
    xUnlock: passing!(xUnlock(level: c_int) -> c_int),
    xCheckReservedLock: passing!(xCheckReservedLock(result: *mut c_int) -> c_int),
    xFileControl: passing!(xFileControl(operation: c_int, argument: *mut c_void) -> c_int),
    xSectorSize: passing!(xSectorSize() -> c_int),
    xDeviceCharacteristics: Some(characteristics),
    xShmMap: passing!(xShmMap(page: c_int, size: c_int, extends: c_int, result: *mut *mut c_void) -> c_int),
    xShmLock: passing!(xShmLock(offset: c_int, count: c_int, flags: c_int) -> c_int),
    xShmBarrier: passing!(xShmBarrier() -> ()),
    xShmUnmap: passing!(xShmUnmap(deletes: c_int) -> c_int),
    xFetch: None,
    xUnfetch: None,
};

/// The methods for a file without shared memory, as on a network's file system. SQLite then refuses a write-ahead log.
static WITHOUT_SHARED_MEMORY: ffi::sqlite3_io_methods = ffi::sqlite3_io_methods { iVersion: 1, ..METHODS };

unsafe fn part_of(name: *const c_char) -> Option<Part> {
    let name = (!name.is_null()).then(|| unsafe { CStr::from_ptr(name) })?.to_bytes();
    [Part::Data, Part::Wal].into_iter().find(|it| name.ends_with(it.name().as_bytes()))
}

unsafe extern "C" fn open(
    vfs: *mut sqlite3_vfs,
    name: *const c_char,
    file: *mut sqlite3_file,
    flags: c_int,
    out_flags: *mut c_int,
) -> c_int {
    unsafe {
        let shared = vfs.cast::<Vfs>().cast_const();
        let Vfs { base, environment, .. } = &*shared;
        let folder = environment.temporary.as_ref().filter(|it| name.is_null() && it.exists());
        let path = folder.map(|it| it.join(format!(".tmp-{}", next_number())).into_os_string());
        let own_name = match path.and_then(|it| CString::new(it.into_encoded_bytes()).ok()) {
            Some(it) => {
                ffi::sqlite3_create_filename(it.as_ptr(), c"".as_ptr(), c"".as_ptr(), 0, ptr::null_mut())
            }
            None => ptr::null(),
        };
        let name = if name.is_null() { own_name } else { name };
        let attempt = || {
            (*inner(file)).pMethods = ptr::null();
            let code = (**base).xOpen.expect("a VFS opens files")(*base, name, inner(file), flags, out_flags);
            if code != SQLITE_OK && (*inner(file)).pMethods.is_null() { Err(code) } else { Ok(code) }
        };
        let (Ok(code) | Err(code)) = environment.patience.outwait(attempt);
        // SQLite closes a file if it has methods, whatever the code is.
        if (*inner(file)).pMethods.is_null() {
            ffi::sqlite3_free_filename(own_name);
            (*file).pMethods = ptr::null();
        } else {
            Arc::increment_strong_count(shared);
            let theirs = (*inner(file)).pMethods;
            let own = if (*theirs).iVersion >= 2 && (*theirs).xShmMap.is_some() {
                &METHODS
            } else {
                &WITHOUT_SHARED_MEMORY
            };
            let (methods, vfs) = (sqlite3_file { pMethods: own }, Arc::from_raw(shared));
            file.cast::<File>().write(File { methods, vfs, part: part_of(name), name: own_name });
        }
        code
    }
}

unsafe extern "C" fn delete(vfs: *mut sqlite3_vfs, name: *const c_char, syncs: c_int) -> c_int {
    unsafe {
        let Vfs { base, environment, .. } = &*vfs.cast::<Vfs>();
        if let (Some(checksums), Some(Part::Wal)) = (&environment.checksums, part_of(name))
            && (checksums.check_writes().is_err() || checksums.forget_wal().is_err())
        {
            return ffi::SQLITE_IOERR_DELETE;
        }
        (**base).xDelete.expect("a VFS deletes files")(*base, name, syncs)
    }
}

unsafe extern "C" fn current_time(vfs: *mut sqlite3_vfs, result: *mut i64) -> c_int {
    unsafe {
        let Vfs { base, environment, .. } = &*vfs.cast::<Vfs>();
        match (environment.time.load(Relaxed), (**base).xCurrentTimeInt64) {
            (0, Some(system)) => return system(*base, result),
            (time, _) => *result = UNIX_EPOCH.saturating_add_unsigned(time),
        }
    }
    SQLITE_OK
}

unsafe extern "C" fn close(file: *mut sqlite3_file) -> c_int {
    unsafe {
        let code = pass!(file.xClose());
        ffi::sqlite3_free_filename(file.cast::<File>().read().name);
        code
    }
}

unsafe extern "C" fn read(file: *mut sqlite3_file, buffer: *mut c_void, len: c_int, offset: i64) -> c_int {
    let (code, own) = unsafe { (pass!(file.xRead(buffer, len, offset)), &*file.cast::<File>()) };
    own.vfs.environment.activity.spend(0);
    let Some((checksums, part)) = own.checked() else { return code };
    // A short read fills the rest of the buffer with zeros.
    let verdict = if matches!(code, SQLITE_OK | ffi::SQLITE_IOERR_SHORT_READ) {
        checksums.verify(part, offset as u64, unsafe { slice::from_raw_parts(buffer.cast(), len as usize) })
    } else {
        Err(checksums.report(format!(
            "{} cannot be read at byte {offset}: {}",
            part.name(),
            io::Error::last_os_error()
        )))
    };
    if verdict.is_err() {
        own.vfs.environment.has_met_damage.store(true, Relaxed);
        return ffi::SQLITE_IOERR_DATA;
    }
    code
}

unsafe extern "C" fn write(file: *mut sqlite3_file, buffer: *const c_void, len: c_int, offset: i64) -> c_int {
    let (own, bytes) = unsafe { (&*file.cast::<File>(), slice::from_raw_parts(buffer.cast(), len as usize)) };
    own.change("write", |checked| {
        let Environment { activity, allowance, checksums, .. } = &own.vfs.environment;
        activity.spend(0);
        allowance.spend(bytes.len() as u64, || checksums.as_deref().map_or(0, Checksums::growth))?;
        // The record comes first, so that a scrub never meets a write that the checksums do not expect.
        checked.map_or(Ok(()), |(checksums, part)| checksums.record(part, offset as u64, bytes))?;
        Ok(unsafe { pass!(file.xWrite(buffer, len, offset)) })
    })
}

unsafe extern "C" fn truncate(file: *mut sqlite3_file, len: i64) -> c_int {
    unsafe { &*file.cast::<File>() }.change("truncation", |checked| {
        match (unsafe { pass!(file.xTruncate(len)) }, checked) {
            (SQLITE_OK, Some((checksums, part))) => checksums.truncate(part, len as u64).map(|()| SQLITE_OK),
            (code, _) => Ok(code),
        }
    })
}

unsafe extern "C" fn sync(file: *mut sqlite3_file, flags: c_int) -> c_int {
    unsafe { &*file.cast::<File>() }.change(SYNC, |checked| {
        match (unsafe { pass!(file.xSync(flags)) }, checked) {
            (SQLITE_OK, Some((checksums, part))) => checksums.sync(part).map(|()| SQLITE_OK),
            (code, _) => Ok(code),
        }
    })
}

/// Makes SQLite read whole pages only.
unsafe extern "C" fn characteristics(file: *mut sqlite3_file) -> c_int {
    unsafe { pass!(file.xDeviceCharacteristics()) & !ffi::SQLITE_IOCAP_SUBPAGE_READ }
}
