//! Reads the PEM files that contain certificates and private keys.

use std::fmt::Display;
use std::io::Read;
use std::path::PathBuf;

use super::{Side, TlsFiles};
use crate::flags::Usage;

/// The size limit of a PEM file, in bytes. This is many times the size of a bundle of all public CAs.
const LONGEST: u64 = 4 << 20;

/// The contents of a PEM file, with its path and the flag that named it. Does not implement `Debug`, because
/// the contents may be a private key.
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
        // Remove all byte order marks. Some editors write one, and concatenating files with `cat` moves it into
        // the middle of a bundle.
        let text = String::from_utf8_lossy(&file.bytes).replace('\u{feff}', "");
        // Add the line break that is missing when files without a final newline are concatenated. The PEM
        // parser would skip a section that begins on the last line of the previous section.
        file.bytes = text.replace("----------BEGIN ", "-----\n-----BEGIN ").into_bytes();
        Ok(Some(file))
    }

    /// Creates an error that names this file's flag and path, followed by `what`.
    pub(super) fn error(&self, what: impl Display) -> Usage {
        Usage::flag(self.flag, format_args!("{} {what}", self.path.display()))
    }
}

/// The contents of the files named in [`TlsFiles`].
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Files {
    /// The certificate chain and its private key.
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
