//! Parts of a program that was written against the releases. They need what the signatures in `old_paths.rs` do not
//! show: the traits that the types implement, and the methods whose bounds have no public name.
//!
//! Nothing here runs: it compiles, or a promise to users is broken. Then fix the library, not this file.
#![allow(dead_code)]

use std::fmt::Debug;
use std::io::Write;

use quorate_core::typed::Database;
use quorate_mio::{CallError, Freshness, Handle, OnDisk};
use quorate_sqlite::{App, Error, ErrorKind, Migration, PlainBackup, Sqlite, rusqlite};
use serde::Serialize;
use serde::de::DeserializeOwned;

const FIRST: Migration = Migration::new(1, 0, "CREATE TABLE t (a)");

fn database<A: App>(
    sqlite: Sqlite<A>,
) -> impl Database<Command = A::Command, Query = A::Query, Reply = Result<A::Reply, A::Error>> + Debug {
    sqlite
}

fn closures<A: App>(node: &Handle<OnDisk<Sqlite<A>>>, freshness: Freshness) -> [Result<bool, CallError>; 2] {
    let read = |connection: &rusqlite::Connection| connection.is_autocommit();
    [node.read_with(read), node.read_local_with(freshness, read)]
}

fn traits() {
    fn value<T: Clone + Debug + Eq + Serialize + DeserializeOwned + Send + Sync>() {}
    fn error<
        T: std::error::Error + From<rusqlite::Error> + From<&'static str> + From<String> + Into<String>,
    >() {
    }
    fn output<T: Write + Debug + Send + 'static>() {}

    let _ = (value::<Error>, value::<ErrorKind>, value::<Migration>, error::<Error>, output::<PlainBackup>);
}
