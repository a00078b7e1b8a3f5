//! Compares the described error codes with those in the source.
//!
//! The code has no table of errors. So every string literal that begins with a word in capitals and a space
//! counts as an error, unless the word is a command's name or is listed in [`NOT_CODES`]. The gateway also has
//! literals that are only a code.

use std::collections::BTreeSet;

use quorate::gateway::Commands;

use super::{check_same, in_repository, page_path, read, sources, table_rows};

/// Words that begin other literals: options of commands, status replies, and names.
const NOT_CODES: &str = "ADDRESS BYRADIUS COUNT CPU FROMMEMBER GROUP LUA MATCH MAXLEN MINID NULL OPTIN OPTOUT \
    PONG POST PREFIX QUEUED RESP STORE YES";

/// The folders that make replies, each with the characters that may follow a code there.
const FOLDERS: [(&str, &[char]); 6] = [
    ("src/store", &[' ']),
    ("src/store/gateway", &['"']),
    ("driver/src/clients", &[' ']),
    ("driver/src/event_loop", &[' ']),
    ("driver/src/handle", &[' ']),
    ("driver/src/lua", &[' ']),
];

/// The word in capitals with which the text after a quotation mark begins, if one of `ends` follows it.
fn leading_word<'a>(text: &'a str, ends: &[char]) -> Option<&'a str> {
    let text = text.strip_prefix('-').unwrap_or(text);
    let (word, rest) = text.split_at(text.find(|c: char| !c.is_ascii_uppercase())?);
    (word.len() >= 3 && rest.starts_with(ends)).then_some(word)
}

#[test]
fn documentation_lists_every_error_code() {
    let mut codes = BTreeSet::new();
    for (folder, ends) in FOLDERS {
        for file in sources(&in_repository(folder)) {
            let words = file.match_indices('"').filter_map(|(at, _)| leading_word(&file[at + 1..], ends));
            codes.extend(words.map(String::from));
        }
    }
    let usages = Commands::KEY_VALUE.usages();
    let commands = usages.iter().filter_map(|(_, usage)| usage.split(' ').next());
    for word in commands.chain(NOT_CODES.split(' ')) {
        codes.remove(word);
    }
    let page = read(&page_path("errors.md"));
    check_same("errors.md", &table_rows(&page).map(|row| row[0].to_owned()).collect(), &codes);
}
