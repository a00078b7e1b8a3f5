//! What only the other crates of Quorate use. Any release may change it, so those crates pin this crate's exact version.

pub mod arguments {
    pub use crate::arguments::*;
}

pub mod flags {
    pub use crate::flags::*;
}

pub mod json {
    pub use crate::json::*;
}

pub mod output {
    pub use crate::output::*;
}

pub mod shell {
    pub use crate::shell::*;
}

pub mod text {
    pub use crate::text::*;
}
