//! Tests setups in which the client CA has signed the peer CA, or the other way round. The danger is that a
//! client certificate could be accepted as that of a cluster member.

use super::*;

/// Appends the certificates of `cas` to the certificate file in `files`, to form a certificate chain.
fn with_chain(files: TlsFiles, cas: &[&Ca]) -> TlsFiles {
    let chain: String = cas.iter().map(|ca| ca.pem()).collect();
    fs::write(path(&files.certificate), fs::read_to_string(path(&files.certificate)).unwrap() + &chain)
        .unwrap();
    files
}

#[test]
fn node_rejects_a_client_ca_that_is_signed_by_the_peer_ca() {
    let nodes = Secured::planned(1, &[]);
    let check = |server: &TlsFiles, peer: &TlsFiles, more: &str| {
        nodes.configure(1, &(settings(server, peer) + more));
        nodes.cluster.fleet.command(nodes.cluster.fleet.place(1).unwrap()).arg("--check").output().unwrap()
    };
    let child = nodes.peer_ca.below("child");
    let grandchild = child.below("grandchild");
    for server in [child.issue("a", None), with_chain(grandchild.issue("b", None), &[&grandchild, &child])] {
        assert_says(&check(&server, &nodes.peer, ""), 2, "so every client could join as a member");
        assert!(check(&server, &nodes.peer, "peer-tls-names = 'peer.test'").status.success());
    }
    let sibling = nodes.peer_ca.below("sibling");
    assert!(check(&child.issue("c", None), &sibling.issue("d", None), "").status.success());
    let elsewhere = tempfile::tempdir().unwrap();
    let namesake = Ca::new(elsewhere.path(), "peers");
    assert!(check(&namesake.below("child").issue("e", None), &nodes.peer, "").status.success());
}

#[test]
fn peer_ca_signed_by_the_client_ca_only_logs_a_warning() {
    let nodes = Secured::planned(2, &[]);
    let ca = nodes.client_ca.below("members");
    let peer = with_chain(ca.issue("member", None), &[&ca, &nodes.client_ca]);
    (1..=2).for_each(|id| nodes.configure(id, &settings(&nodes.server, &peer)));
    let nodes = nodes.start();
    nodes.logs(1, "warning: --peer-tls-ca-file: is signed by a CA of --tls-ca-cert-file");
    nodes.office();
}

#[test]
fn peer_port_rejects_a_certificate_chain_that_passes_through_the_client_ca() {
    let nodes = Secured::planned(2, &[]);
    let unknown = nodes.peer_ca.below("unknown");
    let clients = unknown.below("apps");
    let app =
        TlsFiles { ca: nodes.peer.ca.clone(), ..with_chain(clients.issue("a", None), &[&clients, &unknown]) };
    nodes.configure(1, &settings(&clients.issue("b", None), &nodes.peer));
    nodes.configure(2, &settings(&nodes.server, &app));
    nodes.start().logs(1, "its certificate is not signed by");
}
