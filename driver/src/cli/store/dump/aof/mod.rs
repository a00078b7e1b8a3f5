//! Reads Redis's append-only file (AOF), either as a single file or as a directory with a manifest.
//!
//! The commands are replayed on in-memory stores, and only the final state is imported. So a FLUSHALL in the
//! file never reaches the cluster, and an import can be repeated. This file parses the AOF, and `replay.rs`
//! executes its commands.
//!
//! # Limits
//!
//! An RDB file has none of these limits.
//!
//! * The whole AOF is refused if it has a string above the highest `proto-max-bulk-len`. It is also refused if
//!   it has a command that may change a string and that Quorate cannot replay, such as a module's.
//! * Some commands for collections cannot be replayed: `XNACK`, `XADD` with `IDMP`, and commands above
//!   Quorate's limits, such as a huge `ZUNIONSTORE`. The keys that they write cannot be imported, and neither
//!   can keys that later commands compute from those.
//! * Such a key, or an array, still counts as not importable after the AOF has emptied it element by element.
//! * A server may log `HPERSIST` or `HPEXPIRE` for a field that had just expired. The replay runs that command
//!   while the field still exists, so the field comes back.
//! * A pending entry is dropped if Redis 6 has let a consumer claim it after the entry was deleted.

mod replay;

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate::redis::resp::split_inline;
use quorate::time::Millis;

pub(crate) use self::replay::{Replay, target, without_limit};
use super::rdb;

const TAKE_AN_RDB: &str = "import an RDB instead (redis-cli --rdb FILE)";
const REPAIR: &str = "redis-check-aof --fix keeps what is whole";

pub(super) fn begins(first: &[u8]) -> bool {
    first.starts_with(b"*") || first.starts_with(b"#TS:")
}

/// Returns the path of the AOF manifest, if `path` is a manifest or a directory that contains one. Fails for a
/// single part of a multi-part AOF, and for a directory without exactly one manifest.
pub(super) fn manifest_of(path: &Path) -> io::Result<Option<PathBuf>> {
    let is_manifest = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "manifest");
    if [".incr.aof", ".base.aof", ".base.rdb"].iter().any(|end| path.to_string_lossy().ends_with(end)) {
        return Err(io::Error::other("is only one part of an AOF; name its directory"));
    }
    if !path.is_dir() {
        return Ok(Some(path.into()).filter(is_manifest));
    }
    // Skip the `._NAME` metadata files that macOS creates when it copies files.
    let names =
        fs::read_dir(path)?.flatten().filter(|it| !it.file_name().as_encoded_bytes().starts_with(b"._"));
    let found: Vec<_> = names.map(|entry| entry.path()).filter(is_manifest).collect();
    let [manifest] = found.try_into().map_err(|_| {
        let within =
            ["appendonlydir", "appendonly.aof", "dump.rdb"].into_iter().find(|it| path.join(it).exists());
        let advice = within.map(|name| format!("; name {}", path.join(name).display())).unwrap_or_default();
        io::Error::other(format!("is a directory without exactly one manifest of an AOF{advice}"))
    })?;
    Ok(Some(manifest))
}

impl Replay {
    pub(super) fn of_file(file: &mut dyn BufRead, now: Millis) -> io::Result<Self> {
        let mut replay = Self::default();
        replay.read(file).map(|()| replay.at(now))
    }

    /// Replays a multi-part AOF. The manifest has a line `file NAME seq N type T` for each part. The base (`b`)
    /// and incremental (`i`) parts are replayed, and history parts (`h`) are skipped.
    pub(super) fn of_manifest(manifest: &Path, now: Millis) -> io::Result<Self> {
        let (text, mut replay) =
            (crate::os::text::read(manifest).map_err(io::Error::other)?, Self::default());
        if text.trim().is_empty() {
            return Err(io::Error::other("its manifest is empty"));
        }
        for line in text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#')) {
            let mut argv = Vec::new();
            split_inline(&Bytes::copy_from_slice(line.as_bytes()), &mut argv);
            let field = |name| {
                argv.as_chunks()
                    .0
                    .iter()
                    .find(|[key, _]| key == name)
                    .and_then(|[_, it]| str::from_utf8(it).ok())
            };
            match (field("file").filter(|name| !name.contains('/')), field("type")) {
                (Some(_), Some("h")) => {}
                (Some(name), Some("b" | "i")) => File::open(manifest.with_file_name(name))
                    .and_then(|file| replay.read(&mut BufReader::new(file)))
                    .map_err(|error| io::Error::other(format!("its part {name:?}: {error}")))?,
                _ => return Err(io::Error::other(format!("its manifest has the wrong line {line:?}"))),
            }
        }
        Ok(replay.at(now))
    }

    fn read(&mut self, file: &mut dyn BufRead) -> io::Result<()> {
        if rdb::begins(file.fill_buf()?) {
            let mut refused = None;
            super::read_rdb(file, &mut |entry| refused = self.insert(entry).err().or(refused.take()))?;
            refused.map_or(Ok(()), |why| {
                Err(io::Error::other(format!("a key cannot come in ({why}); {TAKE_AN_RDB}")))
            })?;
        }
        self.selected = 0;
        for n in 1_u64.. {
            let argv =
                command(file).map_err(|why| io::Error::other(format!("{why} in command {n}; {REPAIR}")))?;
            let Some(name) = argv.first() else { break };
            let name = name[..name.len().min(32)].escape_ascii().to_string().to_ascii_lowercase();
            self.run(&name, &argv).map_err(|why| {
                io::Error::other(format!(
                    "command {n}, {}, cannot be replayed ({why}); {TAKE_AN_RDB}",
                    name.to_uppercase()
                ))
            })?;
        }
        if self.in_transaction {
            Err(io::Error::other(format!("is cut short within a MULTI; {REPAIR}")))
        } else {
            Ok(())
        }
    }
}

/// Reads the next command's name and arguments. Returns an empty list at the end of the file. This parser is
/// stricter than a server's, which would mistake corrupt data for an inline command.
pub(crate) fn command(file: &mut dyn BufRead) -> io::Result<Vec<Bytes>> {
    while file.fill_buf()?.starts_with(b"#") {
        file.skip_until(b'\n')?;
    }
    if file.fill_buf()?.is_empty() {
        return Ok(Vec::new());
    }
    let count = Some(length(file, '*')?).filter(|count| *count > 0).ok_or_else(|| broken(file))?;
    let word = |_| {
        let (len, mut word) = (length(file, '$')?, Vec::new());
        if file.take(u64::from(len) + 2).read_to_end(&mut word)? < len as usize + 2
            || !word.ends_with(b"\r\n")
        {
            return Err(broken(file));
        }
        word.truncate(len as usize);
        Ok(word.into())
    };
    (0..count).map(word).collect()
}

fn length(file: &mut dyn BufRead, sign: char) -> io::Result<u32> {
    let mut line = Vec::new();
    file.take(16).read_until(b'\n', &mut line)?;
    let number = || str::from_utf8(&line).ok()?.strip_prefix(sign)?.strip_suffix("\r\n")?.parse().ok();
    number().ok_or_else(|| broken(file))
}

fn broken(file: &mut dyn BufRead) -> io::Error {
    io::Error::other(if file.fill_buf().is_ok_and(<[u8]>::is_empty) { "is cut short" } else { "is damaged" })
}
