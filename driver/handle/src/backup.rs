//! Writes a backup to a target that may block for any time. A database grows while its export is open, so a second
//! thread drops the backup if the node's disk runs low meanwhile.

use std::io::{self, Write};
use std::sync::Mutex;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use quorate_core::replica::{StateError, View};

use crate::lock;
use crate::restore::CHUNK;

const CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Writes `backup` to `out`, unless `check` fails before the end.
pub(crate) fn write(
    backup: impl View,
    check: Option<impl Fn() -> Result<(), StateError> + Send>,
    out: &mut impl Write,
) -> io::Result<()> {
    let backup = Mutex::new(Ok(backup));
    thread::scope(|scope| {
        let ((_is_writing, ended), backup) = (channel::<()>(), &backup);
        if let Some(check) = check {
            thread::Builder::new().name("quorate-backup".into()).spawn_scoped(scope, move || {
                while ended.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    if let Err(error) = check() {
                        *lock(backup) = Err(error);
                    }
                }
            })?;
        }
        let mut chunk = Vec::new();
        while lock(backup).as_mut().is_ok_and(|it| it.read(CHUNK, &mut chunk)) {
            out.write_all(&chunk)?;
            chunk.clear();
        }
        io::Result::Ok(())
    })?;
    let backup = backup.into_inner().unwrap_or_else(|it| it.into_inner());
    backup.and_then(|mut it| it.take_error().map_or(Ok(()), Err)).map_err(io::Error::other)?;
    out.flush()
}
