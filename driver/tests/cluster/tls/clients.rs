//! Tests TLS on the client port, and in the command-line tools.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;

use quorate::redis::resp::Value;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion};

use super::*;
use crate::support::{PATIENT, SLOW_ELECTIONS, ask, command, get};

/// Returns a plain rustls client configuration that trusts `ca`, uses only the TLS version `version`, and has
/// no client certificate.
pub(super) fn config(ca: &Ca, version: &'static SupportedProtocolVersion) -> Arc<ClientConfig> {
    config_with(ca, version, aws_lc_rs::default_provider())
}

fn config_with(
    ca: &Ca,
    version: &'static SupportedProtocolVersion,
    provider: CryptoProvider,
) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(&ca.file).unwrap()).unwrap();
    ClientConfig::builder_with_provider(provider.into())
        .with_protocol_versions(&[version])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth()
        .into()
}

pub(super) fn open(config: &Arc<ClientConfig>, address: &str) -> StreamOwned<ClientConnection, TcpStream> {
    let socket = TcpStream::connect(address).unwrap();
    socket.set_nodelay(true).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    StreamOwned::new(ClientConnection::new(config.clone(), "127.0.0.1".try_into().unwrap()).unwrap(), socket)
}

#[test]
fn bad_client_certificate_is_rejected_and_both_sides_report_the_reason() {
    for auth in ["--tls-auth-clients=yes", "--tls-auth-clients=optional"] {
        let nodes = Secured::planned(1, &[auth]).start();
        for flaw in [Flaw::WrongCa, Flaw::Expired, Flaw::ServerOnly] {
            let said = nodes.info(1, &nodes.client_ca.issue("bad", Some(flaw))).unwrap_err().to_string();
            assert!(said.contains(complaints(flaw).1), "{flaw:?}: {said}");
            nodes.logs(1, complaints(flaw).0);
        }
        nodes.info(1, &nodes.client_ca.issue("good", Some(Flaw::ClientOnly))).unwrap();
        assert_eq!(nodes.info(1, &anonymous(&nodes.app)).is_ok(), auth.ends_with("optional"));
    }
}

#[test]
fn bad_server_certificate_is_rejected_and_both_sides_report_the_reason() {
    for flaw in [Flaw::WrongCa, Flaw::WrongName, Flaw::Expired, Flaw::ClientOnly] {
        let nodes = Secured::planned(1, &[]);
        nodes.client_ca.issue("server", Some(flaw));
        let nodes = nodes.start();
        let said = nodes.connect(1, &nodes.app).unwrap_err().to_string();
        assert!(said.contains(complaints(flaw).0), "{flaw:?}: {said}");
        nodes.logs(1, complaints(flaw).1);
    }
}

/// Asserts that a command exits with code 3 and names `reason`. `run` runs the command with the given timeout
/// flag.
///
/// The command retries until its timeout, so a long timeout would make the test slow. But on a busy machine a
/// short timeout can expire before any node has answered, and the command then knows no reason. The timeout
/// therefore starts short and doubles.
#[track_caller]
fn assert_gives_up(run: impl Fn(&str) -> Output, reason: &str) {
    let mut millis = 200;
    loop {
        let output = run(&format!("--timeout-ms={millis}"));
        millis *= 2;
        if output.status.code() != Some(3) || said(&output).contains(reason) || millis > PATIENCE.as_millis()
        {
            return assert_says(&output, 3, reason);
        }
    }
}

#[test]
fn cli_tools_connect_over_tls_and_explain_tls_failures() {
    let nodes = Secured::planned(3, &["--redirect=moved"]).start();
    nodes.office();
    let run = |line: &str, files| nodes.cluster.run(&[line.split(' ').collect(), flags(files)].concat());
    let (plain, anonymous) = (TlsFiles::default(), anonymous(&nodes.app));
    for (line, answer) in
        [("put a 1", "OK"), ("status", "leader"), ("health", "accepted"), ("member list", "voter")]
    {
        assert_says(&run(&format!("{line} {PATIENT}"), &nodes.app), 0, answer);
        for (files, reason) in
            [(&plain, "this port speaks TLS only"), (&anonymous, "it requires a certificate")]
        {
            assert_gives_up(|timeout| run(&format!("{line} {timeout}"), files), reason);
        }
    }
    // Retrying cannot fix a missing TLS flag, so the command must fail at once instead of waiting for its
    // one-hour timeout.
    assert_says(&run("member promote 1 --timeout-ms=3600000", &plain), 3, "give --tls-ca-cert-file");
    assert_says(&run(&format!("get a --tls-server-name server.test {PATIENT}"), &nodes.app), 0, "1");
    assert_says(
        &run(&format!("status --tls-server-name other.test {PATIENT}"), &nodes.app),
        3,
        "not valid for the name other.test",
    );
    assert_says(&run("status --tls", &plain), 2, "--tls-ca-cert-file: is missing");
    // The short attempts above may have ended before they reached node 1. A patient `status` waits for every
    // node.
    for (files, line) in [(&plain, "it speaks plain text"), (&anonymous, "it showed no certificate")] {
        run(&format!("status {PATIENT}"), files);
        nodes.logs(1, line);
    }
    let mut bench = command();
    bench.args(
        "bench --requests 300 --warm-up 0 --connections 3 --keys 9 --value-bytes 20k --json".split(' '),
    );
    bench.arg("--address").arg(nodes.cluster.fleet.clients().join(",")).args(flags(&nodes.app));
    assert_says(&bench.output().unwrap(), 0, "MOVED");
}

#[test]
fn value_of_8_mib_round_trips_through_a_follower_over_tls() {
    let nodes = Secured::planned(2, &[SLOW_ELECTIONS]).start();
    let value: String = (0..1 << 20).map(|n| format!("{n:08}")).collect();
    let follower = nodes.cluster.address(3 - nodes.office().0).to_owned();
    let mut client = Client::new(vec![follower], PATIENCE).unwrap().with_connector(connector(&nodes.app));
    client.write(&["SET", "long", &value]).unwrap();
    assert!(get(&mut client, "long").unwrap() == Some(value));
}

/// A TCP stream that sends each byte in a separate packet.
struct Trickle(TcpStream);

impl Write for Trickle {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        std::thread::sleep(std::time::Duration::from_micros(200));
        self.0.write(&bytes[..1])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for Trickle {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        self.0.read(to)
    }
}

#[test]
fn tls_port_detects_the_protocol_when_bytes_arrive_one_at_a_time() {
    let nodes = Secured::planned(1, &["--tls-auth-clients=no"]).start();
    for version in rustls::ALL_VERSIONS {
        // The node allows ten seconds for a handshake. On a busy machine, the 1,200 bytes of a post-quantum key
        // share would take longer than that.
        let kx_groups = vec![aws_lc_rs::kx_group::X25519, aws_lc_rs::kx_group::SECP256R1];
        let config = config_with(
            &nodes.client_ca,
            version,
            CryptoProvider { kx_groups, ..aws_lc_rs::default_provider() },
        );
        let StreamOwned { conn, sock } = open(&config, nodes.cluster.address(1));
        let mut stream = StreamOwned::new(conn, Trickle(sock));
        b"PING\r\nQUIT\r\n".iter().for_each(|&byte| stream.write_all(&[byte]).unwrap());
        assert_eq!(io::read_to_string(stream).unwrap(), "+PONG\r\n+OK\r\n");
    }
    let mut plain = Trickle(TcpStream::connect(nodes.cluster.address(1)).unwrap());
    // The node answers the first bytes, and may have closed the socket before a slow client sends the last.
    let _ = plain.write_all(b"PING\r\n");
    assert_eq!(io::read_to_string(plain).unwrap(), "-ERR this port speaks TLS only\r\n");
}

#[test]
fn command_cut_off_by_a_closed_tls_connection_is_never_executed() {
    let nodes = Secured::planned(1, &["--tls-auth-clients=no"]).start();
    nodes.office();
    for end in ["close_notify", "between records", "within a record", "a changed record"] {
        let mut stream = open(&config(&nodes.client_ca, &rustls::version::TLS13), nodes.cluster.address(1));
        stream.write_all(b"SET a whole\r\n*3\r\n$3\r\nSET\r\n$1\r\na\r\n$4\r\nha").unwrap();
        stream.read_exact(&mut [0; 5]).unwrap();
        let mut last = Vec::new();
        match end {
            "close_notify" => stream.conn.send_close_notify(),
            _ => stream.conn.writer().write_all(b"lf\r\n").unwrap(),
        }
        stream.conn.write_tls(&mut last).unwrap();
        match end {
            "between records" => last.clear(),
            "within a record" => last.truncate(last.len() - 1),
            "a changed record" => last[5] ^= 1,
            _ => {}
        }
        stream.sock.write_all(&last).unwrap();
        if end != "close_notify" {
            stream.sock.shutdown(Shutdown::Write).unwrap();
        }
        let rest = io::read_to_string(stream).unwrap_or_else(|error| error.to_string());
        assert_eq!(rest, if end == "a changed record" { "received fatal alert: BadRecordMac" } else { "" });
        assert_eq!(get(&mut nodes.client(), "a").unwrap().as_deref(), Some("whole"), "{end}");
    }
    nodes.logs(1, "closed a client's connection: TLS failed");
}

#[test]
fn client_beyond_max_clients_gets_the_error_over_tls() {
    let nodes = Secured::planned(1, &["--max-clients=1"]).start();
    let mut first = nodes.connect(1, &nodes.app).unwrap();
    assert_eq!(ask(&mut first, &["PING"]), Value::Simple("PONG".into()));
    assert_eq!(nodes.info(1, &nodes.app).unwrap_err().to_string(), "ERR max number of clients reached");
}
