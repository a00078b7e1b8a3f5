//! The manual, one page a module. Read the pages of a part in this order:
//!
//! * **The library:** [Which layer to take](layers), [A node on tokio](tokio), [Test a
//!   transition](transitions), [Fuzz your messages](fuzzing), [Your own runtime](runtime), [The I/O
//!   contract](io_contract), [Your own service](service).
//! * **Using the store:** [Connecting an application](applications), [Redis
//!   compatibility](redis_compatibility), [Collections](collections), [Job queues](queues), [Exactly
//!   once](exactly_once), [Scripts](scripts), [Messages](messages), [`maxmemory` and
//!   eviction](eviction), [Time](time).
//! * **Running it:** [From three machines to a cluster](setup), [When something is
//!   wrong](troubleshooting), [Operations](operations), [Settings](settings), [Security](security),
//!   [Users](users), [Limits](limits), [Backup](backup), [Moving in](moving), [Shards](shards),
//!   [Kubernetes](kubernetes),
//!   [Upgrading](upgrading), [Faults of disks](disk_faults), [Performance](performance).
//! * **Internals:** [Architecture](architecture), [Raft](raft), [Invariants](invariants),
//!   [Testing](testing), [Measuring](measuring).
//!
//! The [glossary] explains its words.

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

pages!(".": glossary);
pages!("library": layers, tokio, transitions, fuzzing, runtime, io_contract);
pages!("using": applications, redis_compatibility, collections, queues, exactly_once, scripts, messages, eviction, time);
pages!("running": setup, troubleshooting, operations, settings, security, users, limits, backup, moving);
pages!("running": shards, kubernetes, upgrading, disk_faults);
pages!("internals": architecture, raft, invariants);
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
