//! Joins the rooms of a node. An event that concerns several rooms visits them here, in an order that can be read in one
//! place. Nothing here can see the fields of a room.
//!
//! | file | joins the rooms for |
//! | --- | --- |
//! | `start.rs`, `forming.rs` | the start from an existing directory, and from an empty one |
//! | `handshake.rs`, `peers.rs` | a new connection, and the messages on it |
//! | `requests.rs` | the requests of clients |
//! | `jobs.rs` | the results of disk jobs |
//! | `health.rs` | readiness and warnings |
//! | `stop.rs` | the shutdown |

mod forming;
mod handshake;
mod health;
mod jobs;
mod peers;
mod requests;
mod start;
mod stop;
