//! What only the other crates of Quorate use. Any release may change it, so those crates pin this crate's exact version.

#[cfg(feature = "rustls")]
pub mod ca_chain {
    pub use crate::ca_chain::*;
}

#[cfg(feature = "rustls")]
pub mod credentials {
    pub use crate::credentials::*;
}

pub mod exposure {
    pub use crate::exposure::*;
}

#[cfg(feature = "rustls")]
pub mod members {
    pub use crate::members::*;
}

pub mod own {
    pub use crate::own::*;
}

pub mod pem {
    pub use crate::pem::*;
}

pub mod port {
    pub use crate::port::*;
}

pub mod refusals {
    pub use crate::refusals::*;
}

#[cfg(feature = "rustls")]
pub mod secret {
    pub use crate::secret::*;
}

pub mod stream {
    pub use crate::stream::*;
}

pub mod wire {
    pub use crate::wire::*;
}
