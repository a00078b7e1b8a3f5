//! The certificates of a node, and the thread that loads them again when their files are renewed.

use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf, absolute};
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

use quorate_core::internal::address::host;
use quorate_files::internal::clock::micros;
use quorate_tls::internal::credentials;
use quorate_tls::internal::credentials::{ForPeers, Identity};
use quorate_tls::internal::own;
use quorate_tls::internal::own::Renewal;
use quorate_tls::internal::pem::{File, Unusable};

use crate::lock;

pub(crate) const AUTHORITY: &str = "the TLS authority";
const CERTIFICATE: &str = "the TLS certificate";
const KEY: &str = "the TLS key";

/// The certificates for mutual TLS 1.3 between nodes. Pass them to [`Config::tls`](crate::Config::tls) or `Tcp::with_tls`.
/// A port for clients shows the same certificate, and asks for none.
///
/// **Whoever has a certificate from the authority can act as any member**, so give each cluster an authority of its
/// own. A node that dials also checks that the certificate is valid for the host in the address. Certificates are
/// checked when a connection opens, and there are no revocation lists.
///
/// The cryptography is aws-lc, whatever the default provider of rustls is. If your program enables `ring` too, rustls
/// cannot choose a default for your own connections, so call its `CryptoProvider::install_default`.
#[derive(Clone)]
pub struct Tls(Arc<Mutex<Current>>);

struct Current {
    loaded: ForPeers,
    pems: Pems,
    /// The hosts of the nodes that use these certificates. A renewed certificate must be valid for them too.
    hosts: BTreeSet<String>,
    /// Whether the files cannot be loaded at present.
    is_failing: bool,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

impl Tls {
    /// Reads three PEM files, each shorter than 4 MiB.
    ///
    /// * `authority` has the certificates of one or more CAs.
    /// * `certificate` has this node's certificate, followed by any intermediates. Its `subjectAltName` must hold the
    ///   host of the node's address. If it limits its usage, it needs both `serverAuth` and `clientAuth`.
    /// * `key` has the unencrypted private key.
    ///
    /// A thread reads the files again every two seconds, until the last clone of the result is dropped. New
    /// connections use the renewed files. If those are unusable, the thread logs an error and the old certificates
    /// stay. It also warns daily in the last 14 days of the certificate.
    ///
    /// # Errors
    ///
    /// As for [`from_pem`](Self::from_pem), or a file cannot be read, or the operating system refuses a thread.
    pub fn from_pem_files(
        authority: impl AsRef<Path>,
        certificate: impl AsRef<Path>,
        key: impl AsRef<Path>,
    ) -> io::Result<Self> {
        // The program may change its working directory later.
        let paths = [authority.as_ref(), certificate.as_ref(), key.as_ref()]
            .map(|path| absolute(path).unwrap_or_else(|_| path.into()));
        let tls = Self::new(Pems::read(&paths).map_err(invalid)?)?;
        let mut renewal = Renewal::default();
        own::watch(&tls.0, move |current| renew(&paths, current, &mut renewal))?;
        Ok(tls)
    }

    /// Like [`from_pem_files`](Self::from_pem_files), but takes the contents of the files, and never renews them.
    ///
    /// # Errors
    ///
    /// Fails with `InvalidInput` and names the argument, if that is not the PEM that it should be, or if other nodes
    /// would refuse the certificate: it does not fit the key or the authority, has expired or is not valid yet, lacks a
    /// usage, or has no name.
    pub fn from_pem(
        authority: impl AsRef<[u8]>,
        certificate: impl AsRef<[u8]>,
        key: impl AsRef<[u8]>,
    ) -> io::Result<Self> {
        Self::new(Pems {
            authority: File::new(AUTHORITY, authority.as_ref()),
            own: (File::new(CERTIFICATE, certificate.as_ref()), File::new(KEY, key.as_ref())),
        })
    }

    /// Returns the certificate's expiry time, and whether its renewal fails, in the text format of Prometheus. Append this
    /// to the [node's metrics](crate::Handle::metrics).
    pub fn metrics(&self) -> String {
        let (current, mut page) = (lock(&self.0), quorate_core::internal::metrics::Page::default());
        page.certificates(
            current.loaded.certificate.not_after.map(|at| ("peer", at / 1000)),
            current.is_failing,
        );
        page.text
    }

    fn new(pems: Pems) -> io::Result<Self> {
        let loaded = pems.check(None).map_err(invalid)?;
        Ok(Self(Arc::new(Mutex::new(Current { loaded, pems, hosts: BTreeSet::new(), is_failing: false }))))
    }

    /// Fails unless the nodes that dial `address` would accept the certificate.
    #[doc(hidden)]
    pub fn check_address(&self, address: &str) -> io::Result<()> {
        let mut current = lock(&self.0);
        current.pems.check(Some(host(address))).map_err(invalid)?;
        current.hosts.insert(host(address).into());
        Ok(())
    }

    /// Calls `look` with the current certificates.
    pub(crate) fn loaded<T>(&self, look: impl FnOnce(&ForPeers) -> T) -> T {
        look(&lock(&self.0).loaded)
    }
}

fn invalid(error: Unusable) -> io::Error {
    io::Error::new(ErrorKind::InvalidInput, error.0)
}

#[derive(PartialEq)]
struct Pems {
    authority: File,
    own: Identity,
}

impl Pems {
    fn read([authority, certificate, key]: &[PathBuf; 3]) -> Result<Self, Unusable> {
        Ok(Self {
            authority: File::read(AUTHORITY, authority)?,
            own: (File::read(CERTIFICATE, certificate)?, File::read(KEY, key)?),
        })
    }

    fn check(&self, host: Option<&str>) -> Result<ForPeers, Unusable> {
        let tls = credentials::for_peers(&self.own, &self.authority, host, Vec::new(), Vec::new())
            .map_err(|Unusable(why)| Unusable(format!("{why} (the order is authority, certificate, key)")))?;
        match tls.certificate.flaw {
            Some(flaw) => Err(Unusable(flaw)),
            None => credentials::require_a_name(&self.own.0).map(|()| tls),
        }
    }
}

/// Reads the files again, and logs what is wrong with them.
fn renew(paths: &[PathBuf; 3], current: &Mutex<Current>, renewal: &mut Renewal) {
    if let Some(line) = renewal.checked(reload(paths, current).err().map(|it| it.0)) {
        tracing::error!("{line}");
    }
    let (mut current, now) = (lock(current), micros(UNIX_EPOCH.elapsed().unwrap_or_default()) / 1000);
    current.is_failing = renewal.is_failing();
    if let Some(expiry) = current.loaded.certificate.near_expiry(now).filter(|_| renewal.may_warn(now)) {
        let hours = expiry.saturating_sub(now) / 3_600_000;
        tracing::warn!("{}", current.pems.own.0.error(format_args!("has {hours} h left; renew it")).0);
    }
}

fn reload(paths: &[PathBuf; 3], current: &Mutex<Current>) -> Result<(), Unusable> {
    let found = Pems::read(paths)?;
    if found != lock(current).pems {
        let hosts = lock(current).hosts.clone();
        for host in &hosts {
            found.check(Some(host))?;
        }
        let loaded = found.check(None)?;
        let mut current = lock(current);
        current.loaded = loaded;
        current.pems = found;
        tracing::info!("reloaded the TLS certificates");
    }
    Ok(())
}
