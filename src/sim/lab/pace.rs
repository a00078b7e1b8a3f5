//! Configures the simulator for the lab tests: Raft timeouts, disk speed, and the delays and losses of the
//! lab's reliable and unreliable networks.

use super::LabTest;
use crate::redis::client;
use crate::replica::StateMachine;
use crate::sim::cluster::{Cluster, Settings};
use crate::sim::disk::{DiskWeather, Pace};
use crate::sim::network::{ClientWeather, Kind, Kinds, Network, Region, Weather};
use crate::time::Micros;

const MS: Micros = 1_000;

/// The maximum delay of a request on the lab's unreliable network.
const UNRELIABLE_DELAY: Micros = 26 * MS;

/// The loss rate of the lab's unreliable network, per thousand. It applies separately to requests and to
/// replies.
const UNRELIABLE_LOSS: u32 = 100;

/// The latency of the simulated disks, as a percentage of their usual latency. The original lab's disks take no
/// time at all.
const DISK_TIME: u32 = 25;

/// Sets the heartbeat interval and the election timeout. A follower starts an election after one to two times
/// `election`.
fn beat(settings: &mut Settings, heartbeat: Micros, election: Micros) {
    settings.node.raft.heartbeat_interval = heartbeat;
    settings.node.raft.election_timeout = election;
    // Run the simulator's durability check on only 1 in 1,000 messages. It is slow, the lab's disks have no
    // faults, and other tests cover disk faults.
    settings.probed = 1;
}

/// Configures the servers of a Raft test. Followers reject requests instead of forwarding them. Snapshots are
/// taken only when the harness asks, and no log entries are kept before a snapshot.
pub(super) fn of_servers(_: &LabTest, settings: &mut Settings) {
    // The lab's limits on RPC counts assume ten heartbeats per second, so the timeouts must be longer than in
    // the Raft paper. With half these values, one run in eighty of "Figure 8 (unreliable)" committed nothing in
    // its last ten seconds, because two thirds of its replies arrive 0.2 to 2.2 seconds late.
    beat(settings, 100 * MS, 500 * MS);
    settings.node.forward = false;
    settings.node.snapshot_log_bytes = None;
    settings.node.raft.trailing_bytes = 0;
}

/// Configures the servers of a key-value test. They compact their logs on reaching the lab's `maxraftstate`,
/// regardless of the size of the previous snapshot (trap 24).
pub(super) fn of_service(test: &LabTest, settings: &mut Settings) {
    beat(settings, 50 * MS, 150 * MS);
    // As in the lab, a follower rejects requests instead of forwarding them. The short timeout lets a client on
    // the minority side of a partition soon try another server.
    settings.node.forward = false;
    settings.node.request_timeout = 400 * MS;
    // A small limit on in-flight appends batches more entries into each, which keeps the RPC count close to the
    // lab's. An unreliable network gets a higher limit, because some appends are lost.
    settings.node.raft.max_inflight_appends = if test.unreliable { 8 } else { 2 };
    settings.node.snapshot_log_bytes = test.max_state;
    settings.node.snapshot_growth_percent = 0;
    settings.node.raft.trailing_bytes = 0;
}

/// Makes all disks of `cluster` fast and free of faults.
pub(super) fn speed_disks<S: StateMachine>(cluster: &mut Cluster<S>) {
    let pace = Pace { percent: DISK_TIME, ..Pace::BRISK };
    for node in cluster.nodes() {
        cluster.machine(node).disk.set_weather(DiskWeather { pace, ..DiskWeather::CALM });
    }
}

/// Configures a client to retry practically forever, because a client's call never fails in the lab.
pub(super) fn of_clerk(config: &mut client::Config) {
    config.call_timeout = 3_600_000 * MS;
    config.backoff_max = 100 * MS;
}

/// Configures the delays and losses of a test's network.
///
/// Each RPC of the lab is a pair of messages here, and a failed RPC simply gets no reply. The lab's unreliable
/// network delays each request by up to 26 ms, and loses one in ten requests and one in ten replies.
///
/// Messages that nodes exchange over an ordered connection, such as forwarded requests, are delayed but not
/// lost, because TCP would retransmit them. Between a client and a server, a lost request or reply breaks the
/// connection, and the client reconnects.
pub(super) fn set_weather(test: &LabTest, unreliable: bool, network: &mut Network) {
    let usual = (test.delay / 2, test.delay);
    let fair = Weather { min_delay: usual.0, max_delay: usual.1, ..Weather::FAIR };
    network.set_weather(fair);
    // The lab's network has no connections, so a partition only drops messages and never breaks a connection.
    network.broken_by_cuts = 0;
    network.clients = ClientWeather { request_delay: usual, reply_delay: usual, ..ClientWeather::FAIR };
    if !unreliable {
        return;
    }
    let lost = UNRELIABLE_LOSS;
    network.set_weather_in(
        Region::kinds(Kinds::CORE_REQUESTS.with(Kind::Forward)),
        Weather { min_delay: 0, max_delay: UNRELIABLE_DELAY, lost, ..Weather::FAIR },
    );
    network.set_weather_in(Region::kinds(Kinds::CORE_REPLIES), Weather { lost, ..fair });
    network.clients.request_delay = (0, UNRELIABLE_DELAY);
    network.clients.lost_requests = lost;
    network.clients.lost_replies = lost;
}

/// Enables the lab's "long reordering" on top of the unreliable network: two thirds of the replies are delayed
/// by 200 to 2,199 ms.
pub(super) fn reorder_replies(test: &LabTest, network: &mut Network) {
    let late = Weather {
        min_delay: test.delay / 2,
        max_delay: test.delay,
        lost: UNRELIABLE_LOSS,
        late: 667,
        late_least: 200 * MS,
        late_tail: 1_999 * MS,
        ..Weather::FAIR
    };
    network.set_weather_in(Region::kinds(Kinds::CORE_REPLIES), late);
}
