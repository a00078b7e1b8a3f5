//! Encodes and decodes the two protocols: frames between nodes, and RESP with clients.

pub mod announcement;
pub mod forward;
pub mod frame;
pub mod input;
mod numbers;
pub mod peer;
pub mod resp;
pub(crate) mod subscribers;
pub(crate) mod vitals;
mod wire;
