//! Compares the described exit codes with the constants, and with the help text of each command.

use std::collections::BTreeSet;

use super::{check_same, in_repository, page_path, read, sources, table_rows};

/// The pairs of a command and an exit code in the page's tables.
fn described() -> BTreeSet<(String, u8)> {
    let page = read(&page_path("exit_codes.md"));
    table_rows(&page).map(|row| (row[0].to_owned(), row[1].parse().expect("an exit code"))).collect()
}

#[test]
fn documented_exit_codes_match_the_constants_in_the_code() {
    use quorate::node::Fault;

    use crate::cli::{NO_SUCH_KEY, NOT_DONE, NOT_KNOWN};

    let described = described();
    let of = |command: &str| described.iter().filter(|it| it.0 == command).map(|it| it.1).collect();
    let serve = [0, Fault::DIRECTORY, Fault::DISK, Fault::FENCED, Fault::BROKEN, Fault::OUTDATED];
    check_same("exit_codes.md, for serve,", &of("serve"), &serve.into());
    check_same("exit_codes.md, for get,", &of("get"), &[0, NO_SUCH_KEY, 2, NOT_DONE, NOT_KNOWN].into());
}

#[test]
fn documented_exit_codes_match_the_help_texts() {
    let mut in_help = BTreeSet::new();
    for file in sources(&in_repository("driver/src/cli")) {
        for help in file.split("usage: quorate ").skip(1) {
            let Some((_, rest)) = help.split_once("\nExit code") else { continue };
            // `get`, `put`, `append` and `del` share a text, which has a placeholder for the name.
            let command = help.split_whitespace().next().filter(|it| !it.starts_with('{')).unwrap_or("get");
            let words = rest.split('"').next().unwrap_or_default().split_whitespace();
            in_help.extend(words.filter_map(|word| Some((command.to_owned(), word.parse::<u8>().ok()?))));
        }
    }
    check_same("exit_codes.md", &described(), &in_help);
}
