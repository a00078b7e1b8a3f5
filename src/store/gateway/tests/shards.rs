//! Tests of the gateway in a sharded cluster: missing or outdated shard tables, gossip between groups, and slot
//! migration.

use super::*;
use crate::gateway::{Options, UserFile};
use crate::redis::resp::write;
use crate::shard::{Caller, Gossip, Group, MigrationStep, Mover, Slots, Table, tests::table};

fn node(sharded: &str) -> Harness {
    let (mut h, mut options) = (Harness::new(), Options::default());
    h.store.raised(KvStore::LEVEL);
    options.set("sharded", sharded).unwrap();
    h.process.set_options(options);
    h
}

fn apply(store: &mut KvStore, call: crate::kv::Call) {
    let (crate::kv::Call::Write(packed) | crate::kv::Call::Read(packed)) = call;
    store.apply(replica::Context::at(1, 0), &packed, &mut Vec::new());
}

/// Returns the store of group 0 in a sharded cluster with two groups.
fn first_group() -> KvStore {
    let mut store = KvStore::newest(1);
    apply(&mut store, table(2).setup(0).call());
    store
}

fn request(argv: &[&[u8]]) -> Vec<u8> {
    let mut bytes = Vec::new();
    write::request(&mut bytes, argv);
    bytes
}

/// Sends the node a gossip message from group 0, which addresses it as group 1.
fn call(h: &mut Harness) {
    h.say(request(&Gossip::default().letters(0, &first_group())[0].words()));
}

fn serves_keys(h: &mut Harness) -> bool {
    let replies =
        ["SET a 1\r\n", "GET b\r\n", "ONCE 100 1 0 INCR a\r\n", "PUBLISH news 1\r\n"].map(|it| h.say(it));
    let has_slots = h.say("CLUSTER SLOTS\r\n") != "*0\r\n";
    assert!(replies.iter().all(|it| it.starts_with("-CLUSTERDOWN") != has_slots), "{replies:?}");
    assert_eq!(h.say("CLUSTER INFO\r\n").contains("cluster_state:ok"), has_slots);
    assert!(h.say("DBSIZE\r\n").starts_with(':'), "an operator can look at it");
    has_slots
}

#[test]
fn sharded_node_serves_no_keys_until_it_has_a_shard_table() {
    for (sharded, before, after) in
        [("auto", true, false), ("yes", false, false), ("first", false, false), ("no", true, true)]
    {
        let mut h = node(sharded);
        assert_eq!(serves_keys(&mut h), before, "{sharded}");
        call(&mut h);
        assert_eq!(serves_keys(&mut h), after, "{sharded}");
    }
}

#[test]
fn info_warns_about_gossip_from_an_unknown_shard() {
    let (mut h, mut other) = (node("auto"), KvStore::newest(1));
    apply(&mut other, table(2).setup(1).call());
    h.process.sharding.table = Some(table(1).into());
    h.say(request(&Gossip::default().letters(0, &other)[0].words()));
    h.now.mono += 7;
    h.feed(b"SHARD CALLERS\r\n");
    let reply = crate::redis::resp::Value::parse(&h.connection.take_output().into()).unwrap();
    let callers = Caller::decode_all(reply.text().unwrap()).unwrap();
    assert_eq!((callers[0].group, callers[0].keys, callers[0].age), (1, Some(0), 7));
    assert!(h.say("INFO quorate\r\n").contains("a repair has missed group 1 at g1:1"));
}

#[test]
fn replaced_shard_tells_the_client_to_save_a_backup() {
    let advice = |cluster| {
        let (mut h, mut table) = (node("auto"), table(2));
        table.groups.get_mut(&0).unwrap().cluster = cluster;
        (h.process.sharding.table, h.process.sharding.is_stray) = (Some(table.into()), true);
        h.process.set_options(Options::default());
        h.say("GET b\r\n")
    };
    assert!(
        advice(1).contains("shard repair")
            && advice(0).contains("snapshot save")
            && !advice(0).contains("repair")
    );
}

#[test]
fn stuck_slot_migration_does_not_delay_replies_for_other_slots() {
    // The last case is a newly added member, which has no shard table yet.
    for (has_table, stall, replies) in
        [(true, None, 0), (true, Some("it is down".into()), 2), (false, None, 0)]
    {
        let (mut h, mut mover) = (node("auto"), Mover::default());
        h.store = first_group();
        let plan = h.store.shard_table().unwrap().replan(vec![(Slots(3300, 3300), 1)]);
        apply(&mut h.store, plan.call());
        mover.step(0, &h.store);
        mover.answered(
            0,
            Ok(crate::redis::resp::Value::Bulk(crate::shard_table::news::encode(&None::<u8>).into())),
        );
        let Some(MigrationStep::Call(release)) = mover.step(0, &h.store) else {
            panic!("the slot is not released")
        };
        apply(&mut h.store, release);
        let mut table = Table::clone(h.store.shard_table().unwrap());
        table.moves.stall = stall;
        h.process.sharding.table = has_table.then(|| table.into());
        h.feed(b"GET b\r\nGET f\r\n");
        h.settle();
        assert_eq!(h.text().lines().count(), replies);
    }
}

#[test]
fn acl_checksum_depends_only_on_the_users_in_effect() {
    let digest = |commands: &str, file: &str| {
        let mut h = node("auto");
        h.say(commands);
        h.process.access.adopt(&h.catalog);
        h.process.access.set_file(UserFile::parse(file, &crate::gateway::Commands::KEY_VALUE).unwrap());
        let mut row = Group::led_by(&h.status, &h.catalog, &h.store);
        let of_log = row.digests[0];
        h.process.complete_row(&mut row);
        assert!(!file.is_empty() || row.digests[0] == of_log, "groups of the last release must agree");
        row.digests[0]
    };
    let (in_log, in_file) = ("ACL SETUSER app on nopass ~* +get\r\n", "user app on nopass ~* +get\n");
    assert_eq!(digest("ACL SETUSER app off\r\n", in_file), digest("", in_file));
    assert_eq!(digest(in_log, ""), digest("", in_file));
    assert_ne!(digest("", ""), digest("", in_file));
}

#[test]
fn slot_migration_is_refused_when_the_target_lacks_memory() {
    let (mut h, mut source) = (node("auto"), first_group());
    apply(&mut h.store, table(2).setup(1).call());
    apply(&mut source, crate::kv::parse(&["SETRANGE", "b", "1000000", "x"].map(Bytes::from)).unwrap());
    let plan = source.shard_table().unwrap().replan(vec![(Slots(3300, 3300), 1)]);
    apply(&mut source, plan.call());
    let Some(MigrationStep::Letter(offer)) = Mover::default().step(0, &source) else { panic!("no offer") };
    for (limit, is_refused) in [(11_500_000, true), (12_500_000, false)] {
        (h.process.memory, h.process.guards.memory_budget.limit) = (10_000_000, Some(limit));
        h.feed(&request(&offer.words()));
        h.settle();
        assert_eq!(h.connection.take_output().starts_with(b"-ERR it needs memory"), is_refused);
    }
}
