//! What was public in a release still is, and can be called, written, matched and implemented as it could then.
//! `.ci/old_paths.py` writes this file from rustdoc's JSON of each release up to 4abdc01.
//!
//! Nothing here runs: it compiles, or a promise to users is broken. Then fix the library, not this file.
#![allow(unused, deprecated, elided_lifetimes_in_paths, explicit_outlives_requirements, clippy::all)]

#[macro_use]
#[path = "../../../../tests/released/mod.rs"]
mod released;

use quorate_core::*;
use released::any;

mod in_quorate_sqlite {
    use super::*;
    use quorate_sqlite::{
        App, Error, ErrorKind, Migration, PlainBackup, Sqlite, Transaction, export_file, rusqlite,
    };
    implement! {
        [MyCommand: serde::ser::Serialize + serde::de::DeserializeOwned + Clone + Send, MyQuery:
        serde::ser::Serialize + serde::de::DeserializeOwned, MyReply: serde::ser::Serialize +
        serde::de::DeserializeOwned, MyError: serde::ser::Serialize + serde::de::DeserializeOwned +
        From<Error>] App, for (MyCommand, MyQuery, MyReply, MyError), where ['static] { type Command =
        MyCommand; type Query = MyQuery; type Reply = MyReply; type Error = MyError; fn apply(_:
        &Transaction<'_>, _: Self::Command) -> Result<Self::Reply, Self::Error> { any() } fn query(_:
        &Transaction<'_>, _: Self::Query) -> Result<Self::Reply, Self::Error> { any() } } const LEVEL: u64 =
        any(); const ALLOWS_RECURSION: bool = any(); const QUERY_TIMEOUT: std::time::Duration = any(); fn
        level(_: &Self::Command) -> u64 { any() } const FOREIGN_KEYS: bool = any(); fn register(_:
        &quorate_sqlite::rusqlite::Connection) -> quorate_sqlite::rusqlite::Result<()> { any() }
    }
    members! { Error: kind(&Self) -> ErrorKind, extended_code(&Self) -> Option<i32> }
    variants! { ErrorKind: Constraint, NoRows, Refused, Interrupted, Panicked, Other; _ }
    members! { Migration: new(u32, u64, &'static str) -> Self, number(&Self) -> u32, level(&Self) -> u64 }
    members! { [I1: AsRef<std::path::Path>] for (I1,), PlainBackup: create(I1) -> std::io::Result<Self> }
    members! { PlainBackup: finish(Self) -> std::io::Result<()> }
    members! {
        [A: App] Sqlite<A>: open(&std::path::Path) -> Result<Self, replica::StateError>, read(&Self,
        replica::Context, A::Query) -> Result<A::Reply, A::Error>
    }
    members! {
        [A: App, I1: AsRef<std::path::Path>] for (I1,), Sqlite<A>: export_file(I1) -> Result<replica::Export,
        replica::StateError>
    }
    members! {
        Transaction<'_>: migrate(&Self, &Migration) -> Result<bool, Error>, last_migration(&Self) ->
        Result<u32, Error>, context(&Self) -> replica::Context, cluster_level(&Self) -> u64,
        execute_batch(&Self, &str) -> Result<(), Error>, last_insert_rowid(&Self) -> i64
    }
    members! {
        [I1: quorate_sqlite::rusqlite::Params] for (I1,), Transaction<'_>: execute(&Self, &str, I1) ->
        Result<u64, Error>
    }
    members! {
        [T, I1: quorate_sqlite::rusqlite::Params, I2: FnOnce(&quorate_sqlite::rusqlite::Row<'_>) ->
        quorate_sqlite::rusqlite::Result<T>] for (T, I1, I2), Transaction<'_>: query_row::<T>(&Self, &str, I1,
        I2) -> Result<T, Error>, query_optional::<T>(&Self, &str, I1, I2) -> Result<Option<T>, Error>
    }
    members! {
        [T, I1: quorate_sqlite::rusqlite::Params, I2: FnMut(&quorate_sqlite::rusqlite::Row<'_>) ->
        quorate_sqlite::rusqlite::Result<T>] for (T, I1, I2), Transaction<'_>: query_rows::<T>(&Self, &str,
        I1, I2) -> Result<Vec<T>, Error>
    }
    functions! {
        [I1: AsRef<std::path::Path>]: export_file(I1) -> Result<replica::Export, replica::StateError>
    }
}
