//! What only the other crates of Quorate use. Any release may change it, so those crates pin this crate's exact version.

pub use crate::advice::{advice, advise_subcommands};
pub use crate::busy_poll::BusyPoll;
pub use crate::directory::make_directory;
pub use crate::lane::Lane;
pub use crate::layout::{DATABASE_FOLDER, DIRECTORY_FOLDER, GROUPS_FOLDER, LOG_FOLDER, has_log, log_folder};
pub use crate::panics::{naming_entry, panic_message, run_task, without_entry};
pub use crate::pool::{Pool, Pools};
pub use crate::sys::{fleeting_home, max_open_files};

/// The calls that differ between operating systems.
pub mod system {
    pub use crate::sys::{
        Directory, DiskSpace, Lock, NO_DESCRIPTORS, disk_space, drop_from_cache, is_same_file, read_at,
        try_lock, unlock, write_all_at,
    };
}

pub mod clock {
    pub use crate::clock::*;
}

pub mod directory_lock {
    pub use crate::directory_lock::*;
}

pub mod history {
    pub use crate::history::*;
}

pub mod job_lane {
    pub use crate::job_lane::*;
}

pub mod log_lane {
    pub use crate::log_lane::*;
}

pub mod recovery {
    pub use crate::recovery::*;
}

pub mod sync_times {
    pub use crate::sync_times::*;
}
