//! Parts of a program that was written against d2128ca. They need what the signatures in `old_paths.rs` do not
//! show: the traits that the types implement.
//!
//! Nothing here runs: it compiles, or a promise to users is broken. Then fix the library, not this file.
#![allow(dead_code)]

use std::fmt::Debug;
use std::io::Write;

use quorate_core::typed::Database;
use quorate_sqlite::{App, Error, ErrorKind, Migration, PlainBackup, Sqlite, rusqlite};
use serde::Serialize;
use serde::de::DeserializeOwned;

const FIRST: Migration = Migration::new(1, 0, "CREATE TABLE t (a)");

fn database<A: App>(
    sqlite: Sqlite<A>,
) -> impl Database<Command = A::Command, Query = A::Query, Reply = Result<A::Reply, A::Error>> + Debug {
    sqlite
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
