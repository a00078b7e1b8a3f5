//! Runs the examples of "A state on disk". The crate `quorate` renders that page, to which `database.md` is a symbolic link.

#[doc = include_str!("database.md")]
mod database {}
