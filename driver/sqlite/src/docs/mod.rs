//! The guide to a replicated database: [A state on disk](database).
//!
//! # Other pages
//!
//! | subject | where |
//! | --- | --- |
//! | starting and calling a node | `quorate_mio::docs::node` |
//! | self-repair, a lost majority, backups and upgrades | `quorate_mio::docs::cluster` |
//! | guarantees and limits | `quorate_mio::docs::guarantees` |
//! | test clusters, your own runtime, and services for Redis clients | `quorate::docs` |
//! | measurements | `src/docs/running/performance.md` in the repository |

// The page is a symbolic link into `src/docs/library`, which cargo resolves when it packs the crate.
// `src/docs/mod.rs` explains `links.md`.
#[doc = include_str!("links.md")]
#[doc = include_str!("database.md")]
pub mod database {}
