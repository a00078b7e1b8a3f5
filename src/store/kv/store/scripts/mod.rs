//! The scripts and function libraries that the store keeps.
//!
//! Both are replicated state, so that EVALSHA and FCALL still work after a failover or a restart. This module
//! only stores source text, and does not run it.
//!
//! * `sources`: the cache of scripts by their SHA-1, and its eviction rules.
//! * `libraries`: the libraries of FUNCTION LOAD, and the lookup of their functions by name.

pub(super) mod libraries;
pub(super) mod sources;
