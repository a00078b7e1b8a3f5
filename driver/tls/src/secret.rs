//! Mutual TLS 1.3 from a secret that all nodes share, without an authority or certificates.
//!
//! HKDF-SHA256 (RFC 5869) turns the secret into an Ed25519 key. Both sides show that key as a raw public key (RFC 7250),
//! and accept no other. The keys of each connection come from the usual key exchange, so a secret that leaks later does not
//! open recorded traffic.
//!
//! While a secret is changed, a node has two keys, and its peer may know only one of them. Each side therefore names its
//! keys before the other must choose: the dialler as ALPN protocols, and the listener as the authorities of its
//! certificate request. Those *names* come from the same HKDF, and say nothing about a key.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::{aws_lc_rs, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible,
    ServerConfig, SignatureScheme, version,
};

use crate::PROVIDER;
use crate::pem::Unusable;
use crate::session::Config;
use crate::wire::Tls;

/// The least length of a secret, in bytes. Whoever sees a handshake can test guesses at leisure.
const SHORTEST: usize = 32;

/// The most trimmed bytes of a binary secret that count as random. Fewer than one in 10^14 random secrets has more.
const BLANK_BY_CHANCE: usize = 8;

/// Nodes of all releases must derive the same key, so this and the labels in `derive` never change.
const SALT: &[u8] = b"quorate cluster secret 1";

/// The PKCS #8 form of an Ed25519 key, up to its 32 secret bytes (RFC 8410).
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// The TLS between the nodes that know a secret.
#[derive(Debug)]
pub struct ForSecret {
    pub accept: Arc<dyn Tls>,
    pub dial: Arc<dyn Tls>,
}

/// Builds the TLS of a node that knows `secrets`, and prefers the first.
pub fn for_secrets<'a>(secrets: impl IntoIterator<Item = &'a [u8]>) -> Result<ForSecret, Unusable> {
    let (names, keys) = secrets.into_iter().map(derive).collect::<Result<(Vec<_>, Vec<_>), _>>()?;
    Keys { names, keys }.into_tls()
}

/// Returns the name and the key of `secret`. What an editor or `echo` puts around a secret is no part of it.
fn derive(secret: &[u8]) -> Result<(DistinguishedName, Arc<CertifiedKey>), Unusable> {
    let whole = secret;
    let secret = secret.strip_prefix("\u{feff}".as_bytes()).unwrap_or(secret).trim_ascii();
    // In a secret that is no text, a byte that looks like white space is as random as any other. It is still trimmed, because
    // nodes of all releases must derive the same key.
    let len = if str::from_utf8(whole).is_ok() {
        secret.len()
    } else {
        whole.len().min(secret.len() + BLANK_BY_CHANCE)
    };
    if len < SHORTEST {
        return Err(Unusable(format!(
            "a secret has {len} bytes, and needs at least {SHORTEST} random ones; make one with 'openssl rand -base64 32'"
        )));
    }
    let suite = aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256.tls13().expect("it is a suite of TLS 1.3");
    let expander = suite.hkdf_provider.extract_from_secret(Some(SALT), secret);
    let (name, seed) = (expander.expand_block(&[b"name"]), expander.expand_block(&[b"key"]));
    let private = PrivatePkcs8KeyDer::from([PKCS8_PREFIX, seed.as_ref()].concat());
    let key = PROVIDER.key_provider.load_private_key(private.into()).map_err(unusable)?;
    let public = key.public_key().expect("an Ed25519 key has a public key").to_vec();
    Ok((name.as_ref().to_vec().into(), Arc::new(CertifiedKey::new(vec![public.into()], key))))
}

fn unusable(error: Error) -> Unusable {
    Unusable(error.to_string())
}

/// A node's keys, in the order of its preference. This type chooses and verifies for both sides of a handshake.
#[derive(Debug)]
struct Keys {
    names: Vec<DistinguishedName>,
    keys: Vec<Arc<CertifiedKey>>,
}

impl Keys {
    fn into_tls(self) -> Result<ForSecret, Unusable> {
        let protocols = Vec::from_iter(self.names.iter().map(|it| it.as_ref().to_vec()));
        let keys = Arc::new(self);

        let mut server = ServerConfig::builder_with_provider(PROVIDER.clone())
            .with_protocol_versions(&[&version::TLS13])
            .map_err(unusable)?
            .with_client_cert_verifier(keys.clone())
            .with_cert_resolver(keys.clone());
        server.alpn_protocols.clone_from(&protocols);
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;

        let mut client = ClientConfig::builder_with_provider(PROVIDER.clone())
            .with_protocol_versions(&[&version::TLS13])
            .map_err(unusable)?
            .dangerous()
            .with_custom_certificate_verifier(keys.clone())
            .with_client_cert_resolver(keys);
        client.alpn_protocols = protocols;
        client.resumption = Resumption::disabled();
        Ok(ForSecret {
            accept: Arc::new(Config::Server(server.into())),
            dial: Arc::new(Config::Client(client.into())),
        })
    }

    /// Returns the first key that has one of the other side's names.
    fn choose(&self, offered: &[&[u8]]) -> Option<Arc<CertifiedKey>> {
        let place = self.names.iter().position(|name| offered.contains(&name.as_ref()))?;
        self.keys.get(place).cloned()
    }

    fn verify(&self, shown: &CertificateDer<'_>) -> Result<(), Error> {
        if self.keys.iter().any(|key| key.cert.contains(shown)) {
            return Ok(());
        }
        Err(CertificateError::UnknownIssuer.into())
    }
}

impl ResolvesServerCert for Keys {
    /// If no name fits, rustls ends the handshake for its ALPN before it shows the key. That error tells both sides the cause.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.choose(&Vec::from_iter(hello.alpn()?)).or_else(|| self.keys.first().cloned())
    }

    fn only_raw_public_keys(&self) -> bool {
        true
    }
}

impl ResolvesClientCert for Keys {
    fn resolve(&self, names: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.choose(names)
    }

    fn only_raw_public_keys(&self) -> bool {
        true
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// The methods that both verifiers have.
macro_rules! signatures_by_raw_key {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &PROVIDER.signature_verification_algorithms;
            verify_tls13_signature_with_raw_key(message, &key.as_ref().into(), signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for Keys {
    fn verify_server_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(key).map(|()| ServerCertVerified::assertion())
    }

    signatures_by_raw_key!();
}

impl ClientCertVerifier for Keys {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.names
    }

    fn verify_client_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(key).map(|()| ClientCertVerified::assertion())
    }

    signatures_by_raw_key!();
}

#[cfg(test)]
mod tests;
