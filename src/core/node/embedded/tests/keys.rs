//! Tests of the limit on idempotency keys, and of what identifies a keyed request.

use core::time::Duration;

use super::*;
use crate::replica::{Key, SessionError};

const FULL: Ending = Err(CallError::Session(SessionError::KeysFull));

/// Makes a call at the node `id` under a key that is kept for a minute.
fn keyed(hosts: &mut Hosts, id: u64, name: u64) -> Ending {
    let key = Key::new(&name.to_le_bytes()).kept_for(Duration::from_secs(60));
    hosts.call(id, Call::Other(key.request("a".into())))
}

/// Returns three nodes, of which the leader has room for ten keys of one user. The others have the default.
fn with_small_limit() -> Hosts {
    let mut configs = [1, 2, 3].map(|id| founder(id, 3));
    configs[0].max_key_bytes = 1_700;
    Hosts::started(configs.into_iter())
}

fn has_metric(hosts: &Hosts, line: &str) -> bool {
    hosts[2].metrics(&hosts[2].health()).contains(&format!("\nquorate_{line}\n"))
}

#[test]
fn all_nodes_obey_the_limit_of_the_leader_and_warn_before_it_strikes() {
    let mut hosts = with_small_limit();
    for name in 1..=10 {
        assert!(keyed(&mut hosts, 1 + name % 3, name).is_ok());
        hosts.run_for(100_000);
        assert_eq!([1, 2, 3].map(|id| hosts[id].health().warnings.len()), [usize::from(name >= 7); 3]);
        assert_eq!(has_metric(&hosts, "writes_refused{reason=\"keys-full\"} 1"), name == 10);
    }
    assert_eq!([1, 2, 3].map(|id| keyed(&mut hosts, id, 11)), [FULL; 3]);
    assert_eq!(keyed(&mut hosts, 2, 1), reply("1"), "a repetition needs no room");
    assert!(
        hosts[2].health().warnings[0].starts_with("10 idempotency keys take 75 % of their limit of 1700")
    );
    for line in ["idempotency_keys 10", "idempotency_key_bytes 1291", "idempotency_key_limit_bytes 1700"] {
        assert!(has_metric(&hosts, line), "{line}");
    }

    assert_eq!(hosts.call(1, Call::Other(Request::Transfer(Some(NodeId(2))))), Ok(Outcome::Transferred));
    hosts.run_for(100_000);
    assert_eq!(keyed(&mut hosts, 1, 11), reply("11"));
    assert_eq!(hosts[1].health().warnings, [""; 0]);
}

#[test]
fn warning_ends_when_the_keys_of_a_quiet_cluster_have_expired() {
    let mut hosts = with_small_limit();
    (1..=10).for_each(|name| assert!(keyed(&mut hosts, 1, name).is_ok()));
    assert_eq!(hosts[1].health().warnings.len(), 1);
    hosts.run_for(131_000_000);
    assert_eq!(hosts[1].health().warnings, [""; 0]);
    assert_eq!(keyed(&mut hosts, 1, 11), reply("11"));
}

#[test]
fn repetition_with_another_command_gets_the_first_reply_if_its_request_matches() {
    let mut hosts = Hosts::of(3);
    let mut call = |id, body: &[u8], command: &'static str| {
        hosts.call(id, Call::Other(Key::new(b"key").matching(body).request(command.into())))
    };
    assert_eq!([call(1, b"ann", "salt 1"), call(2, b"ann", "salt 2")], [reply("1"), reply("1")]);
    assert_eq!(call(3, b"bob", "salt 1"), Err(CallError::Session(SessionError::KeyReused)));
}
