//! Reads a folder of migration files, as sqlx, diesel, refinery, Flyway, Prisma, goose and dbmate keep them.

use std::fs;
use std::path::{Path, PathBuf};

/// The comment by which a file names its feature level.
const LEVEL: &str = "-- quorate level";

/// The files that hold the SQL of a migration that has a folder of its own.
const WITHIN: [&str; 2] = ["up.sql", "migration.sql"];

/// The numbers with which a name begins.
type Version = Vec<u128>;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct File {
    /// The path of the migration's file or folder, within the folder of all migrations.
    pub(crate) name: String,
    pub(crate) path: String,
    /// The numbers of the version, joined by dots. **Databases store this.**
    pub(crate) version: String,
    pub(crate) level: u64,
    /// The SQL that runs, if that is only a part of the file.
    pub(crate) part: Option<String>,
}

/// A file, or a folder that is one migration.
struct Entry {
    version: Version,
    name: String,
    /// The file with the SQL, unless the entry has none that runs.
    sql: Option<PathBuf>,
    /// Whether the name begins with `U`, which Flyway takes for an undo, and refinery for a migration.
    may_undo: bool,
}

/// Returns the migrations of `folder` in their order, or a sentence for the user.
pub(crate) fn read(folder: &Path) -> Result<Vec<File>, String> {
    let mut entries = Vec::new();
    collect(folder, "", &mut entries)?;
    entries.sort_by(|one, other| (&one.version, &one.name).cmp(&(&other.version, &other.name)));
    let mut files = Vec::new();
    for group in entries.chunk_by(|one, other| one.version == other.version) {
        let has_plain = group.iter().any(|it| it.sql.is_some() && !it.may_undo);
        let mut runnable = group.iter().filter_map(|it| Some((it, it.sql.as_ref()?)));
        let mut next = || runnable.find(|it| !(has_plain && it.0.may_undo));
        match (next(), next()) {
            (Some((Entry { name, version, .. }, _)), _) if version.is_empty() => {
                return Err(format!(
                    "the name {name} has no number; begin it with one, as in 1_users.sql, or move it out of the folder"
                ));
            }
            (Some((one, _)), Some((other, _))) => {
                return Err(format!(
                    "{} and {} have the same number; give the newer file another",
                    one.name, other.name
                ));
            }
            (Some((entry, path)), None) => files.push(File::read(entry, path)?),
            (None, _) if group[0].version.is_empty() => {}
            (None, _) => {
                return Err(format!(
                    "{} looks like a migration, but has no SQL to run; put its changes into a .sql file with its number, \
                     or move it out of the folder",
                    group[0].name
                ));
            }
        }
    }
    if files.is_empty() {
        Err(format!("{} has no file such as 1_users.sql", folder.display()))
    } else {
        Ok(files)
    }
}

/// Adds the entries of `folder` and of its subfolders, whose names begin with `prefix`.
fn collect(folder: &Path, prefix: &str, entries: &mut Vec<Entry>) -> Result<(), String> {
    let unreadable =
        |error| format!("cannot read {}: {error}; the path begins at Cargo.toml", folder.display());
    for entry in fs::read_dir(folder).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        let own = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let (name, lowercase) = (format!("{prefix}{own}"), own.to_lowercase());
        let within = WITHIN.iter().map(|it| path.join(it)).find(|it| it.exists());
        if own.starts_with('.') || lowercase.ends_with(".md") {
            continue;
        } else if path.is_dir() && within.is_none() {
            collect(&path, &format!("{name}/"), entries)?;
            continue;
        }
        let is_up = lowercase.ends_with(".sql") && !lowercase.ends_with(".down.sql");
        let sql = within.or(is_up.then_some(path));
        entries.push(Entry { version: version_of(&own), name, sql, may_undo: own.starts_with('U') });
    }
    Ok(())
}

/// Returns the version of a name, such as `[1, 2]` for `V1.2__users.sql`. The date and the time of diesel, as in
/// `2025-02-01-120000_roles`, are one number, so that they sort among the timestamps of its older releases.
fn version_of(name: &str) -> Version {
    let is_number = |part: &&str| !part.is_empty() && part.bytes().all(|it| it.is_ascii_digit());
    let name = name.trim_start_matches(['V', 'v', 'U']);
    let mut parts = Vec::from_iter(name.split(['_', '-', '.', ' ']).take_while(is_number).map(String::from));
    if parts.iter().map(String::len).take(4).eq([4, 2, 2, 6]) {
        let time = parts.drain(..4).collect();
        parts.insert(0, time);
    }
    parts.iter().map_while(|it| it.parse().ok()).collect()
}

impl File {
    fn read(Entry { name, version, .. }: &Entry, path: &Path) -> Result<Self, String> {
        let text = fs::read_to_string(path)
            .map_err(|error| format!("cannot read {name}: {error}; save it as UTF-8"))?;
        let up = up_part(&text).map_err(|why| format!("{name} {why}"))?;
        Ok(Self {
            name: name.clone(),
            path: path.to_string_lossy().into(),
            version: Vec::from_iter(version.iter().map(u128::to_string)).join("."),
            level: level_in(&up).map_err(|why| format!("{name} {why}"))?,
            part: (up != text).then_some(up),
        })
    }
}

/// Returns a line without its spacing, if it is a comment.
fn comment(line: &str) -> Option<&str> {
    Some(line.trim_start_matches('\u{feff}').trim()).filter(|it| it.starts_with("--"))
}

/// Leaves out the parts that goose, dbmate and sql-migrate run to undo a migration.
fn up_part(text: &str) -> Result<String, String> {
    let (mut up, mut is_down) = (String::new(), false);
    for line in text.split_inclusive('\n') {
        let lowercase = comment(line).map(|it| it[2..].to_lowercase()).unwrap_or_default();
        match Vec::from_iter(lowercase.split_whitespace())[..] {
            ["+goose" | "+migrate", "up", ..] | ["migrate:up", ..] => is_down = false,
            // These tools need no semicolon at the end of a part.
            ["+goose" | "+migrate", "down", ..] | ["migrate:down", ..] => {
                is_down = true;
                up += ";\n";
            }
            _ if is_down => {}
            ["+goose" | "+migrate", "statementend"] => up += ";\n",
            ["+goose", "envsub", "on"] => {
                return Err(
                    "takes values from the environment, which differs between nodes; write them out".into()
                );
            }
            _ => up += line,
        }
    }
    Ok(up)
}

fn level_in(text: &str) -> Result<u64, String> {
    let is_about_level = |line: &&str| {
        let line = line[2..].trim_start().to_lowercase();
        line.strip_prefix("quorate")
            .is_some_and(|it| it.trim_start_matches([' ', ':', '-', '_']).starts_with("level"))
    };
    match text.lines().filter_map(comment).find(is_about_level) {
        Some(line) => {
            let level = line.strip_prefix(LEVEL).and_then(|it| it.trim().parse().ok());
            level.ok_or(format!("has the line `{line}`; write it as `{LEVEL} 1`"))
        }
        None => Ok(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the names, the versions and the levels, or the error.
    fn list(files: &[(&str, &[u8])]) -> String {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let names = |files: Vec<File>| {
            Vec::from_iter(files.iter().map(|it| format!("{}={}@{}", it.name, it.version, it.level)))
                .join(" ")
        };
        read(folder.path()).map_or_else(|why| why, names)
    }

    fn list_empty(names: &str) -> String {
        list(&Vec::from_iter(names.split(' ').map(|it| (it, &b""[..]))))
    }

    #[test]
    fn files_of_the_usual_tools_come_in_the_order_of_their_versions() {
        let with_level = "\u{feff}-- quorate level 2\r\nSELECT 1".as_bytes();
        assert_eq!(
            list(&[("10_c.sql", with_level), ("09_b.SQL", b""), ("README.md", b""), (".#9_b.sql", b"")]),
            "09_b.SQL=9@0 10_c.sql=10@2"
        );
        for (names, expected) in [
            ("V1.10__b.sql V1.9__a.sql U1.9__a.sql", "V1.9__a.sql=1.9@0 V1.10__b.sql=1.10@0"),
            ("V1__a.sql 2025/U2__b.sql V3__c.sql mod.rs", "V1__a.sql=1@0 2025/U2__b.sql=2@0 V3__c.sql=3@0"),
            ("20240101_a.up.sql 20240101_a.down.sql", "20240101_a.up.sql=20240101@0"),
            ("7_a/migration.sql migration_lock.toml", "7_a=7@0"),
            ("0000_a.sql meta/0000_snapshot.json meta/_journal.json", "0000_a.sql=0@0"),
            (
                "2024-01-02-120000-0000_b/up.sql 2024-01-02-120000-0000_b/down.sql 20170101000000_a/up.sql",
                "20170101000000_a=20170101000000@0 2024-01-02-120000-0000_b=20240102120000.0@0",
            ),
        ] {
            assert_eq!(list_empty(names), expected);
        }
    }

    #[test]
    fn only_the_up_parts_of_a_file_run() {
        for (text, expected) in [
            ("-- +goose Up\r\nA\r\n-- +goose Down\r\nB", "A\r\n;\n"),
            ("--+goose StatementBegin\nA\n-- +goose StatementEnd\nB;", "--+goose StatementBegin\nA\n;\nB;"),
            ("-- migrate:up transaction:false\nA;\n-- migrate:down\nB;\n-- migrate:up\nC;", "A;\n;\nC;"),
            ("\u{feff}-- +migrate Down\nB;\n-- +migrate Up\nA;", ";\nA;"),
        ] {
            assert_eq!(up_part(text).unwrap(), expected);
        }
    }

    #[test]
    fn each_mistake_names_its_file() {
        for (names, text) in [
            ("1_a.sql seeds/users.sql", "seeds/users.sql has no number"),
            ("1_a.sql old/01_b.sql", "1_a.sql and old/01_b.sql have the same number"),
            ("V1__a.sql V2__b.rs", "V2__b.rs looks like a migration"),
            ("1_a.sql 2_b.down.sql", "2_b.down.sql looks like a migration"),
            ("1_a.sql 2_b/down.sql", "2_b/down.sql has no number"),
            ("README.md", "has no file"),
        ] {
            assert!(list_empty(names).contains(text), "{}", list_empty(names));
        }
        for (bytes, text) in [
            (&b"\xff\xfeS\0"[..], "cannot read 1_a.sql"),
            (b"--Quorate level: 1", "write it as `-- quorate level 1`"),
            (b"-- +goose ENVSUB ON", "1_a.sql takes values from the environment"),
        ] {
            assert!(list(&[("1_a.sql", bytes)]).contains(text), "{text}");
        }
    }
}
