//! Who is a member.

use super::*;

#[test]
fn a_node_with_a_bad_certificate_is_refused_and_both_sides_say_why() {
    // Node 2 dials first, so node 1 is the server.
    for (flaw, bad) in [
        (Flaw::WrongCa, 1),
        (Flaw::WrongCa, 2),
        (Flaw::WrongName, 1),
        (Flaw::Expired, 1),
        (Flaw::Expired, 2),
        (Flaw::ClientOnly, 1),
        (Flaw::ServerOnly, 2),
    ] {
        let nodes = Secured::planned(2, &[]);
        nodes.configure(bad, &settings(&nodes.server, &nodes.peer_ca.issue("bad", Some(flaw))));
        let (nodes, (found, told)) = (nodes.start(), complaints(flaw));
        nodes.logs(3 - bad, found);
        nodes.logs(bad, told);
        nodes.logs(bad, "others will refuse it");
    }
}

#[test]
fn neither_a_client_nor_a_stranger_can_speak_at_the_peer_port() {
    let nodes = Secured::planned(1, &[]).start();
    let client = TlsFiles { ca: nodes.peer.ca.clone(), ..nodes.app.clone() };
    for (files, why) in
        [(anonymous(&client), "it showed no certificate"), (client, "its certificate is not signed")]
    {
        let (address, until) = (&nodes.cluster.fleet.place(1).unwrap().peer, Instant::now() + PATIENCE);
        let mut connection = BlockingConnection::connect_with(&connector(&files), address, until).unwrap();
        assert!(connection.reply(until).unwrap_err().to_string().contains("certificate"));
        nodes.logs(1, &format!("with a node at 127.0.0.1: {why}"));
    }
}

#[test]
fn names_narrow_the_members_of_a_ca() {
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
fn a_node_of_plain_text_is_told_so_and_no_dial_falls_back() {
    let nodes = Secured::planned(2, &[]);
    nodes.configure(2, "");
    let nodes = nodes.start();
    nodes.logs(1, "it speaks plain text");
    nodes.logs(2, "this port speaks TLS only");
    nodes.logs(1, "does it use TLS");
    assert_eq!(nodes.cluster.info(2).unwrap().text("phase"), Some("forming"));
}

#[test]
fn strangers_who_say_nothing_keep_no_member_out() {
    let mut nodes = Secured::planned(2, &[]);
    nodes.cluster.restart(1);
    let address = &nodes.cluster.fleet.place(1).unwrap().peer;
    let _silent: Vec<_> = (0..200).map(|_| std::net::TcpStream::connect(address).unwrap()).collect();
    nodes.cluster.restart(2);
    nodes.client().write(&["SET", "a", "1"]).unwrap();
}

#[test]
fn a_node_that_has_moved_enters_its_address_with_its_own_certificate() {
    let mut nodes = Secured::planned(3, &[]).start();
    nodes.office();
    nodes.cluster.fleet.kill(3);
    let mut place = crate::support::places(nodes.cluster.directory.path(), 3).remove(2);
    place.directory = nodes.cluster.data(3);
    nodes.cluster.fleet.relocate(place);
    nodes.cluster.restart(3);
    nodes.logs(3, "changed this node's address");
}
