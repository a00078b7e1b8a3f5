//! Redis's flags, groups and ACL categories of commands.

use super::name::is_same;

/// The Redis command flags that affect how this server treats a command. A command spec lists its flags as
/// strings, the way `COMMAND` shows them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flag {
    Write,
    Readonly,
    /// The command is refused when the data has reached `maxmemory`.
    DenyOom,
    Admin,
    Pubsub,
    NoScript,
    Fast,
    /// Every connection may run the command, even before it logs in.
    NoAuth,
    NoMandatoryKeys,
}

impl Flag {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Write => "write",
            Self::Readonly => "readonly",
            Self::DenyOom => "denyoom",
            Self::Admin => "admin",
            Self::Pubsub => "pubsub",
            Self::NoScript => "noscript",
            Self::Fast => "fast",
            Self::NoAuth => "no_auth",
            Self::NoMandatoryKeys => "no_mandatory_keys",
        }
    }
}

pub(crate) const READ: &[&str] = &["readonly"];
pub(crate) const READ_FAST: &[&str] = &["readonly", "fast"];
pub(crate) const WRITE: &[&str] = &["write"];
pub(crate) const WRITE_FAST: &[&str] = &["write", "fast"];
pub(crate) const GROW: &[&str] = &["write", "denyoom"];
pub(crate) const GROW_FAST: &[&str] = &["write", "denyoom", "fast"];
pub(crate) const GROW_COUNTED: &[&str] = &["write", "denyoom", "movablekeys"];

/// The groups of commands in Redis's documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Group {
    /// Commands for single bits of a string.
    Bitmap,
    /// Commands for keys of any type.
    Generic,
    /// Commands for the whole database.
    Server,
    /// Commands for strings.
    String,
    /// Commands of a custom service, which are not part of Redis.
    Module,
    /// Commands about a Redis Cluster.
    Cluster,
    /// Commands about one connection.
    Connection,
    /// Commands for channels and their messages.
    Pubsub,
    /// Commands for scripts.
    Scripting,
    /// Commands that begin and end transactions.
    Transactions,
    /// Commands for hashes.
    Hash,
    /// Commands for lists.
    List,
    /// Commands for sets.
    Set,
    /// Commands for sorted sets.
    SortedSet,
    /// Commands for streams.
    Stream,
    /// Commands for HyperLogLogs.
    HyperLogLog,
    /// Commands for geospatial indexes.
    Geo,
}

impl Group {
    /// Returns the name that Redis uses for this group.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Bitmap => "bitmap",
            Self::Generic => "generic",
            Self::Server => "server",
            Self::String => "string",
            Self::Module => "module",
            Self::Cluster => "cluster",
            Self::Connection => "connection",
            Self::Pubsub => "pubsub",
            Self::Scripting => "scripting",
            Self::Transactions => "transactions",
            Self::Hash => "hash",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "sorted-set",
            Self::Stream => "stream",
            Self::HyperLogLog => "hyperloglog",
            Self::Geo => "geo",
        }
    }

    /// Returns the ACL category for the commands of this group that read or write keys.
    pub(super) const fn category(self) -> Categories {
        match self {
            Self::String => const { Categories::of("string") },
            Self::Bitmap => const { Categories::of("bitmap") },
            Self::Hash => const { Categories::of("hash") },
            Self::List => const { Categories::of("list") },
            Self::Set => const { Categories::of("set") },
            Self::SortedSet => const { Categories::of("sortedset") },
            Self::Stream => const { Categories::of("stream") },
            Self::HyperLogLog => const { Categories::of("hyperloglog") },
            Self::Geo => const { Categories::of("geo") },
            Self::Generic | Self::Server => const { Categories::of("keyspace") },
            Self::Module
            | Self::Cluster
            | Self::Connection
            | Self::Pubsub
            | Self::Scripting
            | Self::Transactions => Categories::NONE,
        }
    }
}

/// A set of Redis's ACL categories.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Categories(u32);

impl Categories {
    /// The names of all Redis ACL categories, in Redis's order. The list is complete so that any ACL rule
    /// written for Redis is also valid here.
    #[rustfmt::skip]
    pub(crate) const NAMES: [&str; 21] = [
        "keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap", "hyperloglog", "geo",
        "stream", "pubsub", "admin", "fast", "slow", "blocking", "dangerous", "connection", "transaction", "scripting",
    ];

    pub(crate) const NONE: Self = Self(0);
    pub(crate) const FAST: Self = Self::of("fast");
    pub(crate) const SLOW: Self = Self::of("slow");
    pub(crate) const CONNECTION: Self = Self::of("connection");
    pub(crate) const TRANSACTION: Self = Self::of("transaction");
    pub(crate) const PUBSUB: Self = Self::of("pubsub");
    pub(crate) const SCRIPTING: Self = Self::of("scripting");
    pub(crate) const DANGEROUS: Self = Self::of("dangerous");
    pub(crate) const ADMIN: Self = Self::of("admin");
    pub(super) const READ: Self = Self::of("read");
    pub(super) const WRITE: Self = Self::of("write");

    /// Returns the category called `name`. Intended for constants, where an unknown name causes a compile-time
    /// error.
    pub(crate) const fn of(name: &str) -> Self {
        let mut at = 0;
        while !is_same(Self::NAMES[at], name) {
            at += 1;
        }
        Self(1 << at)
    }

    pub(crate) fn find(name: &[u8]) -> Option<Self> {
        Self::NAMES
            .iter()
            .position(|known| name.eq_ignore_ascii_case(known.as_bytes()))
            .map(|at| Self(1 << at))
    }

    pub(crate) const fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) const fn contain(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    pub(crate) fn names(self) -> impl Iterator<Item = &'static str> {
        (0..).zip(Self::NAMES).filter(move |(at, _)| self.contain(Self(1 << at))).map(|(_, name)| name)
    }
}
