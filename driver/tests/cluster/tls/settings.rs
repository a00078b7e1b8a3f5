//! Tests how a node validates its TLS settings and reads its certificate files at startup.

use super::*;

#[test]
fn invalid_tls_setting_fails_startup_with_its_cause_and_creates_no_files() {
    let nodes = Secured::planned(1, &[]);
    let (server, peer) = (&nodes.server, &nodes.peer);
    let file = |name: &str, bytes: &[u8]| {
        let file = nodes.cluster.directory.path().join(name);
        fs::write(&file, bytes).unwrap();
        Some(file)
    };
    let pem = fs::read(path(&server.certificate)).unwrap();
    let utf16: Vec<u8> = pem.iter().flat_map(|&byte| [byte, 0]).collect();
    let locked = fs::read_to_string(path(&server.key)).unwrap().replace("PRIVATE", "ENCRYPTED PRIVATE");
    let with_certificate = |certificate| settings(&TlsFiles { certificate, ..server.clone() }, peer);
    let with_key = |key| settings(&TlsFiles { key, ..server.clone() }, peer);
    let without_ca = |files: &TlsFiles| TlsFiles { ca: None, ..files.clone() };
    for (settings, said) in [
        (with_certificate(Some("nowhere".into())), "--tls-cert-file: nowhere cannot be read"),
        (with_certificate(file("empty", b"")), "empty has no certificate in PEM form"),
        (with_certificate(file("utf16", &utf16)), "utf16 has no certificate in PEM form"),
        (with_certificate(file("half", &pem[..200])), "half is damaged or cut short"),
        (with_key(None), "--tls-cert-file: needs --tls-key-file"),
        (with_key(server.certificate.clone()), "has no private key"),
        (with_key(peer.key.clone()), "is not the key of the first certificate in --tls-cert-file"),
        (with_key(file("locked", locked.as_bytes())), "locked is encrypted"),
        (settings(server, &without_ca(peer)), "--peer-tls-cert-file: needs --peer-tls-ca-file"),
        (settings(server, server), "--peer-tls-ca-file: shares a CA with --tls-ca-cert-file"),
        (settings(&without_ca(server), peer) + "tls-auth-clients = 'yes'", "needs --tls-ca-cert-file"),
        ("peer-tls-mode = 'require'".into(), "--peer-tls-mode: needs --peer-tls-cert-file"),
        (nodes.settings("peer-tls-names = 'a,,b'"), "--peer-tls-names: '' is no host name"),
        (nodes.settings("tls-mode = 'accept'\nlisten-client = '0.0.0.0:9'"), "give --tls-mode require"),
    ] {
        nodes.configure(1, &settings);
        let mut command = nodes.cluster.fleet.command(nodes.cluster.fleet.place(1).unwrap());
        assert_says(&command.arg("--exit-with-parent").output().unwrap(), 2, said);
        assert!(!nodes.cluster.data(1).exists());
    }
}

#[test]
fn pem_file_with_bom_crlf_and_both_key_and_certificate_is_accepted() {
    let nodes = Secured::planned(1, &[]);
    let saved = |file| format!("\u{feff}{}", fs::read_to_string(path(file)).unwrap().replace('\n', "\r\n"));
    let both = saved(&nodes.server.key) + &saved(&nodes.server.certificate);
    for file in [&nodes.server.key, &nodes.server.certificate] {
        fs::write(path(file), &both).unwrap();
    }
    let nodes = nodes.start();
    nodes.info(1, &nodes.app).unwrap();
    nodes.logs(1, "tls-cert-file is valid until 4096-01-01");
}
