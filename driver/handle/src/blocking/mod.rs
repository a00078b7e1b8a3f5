//! The handles whose calls block their thread, and the other names that `quorate-mio` and [`runtime`](crate::runtime) both
//! export. Each blocking call waits for the future of the same name.

mod client;
pub(crate) mod handle;
mod leading;
mod query_watch;
mod reader;

#[doc(no_inline)]
pub use quorate_core::clerk::{Call, CallError};
#[doc(no_inline)]
pub use quorate_core::node::Status;
#[doc(no_inline)]
pub use quorate_core::node::embedded::{Freshness, Health};
#[doc(no_inline)]
pub use quorate_core::raft::{Change, LogIndex, NodeId, Role, RoleChange, Term};
#[doc(inline)]
pub use quorate_core::remote::Access;
#[doc(no_inline)]
pub use quorate_core::replica::{
    Durable, Export, Import, Outcome, Refused, SessionError, SessionId, StateError, StateMachine,
};
#[doc(no_inline)]
pub use quorate_core::typed::calls::{Interface, Keyed, Local, UntilKnown, Watching};
#[doc(no_inline)]
pub use quorate_core::typed::{Cursor, Database, Feed, OnDisk, Page};
#[doc(no_inline)]
pub use quorate_core::{Context, Model, Typed};
#[doc(no_inline)]
pub use quorate_files::{Files, FromDirectory};

pub use self::client::{AsyncClient, Client};
pub use self::handle::{AsyncHandle, Handle, Node, Threads, Watch};
pub use self::leading::{Leadership, while_leading};
pub use self::query_watch::{Follower, QueryWatch};
pub use self::reader::{AsyncDatabaseReader, AsyncModelReader, DatabaseReader, ModelReader};
#[cfg(feature = "tls")]
pub use crate::Tls;
pub use crate::{
    Applied, ClientConfig, Config, Failure, FollowError, Follower as AsyncFollower, History, HistoryError,
    Loss, MemoryDisk, Panicked, QueryWatch as AsyncQueryWatch, Recovery, RecoveryReport, Retention,
    StartError, Storage, Until, Watch as AsyncWatch, WatchError, found_from, recover, restore,
};
