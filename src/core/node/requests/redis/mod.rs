//! The requests that only Redis clients send.

pub(super) mod blocked;
