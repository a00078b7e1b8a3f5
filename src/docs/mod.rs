//! The manual, one page a module. Read the pages of a part in this order:
//!
//! * **Using the store:** [Connecting an application](applications), [Redis compatibility](redis_compatibility),
//!   [Collections](collections), [Exactly once](exactly_once), [Scripts](scripts), [Messages](messages),
//!   [Job queues](queues), [Time](time).
//! * **Running it:** [Operations](operations), [Settings](settings), [Security](security),
//!   [Users and caches](users), [Limits](limits), [Backup](backup), [Upgrading](upgrading),
//!   [Faults of disks](storage_rows), [Performance](performance), [Measuring](measuring).
//! * **Building on the library:** [Your own service](service), [The I/O contract](io_contract).
//! * **Changing it:** [Architecture](architecture), [Raft](raft), [Invariants](invariants),
//!   [Testing](testing).

// Some links lead into the simulator.
#![cfg_attr(not(feature = "sim"), allow(rustdoc::broken_intra_doc_links))]

/// Makes a module of the page `NAME.md`.
///
/// A page writes a link as `[text][label]`, and defines the label at its end as a relative path, for git
/// hosts. `links.md` defines every label for rustdoc. It comes first, and the first definition wins.
///
/// Rustdoc copies no image files. So `links.md` makes each chart an empty image, and the charts follow their
/// page as inline SVG.
macro_rules! page {
    ($name:ident $(, $chart:literal)*) => {
        #[doc = include_str!("links.md")]
        #[doc = include_str!(concat!(stringify!($name), ".md"))]
        $(#[doc = include_str!($chart)])*
        pub mod $name {}
    };
}

page!(applications);
page!(architecture);
page!(backup);
page!(collections);
page!(exactly_once);
page!(invariants);
page!(io_contract);
page!(limits);
page!(messages);
page!(operations);
page!(
    performance,
    "performance/growth-values.svg",
    "performance/growth-nodes.svg",
    "performance/growth-connections.svg",
    "performance/growth-keys.svg"
);
page!(queues);
page!(raft);
page!(redis_compatibility);
page!(scripts);
page!(security);
#[cfg(feature = "sim")]
page!(service);
page!(settings);
page!(setup);
page!(storage_rows);
#[cfg(feature = "sim")]
page!(testing);
page!(time);
page!(troubleshooting);
page!(upgrading);
page!(users);

#[doc = include_str!("../../benches/README.md")]
pub mod measuring {}

#[cfg(test)]
mod tests;
