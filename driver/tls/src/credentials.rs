//! Checks certificates and keys, and builds rustls configurations from them.
//!
//! TLS session resumption is disabled, so that every connection is verified against the CAs and the time of its
//! own handshake.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::{
    Resumption, WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor, verify_server_name,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    ALL_VERSIONS, CertificateError, ClientConfig, Error, RootCertStore, ServerConfig,
    SupportedProtocolVersion, version,
};

use crate::PROVIDER;
use crate::ca_chain::Key;
use crate::members::{Members, Name};
use crate::own::OwnCertificate;
use crate::pem::{File, Unusable};
use crate::self_signed::OrSelfSigned;
use crate::session::{Config, flaw};
use crate::wire::Tls;

type Versions = &'static [&'static SupportedProtocolVersion];

static PEER_VERSIONS: Versions = &[&version::TLS13];

/// A certificate chain and its private key.
pub type Identity = (File, File);

/// The TLS of a port for clients.
pub struct ForClients {
    pub accept: Arc<dyn Tls>,
    /// Like `accept`, but never asks for a certificate.
    pub accept_anyone: Arc<dyn Tls>,
    pub certificate: OwnCertificate,
}

/// The mutual TLS between the members of a cluster.
pub struct ForPeers {
    pub accept: Arc<dyn Tls>,
    /// Like `accept`, but never asks for a certificate.
    pub accept_anyone: Arc<dyn Tls>,
    pub dial: Arc<dyn Tls>,
    pub certificate: OwnCertificate,
}

/// Builds the TLS configuration for outgoing connections to the client ports of nodes.
pub fn dialler(own: Option<&Identity>, ca: &File) -> Result<Arc<dyn Tls>, Unusable> {
    client(own.map(identity).transpose()?, roots(ca)?, certificates(ca)?, ALL_VERSIONS)
}

/// With a `ca`, clients need a certificate from it. If `is_optional`, they may also show none.
pub fn for_clients(own: &Identity, ca: Option<&File>, is_optional: bool) -> Result<ForClients, Unusable> {
    let (file, own) = (&own.0, identity(own)?);
    let verifier = match ca {
        None => WebPkiClientVerifier::no_client_auth(),
        Some(ca) => Arc::new(OrSelfSigned { ca: verifier(ca, is_optional)?, trusted: certificates(ca)? }),
    };
    // This node does not know which CAs its clients trust, so it can check only the validity period and the key
    // usage of its own certificate.
    let error = as_server(&own, &RootCertStore::empty(), UnixTime::now()).err().filter(|error| {
        use CertificateError::{ExpiredContext, InvalidPurposeContext, NotValidYetContext};
        let Error::InvalidCertificate(error) = error else { return false };
        matches!(error, ExpiredContext { .. } | NotValidYetContext { .. } | InvalidPurposeContext { .. })
    });
    Ok(ForClients {
        certificate: describe_own(file, &own, error),
        accept_anyone: server(own.clone(), WebPkiClientVerifier::no_client_auth(), ALL_VERSIONS)?,
        accept: server(own, verifier, ALL_VERSIONS)?,
    })
}

/// Members need a certificate from `ca` that has one of `names`, if there are any, and that none of `client_cas`
/// has signed. `host` is the host in this node's peer address, if it is known.
pub fn for_peers(
    own: &Identity,
    ca: &File,
    host: Option<&str>,
    names: Vec<Name>,
    client_cas: Vec<Key>,
) -> Result<ForPeers, Unusable> {
    let (file, own, roots) = (&own.0, identity(own)?, roots(ca)?);
    let members = Members { ca: verifier(ca, false)?, names, client_cas };
    let as_others_see_it = || {
        let (certificate, now) = (own.end_entity_cert()?, UnixTime::now());
        as_server(&own, &roots, now)?;
        members.verify_client_cert(certificate, &own.cert[1..], now)?;
        let name = host.and_then(|host| ServerName::try_from(host).ok());
        name.map_or(Ok(()), |name| verify_server_name(&certificate.try_into()?, &name))
    };
    Ok(ForPeers {
        certificate: describe_own(file, &own, as_others_see_it().err()),
        accept: server(own.clone(), Arc::new(members), PEER_VERSIONS)?,
        accept_anyone: server(own.clone(), WebPkiClientVerifier::no_client_auth(), PEER_VERSIONS)?,
        dial: client(Some(own), roots, Vec::new(), PEER_VERSIONS)?,
    })
}

/// Fails if the first certificate in `file` is valid for no host at all.
pub fn require_a_name(file: &File) -> Result<(), Unusable> {
    // The error for a name that no certificate has lists the names that this certificate has.
    let nobody = ServerName::from(std::net::IpAddr::from([0; 4]));
    match certificates(file)?.first().map(|first| verify_server_name(&first.try_into()?, &nobody)) {
        Some(Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext {
            presented, ..
        }))) if presented.is_empty() => Err(file.error(
            "has no subjectAltName, which must hold the host of this node's address: give openssl \
                 -addext subjectAltName=DNS:HOST,IP:ADDRESS",
        )),
        _ => Ok(()),
    }
}

fn server(
    own: CertifiedKey,
    verifier: Arc<dyn ClientCertVerifier>,
    versions: Versions,
) -> Result<Arc<dyn Tls>, Unusable> {
    let mut config = ServerConfig::builder_with_provider(PROVIDER.clone())
        .with_protocol_versions(versions)
        .map_err(|error| Unusable(error.to_string()))?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(Config::Server(config.into())))
}

fn client(
    own: Option<CertifiedKey>,
    roots: RootCertStore,
    trusted: Vec<CertificateDer<'static>>,
    versions: Versions,
) -> Result<Arc<dyn Tls>, Unusable> {
    let ca = WebPkiServerVerifier::builder_with_provider(roots.into(), PROVIDER.clone())
        .build()
        .map_err(|error| Unusable(error.to_string()))?;
    let builder = ClientConfig::builder_with_provider(PROVIDER.clone())
        .with_protocol_versions(versions)
        .map_err(|error| Unusable(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(OrSelfSigned { ca, trusted }));
    let mut config = match own {
        Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(Arc::new(Config::Client(config.into())))
}

fn verifier(ca: &File, is_optional: bool) -> Result<Arc<dyn ClientCertVerifier>, Unusable> {
    let builder = WebPkiClientVerifier::builder_with_provider(roots(ca)?.into(), PROVIDER.clone());
    let builder = if is_optional { builder.allow_unauthenticated() } else { builder };
    builder.build().map_err(|error| ca.error(format_args!("cannot be used: {error}")))
}

/// Parses the certificates in a PEM file. Fails if the file contains none.
pub fn certificates(file: &File) -> Result<Vec<CertificateDer<'static>>, Unusable> {
    match CertificateDer::pem_slice_iter(&file.bytes).collect::<Result<Vec<_>, _>>() {
        Ok(all) if all.is_empty() => {
            Err(file.error("has no certificate in PEM form (BEGIN CERTIFICATE, in ASCII)"))
        }
        Ok(all) => Ok(all),
        Err(_) => Err(file.error("is damaged or cut short: it is not valid PEM")),
    }
}

fn roots(file: &File) -> Result<RootCertStore, Unusable> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(file)? {
        roots.add(certificate).map_err(|error| file.error(flaw(&error)))?;
    }
    Ok(roots)
}

fn identity((certificate, key): &Identity) -> Result<CertifiedKey, Unusable> {
    let chain = certificates(certificate)?;
    if String::from_utf8_lossy(&key.bytes).contains("ENCRYPTED") {
        return Err(key.error("is encrypted: 'openssl pkey -in FILE' prints it without its password"));
    }
    // Omit the parser's error message, because it may quote the private key.
    let der =
        PrivateKeyDer::from_pem_slice(&key.bytes).map_err(|_| key.error("has no private key in PEM form"))?;
    CertifiedKey::from_der(chain, der, &PROVIDER).map_err(|error| match error {
        Error::InconsistentKeys(_) => {
            key.error(format_args!("is not the key of the first certificate in {}", certificate.setting))
        }
        Error::InvalidCertificate(_) => certificate.error(flaw(&error)),
        _ => key.error("is not a key of ECDSA, Ed25519, or RSA with 2048 bits or more"),
    })
}

/// Verifies this node's certificate as a TLS client would, except for the host name.
fn as_server(own: &CertifiedKey, roots: &RootCertStore, now: UnixTime) -> Result<(), Error> {
    let parsed = ParsedCertificate::try_from(own.end_entity_cert()?)?;
    let algorithms = PROVIDER.signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(&parsed, roots, &own.cert[1..], now, algorithms)
}

/// Returns the Unix time in milliseconds at which `certificate` expires.
fn expiry(certificate: &CertificateDer<'_>) -> Option<u64> {
    // rustls shows the date only in the error of a verification at a later time.
    let (parsed, never) =
        (ParsedCertificate::try_from(certificate).ok()?, UnixTime::since_unix_epoch(Duration::MAX));
    match verify_server_cert_signed_by_trust_anchor(&parsed, &RootCertStore::empty(), &[], never, &[]) {
        Err(Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
            Some(not_after.as_secs().saturating_mul(1000))
        }
        _ => None,
    }
}

fn describe_own(file: &File, own: &CertifiedKey, error: Option<Error>) -> OwnCertificate {
    OwnCertificate {
        flag: file.setting.trim_start_matches('-'),
        not_after: own.cert.iter().filter_map(expiry).min(),
        flaw: error.map(|error| file.error(flaw(&error)).0),
    }
}
