//! Decides which certificates identify a member of the cluster.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::ca_chain::{self, Key};
use crate::self_signed::signatures_by_ca;

/// The verifier for incoming peer connections. Accepts a certificate from the peer CA if it is valid for one of
/// `names`, or if `names` is empty.
#[derive(Debug)]
pub(crate) struct Members {
    pub(crate) ca: Arc<dyn ClientCertVerifier>,
    pub(crate) names: Vec<Name>,
    /// The keys of the client CAs, which are not allowed as intermediates in a member's chain. The peer CA may
    /// have signed a client CA through an intermediate that appears in none of the files, and clients could
    /// then pose as members.
    pub(crate) client_cas: Vec<Key>,
}

#[derive(Debug)]
pub enum Name {
    Exact(ServerName<'static>),
    /// A wildcard `*.domain`, which matches any name with exactly one label before this domain.
    Below(String),
}

impl Name {
    /// Parses a host name, `*.DOMAIN` or an IP address.
    pub fn parse(text: &str) -> Option<Self> {
        let domain = text.strip_prefix("*.");
        match (domain, ServerName::try_from(domain.unwrap_or(text))) {
            (None, Ok(name)) => Some(Self::Exact(name.to_owned())),
            (Some(domain), Ok(ServerName::DnsName(_))) => Some(Self::Below(domain.into())),
            _ => None,
        }
    }

    pub fn is_in(&self, certificate: &CertificateDer<'_>) -> bool {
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
