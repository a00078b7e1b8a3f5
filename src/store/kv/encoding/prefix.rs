//! The two-byte prefix that tells the store which database an encoded command uses, and which RESP version its
//! client speaks.
//!
//! ```text
//! prefixed = 0x47 · byte · command     the opcode is 0xc7 before a read
//! byte     = the database in the low four bits, and 0x10 if the client speaks RESP2
//! ```
//!
//! The prefix exists from feature level 1 on. It can precede an operation of the command table, or a script. A
//! transaction or a pipeline has no prefix, because each of its commands has its own. A command without a
//! prefix runs in database 0 and replies in RESP3.

use bytes::{Bytes, BytesMut};

use super::{Packer, Parser, READ_BIT};
use crate::command::{Call, CommandError};
use crate::kv::reply::Protocol;
use crate::kv::store::{DATABASES, Db, DbIndex, DbMut, KvStore};

const DATABASE: u8 = 0x0f;
const RESP2: u8 = 0x10;

/// The database in which a command runs, and the RESP version of its client, packed into one byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Prefix(u8);

impl Prefix {
    pub(in crate::kv) const OPCODE: u8 = 0x47;

    /// The default of database 0 and RESP3. Commands with this default are encoded without a prefix.
    pub(crate) const NONE: Self = Self(0);

    /// The number of databases.
    pub(crate) const DATABASES: usize = DATABASES;

    /// Parses the arguments of a SELECT command, and returns the prefix for the selected database.
    pub(crate) fn select(argv: &[Bytes]) -> Result<Self, CommandError> {
        Parser::new(argv).take().map(|index: DbIndex| Self(index.get() as u8))
    }

    /// Returns a prefix with the same database, and with the RESP2 flag set to `is_resp2`.
    #[inline]
    pub(crate) const fn with_resp2(self, is_resp2: bool) -> Self {
        Self(self.0 & DATABASE | if is_resp2 { RESP2 } else { 0 })
    }

    /// Returns the database number.
    pub(crate) const fn number(self) -> u8 {
        self.0 & DATABASE
    }

    /// Returns the feature level that this prefix requires: 0 for the default prefix, and 1 for any other.
    #[inline]
    pub(crate) const fn level(self) -> u64 {
        (self.0 != 0) as u64
    }

    pub(in crate::kv) fn index(self) -> DbIndex {
        DbIndex::new(self.number()).unwrap_or_default()
    }

    const fn protocol(self) -> Protocol {
        if self.0 & RESP2 == 0 { Protocol::Resp3 } else { Protocol::Resp2 }
    }

    /// Returns a read handle on the database of this prefix, which replies in the prefix's RESP version.
    pub(in crate::kv) fn db(self, store: &KvStore) -> Db<'_> {
        store.db(self.index()).speaking(self.protocol())
    }

    /// Returns a write handle on the database of this prefix, which replies in the prefix's RESP version.
    pub(in crate::kv) fn db_mut(self, store: &mut KvStore, version: u64) -> DbMut<'_> {
        store.db_mut(self.index(), version).speaking(self.protocol())
    }

    /// Prepends this prefix to `call`, which must not have a prefix yet. The default prefix adds no bytes.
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

    /// Replaces the command in `call` by the result of `change`, and keeps the prefix. Returns `call` unchanged
    /// if `change` returns `None`.
    pub(in crate::kv) fn within(call: Call, change: impl FnOnce(&[u8]) -> Option<Call>) -> Call {
        let (Call::Write(packed) | Call::Read(packed)) = &call;
        let (prefix, command) = Self::strip(packed);
        change(command).map_or(call, |changed| prefix.wrap(changed, &mut BytesMut::new()))
    }

    /// Splits encoded bytes into the prefix and the command that follows it. Returns `None` if they do not
    /// begin with a valid prefix.
    #[inline]
    pub(in crate::kv) fn split(packed: &[u8]) -> Option<(Self, &[u8])> {
        let (&[opcode, byte], command) = packed.split_first_chunk()?;
        let is_valid =
            opcode == Self::OPCODE | command.first()? & READ_BIT && (1..=DATABASE | RESP2).contains(&byte);
        is_valid.then_some((Self(byte), command))
    }

    /// Splits encoded bytes into the prefix and the command. Bytes without a prefix get the default `NONE`.
    #[inline]
    pub(in crate::kv) fn strip(packed: &[u8]) -> (Self, &[u8]) {
        Self::split(packed).unwrap_or((Self::NONE, packed))
    }
}
