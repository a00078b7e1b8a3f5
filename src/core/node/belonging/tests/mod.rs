//! Scripted tests of single rules. The fixtures in this file are for the node's side alone. The tests of a whole node use
//! `node/tests/rig.rs`.
//!
//! | file | what it tests |
//! | --- | --- |
//! | `choice.rs` | which cluster an empty node chooses |
//! | `standing.rs` | founding, claims by an older cluster, and what a node asks for |
//! | `refusals.rs` | which refusals halt a node |
//! | `meeting.rs` | what a whole node does about cards and refusals |
//! | `applying.rs` | where a whole node sends its application, and what it does with the answer |
//! | `callbacks.rs` | how a leader checks the address of an applicant |
//! | `leading.rs` | the leader's steps for applicants and operators |

mod applying;
mod callbacks;
mod choice;
mod leading;
mod meeting;
mod refusals;
mod standing;

use super::records::{SEATS, Seat, Seats};
use super::settings::Settings;
use super::standing::{Log, Standing};
use crate::codec::card::{Card, Memory};
use crate::codec::letter::{Application, Decision};
use crate::node::Config;
use crate::node::tests::rig::{CLUSTER as OURS, Rig, addresses, assert_says, disk, plain};
use crate::raft::{Configuration, Member, NodeId};
use crate::replica::{Amendment, Outcome};

const THEIRS: u128 = 8 << 32;

/// A hash of settings that no node of these tests has.
const OTHER_SETTINGS: u128 = 5;

/// Returns the settings of the first of `founders` founders of the cluster "shop".
fn settings(founders: u64) -> Settings {
    Settings::of(NodeId(1), (1..=founders).map(|id| (NodeId(id), addresses(id))).collect())
}

fn empty(settings: Settings) -> Standing {
    let mut standing = Standing::new(settings);
    standing.begin_empty(disk(1), 0);
    standing
}

fn seeking(settings: Settings) -> Standing {
    let mut standing = empty(settings);
    standing.give_up_founding();
    standing
}

fn formed(settings: Settings) -> Standing {
    let mut standing = Standing::new(settings);
    standing.begin_formed(disk(1), OURS);
    standing
}

/// Returns the card of the leader `id` of `cluster`, which has the same settings as `standing` and has dialled it.
fn card(standing: &Standing, id: u64, cluster: u128) -> Card {
    Card {
        node: NodeId(id),
        cluster: Some(cluster),
        seeks: None,
        leader: Some((NodeId(id), addresses(id).peer)),
        dialled: Some((NodeId(1), "n1".into())),
        ..standing.card(NodeId(1), Some("n1"), None)
    }
}

fn member(id: u64) -> Member {
    Member { disk: disk(id), peer_address: addresses(id).peer, client_address: addresses(id).client }
}

fn voters(ids: &[u64]) -> Configuration {
    Configuration::of_voters(ids.iter().map(|&id| (NodeId(id), member(id))).collect())
}

/// Returns the log of a node that has committed up to index 9, and has no leader.
fn log(committed: &Configuration) -> Log<'_> {
    Log { committed, commit: 9, has_leader: false, is_cut_off: false, was_removed: false }
}

fn move_away(config: &mut Config) {
    config.founders.insert(NodeId(1), addresses(9));
}

/// Passes `application` to the node. A step that this begins runs when the node is next stepped.
fn consider(rig: &mut Rig, application: &Application) -> Decision {
    rig.with(|node| node.belonging.consider(application, &mut talks!(node)))
}

/// Asks the leader to store a record in the catalog, and returns whether it has done so at once.
fn store(rig: &mut Rig, name: &[u8], value: &[u8]) -> bool {
    let mut amendment = Amendment::default();
    amendment.set(rig.node.replica().unwrap().catalog(), name, value);
    matches!(rig.ask(amendment.into_request()), Some(Outcome::Reply(_)))
}

/// Leaves the leader with a change to the catalog that it cannot commit.
fn unsettle(rig: &mut Rig) {
    rig.followers.clear();
    assert!(!store(rig, b"other", b"value"));
}

/// Commits a seat for each of the voters `ids`.
fn reserve_seats(rig: &mut Rig, ids: &[u64]) {
    let seat = |id| Seat { node: NodeId(id), lost: member(id), has_vote: true };
    let record = ids.iter().fold(Seats::default(), |seats, id| seats.with(seat(*id))).encode(rig.cluster());
    assert!(store(rig, SEATS, &record));
}
