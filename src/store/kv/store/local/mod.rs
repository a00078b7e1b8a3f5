//! What each node keeps for itself. None of this is replicated state.

pub(super) mod events;
pub(super) mod idle;
pub(super) mod memo;
