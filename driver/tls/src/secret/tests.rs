use std::io::{self, IoSlice};

use super::*;
use crate::wire::Wire;

const OLD: &[u8] = b"0123456789abcdef0123456789abcdef";
const NEW: &[u8] = b"fedcba9876543210fedcba9876543210";

fn knowing(secrets: &[&[u8]]) -> ForSecret {
    for_secrets(secrets.iter().copied()).unwrap()
}

/// Lets `dial` send "value" to `accept`. Returns what has arrived, and all bytes that were on the wire.
fn send(dial: &dyn Tls, accept: &dyn Tls) -> io::Result<(Vec<u8>, Vec<u8>)> {
    let mut sides: [Box<dyn Wire>; 2] = [dial.open("0.0.0.0")?, accept.open("")?];
    sides[0].write(&[IoSlice::new(b"value")])?;
    let (mut arrived, mut traffic) = (Vec::new(), Vec::new());
    for from in [0, 1, 0] {
        let (mut bytes, mut plain) = (Vec::new(), [0; 16]);
        sides[from].flush(&mut bytes)?;
        let len = sides[1 - from].read(&mut &bytes[..], &mut plain)?;
        arrived.extend(&plain[..len]);
        traffic.extend(bytes);
    }
    Ok((arrived, traffic))
}

#[test]
fn nodes_connect_exactly_if_they_share_a_secret() {
    let lists: [&[&[u8]]; 4] = [&[OLD], &[NEW], &[NEW, OLD], &[OLD, NEW]];
    for (ours, theirs) in lists.into_iter().flat_map(|ours| lists.map(|theirs| (ours, theirs))) {
        match send(&*knowing(ours).dial, &*knowing(theirs).accept) {
            Ok((arrived, traffic)) => {
                assert!(ours.iter().any(|it| theirs.contains(it)));
                assert_eq!(arrived, b"value");
                assert!(!traffic.windows(5).any(|it| it == b"value"));
            }
            Err(error) => {
                assert!(!ours.iter().any(|it| theirs.contains(it)), "{error}");
                assert!(error.to_string().contains("another secret"), "{error}");
            }
        }
    }
}

/// A name and a public key can be seen or guessed, so neither may be enough.
#[test]
fn side_that_lacks_the_private_key_is_refused() {
    let ((name, real), (_, own)) = (derive(OLD).unwrap(), derive(NEW).unwrap());
    let borrowed = Arc::new(CertifiedKey::new(real.cert.clone(), own.key.clone()));
    for shown in [own, borrowed] {
        let keys = Keys { names: vec![name.clone()], keys: vec![shown, real.clone()] };
        let (stranger, member) = (keys.into_tls().unwrap(), knowing(&[OLD]));
        assert!(send(&*stranger.dial, &*member.accept).is_err());
        assert!(send(&*member.dial, &*stranger.accept).is_err());
    }
}

#[test]
fn secret_from_a_file_is_the_same_secret() {
    let saved = ["\u{feff}".as_bytes(), OLD, b"\r\n"].concat();
    assert!(send(&*knowing(&[&saved]).dial, &*knowing(&[OLD]).accept).is_ok());
}

#[test]
fn short_secret_is_refused_and_not_shown() {
    let Unusable(why) = for_secrets([&[&OLD[1..], b"\n"].concat()[..]]).unwrap_err();
    assert!(why.contains("has 31 bytes") && !why.contains("abcdef"), "{why}");
}

#[test]
fn binary_secret_may_begin_and_end_like_white_space() {
    assert!(derive(&[&b"\n"[..], &[0xc9; 29], b"\x0c "].concat()).is_ok());
    assert!(derive(&[0xc9; 31]).is_err());
    assert!(derive(&[&[0xc9; 4][..], &[b' '; 28]].concat()).is_err());
}

/// The expected bytes are from OpenSSL's HKDF and Ed25519.
#[test]
fn derivation_never_changes() {
    let hex = |bytes: &[u8]| String::from_iter(bytes.iter().map(|it| format!("{it:02x}")));
    let (name, key) = derive(OLD).unwrap();
    assert_eq!(hex(name.as_ref()), "16fc78ba030b159bc96ab993aa88e53f0534a4455e5786f39ba7ac8ce7b72392");
    assert_eq!(hex(&key.cert[0][12..]), "2b53d7d860e52972d00439dc46c8a929c276e2b0bd164dd251dcea5488b24260");
}
