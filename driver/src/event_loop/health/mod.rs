//! Watches the disk and the memory of the process, and reports on them.
//!
//! | file | purpose |
//! | --- | --- |
//! | `pulse` | produces the health report once a second |
//! | `disk_health`, `memory` | monitor the disk and the memory usage; `memory` also defragments the state |

pub(super) mod disk_health;
pub(super) mod memory;
pub(super) mod pulse;
