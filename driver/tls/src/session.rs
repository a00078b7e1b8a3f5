//! Adapts a rustls connection to the [`Wire`] trait, and translates rustls errors into messages that say which
//! side is at fault.

use std::io::{self, IoSlice, Read, Write};
use std::sync::Arc;

use rustls::pki_types::{ServerName, UnixTime};
use rustls::{
    AlertDescription, CertificateError, ClientConfig, ClientConnection, Connection, Error, InvalidMessage,
    PeerIncompatible, ServerConfig, ServerConnection,
};

use crate::refusals::refusal;
use crate::wire::{Tls, Wire};

#[derive(Debug)]
pub(super) enum Config {
    Server(Arc<ServerConfig>),
    Client(Arc<ClientConfig>),
}

impl Tls for Config {
    fn open(&self, host: &str) -> io::Result<Box<dyn Wire>> {
        let connection = match self {
            Self::Server(config) => ServerConnection::new(config.clone()).map(Connection::from),
            Self::Client(config) => {
                let name = ServerName::try_from(host.to_owned());
                let name = name.map_err(|_| refusal(format!("no certificate can have the name '{host}'")))?;
                ClientConnection::new(config.clone(), name).map(Connection::from)
            }
        };
        Ok(Box::new(Session { connection: connection.map_err(|error| explain(&error))?, has_ended: false }))
    }
}

#[derive(Debug)]
struct Session {
    connection: Connection,
    has_ended: bool,
}

impl Wire for Session {
    fn read(&mut self, received: &mut &[u8], plain: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < plain.len() || self.connection.is_handshaking() {
            match self.connection.reader().read(&mut plain[filled..]) {
                Ok(n @ 1..) => filled += n,
                Ok(0) if !plain.is_empty() => {
                    self.has_ended = true;
                    break;
                }
                _ if received.is_empty() => break,
                _ => {
                    if self.connection.read_tls(received)? == 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                    self.connection.process_new_packets().map_err(|error| explain(&error))?;
                }
            }
        }
        Ok(filled)
    }

    fn write(&mut self, plain: &[IoSlice<'_>]) -> io::Result<usize> {
        self.connection.writer().write_vectored(plain)
    }

    fn flush(&mut self, socket: &mut dyn Write) -> io::Result<()> {
        while self.connection.wants_write() {
            match self.connection.write_tls(socket) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    fn close(&mut self) {
        self.connection.send_close_notify();
    }

    fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking()
    }

    fn has_ended(&self) -> bool {
        self.has_ended
    }

    fn has_certificate(&self) -> bool {
        self.connection.peer_certificates().is_some_and(|chain| !chain.is_empty())
    }
}

/// Converts a rustls error into a message for the operator. In the messages, "it" refers to the other side of
/// the connection.
fn explain(error: &Error) -> io::Error {
    use AlertDescription as Alert;
    let ours = |why: &str| format!("it refuses our certificate: {why}");
    refusal(match error {
        Error::InvalidCertificate(_) => format!("its certificate {}", flaw(error)),
        Error::NoCertificatesPresented => "it showed no certificate, and needs one".into(),
        Error::AlertReceived(Alert::CertificateRequired) => {
            "it requires a certificate; check that this is its port for clients. The command `quorate` takes \
             one with --tls-cert-file and --tls-key-file"
                .into()
        }
        Error::AlertReceived(Alert::UnknownCA | Alert::DecryptError) => ours("it does not trust the CA"),
        Error::AlertReceived(Alert::CertificateExpired) => ours("expired, or not valid yet"),
        Error::AlertReceived(Alert::UnsupportedCertificate) => {
            ours("it lacks the usage serverAuth or clientAuth")
        }
        Error::AlertReceived(Alert::AccessDenied) => ours("no name is in its --peer-tls-names"),
        Error::AlertReceived(Alert::BadCertificate | Alert::CertificateUnknown) => {
            ours("is it valid for the name that was dialled?")
        }
        Error::NoApplicationProtocol | Error::AlertReceived(Alert::NoApplicationProtocol) => {
            "it has another secret; give all nodes the same Config::secret, and during a change also former_secret".into()
        }
        Error::PeerIncompatible(PeerIncompatible::IncorrectCertificateTypeExtension) => {
            "one side has a secret, and the other has certificates; give all nodes the same kind".into()
        }
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => "what it sends is not TLS".into(),
        other => format!("TLS failed: {other}"),
    })
}

/// Describes what is wrong with a certificate, as a phrase that completes "the certificate …", such as "has
/// expired".
pub(super) fn flaw(error: &Error) -> String {
    let date = |time: &UnixTime| {
        let time = i64::try_from(time.as_secs()).ok().and_then(|it| jiff::Timestamp::from_second(it).ok());
        format!("{:.3}", time.unwrap_or(jiff::Timestamp::MAX))
    };
    let Error::InvalidCertificate(error) = error else { return format!("cannot be used: {error}") };
    match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "is not signed by a CA of the CA file".into()
        }
        CertificateError::ExpiredContext { not_after, .. } => format!("expired at {}", date(not_after)),
        CertificateError::Expired => "has expired".into(),
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("is not valid before {}; are the clocks right?", date(not_before))
        }
        CertificateError::NotValidForNameContext { expected, .. } => {
            format!("is not valid for the name {}, which must be in its subjectAltName: give openssl -addext subjectAltName=DNS:HOST,IP:ADDRESS", expected.to_str())
        }
        CertificateError::InvalidPurposeContext { required, .. } => {
            format!("lacks the extended key usage for {required}")
        }
        CertificateError::ApplicationVerificationFailure => "has no name of --peer-tls-names".into(),
        CertificateError::Other(other) => match other.0.downcast_ref() {
            Some(webpki::Error::CaUsedAsEndEntity) => {
                "is that of a CA; use one that the CA has signed, or give 'openssl req -x509' the flags \
                 -addext basicConstraints=critical,CA:FALSE -addext subjectAltName=DNS:HOST".into()
            }
            Some(webpki::Error::UnsupportedCertVersion) => {
                "is not X.509 version 3; issue it with extensions: give 'openssl x509 -req' the flag -extfile \
                 with a file that has the line subjectAltName=DNS:HOST".into()
            }
            _ => format!("cannot be used: {other}"),
        },
        other => format!("cannot be used: {other}"),
    }
}
