//! `quorate export`: converts a backup to an RDB file or to JSON, key by key.

use std::fs;

use lexopt::Parser;

use super::dump::{self, json, rdb};
use crate::cli::arguments::Arguments;
use crate::cli::snapshot::{Output, with_file};
use crate::cli::{Failure, complain, print, say};
use crate::flags::{Choice, Usage};

const HELP: &str = "\
usage: quorate export SNAPSHOT --format rdb|json FILE

Writes the keys of a backup ('quorate snapshot save') with their values and deadlines: as an RDB file
that redis-server loads, or as one JSON object per line. Users and sessions are left out. SNAPSHOT and
FILE may be - for standard input and output.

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

pub(super) fn run(parser: Parser) -> Result<(), Failure> {
    let Some(arguments) = Arguments::parse("export", parser, &["format="], None)? else {
        print(HELP);
        return Ok(());
    };
    let [from, to] = arguments.exactly(["SNAPSHOT", "FILE"])?;
    let format = Format::parse("format", &arguments.required("format")?)?;
    if matches!([from, to].map(fs::canonicalize), [Ok(from), Ok(to)] if from == to) {
        return Err(Usage(format!("{} is the backup itself: name another file", to.display())).into());
    }
    let (mut output, mut keys) = (Output::create(to.as_ref(), format == Format::Rdb)?, 0_u64);
    let mut rdb = (format == Format::Rdb).then(|| rdb::Writer::begin(&mut |bytes| output.write(bytes)));
    with_file(from, |file| {
        dump::scan(file, &mut |item| {
            keys += 1;
            match &mut rdb {
                Some(rdb) => rdb.add(item, &mut |bytes| output.write(bytes)),
                None => output.write(json::line(item).as_bytes()),
            }
        })
    })?;
    if let Some(rdb) = rdb {
        rdb.end(&mut |bytes| output.write(bytes));
    }
    let report = if output.is_file() { say } else { complain };
    output.commit()?;
    report(format!("exported {keys} keys to {}", to.display()));
    Ok(())
}
