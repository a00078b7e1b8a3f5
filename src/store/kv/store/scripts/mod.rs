//! The scripts and function libraries that the store keeps.

pub(super) mod libraries;
pub(super) mod sources;
