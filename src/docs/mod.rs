//! The manual, with one module for each page.
//!
//! * **Start here:** [Tutorial](tutorial), [Guarantees](guarantees), [Glossary](glossary).
//! * **The library:** [Which layer to take](layers), [A node in your program](tokio), [A state on
//!   disk](database), [Test a transition](transitions), [Fuzz your messages](fuzzing), [Your own
//!   runtime](runtime), [The I/O contract](io_contract), [Many groups in one process](groups), [Your
//!   own service](service).
//! * **Using the store:** [Connecting an application](applications), [Redis
//!   compatibility](redis_compatibility), [Collections](collections), [Job queues](queues), [Exactly
//!   once](exactly_once), [Scripts](scripts), [Messages](messages), [`maxmemory` and
//!   eviction](eviction), [Time](time).
//! * **Running a cluster:** [From three machines to a cluster](setup), [When something is
//!   wrong](troubleshooting), [Operations](operations), [Settings](settings), [Security](security),
//!   [Users](users), [Limits](limits), [Backup](backup), [Moving in](moving), [Shards](shards),
//!   [Kubernetes](kubernetes), [Upgrading](upgrading), [Disk faults](disk_faults),
//!   [Scrubbing and self-repair](repair), [Performance](performance).
//! * **Reference:** [Commands](commands), [Errors](errors), [Metrics](metrics), [`INFO`](info), [Exit
//!   codes](exit_codes).
//! * **Internals:** [Contributing](contributing), [Architecture](architecture), [Raft](raft),
//!   [Invariants](invariants), [Testing](testing), [Measuring](measuring).
//! * **Mechanisms:** [Forwarded writes](forwarded_writes), [Heavy commands](heavy_commands), [Script
//!   execution](script_execution), [Blocking commands](blocking_commands), [Rollback
//!   detection](rollback_detection), [Slot migration](slot_migration).

// Some links lead into the simulator.
#![cfg_attr(not(feature = "sim"), allow(rustdoc::broken_intra_doc_links))]

/// Makes a module of each page `FOLDER/NAME.md`.
///
/// A page writes a link as `[text][label]`, and defines the label at its end as a relative path, for git
/// hosts. `links.md` defines every label for rustdoc. It comes first, and the first definition wins.
///
/// Rustdoc copies no image files. So `links.md` makes each chart an empty image, and the charts follow their
/// page as inline SVG.
macro_rules! pages {
    ($folder:literal: $($name:ident $($chart:literal)*),*) => {$(
        #[doc = include_str!("links.md")]
        #[doc = include_str!(concat!($folder, "/", stringify!($name), ".md"))]
        $(#[doc = include_str!(concat!($folder, "/", $chart))])*
        pub mod $name {}
    )*};
}

pages!(".": tutorial, guarantees, glossary, contributing);
pages!("library": layers, tokio, database, transitions, fuzzing, runtime, io_contract, groups);
pages!("using": applications, redis_compatibility, collections, queues, exactly_once, scripts, messages, eviction, time);
pages!("running": setup, troubleshooting, operations, settings, security, users, limits, backup, moving);
pages!("running": shards, kubernetes, upgrading, disk_faults, repair);
pages!("reference": commands, errors, metrics, info, exit_codes);
pages!("internals": architecture, raft, invariants, forwarded_writes, heavy_commands, script_execution);
pages!("internals": blocking_commands, rollback_detection, slot_migration);
pages!("running": performance "performance/growth-values.svg" "performance/growth-nodes.svg"
    "performance/growth-connections.svg" "performance/growth-keys.svg");
#[cfg(feature = "sim")]
pages!("library": service);
#[cfg(feature = "sim")]
pages!("internals": testing);

#[doc(inline)]
pub use disk_faults as storage_rows;

#[doc = include_str!("../../benches/README.md")]
pub mod measuring {}
