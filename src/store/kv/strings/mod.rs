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

pub(super) mod assign;
pub(super) mod bitfield;
pub(super) mod bitop;
pub(super) mod bits;
pub(super) mod counters;
pub(super) mod get;
pub(super) mod increx;
pub(super) mod lcs;
mod long_reply;
pub(super) mod multi_key;
pub(super) mod ranges;
