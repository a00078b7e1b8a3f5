//! Reads the PEM files that contain certificates and private keys.

use std::path::PathBuf;

use quorate_tls::internal::pem::File;

use super::{Side, TlsFiles};
use crate::flags::Usage;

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
            Side::Clients => ["--tls-cert-file", "--tls-key-file", "--tls-ca-cert-file"],
            Side::Peers => ["--peer-tls-cert-file", "--peer-tls-key-file", "--peer-tls-ca-file"],
        };
        if paths.certificate.is_some() != paths.key.is_some() {
            let (given, needed) = if paths.key.is_some() { (key, certificate) } else { (certificate, key) };
            return Err(Usage(format!("{given}: needs {needed}, too")));
        }
        let read = |flag, path: &Option<PathBuf>| path.as_ref().map(|it| File::read(flag, it)).transpose();
        let identity = read(certificate, &paths.certificate)?.zip(read(key, &paths.key)?);
        Ok(Self { identity, ca: read(ca, &paths.ca)? })
    }
}
