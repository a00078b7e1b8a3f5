//! Runs the examples of "A state on disk" and "Many groups". The crate `quorate` renders those pages, to which the files here
//! are symbolic links.

#[doc = include_str!("database.md")]
mod database {}

#[doc = include_str!("groups.md")]
mod groups {}
