//! What only the other crates of Quorate use. Any release may change it, so those crates pin this crate's exact version.

pub use crate::contract::machine::Aids;
pub use crate::contract::machine::check_machine_with;
pub use crate::node::embedded::feed::Cursor;
pub use crate::node::embedded::feed::Feed;
pub use crate::node::embedded::sharing::Confirmation;
pub use crate::node::gauges::Gauges;
pub use crate::node::guards::divergence::results::differing_peers;
pub use crate::node::guards::divergence::results::expect_results;
pub use crate::node::health::Diagnosis;
pub use crate::node::health::Obstacle;
pub use crate::node::redis::tracking::Tracked;
pub use crate::node::testing::notation::show as show_value;
pub use crate::node::testing::observation::difference_of_states;
pub use crate::replica::apply::EXPIRED_BY_ENTRY;
#[cfg(feature = "sim")]
pub use crate::replica::apply::EXPIRED_BY_TICK;
pub use crate::replica::durable::CLOSURE;
pub use crate::replica::durable::Condition;
pub use crate::replica::durable::Damaged;
pub use crate::replica::durable::RawReader;
pub use crate::replica::durable::ReadClosure;
pub use crate::replica::durable::SharedDatabase;
pub use crate::replica::durable::Survivor;
pub use crate::replica::envelope::ENVELOPE_ROOM;
pub use crate::replica::erased::{Blueprint, Erased};
pub use crate::replica::hooks::Hooks;
pub use crate::replica::kind::StateKind;
pub use crate::replica::owner::Owner;
pub use crate::replica::program::Demands;
pub use crate::replica::program::Fingerprint;
pub use crate::replica::program::Outline;
pub use crate::replica::program::Program;
pub use crate::replica::redis::memory_limit::Choice;
pub use crate::replica::redis::memory_limit::Rank;
pub use crate::replica::sharing::Eviction;
pub use crate::replica::sharing::Gate;
pub use crate::replica::state_machine::Recipient;
#[cfg(feature = "sim")]
pub use crate::replica::unix_time::UnixTime;
pub use crate::storage::export::remains_of;
pub use crate::storage::formation::Formation;
pub use crate::storage::promises::ReadPromises;
pub use crate::storage::raise::RaiseIdentity;
pub use crate::storage::recovery::Opened;
pub use crate::storage::recovery::Recovery;
pub use crate::storage::snapshot_check::CheckSnapshot;
pub use crate::storage::snapshot_load::LoadSnapshot;
pub use crate::storage::snapshot_save::SaveSnapshot;
pub use crate::typed::database::Lender;
pub use crate::typed::skipped::refuse_skipped_fields;

use crate::node::embedded::{Config, Embedded};
use crate::raft::ConfigError;
use crate::replica::Supervisor;
use crate::time::Now;

/// Creates a node like [`Embedded::new`] or [`Embedded::open`], but with an erased state.
pub fn embed<T>(
    config: Config,
    blueprint: Blueprint<Erased>,
    supervisor: Supervisor,
    now: Now,
) -> Result<Embedded<Erased, T>, ConfigError> {
    Embedded::from_blueprint(config, blueprint, supervisor, now)
}

pub mod checksum {
    pub use crate::checksum::*;
}

pub mod cow_map {
    pub use crate::cow_map::*;
}

pub mod defrag {
    pub use crate::defrag::*;
}

#[cfg(feature = "sim")]
pub mod sim_parts {
    pub use crate::sim_parts::*;
}

pub mod announcement {
    pub use crate::codec::announcement::*;
}

pub mod forward {
    pub use crate::codec::forward::*;
}

pub mod peer {
    pub use crate::codec::peer::*;
}

#[cfg(feature = "sim")]
pub mod census {
    pub use crate::node::census::*;
}

pub mod metrics {
    pub use crate::node::metrics::*;
}

pub mod glob {
    pub use crate::redis::glob::*;
}

#[cfg(feature = "testing")]
pub mod fuzz {
    pub use crate::remote::fuzz::*;
}

pub mod salvage {
    pub use crate::storage::salvage::*;
}

pub mod snapshot {
    pub use crate::typed::snapshot::*;
}
