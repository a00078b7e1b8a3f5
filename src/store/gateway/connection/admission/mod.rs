//! The checks that a command must pass before it runs.

pub(super) mod audit;
pub(super) mod guards;
pub(super) mod login;
pub(super) mod once;
pub(super) mod readonly;
pub(super) mod refusal;
pub(super) mod reservation;
pub(super) mod slots;
