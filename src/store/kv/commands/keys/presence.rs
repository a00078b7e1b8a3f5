//! DEL, UNLINK, EXISTS, TOUCH and TYPE, and the query with which WATCH reads the versions of keys.

use alloc::vec::Vec;

use crate::command::{CommandInfo, Group, KeyAccess, KeyPositions, READ_FAST, WRITE, WRITE_FAST, command};
use crate::kv::encoding::meter::{FIND, STORE, copying};
use crate::kv::encoding::*;
use crate::kv::limits::old;
use crate::kv::store::{Db, DbIndex, DbMut, KvStore};
use crate::kv::{level, reply};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("del", -2, WRITE, KeyPositions::ALL, positional::<Del>)
        .with_arguments("key...").using(KeyAccess::RM_DELETE)
        .docs(Group::Generic, "1.0.0", "Delete a key")
        .complexity("O(N) where N is the number of keys that will be removed."),
    command("exists", -2, READ_FAST, KeyPositions::ALL, positional::<Exists>)
        .with_arguments("key...").using(KeyAccess::RO)
        .docs(Group::Generic, "1.0.0", "Determine if a key exists")
        .complexity("O(N) where N is the number of keys to check."),
    command("touch", -2, READ_FAST, KeyPositions::ALL, positional::<Exists>)
        .with_arguments("key...").using(KeyAccess::RO)
        .docs(Group::Generic, "3.2.1", "Count the keys that exist, and mark them as used")
        .complexity("O(N) where N is the number of keys that will be touched."),
    command("type", 2, READ_FAST, KeyPositions::ONE, positional::<Type>)
        .with_arguments("key").using(KeyAccess::RO)
        .docs(Group::Generic, "1.0.0", "Determine the type stored at key"),
    command("unlink", -2, WRITE_FAST, KeyPositions::ALL, positional::<Del>)
        .with_arguments("key...").using(KeyAccess::RM_DELETE)
        .docs(Group::Generic, "4.0.0", "Delete keys; the same as DEL")
        .complexity("O(N) where N is the number of keys that will be removed."),
];

pub(crate) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::write::<Del>(),
        OperationSpec::read::<Exists>(),
        OperationSpec::read::<Type>(),
        OperationSpec::read::<Versions>(),
    ],
    #[cfg(test)]
    examples: &["del a b", "exists a b", "touch a b", "type k", "unlink a b"],
};

struct Del;

impl Operation for Del {
    const OPCODE: u8 = 0x05;
    const NAME: &'static str = "DEL";
    const IS_BOUNDED: bool = true;
    type Arguments<'a> = Keys<'a>;

    /// The cost grows with the size of the values, because each deleted value is hashed in order to subtract it
    /// from the store's digest (its checksum).
    fn cost<'a>(meter: &mut Meter<'a>, mut keys: Keys<'a>) -> u64 {
        let finding = keys.len() as u64 * STORE;
        // Stop looking up keys once the sum exceeds `old::WORK`, the work limit below feature level 2, because
        // the exact cost does not matter beyond that.
        let sum =
            keys.try_fold(finding, |sum, Key(key)| (sum <= old::WORK).then(|| sum + copying(meter.len(key))));
        sum.unwrap_or(old::WORK + 1)
    }
}

impl Write for Del {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, keys: Keys<'_>, out: &mut Vec<u8>) -> Replied {
        const AHEAD: usize = 16;
        let (mut ahead, mut count) = (keys, 0);
        for (at, Key(key)) in keys.enumerate() {
            if at % AHEAD == 0 && ahead.len() > 1 {
                db.as_read().prefetch(ahead.by_ref().take(AHEAD).map(|Key(key)| key));
            }
            count += usize::from(db.delete(key));
        }
        reply::count(out, count);
        Ok(())
    }

    fn footprint(_: &Meter<'_>, _: Self::Arguments<'_>, _: Footprint) -> Footprint {
        Footprint::default()
    }
}

struct Exists;

impl Operation for Exists {
    const OPCODE: u8 = 0x84;
    const NAME: &'static str = "EXISTS";
    const IS_BOUNDED: bool = true;
    const MAY_JOIN: bool = true;
    type Arguments<'a> = Keys<'a>;

    fn cost<'a>(_: &mut Meter<'a>, keys: Keys<'a>) -> u64 {
        keys.len() as u64 * FIND
    }
}

impl Read for Exists {
    fn run(db: Db<'_>, keys: Keys<'_>, out: &mut Vec<u8>) -> Replied {
        db.prefetch(keys.map(|Key(key)| key));
        reply::count(out, keys.filter(|Key(key)| db.get(key).is_some()).count());
        Ok(())
    }
}

struct Type;

impl Operation for Type {
    const OPCODE: u8 = 0x94;
    const NAME: &'static str = "TYPE";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = Key<'a>;

    fn cost<'a>(_: &mut Meter<'a>, _: Key<'a>) -> u64 {
        FIND
    }
}

impl Read for Type {
    fn run(db: Db<'_>, Key(key): Key<'_>, out: &mut Vec<u8>) -> Replied {
        reply::simple(out, db.inspect(key).map_or("none", |entry| entry.value().type_name()).as_bytes());
        Ok(())
    }
}

/// The query behind WATCH, which returns a version number for each key. A missing key in database 0 has the
/// version 0.
///
/// The high bits of a version hold the index of the key's database, so one transaction can watch keys in
/// several databases.
#[doc(hidden)]
pub struct Versions;

impl Versions {
    /// The bit position of the database index within a version. The index takes the four bits below the sign
    /// bit. Most versions are log indexes, which never grow that large. The version of a hash is pseudo-random,
    /// and is truncated to the lower bits.
    const SHIFT: u32 = 59;

    /// The flag bit of a version that means "the key has been missing since the log index in the lower bits".
    /// Such a version is always even. That tells it apart from the pseudo-random version of a hash, which may
    /// have this bit set but is always odd.
    const MISSING: u64 = 1 << (Self::SHIFT - 1);

    /// Returns the version that records that a key was missing at the log index `index`.
    pub const fn missing_at(index: u64) -> u64 {
        Self::MISSING | (index << 1) & (Self::MISSING - 1)
    }

    /// Returns the log index from a version made by [`missing_at`](Self::missing_at), or `None` for any other
    /// version.
    pub fn missing_since(version: u64) -> Option<u64> {
        (version & (Self::MISSING | 1) == Self::MISSING).then_some((version & (Self::MISSING - 1)) >> 1)
    }

    /// Appends an array with the version of each key. `missing` is the version to report for a key that does
    /// not exist.
    pub(in crate::kv) fn answer(db: Db<'_>, keys: Keys<'_>, missing: u64, out: &mut Vec<u8>) {
        reply::array(out, keys.len());
        keys.for_each(|Key(key)| reply::integer(out, Self::of(db, key, missing).cast_signed()));
    }

    fn of(db: Db<'_>, key: &[u8], missing: u64) -> u64 {
        let version = Some(db.version(key)).filter(|it| *it != 0).unwrap_or(missing);
        (db.index().get() as u64) << Self::SHIFT | version & ((1 << Self::SHIFT) - 1)
    }

    /// Returns whether `key` is unchanged since WATCH obtained `version` for it.
    pub(in crate::kv) fn is_current(store: &KvStore, key: &[u8], version: u64) -> bool {
        let index = DbIndex::new(version >> Self::SHIFT).filter(|_| store.has(level::DATABASES));
        let db = store.db(index.unwrap_or(DbIndex::DEFAULT));
        match Self::missing_since(version).filter(|_| store.has_tombstones()) {
            Some(since) => db.is_missing_since(key, since),
            None => Self::of(db, key, 0) == version,
        }
    }
}

impl Operation for Versions {
    const OPCODE: u8 = 0x89;
    const NAME: &'static str = "WATCH";
    type Arguments<'a> = Keys<'a>;

    fn cost<'a>(_: &mut Meter<'a>, keys: Keys<'a>) -> u64 {
        keys.len() as u64 * FIND
    }
}

impl Read for Versions {
    fn run(db: Db<'_>, keys: Keys<'_>, out: &mut Vec<u8>) -> Replied {
        Self::answer(db, keys, 0, out);
        Ok(())
    }
}
