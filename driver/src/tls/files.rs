//! Reads the files of certificates and keys.

use std::fmt::Display;
use std::io::Read;
use std::path::PathBuf;

use super::{Side, TlsFiles};
use crate::flags::Usage;

/// Many times a bundle of all public CAs. Bytes.
const LONGEST: u64 = 4 << 20;

/// A file's bytes, and where they are from. It has no `Debug`, because it may be a key.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct File {
    pub(super) flag: &'static str,
    path: PathBuf,
    pub(super) bytes: Vec<u8>,
}

impl File {
    fn read(flag: &'static str, path: Option<&PathBuf>) -> Result<Option<Self>, Usage> {
        let Some(path) = path else { return Ok(None) };
        let mut file = Self { flag, path: path.clone(), bytes: Vec::new() };
        let read = std::fs::File::open(path).and_then(|open| open.take(LONGEST).read_to_end(&mut file.bytes));
        if read.map_err(|error| file.error(format_args!("cannot be read: {error}")))? as u64 == LONGEST {
            return Err(file.error("is too long for a PEM file"));
        }
        // Some editors write a byte order mark, and `cat` moves it to the middle of a bundle.
        let text = String::from_utf8_lossy(&file.bytes).replace('\u{feff}', "");
        // The parser skips a section that begins in the last line of the one before.
        file.bytes = text.replace("----------BEGIN ", "-----\n-----BEGIN ").into_bytes();
        Ok(Some(file))
    }

    /// What is wrong with it.
    pub(super) fn error(&self, what: impl Display) -> Usage {
        Usage::flag(self.flag, format_args!("{} {what}", self.path.display()))
    }
}

/// The contents of [`TlsFiles`].
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Files {
    /// A certificate and its key.
    pub(super) identity: Option<(File, File)>,
    pub(super) ca: Option<File>,
}

impl Files {
    pub(crate) fn read(paths: &TlsFiles, side: Side) -> Result<Self, Usage> {
        let [certificate, key, ca] = match side {
            Side::Clients => ["tls-cert-file", "tls-key-file", "tls-ca-cert-file"],
            Side::Peers => ["peer-tls-cert-file", "peer-tls-key-file", "peer-tls-ca-file"],
        };
        if paths.certificate.is_some() != paths.key.is_some() {
            let (given, needed) = if paths.key.is_some() { (key, certificate) } else { (certificate, key) };
            return Err(Usage::flag(given, format_args!("needs --{needed}, too")));
        }
        let identity =
            File::read(certificate, paths.certificate.as_ref())?.zip(File::read(key, paths.key.as_ref())?);
        Ok(Self { identity, ca: File::read(ca, paths.ca.as_ref())? })
    }
}
