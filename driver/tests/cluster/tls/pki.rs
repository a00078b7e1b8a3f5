//! Generates CAs and certificates for the TLS tests, both valid and deliberately flawed.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_driver::TlsFiles;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

/// A defect that a test certificate can be issued with. `ClientOnly` and `ServerOnly` restrict the extended key
/// usage to one side of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flaw {
    WrongCa,
    WrongName,
    Expired,
    ClientOnly,
    ServerOnly,
}

pub(crate) struct Ca {
    issuer: CertifiedIssuer<'static, KeyPair>,
    pub(crate) file: PathBuf,
}

fn key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()
}

fn issuer(name: &str, above: Option<&Ca>) -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    match above {
        Some(above) => CertifiedIssuer::signed_by(params, key(), &above.issuer).unwrap(),
        None => CertifiedIssuer::self_signed(params, key()).unwrap(),
    }
}

impl Ca {
    pub(crate) fn new(directory: &Path, name: &str) -> Self {
        Self { issuer: issuer(name, None), file: directory.join(format!("{name}-ca.crt")) }.saved()
    }

    /// Creates an intermediate CA that is signed by this CA.
    pub(crate) fn below(&self, name: &str) -> Self {
        Self { issuer: issuer(name, Some(self)), file: self.file.with_file_name(format!("{name}-ca.crt")) }
            .saved()
    }

    fn saved(self) -> Self {
        fs::write(&self.file, self.pem()).unwrap();
        self
    }

    pub(crate) fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// Issues a certificate for the names `NAME.test` and 127.0.0.1, with `flaw` if given, and writes it to
    /// `NAME.crt` and its key to `NAME.key`.
    pub(crate) fn issue(&self, name: &str, flaw: Option<Flaw>) -> TlsFiles {
        let mut params = CertificateParams::new([format!("{name}.test"), "127.0.0.1".into()]).unwrap();
        params.extended_key_usages = vec![ServerAuth, ClientAuth];
        let mut stranger = None;
        match flaw {
            None => {}
            Some(Flaw::WrongCa) => stranger = Some(issuer("stranger", None)),
            Some(Flaw::WrongName) => params.subject_alt_names.truncate(1),
            Some(Flaw::Expired) => params.not_after = rcgen::date_time_ymd(2001, 1, 1),
            Some(Flaw::ClientOnly) => params.extended_key_usages = vec![ClientAuth],
            Some(Flaw::ServerOnly) => params.extended_key_usages = vec![ServerAuth],
        }
        let key = key();
        let certificate = params.signed_by(&key, stranger.as_ref().unwrap_or(&self.issuer)).unwrap();
        let write = |extension, pem| {
            let file = self.file.with_file_name(name).with_extension(extension);
            fs::write(&file, pem).unwrap();
            Some(file)
        };
        TlsFiles {
            certificate: write("crt", certificate.pem()),
            key: write("key", key.serialize_pem()),
            ca: Some(self.file.clone()),
        }
    }
}
