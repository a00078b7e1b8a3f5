//! Decides how long the loop sleeps between two turns, and sleeps.
//!
//! | file | purpose |
//! | --- | --- |
//! | `alarm` | decides in which turn the node's timer fires |
//! | `sleep_timer`, `busy_poll` | sleeps in the poll; decides when to busy-poll instead |

pub(super) mod alarm;
pub(super) mod busy_poll;
pub(super) mod sleep_timer;
