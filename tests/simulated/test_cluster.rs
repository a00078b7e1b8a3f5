//! Runs the Redis store in the core's generic test cluster, which has no knowledge of that store.

use quorate::clerk::Call;
use quorate::kv::{self, KvStore};
use quorate::node::testing::Cluster;
use quorate::replica::Outcome;
use quorate::rng::Rng;

fn call(line: &'static str) -> Call {
    kv::parse(&line.split(' ').map(Into::into).collect::<Vec<_>>()).unwrap().into()
}

#[test]
fn append_is_applied_once_when_its_reply_is_lost_and_the_leader_crashes() {
    let mut cluster = Cluster::<KvStore>::of(3);
    cluster.call(call("SET k a")).unwrap();
    let append = cluster.begin(call("APPEND k b"));
    cluster.lose_next_reply();
    cluster.crash(cluster.leader().unwrap());
    assert_eq!(cluster.finish(append), Ok(Outcome::Reply(":2\r\n".into())));
    assert_eq!(cluster.call(call("GET k")), Ok(Outcome::Reply("$2\r\nab\r\n".into())));
}

#[test]
fn redis_store_violates_no_invariant_under_random_faults() {
    let calls = ["INCR n", "RPUSH l a", "LPOP l", "SET t v PX 300", "PTTL t", "GET n"].map(call);
    for mut rng in (0..20).map(Rng::new) {
        let mut cluster = Cluster::<KvStore>::of(3);
        cluster.play_calls(&[(); 300].map(|()| rng.below(256) as u8), &calls);
        assert!(cluster.ids().all(|id| cluster.node(id).status().size.keys > 0));
    }
}
