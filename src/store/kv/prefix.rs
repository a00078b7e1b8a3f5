//! The prefix that gives an encoded command a database, and the protocol of its client.
//!
//! ```text
//! prefixed = 0x47 · byte · command     0xc7 before a read
//! byte     = the database in the low four bits, and 0x10 if the client speaks RESP2
//! ```
//!
//! It exists from level 1 on. The command is an operation of the table, or a script. A transaction or a
//! pipeline has no prefix: each of its commands has its own. A command without one runs in database 0,
//! for RESP3.

use bytes::{Bytes, BytesMut};

use super::encoding::{Packer, Parser, READ_BIT};
use super::reply::Protocol;
use super::store::{DATABASES, Db, DbIndex, DbMut, KvStore};
use crate::command::{Call, CommandError};

const DATABASE: u8 = 0x0f;
const RESP2: u8 = 0x10;

/// The database of a command, and the protocol of its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Prefix(u8);

impl Prefix {
    pub(super) const OPCODE: u8 = 0x47;

    /// Database 0 and RESP3. It is never written.
    pub(crate) const NONE: Self = Self(0);

    /// The number of databases.
    pub(crate) const DATABASES: usize = DATABASES;

    /// The prefix for the words of SELECT.
    pub(crate) fn select(argv: &[Bytes]) -> Result<Self, CommandError> {
        Parser::new(argv).take().map(|index: DbIndex| Self(index.get() as u8))
    }

    /// The same database, for a client that speaks RESP2 or not.
    #[inline]
    pub(crate) const fn with_resp2(self, is_resp2: bool) -> Self {
        Self(self.0 & DATABASE | if is_resp2 { RESP2 } else { 0 })
    }

    /// The number of the database.
    pub(crate) const fn number(self) -> u8 {
        self.0 & DATABASE
    }

    /// The level of the store from which a command may have this prefix.
    #[inline]
    pub(crate) const fn level(self) -> u64 {
        (self.0 != 0) as u64
    }

    pub(super) fn index(self) -> DbIndex {
        DbIndex::new(self.number()).unwrap_or_default()
    }

    const fn protocol(self) -> Protocol {
        if self.0 & RESP2 == 0 { Protocol::Resp3 } else { Protocol::Resp2 }
    }

    /// The handle for a read with this prefix.
    pub(super) fn db(self, store: &KvStore) -> Db<'_> {
        store.db(self.index()).speaking(self.protocol())
    }

    /// The handle for a write with this prefix.
    pub(super) fn db_mut(self, store: &mut KvStore, version: u64) -> DbMut<'_> {
        store.db_mut(self.index(), version).speaking(self.protocol())
    }

    /// Puts the prefix before a command that has none.
    #[inline]
    pub(crate) fn wrap(self, call: Call, space: &mut BytesMut) -> Call {
        if self == Self::NONE { call } else { self.prepend(call, space) }
    }

    #[inline(never)]
    fn prepend(self, call: Call, space: &mut BytesMut) -> Call {
        let mut pack = |opcode, command: &[u8]| {
            Packer::new(space, opcode, 1 + command.len()).byte(self.0).raw(command).finish()
        };
        match call {
            Call::Write(command) => Call::Write(pack(Self::OPCODE, &command)),
            Call::Read(query) => Call::Read(pack(Self::OPCODE | READ_BIT, &query)),
        }
    }

    /// Replaces the command behind the prefix of a call by what `change` returns.
    pub(super) fn within(call: Call, change: impl FnOnce(&[u8]) -> Option<Call>) -> Call {
        let (Call::Write(packed) | Call::Read(packed)) = &call;
        let (prefix, command) = Self::strip(packed);
        change(command).map_or(call, |changed| prefix.wrap(changed, &mut BytesMut::new()))
    }

    /// The prefix of encoded bytes, and the command behind it. `None` if they have no valid prefix.
    #[inline]
    pub(super) fn split(packed: &[u8]) -> Option<(Self, &[u8])> {
        let (&[opcode, byte], command) = packed.split_first_chunk()?;
        let is_valid =
            opcode == Self::OPCODE | command.first()? & READ_BIT && (1..=DATABASE | RESP2).contains(&byte);
        is_valid.then_some((Self(byte), command))
    }

    /// The same for a command that may have none.
    #[inline]
    pub(super) fn strip(packed: &[u8]) -> (Self, &[u8]) {
        Self::split(packed).unwrap_or((Self::NONE, packed))
    }
}
