//! Scripts and messages through failovers. They are part of [the run of the whole server](super::server).

pub use super::server::run;
