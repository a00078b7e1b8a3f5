//! The commands, with a folder for each type of value.
//!
//! ```text
//! keys/           commands for keys of any type, with one file for each family of commands
//! generic/        commands that look into values of several types, such as SORT and OBJECT
//! hyperloglog/    HyperLogLogs, which are stored as strings
//! geo/            geo points, which are stored in sorted sets
//! strings/, hashes/, lists/, sets/, sorted_sets/, streams/     the commands of each type
//! collections/    what the five collection types share: listings, scans, scores, random sampling
//! ```

pub(super) mod collections;
pub(super) mod generic;
pub(super) mod geo;
pub(super) mod hashes;
pub(super) mod hyperloglog;
pub(super) mod keys;
pub(super) mod lists;
pub(super) mod sets;
pub(super) mod sorted_sets;
pub(super) mod streams;
pub(super) mod strings;
