//! Reads the PEM files that contain certificates and private keys.

use std::fmt::Display;
use std::io::Read;
use std::path::Path;

/// The size limit of a PEM file, in bytes. This is many times the size of a bundle of all public CAs.
const LONGEST: u64 = 4 << 20;

/// A message that says why a file cannot be used.
#[derive(Debug, PartialEq, Eq)]
pub struct Unusable(pub String);

/// The contents of a PEM file. Does not implement `Debug`, because the contents may be a private key.
#[derive(Clone, PartialEq, Eq)]
pub struct File {
    /// The setting that gives the file, such as `--tls-cert-file`.
    pub setting: &'static str,
    /// The words with which errors about the file begin.
    subject: String,
    pub(crate) bytes: Vec<u8>,
}

impl File {
    pub fn new(setting: &'static str, bytes: &[u8]) -> Self {
        // Remove all byte order marks. Some editors write one, and concatenating files with `cat` moves it into
        // the middle of a bundle.
        let text = String::from_utf8_lossy(bytes).replace('\u{feff}', "");
        // Add the line break that is missing when files without a final newline are concatenated. The PEM
        // parser would skip a section that begins on the last line of the previous section.
        let bytes = text.replace("----------BEGIN ", "-----\n-----BEGIN ").into_bytes();
        Self { setting, subject: setting.into(), bytes }
    }

    pub fn read(setting: &'static str, path: &Path) -> Result<Self, Unusable> {
        let (subject, mut bytes) = (format!("{setting}: {}", path.display()), Vec::new());
        match std::fs::File::open(path).and_then(|open| open.take(LONGEST).read_to_end(&mut bytes)) {
            Err(error) => Err(Unusable(format!("{subject} cannot be read: {error}"))),
            Ok(len) if len as u64 == LONGEST => {
                Err(Unusable(format!("{subject} is too long for a PEM file")))
            }
            Ok(_) => Ok(Self { subject, ..Self::new(setting, &bytes) }),
        }
    }

    /// Creates an error that names this file's setting and path, followed by `what`.
    pub fn error(&self, what: impl Display) -> Unusable {
        Unusable(format!("{} {what}", self.subject))
    }
}
