//! What only the other crates of Quorate use. Any release may change it, so those crates pin this crate's exact version.

pub use quorate_tls::internal::port;

pub use crate::blocking::handle::forbid_blocking_calls;
pub use crate::exposure::Exposure;
pub use crate::leading::while_leading;
pub use crate::open_streams::OpenStreams;
pub use crate::recover::DatabaseLog;
pub use crate::remote::{ClientHost, DoorHost};

pub mod blocking {
    pub use crate::blocking::*;
}

pub mod connection {
    pub use crate::connection::*;
}

pub mod host {
    pub use crate::host::*;
}

pub mod streams {
    pub use crate::streams::*;
}
