//! Commands that work on keys of any type.
//!
//! ```text
//! databases   MOVE, SWAPDB and FLUSHDB
//! expiry      EXPIRE, PERSIST, TTL and their variants
//! keyspace    KEYS, RANDOMKEY, DBSIZE and FLUSHALL
//! presence    DEL, UNLINK, EXISTS, TOUCH and TYPE, and the key versions that WATCH compares
//! rename      RENAME, RENAMENX and COPY
//! scan        SCAN
//! ```

pub(super) mod databases;
pub(super) mod expiry;
pub(super) mod keyspace;
pub(super) mod presence;
pub(super) mod rename;
pub(super) mod scan;
