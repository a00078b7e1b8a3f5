//! `quorate export`: converts a backup to an RDB file or to JSON, streaming it key by key.
//!
//! An export needs memory for twice the largest key. Servers disagree on how to store a stream's field or value
//! of exactly 16,378 or 2,097,146 bytes, and an export follows Redis 8.8 and Valkey 9.

use std::fs;

use lexopt::Parser;

use super::dump::rdb::{self, Dialect};
use super::dump::{self, Entry, Value, json};
use crate::cli::arguments::Arguments;
use crate::cli::snapshot::{Output, with_file};
use crate::cli::{Failure, complain, print, say};
use crate::flags::{Choice, Usage};

const HELP: &str = "\
usage: quorate export SNAPSHOT --format rdb|json FILE [--field-deadlines redis|valkey|drop]

Writes the keys and functions of a backup ('quorate snapshot save'), with TTLs: as an RDB file
that redis-server loads, or as one JSON object per line. Users and sessions are left out. SNAPSHOT and
FILE may be - for standard input and output.

  --field-deadlines redis|valkey|drop  needed for an RDB file if fields of hashes expire: write their
                                       TTLs for Redis 7.4 and later, for Valkey 9, or not at all

Exit codes: 0 done; 2 a flag or a file cannot be used, also a damaged file; 3 writing failed.
";

#[derive(Clone, Copy, PartialEq)]
enum Format {
    Rdb,
    Json,
}

impl Choice for Format {
    const WORDS: &[(&str, Self)] = &[("rdb", Self::Rdb), ("json", Self::Json)];
}

/// How to write the expiry times of hash fields to an RDB file. The user must choose, because Redis and Valkey
/// use incompatible encodings.
#[derive(Clone, Copy, PartialEq)]
enum FieldDeadlines {
    As(Dialect),
    Drop,
}

impl Choice for FieldDeadlines {
    const WORDS: &[(&str, Self)] =
        &[("redis", Self::As(Dialect::Redis)), ("valkey", Self::As(Dialect::Valkey)), ("drop", Self::Drop)];
}

pub(super) fn run(parser: Parser) -> Result<(), Failure> {
    let Some(arguments) = Arguments::parse("export", parser, &["format=", "field-deadlines="], None)? else {
        print(HELP);
        return Ok(());
    };
    let [from, to] = arguments.exactly(["SNAPSHOT", "FILE"])?;
    let format = Format::parse("format", &arguments.required("format")?)?;
    let choice =
        arguments.flag("field-deadlines").map(|word| Choice::parse("field-deadlines", word)).transpose()?;
    if choice.is_some() && format == Format::Json {
        return Err(Usage::flag("field-deadlines", "is for RDB files; JSON always has them").into());
    }
    if matches!([from, to].map(fs::canonicalize), [Ok(from), Ok(to)] if from == to) {
        return Err(Usage(format!("{} is the backup itself: name another file", to.display())).into());
    }
    let mut output = Output::create(to.as_ref(), format == Format::Rdb)?;
    let out = &mut |bytes: &[u8]| output.write(bytes);
    let (mut keys, mut dropped) = (0_u64, 0);
    let mut each = |write: dump::Visit<'_>| {
        with_file(from, |file| {
            dump::scan(file, &mut |entry| {
                keys += u64::from(!matches!(entry.value, Value::Library(_)));
                write(entry);
            })
        })
    };
    if format == Format::Json {
        each(&mut |entry| json::write(entry, out))?;
    } else {
        let dialect = if let Some(FieldDeadlines::As(dialect)) = choice { Some(dialect) } else { None };
        let mut writer = rdb::Writer::begin(dialect, out);
        each(&mut |entry| {
            dropped += if dialect.is_none() { field_deadlines(entry) } else { 0 };
            writer.add(entry);
        })?;
        // Fail before writing the RDB trailer. Data already sent to standard output then lacks its end, so no
        // server will load it.
        if dropped > 0 && choice.is_none() {
            return Err(Usage(format!(
                "{} has {dropped} fields of hashes with TTLs, which Redis and Valkey store in different ways: \
                 add --field-deadlines redis (7.4 and later), valkey (9 and later) or drop",
                from.display()
            ))
            .into());
        }
        writer.end();
    }
    let report = if output.is_file() { say } else { complain };
    output.commit()?;
    if dropped > 0 {
        report(format!("left out: the TTLs of {dropped} fields"));
    }
    report(format!("exported {keys} keys to {}", to.display()));
    Ok(())
}

fn field_deadlines(entry: Entry<'_>) -> usize {
    let Value::Collection(all) = entry.value else { return 0 };
    all.iter().filter(|field| field.expires_at.is_some()).count()
}
