//! Builds rustls configurations from certificates and keys, and decides which certificates identify a member of
//! the cluster.
//!
//! TLS session resumption is disabled, so that every connection is verified against the CAs and the time of its
//! own handshake.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::{
    Resumption, WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor, verify_server_name,
};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    ALL_VERSIONS, CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error,
    RootCertStore, ServerConfig, SignatureScheme, SupportedProtocolVersion, version,
};

use super::ca_chain::{self, Key};
use super::files::File;
use super::self_signed::{OrSelfSigned, signatures_by_ca};
use super::session::{Config, flaw};
use super::{AuthClients, Files, OwnCertificate, PeerTlsMode, Port, Side, Tls, TlsSettings};
use crate::flags::Usage;

/// The cryptography provider: aws-lc, whose handshakes take a quarter of the time of ring's. It is passed to
/// rustls explicitly, because a program that embeds a server may have installed another default provider.
pub(super) static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(aws_lc_rs::default_provider()));

type Versions = &'static [&'static SupportedProtocolVersion];

static PEER_VERSIONS: Versions = &[&version::TLS13];

/// Builds the TLS configurations of the client port and the peer port. `host` is the host in this node's peer
/// address, if it is known.
pub(super) fn ports(
    settings: &TlsSettings,
    [clients, peers]: &[Files; 2],
    host: Option<&str>,
) -> Result<[Port; 2], Usage> {
    let (mut of_clients, mut warning) = (Vec::new(), None);
    if let (Some(theirs), Some(ours), []) = (&clients.ca, &peers.ca, &settings.peer_names[..]) {
        let chains = [clients, peers].into_iter().filter_map(|files| Some(&files.identity.as_ref()?.0));
        let known = chains.chain([theirs, ours]).map(certificates).collect::<Result<Vec<_>, _>>()?.concat();
        let keys = |file| Ok::<Vec<_>, Usage>(certificates(file)?.iter().filter_map(ca_chain::key).collect());
        let of_peers = keys(ours)?;
        of_clients = keys(theirs)?;
        let cure = "use another CA, or give --peer-tls-names";
        if ca_chain::reaches(&of_peers, &of_clients, &known) {
            let what = format!(
                "shares a CA with --tls-ca-cert-file or has signed one of those, so every client could join as \
                 a member: {cure}"
            );
            return Err(Usage::flag(ours.flag, what));
        }
        // If a client CA has signed the peer CA, only warn. That setup is safe as long as the peer CA signs
        // only members' certificates, which cannot be checked from the files.
        warning = ca_chain::reaches(&of_clients, &of_peers, &known).then(|| {
            format!(
                "--{}: is signed by a CA of --tls-ca-cert-file, so a client whose certificate it issued could \
                 join as a member: {cure}",
                ours.flag
            )
        });
    }
    Ok([client_port(settings, clients)?, Port { warning, ..peer_port(settings, peers, host, of_clients)? }])
}

/// Builds the TLS configuration for outgoing connections to the client ports of nodes.
pub(crate) fn dialler(files: &Files) -> Result<Arc<dyn Tls>, Usage> {
    let missing =
        || Usage::flag("tls-ca-cert-file", "is missing: TLS needs the CA of the servers' certificates");
    let ca = files.ca.as_ref().ok_or_else(missing)?;
    client(files.identity.as_ref().map(identity).transpose()?, roots(ca)?, certificates(ca)?, ALL_VERSIONS)
}

fn client_port(settings: &TlsSettings, files: &Files) -> Result<Port, Usage> {
    let Some(own @ (file, _)) = &files.identity else { return Ok(Port::default()) };
    let own = identity(own)?;
    let verifier = match (&files.ca, settings.auth_clients()) {
        (None, _) | (_, AuthClients::No) => WebPkiClientVerifier::no_client_auth(),
        (Some(ca), auth) => Arc::new(OrSelfSigned { ca: verifier(ca, auth)?, trusted: certificates(ca)? }),
    };
    // This node does not know which CAs its clients trust, so it can check only the validity period and the key
    // usage of its own certificate.
    let error = as_server(&own, &RootCertStore::empty(), UnixTime::now()).err().filter(|error| {
        use CertificateError::{ExpiredContext, InvalidPurposeContext, NotValidYetContext};
        let Error::InvalidCertificate(error) = error else { return false };
        matches!(error, ExpiredContext { .. } | NotValidYetContext { .. } | InvalidPurposeContext { .. })
    });
    let requires_tls = settings.requires(Side::Clients);
    Ok(Port {
        certificate: Some(describe_own(file, &own, error)),
        for_probes: Some(server(own.clone(), WebPkiClientVerifier::no_client_auth(), ALL_VERSIONS)?),
        accept: Some(server(own, verifier, ALL_VERSIONS)?),
        dial: (requires_tls && files.ca.is_some()).then(|| dialler(files)).transpose()?,
        requires_tls,
        warning: None,
    })
}

fn peer_port(
    settings: &TlsSettings,
    files: &Files,
    host: Option<&str>,
    client_cas: Vec<Key>,
) -> Result<Port, Usage> {
    let (Some(own @ (file, _)), Some(ca)) = (&files.identity, &files.ca) else { return Ok(Port::default()) };
    let (own, roots) = (identity(own)?, roots(ca)?);
    let members =
        Members { client_cas, ..Members::new(verifier(ca, AuthClients::Yes)?, &settings.peer_names)? };
    let as_others_see_it = || {
        let (certificate, now) = (own.end_entity_cert()?, UnixTime::now());
        as_server(&own, &roots, now)?;
        members.verify_client_cert(certificate, &own.cert[1..], now)?;
        let name = host.and_then(|host| ServerName::try_from(host).ok());
        name.map_or(Ok(()), |name| verify_server_name(&certificate.try_into()?, &name))
    };
    let dials = settings.peer_mode() != Some(PeerTlsMode::Accept);
    Ok(Port {
        certificate: Some(describe_own(file, &own, as_others_see_it().err())),
        for_probes: None,
        accept: Some(server(own.clone(), Arc::new(members), PEER_VERSIONS)?),
        dial: dials.then(|| client(Some(own), roots, Vec::new(), PEER_VERSIONS)).transpose()?,
        requires_tls: settings.requires(Side::Peers),
        warning: None,
    })
}

fn server(
    own: CertifiedKey,
    verifier: Arc<dyn ClientCertVerifier>,
    versions: Versions,
) -> Result<Arc<dyn Tls>, Usage> {
    let mut config = ServerConfig::builder_with_provider(PROVIDER.clone())
        .with_protocol_versions(versions)
        .map_err(|error| Usage(error.to_string()))?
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
) -> Result<Arc<dyn Tls>, Usage> {
    let ca = WebPkiServerVerifier::builder_with_provider(roots.into(), PROVIDER.clone())
        .build()
        .map_err(|error| Usage(error.to_string()))?;
    let builder = ClientConfig::builder_with_provider(PROVIDER.clone())
        .with_protocol_versions(versions)
        .map_err(|error| Usage(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(OrSelfSigned { ca, trusted }));
    let mut config = match own {
        Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(Arc::new(Config::Client(config.into())))
}

fn verifier(ca: &File, auth: AuthClients) -> Result<Arc<dyn ClientCertVerifier>, Usage> {
    let builder = WebPkiClientVerifier::builder_with_provider(roots(ca)?.into(), PROVIDER.clone());
    let builder = if auth == AuthClients::Optional { builder.allow_unauthenticated() } else { builder };
    builder.build().map_err(|error| ca.error(format_args!("cannot be used: {error}")))
}

/// Parses the certificates in a PEM file. Fails if the file contains none.
fn certificates(file: &File) -> Result<Vec<CertificateDer<'static>>, Usage> {
    match CertificateDer::pem_slice_iter(&file.bytes).collect::<Result<Vec<_>, _>>() {
        Ok(all) if all.is_empty() => {
            Err(file.error("has no certificate in PEM form (BEGIN CERTIFICATE, in ASCII)"))
        }
        Ok(all) => Ok(all),
        Err(_) => Err(file.error("is damaged or cut short: it is not valid PEM")),
    }
}

fn roots(file: &File) -> Result<RootCertStore, Usage> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(file)? {
        roots.add(certificate).map_err(|error| file.error(flaw(&error)))?;
    }
    Ok(roots)
}

fn identity((certificate, key): &(File, File)) -> Result<CertifiedKey, Usage> {
    let chain = certificates(certificate)?;
    if String::from_utf8_lossy(&key.bytes).contains("ENCRYPTED") {
        return Err(key.error("is encrypted: 'openssl pkey -in FILE' prints it without its password"));
    }
    // Omit the parser's error message, because it may quote the private key.
    let der =
        PrivateKeyDer::from_pem_slice(&key.bytes).map_err(|_| key.error("has no private key in PEM form"))?;
    CertifiedKey::from_der(chain, der, &PROVIDER).map_err(|error| match error {
        Error::InconsistentKeys(_) => {
            key.error(format_args!("is not the key of the first certificate in --{}", certificate.flag))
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

fn describe_own(file: &File, own: &CertifiedKey, error: Option<Error>) -> OwnCertificate {
    // To learn the expiry time, verify the certificate at a time in the far future. The resulting "expired"
    // error contains `not_after`.
    let not_after = match as_server(own, &RootCertStore::empty(), UnixTime::since_unix_epoch(Duration::MAX)) {
        Err(Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
            Some(not_after.as_secs().saturating_mul(1000))
        }
        _ => None,
    };
    OwnCertificate { flag: file.flag, not_after, flaw: error.map(|error| file.error(flaw(&error)).0) }
}

/// The verifier for incoming peer connections. Accepts a certificate from the peer CA if it is valid for one of
/// `names`, or if `names` is empty.
#[derive(Debug)]
struct Members {
    ca: Arc<dyn ClientCertVerifier>,
    names: Vec<Name>,
    /// The keys of the client CAs, which are not allowed as intermediates in a member's chain. The peer CA may
    /// have signed a client CA through an intermediate that appears in none of the files, and clients could
    /// then pose as members.
    client_cas: Vec<Key>,
}

#[derive(Debug)]
enum Name {
    Exact(ServerName<'static>),
    /// A wildcard `*.domain`, which matches any name with exactly one label before this domain.
    Below(String),
}

impl Members {
    fn new(ca: Arc<dyn ClientCertVerifier>, names: &[String]) -> Result<Self, Usage> {
        let parse = |text: &String| {
            let domain = text.strip_prefix("*.");
            match (domain, ServerName::try_from(domain.unwrap_or(text))) {
                (None, Ok(name)) => Ok(Name::Exact(name.to_owned())),
                (Some(domain), Ok(ServerName::DnsName(_))) => Ok(Name::Below(domain.into())),
                _ => Err(Usage::flag(
                    "peer-tls-names",
                    format_args!("'{text}' is no host name, *.DOMAIN or IP address"),
                )),
            }
        };
        Ok(Self { ca, names: names.iter().map(parse).collect::<Result<_, _>>()?, client_cas: Vec::new() })
    }
}

impl Name {
    fn is_in(&self, certificate: &CertificateDer<'_>) -> bool {
        let Ok(certificate) = webpki::EndEntityCert::try_from(certificate) else { return false };
        match self {
            Self::Exact(name) => certificate.verify_is_valid_for_subject_name(name).is_ok(),
            Self::Below(domain) => certificate
                .valid_dns_names()
                .any(|name| name.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain))),
        }
    }
}

impl ClientCertVerifier for Members {
    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let mut intermediates = intermediates.to_vec();
        intermediates.retain(|ca| ca_chain::key(ca).is_none_or(|key| !self.client_cas.contains(&key)));
        let verified = self.ca.verify_client_cert(certificate, &intermediates, now)?;
        let is_member = self.names.is_empty() || self.names.iter().any(|name| name.is_in(certificate));
        if is_member { Ok(verified) } else { Err(CertificateError::ApplicationVerificationFailure.into()) }
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.ca.root_hint_subjects()
    }

    signatures_by_ca!();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_in_a_tls_name_matches_exactly_one_dns_label() {
        for (wanted, presented, fits) in [
            ("*.q.svc", "Q-0.Q.svc", true),
            ("*.q.svc", "*.q.svc", true),
            ("*.q.svc", "q.svc", false),
            ("*.q.svc", "a.b.q.svc", false),
            ("*.q.svc", "a.xq.svc", false),
            ("a.q.svc", "*.q.svc", true),
            ("a.q.svc", "b.q.svc", false),
            ("10.0.0.1", "10.0.0.1", true),
            ("10.0.0.1", "10.0.0.2", false),
        ] {
            let members = Members::new(WebPkiClientVerifier::no_client_auth(), &[wanted.into()]).unwrap();
            let made = rcgen::generate_simple_self_signed([presented.into()]).unwrap();
            assert_eq!(members.names[0].is_in(made.cert.der()), fits, "{wanted}, {presented}");
        }
    }
}
