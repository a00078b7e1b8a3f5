//! Tests TLS between nodes: only a node with a valid peer certificate may connect to the peer port.

use super::*;
use crate::support::ports;

#[test]
fn bad_peer_certificate_is_rejected_and_both_nodes_log_the_reason() {
    // Each case is a flaw and the node whose certificate has it. Node 1 is the TLS server. If node 2 were
    // slow to connect, node 1 would connect instead, and a certificate that is only good for one side would
    // pass. To prevent that, node 2 listens at an address that node 1 does not know.
    for (flaw, bad) in [
        (Flaw::WrongCa, 1),
        (Flaw::WrongCa, 2),
        (Flaw::WrongName, 1),
        (Flaw::Expired, 1),
        (Flaw::Expired, 2),
        (Flaw::ClientOnly, 1),
        (Flaw::ServerOnly, 2),
    ] {
        let mut nodes = Secured::planned(2, &[]);
        let config = format!("--config={}", nodes.config(2).display());
        nodes.cluster.fleet.set_flags(2, vec![config, format!("--listen-peer={}", ports::address())]);
        nodes.configure(bad, &settings(&nodes.server, &nodes.peer_ca.issue("bad", Some(flaw))));
        let (nodes, (found, told)) = (nodes.start(), complaints(flaw));
        nodes.logs(3 - bad, found);
        nodes.logs(bad, told);
        nodes.logs(bad, "others will refuse it");
    }
}

#[test]
fn peer_port_rejects_client_certificates_and_anonymous_connections() {
    let nodes = Secured::planned(1, &[]).start();
    let client = TlsFiles { ca: nodes.peer.ca.clone(), ..nodes.app.clone() };
    for (files, why) in
        [(anonymous(&client), "it showed no certificate"), (client, "its certificate is not signed")]
    {
        let address = &nodes.cluster.fleet.place(1).unwrap().peer;
        // Retry, because the node drops a peer's handshake after two seconds, which a busy machine can exceed.
        nodes.cluster.wait_for("a refusal of the certificate", || {
            let until = Instant::now() + PATIENCE;
            let mut connection = BlockingConnection::connect_with(&connector(&files), address, until).ok()?;
            connection.reply(until).unwrap_err().to_string().contains("certificate").then_some(())
        });
        nodes.logs(1, &format!("with a node at 127.0.0.1: {why}"));
    }
}

#[test]
fn peer_certificate_without_an_allowed_name_is_rejected() {
    let nodes = Secured::planned(2, &[]);
    (1..=2).for_each(|id| nodes.configure(id, &nodes.settings("peer-tls-names = '*.other.test'")));
    let nodes = nodes.start();
    nodes.logs(1, "its certificate has no name of --peer-tls-names");
    nodes.logs(2, "no name is in its --peer-tls-names");
    assert_eq!(nodes.info(1, &nodes.app).unwrap().text("phase"), Some("forming"));
    nodes.reload(&nodes.settings("peer-tls-names = '*.other.test, peer.test'"), "reloaded:");
    nodes.office();
}

#[test]
fn tls_node_rejects_a_plain_text_peer_and_never_falls_back_to_plain_text() {
    let nodes = Secured::planned(2, &[]);
    nodes.configure(2, "");
    let nodes = nodes.start();
    nodes.logs(1, "it speaks plain text");
    nodes.logs(2, "this port speaks TLS only");
    nodes.logs(1, "does it use TLS");
    assert_eq!(nodes.cluster.info(2).unwrap().text("phase"), Some("forming"));
}

#[test]
fn idle_connections_to_the_peer_port_do_not_lock_out_a_member() {
    let mut nodes = Secured::planned(2, &[]);
    nodes.cluster.restart(1);
    let address = &nodes.cluster.fleet.place(1).unwrap().peer;
    let _silent: Vec<_> = (0..200).map(|_| std::net::TcpStream::connect(address).unwrap()).collect();
    nodes.cluster.restart(2);
    nodes.client().write(&["SET", "a", "1"]).unwrap();
}

#[test]
fn moved_node_registers_its_new_address_in_a_tls_cluster() {
    let mut nodes = Secured::planned(3, &[]).start();
    nodes.office();
    nodes.cluster.fleet.kill(3);
    let mut place = crate::support::places(nodes.cluster.directory.path(), 3).remove(2);
    place.directory = nodes.cluster.data(3);
    nodes.cluster.fleet.relocate(place);
    nodes.cluster.restart(3);
    let cluster = &nodes.cluster;
    // The leader records the move, and node 3 itself may win the next election.
    cluster.wait_for("the move", || {
        (1..=3).any(|id| cluster.log(id).contains("node 3 has moved to")).then_some(())
    });
    nodes.office();
}
