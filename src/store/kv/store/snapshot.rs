//! The snapshot format: the whole store as a stream of bytes.
//!
//! ```text
//! snapshot = version u32 · seed u128 · records u64 · extras · key* · digest u128
//! extras   = nothing in version 1
//!          | length u32 · scripts                               in version 2, from cluster version 5 on
//!          | length u32 · level u8 · databases · eviction · tombstones? · scripts?
//!                                                               in version 3, from level 1 on; tombstones from 2 on
//!          | the same with the CBOR of `Sharding` before the scripts       in version 4, of a sharded store
//! eviction = limit u64 · upper bound u64 · count u32 · victim* · XXH3 of these u64
//! databases = count u8 · (records u64 · last SWAPDB u64)*
//! scripts  = ordered by slot u8 · sources
//! key      = length u32 · record · (length u32 · leaf)*         leaves only in a large collection
//! ```
//!
//! Numbers are little-endian. `collection/stored.rs` describes the encoding of a large collection.
//!
//! The records (see `record` for their encoding) follow database by database, in the order of the tree. Equal
//! states therefore have equal snapshots, and restoring a snapshot takes time proportional to its size.
//!
//! The files in `snapshot/`:
//!
//! * `view`: writes a snapshot in chunks.
//! * `restorer`: validates a snapshot, and builds a store from it.
//! * `scanner`: reads the keys of a snapshot or a store one by one, for backups and exports.
//! * `stream`: the read-only types through which exports see a stream.

mod restorer;
mod scanner;
mod stream;
mod view;

pub use restorer::KvRestorer;
pub use scanner::{Item, KeyScanner, KeyType, Scanner, StoredElement, StoredKey};
pub use stream::{StoredConsumer, StoredGroup, StoredStream};
pub use view::KvView;

/// The first of the four versions of the snapshot format. A store writes the lowest version that can represent
/// its state.
const PLAIN: u32 = 1;
const WITH_SCRIPTS: u32 = 2;
const WITH_LEVEL: u32 = 3;
const SHARDED: u32 = 4;

/// The size in bytes of the snapshot's header: the version, the seed and the number of records.
const HEAD: usize = 4 + 16 + 8;
