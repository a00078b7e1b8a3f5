//! The migrations that are part of a program, and that its nodes send by themselves.
//!
//! The node decides when to send one (`node/embedded/setup.rs` of the core). This file tells it which are due: those that no
//! record of the database names.
//!
//! Two kinds of records name their file in another way than by its version. Those of release 0.2.0 have only a hash, and those
//! of an import only the version that another tool has given the file. A node *converts* both before it sends any file.

use std::collections::BTreeMap;
use std::sync::Mutex;

use quorate_core::bytes::Bytes;
use quorate_core::internal::{Setup, has_effects};
use quorate_core::raft::Version;
use quorate_core::replica::{Outcome, Refused};
use quorate_core::typed::{decode, decode_reply, encode_checked};
use sha2::{Digest, Sha384};

use crate::migration::{Record, hash};
use crate::script::CONVERT;
use crate::{App, Migration, lock};

/// The advice for a database whose import has not found out which migrations it has.
pub(crate) const NAME_THE_LAST: &str = "import the file with the name of the last migration that has run on it, or with \
                                        `none`: --migrated-through NAME on the command line, or Sqlite::export_migrated_file";

/// What `#[calls]` tells the crate about the migrations of `A`.
#[derive(Debug)]
pub struct Migrations<A: App + ?Sized> {
    /// The migrations, in the order of their versions.
    pub files: &'static [File],
    /// Puts a migration into its command.
    pub to_command: fn(Migration) -> A::Command,
    /// Returns whether `to_command` has made this command.
    pub is_migration: fn(&A::Command) -> bool,
    /// Returns the text of a migration's error.
    pub explain: fn(A::Error) -> String,
}

/// One migration of a folder.
#[derive(Debug)]
pub struct File {
    /// The path within the folder.
    pub name: &'static str,
    /// The numbers with which the name begins, joined by dots.
    pub version: &'static str,
    /// The feature level.
    pub level: u64,
    /// The statements.
    pub sql: &'static str,
}

impl File {
    pub(crate) fn own_name(&self) -> &'static str {
        self.name.rsplit('/').next().unwrap_or_default()
    }

    /// Returns whether sqlx has computed its `checksum` from this file, as any system checks it out.
    fn has_checksum(&self, checksum: &str) -> bool {
        let plain = self.sql.replace("\r\n", "\n");
        let digits =
            |text: &str| String::from_iter(Sha384::digest(text).iter().map(|it| format!("{it:02X}")));
        checksum.is_empty()
            || [self.sql, &plain, &plain.replace('\n', "\r\n")].into_iter().any(|it| digits(it) == checksum)
    }

    /// Returns the version under which sqlx, diesel and refinery record this file.
    fn version_of_tools(&self) -> String {
        plain_version(self.own_name().trim_start_matches(['V', 'U']).split('_').next().unwrap_or_default())
    }
}

/// Returns another tool's version without dashes and leading zeros.
pub(crate) fn plain_version(version: &str) -> String {
    let digits = version.replace('-', "");
    digits.parse::<u128>().map_or(digits, |it| it.to_string())
}

/// What a database lacks of a folder.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The records that must be converted, as they will then be.
    converted: Vec<Record>,
    /// The positions of the files that have not run.
    missing: Vec<usize>,
    /// The highest number of any record.
    last: i64,
}

/// The migrations of a program, and those that its database has run.
pub(crate) struct Folder {
    pub(crate) files: &'static [File],
    hashes: Vec<String>,
    encode: fn(Migration) -> Option<Bytes>,
    error_in: fn(Outcome) -> Option<String>,
    level_of: fn(&[u8]) -> u64,
    /// The plan as of the last commit, or why the database does not fit the files.
    plan: Mutex<Result<Plan, String>>,
    /// The last error of a statement that was written for another schema.
    misfit: Mutex<Option<String>>,
}

impl Folder {
    pub(crate) fn of<A: App>() -> Option<Self> {
        let files = A::MIGRATIONS?.files;
        (!files.is_empty()).then(|| Self {
            files,
            hashes: files.iter().map(|it| hash(it.sql)).collect(),
            encode: |migration| encode_checked(&(A::MIGRATIONS?.to_command)(migration)).ok(),
            error_in: |outcome| match decode_reply::<crate::Outcome<A>>(outcome) {
                Ok(result) => result.err().map(A::MIGRATIONS?.explain),
                Err(error) => Some(error.to_string()),
            },
            level_of: |command| decode(command).map_or(0, |it| A::level(&it)),
            plan: Mutex::new(Ok(Plan { missing: (0..files.len()).collect(), ..Plan::default() })),
            misfit: Mutex::default(),
        })
    }

    pub(crate) fn note_misfit(&self, misfit: String) {
        *lock(&self.misfit) = Some(misfit);
    }

    /// Takes the `records` of the last commit, and whether they are those of an import that no program has checked.
    pub(crate) fn follow(&self, records: &[Record], is_import_unchecked: bool) {
        let advise = |why| format!("{why}; or use a new directory, and {NAME_THE_LAST}");
        *lock(&self.plan) = match is_import_unchecked {
            true if records.is_empty() => Err(format!(
                "the imported database has tables, but does not say which migrations have made them, so none was run; \
                 use a new directory, and {NAME_THE_LAST}"
            )),
            true => self.plan_import(records).map_err(advise),
            false => plan(self.files, &self.hashes, records),
        };
    }

    pub(crate) fn plan_import(&self, records: &[Record]) -> Result<Plan, String> {
        let plan = plan(self.files, &self.hashes, records)?;
        check_import(self.files, records, &plan).map(|()| plan)
    }
}

/// Fails if the tool that has written the `records` would not go on as `plan` does. Later a file may be deleted.
fn check_import(files: &[File], records: &[Record], plan: &Plan) -> Result<(), String> {
    let has_file = |record: &&Record| plan.converted.iter().any(|it| it.number == record.number);
    if let Some(stray) = records.iter().filter(|it| it.is_imported()).find(|it| !has_file(it)) {
        let version = stray.version.as_deref().unwrap_or_default();
        return Err(format!(
            "the database has run migration {version}, which no file has, and which may run again under another name; \
             restore the file with that version"
        ));
    }
    let is_of_sqlx = records.iter().any(|it| it.checksum_of_sqlx().is_some());
    match plan.missing.iter().map(|at| files[*at].name).find(|it| is_of_sqlx && it.contains('/')) {
        Some(name) => Err(format!(
            "{name} would run, although sqlx leaves subfolders out; move it out of the folder, or up if it should run"
        )),
        None => Ok(()),
    }
}

/// Compares the `records` of a database with `files`, which have these `hashes`.
fn plan(files: &[File], hashes: &[String], records: &[Record]) -> Result<Plan, String> {
    let by_version = BTreeMap::from_iter(files.iter().map(|it| it.version).zip(0..));
    let (mut has_run, mut converted, mut strays) = (vec![false; files.len()], Vec::new(), Vec::new());
    // Files may have equal hashes, so the records with a version take theirs first.
    let (named, unnamed): (Vec<_>, Vec<_>) = records.iter().partition(|it| it.version.is_some());
    for record in named.into_iter().chain(unnamed) {
        let mut free = (0..files.len()).filter(|at| !has_run[*at]);
        let found = match &record.version {
            Some(version) if record.is_imported() => {
                free.find(|at| files[*at].version_of_tools() == *version)
            }
            Some(version) => by_version.get(version.as_str()).copied(),
            None => free.find(|at| hashes[*at] == record.hash),
        };
        let Some(at) = found else {
            strays.extend((!record.is_imported()).then_some(record));
            continue;
        };
        has_run[at] = true;
        let is_unchanged = match record.is_imported() {
            true => record.checksum_of_sqlx().is_none_or(|it| files[at].has_checksum(it)),
            false => record.hash == hashes[at],
        };
        if !is_unchanged {
            return Err(format!(
                "the migration {} has run with other SQL than its file has; restore the file as it was, and put the \
                 change into a new file",
                files[at].name
            ));
        } else if record.is_imported() || record.version.is_none() {
            let version = Some(files[at].version.into());
            converted.push(Record { number: record.number, hash: hashes[at].clone(), version });
        }
    }
    let missing = Vec::from_iter((0..files.len()).filter(|at| !has_run[*at]));
    // A record without a file is usual: a newer build has the file, or the user has deleted it. But it may also belong to a
    // missing file that was changed or renamed, and that must not run again.
    for (stray, at) in strays.iter().rev().flat_map(|stray| missing.iter().map(move |at| (stray, *at))) {
        let (number, name) = (stray.number, files[at].name);
        return Err(match &stray.version {
            None => format!(
                "migration {number} has run with other SQL than any file has, so {name} was not run; restore the files as \
                 they were, and put the change into a new file"
            ),
            Some(version) if stray.hash == hashes[at] => format!(
                "the SQL of {name} has run as version {version}; restore the file with that version, in place of this file \
                 if it was renamed"
            ),
            // The database may be an old backup, which lacks some of the deleted files too.
            Some(version) if missing.len() == files.len() => format!(
                "the database has run none of this build's files, so {name} was not run; restore the files from version \
                 {version} on"
            ),
            Some(_) => continue,
        });
    }
    Ok(Plan { converted, missing, last: records.last().map_or(0, |it| it.number) })
}

/// The conversion has the position after the last file.
impl Setup for Folder {
    fn due(&self, version: Version) -> Result<Vec<usize>, String> {
        let plan = lock(&self.plan);
        let Plan { converted, missing, .. } = plan.as_ref().map_err(String::clone)?;
        let conversion = (has_effects(version) && !converted.is_empty()).then_some(self.files.len());
        let allowed = missing.iter().copied().take_while(|at| self.files[*at].level <= version.machine);
        Ok(conversion.into_iter().chain(allowed).collect())
    }

    fn take_misfit(&self) -> Option<String> {
        lock(&self.misfit).take()
    }

    fn command(&self, at: usize, version: Version) -> Option<Bytes> {
        let plan = lock(&self.plan);
        let Plan { converted, missing, last } = plan.as_ref().ok()?;
        let Some(file) = self.files.get(at) else {
            return Some([CONVERT, &encode_checked(converted).ok()?].concat().into());
        };
        // Release 0.2.0 knows only the number, which is right only while the file is missing.
        let number = u32::try_from(*last).ok().filter(|_| missing.contains(&at))?.checked_add(1)?;
        let migration = Migration::new(number, file.level, file.sql);
        (self.encode)(migration.with_version(has_effects(version).then_some(file.version)))
    }

    fn level(&self, at: usize) -> u64 {
        self.files.get(at).map_or(0, |it| it.level)
    }

    fn level_of(&self, command: &[u8]) -> u64 {
        (self.level_of)(command)
    }

    fn failure(&self, at: usize, outcome: Outcome) -> Option<String> {
        let file = self.files.get(at);
        let why = match outcome {
            Outcome::Reply(reply) if file.is_none() => (!reply.is_empty()).then(|| String::from_utf8_lossy(&reply).into())?,
            Outcome::Reply(_) => (self.error_in)(outcome)?,
            Outcome::Refused(Refused::TooLarge) => {
                "it is longer than a command may be; split it, or found the cluster from a database with export_file".into()
            }
            Outcome::Unreadable(why) => String::from_utf8_lossy(&why).into(),
            _ => return None,
        };
        let name = file.map_or("of the table quorate_migrations", |it| it.name);
        Some(format!("the migration {name} has failed, and has changed nothing: {why}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the plan for records such as `1=a`, which is the version 1 with the hash `a`. The version may be empty.
    fn plan_for(records: &str) -> Result<(Vec<String>, Vec<usize>), String> {
        let file = |name, version| File { name, version, level: 0, sql: "" };
        let files = [
            file("001_a.sql", "1"),
            file("old/V2__b.sql", "2"),
            file("3_10_c.sql", "3.10"),
            file("4_a.sql", "4"),
        ];
        let record = |(number, text): (i64, &str)| {
            let (version, hash) = text.split_once('=').unwrap();
            Record {
                number,
                hash: format!("hash:{hash}"),
                version: (!version.is_empty()).then(|| version.into()),
            }
        };
        let records = Vec::from_iter((1..).zip(records.split_whitespace()).map(record));
        let found = plan(&files, &["a", "b", "c", "a"].map(|it| format!("hash:{it}")), &records)?;
        let text = |it: &Record| format!("{}:{}={}", it.number, it.version.as_ref().unwrap(), &it.hash[5..]);
        Ok((found.converted.iter().map(text).collect(), found.missing))
    }

    #[test]
    fn files_without_a_record_are_missing_and_other_records_are_converted() {
        let cases: [(&str, &[&str], &[usize]); 6] = [
            ("", &[], &[0, 1, 2, 3]),
            ("1=a 3.10=c", &[], &[1, 3]),
            ("0=deleted 1=a 2=b 5=newer", &[], &[2, 3]),
            ("=a =c =a", &["1:1=a", "2:3.10=c", "3:4=a"], &[1]),
            ("=a =b =c =a =newer", &["1:1=a", "2:2=b", "3:3.10=c", "4:4=a"], &[]),
            ("0=imported 1=imported 2=imported 3=imported:sqlx:", &["2:1=a", "3:2=b", "4:3.10=c"], &[3]),
        ];
        for (records, converted, missing) in cases {
            let found = plan_for(records).unwrap();
            assert!(found.0 == converted && found.1 == missing, "{records}: {found:?}");
        }
    }

    #[test]
    fn file_that_may_have_run_in_another_form_is_refused() {
        for (records, text) in [
            ("2=changed", "old/V2__b.sql has run with other SQL"),
            ("=a =changed", "migration 2 has run with other SQL than any file"),
            ("1=a 7=b", "the SQL of old/V2__b.sql has run as version 7"),
            ("1=imported:sqlx:00", "001_a.sql has run with other SQL"),
            ("0=x 0.1=y", "restore the files from version 0.1 on"),
        ] {
            assert!(plan_for(records).unwrap_err().contains(text), "{records}");
        }
    }
}
