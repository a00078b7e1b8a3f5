//! Reads a folder of migration files, as sqlx, refinery, Flyway and diesel keep them.

use std::fs;
use std::path::Path;

/// The comment by which a file names its feature level.
const LEVEL: &str = "-- quorate level";

/// The comments with which other tools begin the part of a file that undoes the rest.
const DOWN: [&str; 3] = ["-- +goose down", "-- migrate:down", "-- +migrate down"];

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct File {
    pub(crate) name: String,
    pub(crate) path: String,
    pub(crate) level: u64,
}

/// Returns the migrations of `folder` in their order, or a sentence for the user.
pub(crate) fn read(folder: &Path) -> Result<Vec<File>, String> {
    let unreadable =
        |error| format!("cannot read {}: {error}; the path begins at Cargo.toml", folder.display());
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let (lowercase, within) = (name.to_lowercase(), path.join("up.sql"));
        let is_up = lowercase.ends_with(".sql") && !lowercase.ends_with(".down.sql");
        if !name.starts_with('.') && (is_up || within.exists()) {
            let path = if is_up { path } else { within };
            let text = fs::read_to_string(&path)
                .map_err(|error| format!("cannot read {name}: {error}; save it as UTF-8"))?;
            let level = level_in(&text).map_err(|why| format!("{name} {why}"))?;
            found.push((version_of(&name), File { name, path: path.to_string_lossy().into(), level }));
        }
    }
    found.sort_by(|one, other| (&one.0, &one.1.name).cmp(&(&other.0, &other.1.name)));
    if let Some((_, file)) = found.iter().find(|it| it.0.is_empty()) {
        Err(format!("the name {} has no number; begin it with one, as in 1_users.sql", file.name))
    } else if let Some([one, other]) = found.windows(2).find(|it| it[0].0 == it[1].0) {
        Err(format!(
            "{} and {} have the same number; give the newer file a higher one",
            one.1.name, other.1.name
        ))
    } else if found.is_empty() {
        Err(format!("{} has no file such as 1_users.sql", folder.display()))
    } else {
        Ok(found.into_iter().map(|it| it.1).collect())
    }
}

/// Returns the numbers with which a name begins, such as `[1, 2]` for `V1.2__users.sql`.
fn version_of(name: &str) -> Vec<u128> {
    name.trim_start_matches(['V', 'v']).split(['_', '-', '.', ' ']).map_while(|it| it.parse().ok()).collect()
}

fn level_in(text: &str) -> Result<u64, String> {
    let lines =
        || text.lines().map(|it| it.trim_start_matches('\u{feff}').trim()).filter(|it| it.starts_with("--"));
    if let Some(line) = lines().find(|line| DOWN.iter().any(|it| line.to_lowercase().starts_with(it))) {
        return Err(format!("would be undone at once by the SQL after `{line}`; remove that part"));
    }
    let is_about_level = |line: &&str| {
        let line = line[2..].trim_start().to_lowercase();
        line.strip_prefix("quorate")
            .is_some_and(|it| it.trim_start_matches([' ', ':', '-', '_']).starts_with("level"))
    };
    match lines().find(is_about_level) {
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

    /// Returns the names and the levels, or the error.
    fn list(files: &[(&str, &[u8])]) -> String {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let names = |files: Vec<File>| {
            Vec::from_iter(files.iter().map(|it| format!("{}@{}", it.name, it.level))).join(" ")
        };
        read(folder.path()).map_or_else(|why| why, names)
    }

    #[test]
    fn files_of_the_usual_tools_come_in_the_order_of_their_numbers() {
        let with_level = "\u{feff}-- quorate level 2\r\nSELECT 1".as_bytes();
        assert_eq!(
            list(&[("10_c.sql", with_level), ("9_b.SQL", b""), ("README.md", b""), (".#9_b.sql", b"")]),
            "9_b.SQL@0 10_c.sql@2"
        );
        assert_eq!(list(&[("V1.10__b.sql", b""), ("V1.9__a.sql", b"")]), "V1.9__a.sql@0 V1.10__b.sql@0");
        assert_eq!(list(&[("20240101_a.up.sql", b""), ("20240101_a.down.sql", b"")]), "20240101_a.up.sql@0");
        assert_eq!(
            list(&[("2024-01-02-1200_b/up.sql", b""), ("2024-01-02-1200_b/down.sql", b"")]),
            "2024-01-02-1200_b@0"
        );
    }

    #[test]
    fn each_mistake_names_its_file() {
        type Files<'a> = &'a [(&'a str, &'a [u8])];
        let cases: [(Files<'_>, &str); 6] = [
            (&[("users.sql", b"")], "users.sql has no number"),
            (&[("1_a.sql", b""), ("01_b.sql", b"")], "01_b.sql and 1_a.sql have the same number"),
            (&[("1_a.sql", b"\xff\xfeS\0")], "cannot read 1_a.sql"),
            (&[("1_a.sql", b"--Quorate level: 1")], "write it as `-- quorate level 1`"),
            (&[("1_a.sql", b"CREATE TABLE t (a);\n-- +goose Down\nDROP TABLE t")], "1_a.sql would be undone"),
            (&[], "has no file"),
        ];
        for (files, text) in cases {
            assert!(list(files).contains(text), "{}", list(files));
        }
    }
}
