//! The guide to the library. It also holds for `quorate-tokio`, where you await the calls.
//!
//! 1. [A node in your program](node)
//! 2. [Remote clients](clients)
//! 3. [Running your cluster](cluster): joining, TLS, health, repair, backups and upgrades
//! 4. [Guarantees and limits](guarantees)
//!
//! # Other pages
//!
//! "A state on disk" is in the module `docs` of the crate `quorate-sqlite`. The rest of the manual is in the
//! repository, under `src/docs`:
//!
//! | subject | file |
//! | --- | --- |
//! | making certificates | `running/setup.md` |
//! | the names of the metrics | `reference/metrics.md` |
//! | the protocol of remote clients | `reference/client_protocol.md` |

/// Makes a module of each page, which also runs its examples as doc tests. A page is a symbolic link into
/// `src/docs/library`, which cargo resolves when it packs the crate. `src/docs/mod.rs` explains `links.md`.
macro_rules! pages {
    ($($name:ident),*) => {$(
        #[doc = include_str!("links.md")]
        #[doc = include_str!(concat!(stringify!($name), ".md"))]
        pub mod $name {}
    )*};
}

pages!(node, clients, cluster, guarantees);

/// Compiles the example of `#[calls]`, which needs a driver.
#[cfg(doctest)]
#[doc = include_str!("calls.md")]
struct Calls;
