//! Accepts a self-signed certificate that is itself listed in the CA file, as OpenSSL does.
//!
//! `openssl req -x509` marks the certificate that it creates as a CA, and webpki rejects a CA as an end-entity
//! certificate. Accepting it does not weaken security, because the holder of that key could sign any other
//! certificate anyway. webpki checks the validity period before the CA flag, so expired certificates are still
//! rejected.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

#[derive(Debug)]
pub(super) struct OrSelfSigned<V: ?Sized> {
    pub(super) ca: Arc<V>,
    pub(super) trusted: Vec<CertificateDer<'static>>,
}

impl<V: ?Sized> OrSelfSigned<V> {
    fn excuses(&self, certificate: &CertificateDer<'_>, error: &Error) -> bool {
        let Error::InvalidCertificate(CertificateError::Other(other)) = error else { return false };
        matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
            && self.trusted.contains(certificate)
    }
}

/// Implements the handshake signature methods of a certificate verifier by delegating to its field `ca`.
macro_rules! signatures_by_ca {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.ca.verify_tls12_signature(message, certificate, signature)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.ca.verify_tls13_signature(message, certificate, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.ca.supported_verify_schemes()
        }
    };
}
pub(super) use signatures_by_ca;

impl<V: ServerCertVerifier> ServerCertVerifier for OrSelfSigned<V> {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.ca.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            Err(error) if self.excuses(certificate, &error) => {
                match verify_server_name(&certificate.try_into()?, name) {
                    // A trusted self-signed certificate without a subjectAltName is accepted for any name,
                    // because the exact certificate already identifies the server.
                    Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext {
                        presented,
                        ..
                    })) if presented.is_empty() => Ok(ServerCertVerified::assertion()),
                    named => named.map(|()| ServerCertVerified::assertion()),
                }
            }
            verdict => verdict,
        }
    }

    signatures_by_ca!();
}

impl ClientCertVerifier for OrSelfSigned<dyn ClientCertVerifier> {
    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match self.ca.verify_client_cert(certificate, intermediates, now) {
            Err(error) if self.excuses(certificate, &error) => Ok(ClientCertVerified::assertion()),
            verdict => verdict,
        }
    }

    fn client_auth_mandatory(&self) -> bool {
        self.ca.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.ca.root_hint_subjects()
    }

    signatures_by_ca!();
}
