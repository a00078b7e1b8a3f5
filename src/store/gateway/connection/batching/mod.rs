//! Several commands as one request: pipelines and transactions.

pub(super) mod assembly;
pub(super) mod mixed;
pub(super) mod pipeline;
pub(super) mod transaction;
pub(super) mod watch;
