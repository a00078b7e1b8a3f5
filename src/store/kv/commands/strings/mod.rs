//! Commands for strings.
//!
//! ```text
//! assign       SET and its variants, DELEX, DELIFEQ and DIGEST
//! get          GET, GETDEL and GETEX
//! multi_key    MGET, MSET, MSETNX and MSETEX
//! ranges       STRLEN, GETRANGE, APPEND and SETRANGE
//! counters     INCR, DECR, INCRBY, DECRBY and INCRBYFLOAT
//! increx       INCREX
//! bits         SETBIT, GETBIT, BITCOUNT and BITPOS
//! bitfield     BITFIELD and BITFIELD_RO
//! bitop        BITOP
//! lcs          LCS
//! long_reply   streams long replies of GET, GETRANGE and MGET in chunks
//! ```

pub(in crate::kv) mod assign;
pub(in crate::kv) mod bitfield;
pub(in crate::kv) mod bitop;
pub(in crate::kv) mod bits;
pub(in crate::kv) mod counters;
pub(in crate::kv) mod get;
pub(in crate::kv) mod increx;
pub(in crate::kv) mod lcs;
mod long_reply;
pub(in crate::kv) mod multi_key;
pub(in crate::kv) mod ranges;
