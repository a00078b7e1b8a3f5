//! The handles through which commands read and change a database.
//!
//! A write has to update several things together: the record, its version, the expiry index, the digest and the
//! size for `maxmemory`. The handles do this in one place and hide expired keys, so that no command has to.
//!
//! * `database`: the data of one database, and the read handle `Db`.
//! * `writing`: the write handle `DbMut`, and the changes that apply to keys of any type.
//! * `string`: the accessors of strings, and their in-place changes.
//! * `checkpoint`: the saved state to which a failed transaction is rolled back.
//!
//! The accessors of collections are in `collection/access.rs`.

pub(super) mod checkpoint;
pub(super) mod database;
pub(super) mod string;
pub(super) mod writing;
