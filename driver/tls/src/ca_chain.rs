//! Checks whether one CA has signed another, directly or through intermediates. webpki cannot do this, because
//! it builds chains only for end-entity certificates.

use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};

use crate::PROVIDER;

/// A CA's public key. CAs are identified by key, because unrelated CAs often have the same name.
pub type Key = SubjectPublicKeyInfoDer<'static>;

pub fn key(certificate: &CertificateDer<'_>) -> Option<Key> {
    webpki::anchor_from_trusted_cert(certificate).ok().map(|anchor| webpki::spki_for_anchor(&anchor))
}

/// Returns whether any CA in `lower` is also in `upper`, or is signed by a CA in `upper`, directly or through
/// certificates in `known`.
pub fn reaches(upper: &[Key], lower: &[Key], known: &[CertificateDer<'_>]) -> bool {
    let (mut signers, mut unreached) = (upper.to_vec(), known.iter().collect::<Vec<_>>());
    // Skip the certificates of the `upper` CAs themselves. A system bundle has many CAs, and checking each
    // against all others would be wasted work.
    unreached.retain(|it| key(it).is_some_and(|key| !upper.contains(&key)));
    while let Some(signer) = signers.pop() {
        if lower.contains(&signer) {
            return true;
        }
        signers.extend(unreached.extract_if(.., |it| is_signed_by(it, &signer)).filter_map(key));
    }
    false
}

fn is_signed_by(certificate: &[u8], signer: &Key) -> bool {
    // A certificate consists of the signed data, the signature algorithm and the signature (RFC 5280, 4.1).
    let parts = yasna::parse_der(certificate, |reader| {
        reader.read_sequence(|parts| {
            Ok((parts.next().read_der()?, parts.next().read_der()?, parts.next().read_bitvec_bytes()?))
        })
    });
    let (Ok((signed, algorithm, (signature, _))), Ok(signer)) =
        (parts, webpki::RawPublicKeyEntity::try_from(signer))
    else {
        return false;
    };
    let mut all = PROVIDER.signature_verification_algorithms.all.iter();
    all.any(|it| {
        algorithm.ends_with(&it.signature_alg_id())
            && signer.verify_signature(*it, &signed, &signature).is_ok()
    })
}
