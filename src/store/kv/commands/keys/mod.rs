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

pub(in crate::kv) mod databases;
pub(in crate::kv) mod expiry;
pub(in crate::kv) mod keyspace;
pub(in crate::kv) mod presence;
pub(in crate::kv) mod rename;
pub(in crate::kv) mod scan;
