//! Tests of the manual: its links, and what it says of the code.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The Markdown files directly in `folder`.
fn markdown(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).expect("the folder exists").map(|entry| entry.expect("an entry").path());
    paths.filter(|path| path.extension().is_some_and(|it| it == "md")).collect()
}

/// The pages that the table of contents must list.
fn pages() -> Vec<PathBuf> {
    let folders = [".", "library", "using", "running", "reference", "internals"].into_iter();
    let mut pages: Vec<_> = folders.flat_map(|it| markdown(&root().join("src/docs").join(it))).collect();
    pages.retain(|path| !path.ends_with("links.md") && !path.ends_with("README.md"));
    pages.push(root().join("benches/README.md"));
    pages
}

/// The manual with its table of contents, and the pages beside the code.
fn all_pages() -> BTreeSet<PathBuf> {
    let beside = ["benches", "dist", "tests"].into_iter().flat_map(|it| markdown(&root().join(it)));
    let front =
        ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "src/docs/README.md"].map(|it| root().join(it));
    pages().into_iter().chain(beside).chain(front).collect()
}

/// The pages that rustdoc shows.
fn rustdoc_pages() -> Vec<PathBuf> {
    let mut pages = markdown(&root().join("src/docs/library"));
    pages.push(root().join("src/docs/front.md"));
    pages
}

/// A text without its blocks of code.
fn prose(text: &str) -> String {
    text.split("```").step_by(2).collect()
}

/// The targets of `[text](target)` if `brackets` is `()`, and the labels of `[text][label]` if it is `[]`.
/// Links to the web are left out.
fn links(text: &str, [open, close]: [char; 2]) -> BTreeSet<String> {
    let words: String = prose(text).split('`').step_by(2).collect();
    let ends = words.split(']').skip(1).filter_map(|rest| rest.strip_prefix(open));
    let targets = ends.filter_map(|rest| rest.split(close).next());
    targets.filter(|it| !it.starts_with("https://")).map(String::from).collect()
}

/// The lines `[label]: target`.
fn definitions(text: &str) -> BTreeMap<&str, &str> {
    text.lines().filter_map(|line| line.strip_prefix('[')?.split_once("]: ")).collect()
}

/// The anchors that git hosts and rustdoc give to the headings.
fn anchors(text: &str) -> Vec<String> {
    let anchor = |line: &str| {
        let heading = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        heading.chars().filter(|&c| c.is_alphanumeric() || c == '-' || c == '_').collect()
    };
    prose(text).lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

#[test]
fn relative_links_in_the_manual_point_to_existing_files() {
    for page in all_pages() {
        let (name, text) = (page.display(), read(&page));
        let defined = definitions(&text);
        let labels: BTreeSet<String> = defined.keys().map(|&label| label.into()).collect();
        assert_eq!(links(&text, ['[', ']']), labels, "{name}: the labels that it uses, and those it defines");
        for target in links(&text, ['(', ')']).iter().map(String::as_str).chain(defined.into_values()) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let path = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            assert!(path.exists(), "{name}: {target} is no file");
            assert!(
                anchor.is_empty() || anchors(&read(&path)).iter().any(|it| it == anchor),
                "{name}: {target} is no heading"
            );
        }
    }
}

/// The folders of the modules `docs` in the drivers' crates. Their pages are symbolic links into the manual.
const DRIVER_DOCS: [&str; 2] = ["driver/mio/src/docs", "driver/sqlite/src/docs"];

fn real(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The pages in `folder`, each with the name of its module in rustdoc.
fn modules(folder: &Path) -> BTreeMap<PathBuf, String> {
    let pages = markdown(folder).into_iter().filter(|path| !path.ends_with("links.md"));
    pages.map(|path| (real(&path), path.file_stem().expect("a name").to_string_lossy().into())).collect()
}

/// Checks the table of links in `folder` against the `pages` of its crate, of which `modules` can be linked to.
fn check_rustdoc_links(folder: &str, pages: Vec<PathBuf>, modules: &BTreeMap<PathBuf, String>) {
    let table = read(&root().join(folder).join("links.md"));
    let table = definitions(&table);
    let mut unused = table.clone();
    for page in pages {
        let (name, text) = (page.display(), read(&page));
        for target in links(&text, ['(', ')']) {
            assert!(target.starts_with('#'), "{name}: write the link to {target} as [text][label]");
        }
        for (label, target) in definitions(&text) {
            let path =
                table.get(label).unwrap_or_else(|| panic!("{name}: {folder}/links.md lacks [{label}]"));
            unused.remove(label);
            if label.contains(".md") {
                assert!(target.ends_with(label), "{name}: {target}");
                let (file, anchor) = target.split_at(target.find('#').unwrap_or(target.len()));
                let expected = match modules.get(&real(&page.with_file_name(file))) {
                    Some(module) => format!("crate::docs::{module}{anchor}"),
                    None => "crate::docs#other-pages".into(),
                };
                assert_eq!(*path, expected, "{folder}/links.md: {label}");
            }
        }
    }
    assert!(unused.is_empty(), "no page of {folder} uses {unused:?}");
}

/// Rustdoc itself warns of a path in `links.md` that names no item.
#[test]
fn every_link_of_a_library_page_has_a_target_in_rustdoc() {
    check_rustdoc_links("src/docs", rustdoc_pages(), &modules(&root().join("src/docs/library")));
}

#[test]
fn api_links_in_the_manual_point_to_the_defining_source_file() {
    for page in pages() {
        for (label, target) in definitions(&read(&page)) {
            let Some((_, item)) = label.rsplit_once("::") else { continue };
            let source = read(&page.with_file_name(target));
            let is_module =
                target.ends_with(&format!("/{item}.rs")) || target.ends_with(&format!("/{item}/mod.rs"));
            let defines = |line: &str| {
                let mut names =
                    line.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|it| !it.is_empty());
                let keywords = ["pub", "const", "fn", "struct", "enum", "trait", "type", "mod"];
                !line.trim_start().starts_with("//") && names.find(|it| !keywords.contains(it)) == Some(item)
            };
            assert!(is_module || source.lines().any(defines), "{}: {target} lacks {item}", page.display());
        }
    }
}

#[test]
fn the_table_of_contents_lists_every_page() {
    let contents = root().join("src/docs/README.md");
    let targets = links(&read(&contents), ['(', ')']);
    let listed: BTreeSet<_> = targets.iter().map(|it| real(&contents.with_file_name(it))).collect();
    for page in pages() {
        assert!(listed.contains(&real(&page)), "src/docs/README.md lacks {}", page.display());
    }
}

/// Returns the first row that keeps a table of `text` from rendering as it was meant. A table needs a header row,
/// then a row of dashes, and the same number of cells in each row. Even within backticks, a bare `|` ends a cell.
fn broken_row(text: &str) -> Option<String> {
    let bars = |row: &str| row.replace("\\|", "").matches('|').count();
    let is_dashes = |row: &str| row.contains('-') && row.chars().all(|c| "|-: ".contains(c));
    let text = prose(text);
    let lines: Vec<_> = text.lines().map(str::trim).collect();
    for table in lines.split(|line| !line.starts_with('|')) {
        for (at, &row) in table.iter().enumerate() {
            if table.len() == 1 || is_dashes(row) != (at == 1) || bars(row) != bars(table[0]) {
                return Some(row.into());
            }
        }
    }
    None
}

#[test]
fn tables_have_a_header_and_equally_many_cells_in_each_row() {
    assert_eq!(broken_row("| a |\n| --: |\n| b \\| c |"), None);
    for table in ["| --- |\n| a |", "| a |\n| b |", "| a |\n| --- |\n\n| b |", "| a |\n| --- |\n| `b|c` |"] {
        assert!(broken_row(table).is_some(), "{table}");
    }
    let broken = |page: PathBuf| Some(format!("{}: {}", page.display(), broken_row(&read(&page))?));
    let found: Vec<_> = all_pages().into_iter().filter_map(broken).collect();
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// Words that the project does not use in prose, each with the word to use instead. Names in backticks may have them.
const RETIRED: [(&str, &str); 11] = [
    ("allowance", "memory budget"),
    ("anew", "again"),
    ("ceiling", "limit"),
    ("chore", "background work"),
    ("courier", "gossip sender"),
    ("errand", "migration step"),
    ("mend", "fix"),
    ("parcel", "batch"),
    ("piece", "chunk"),
    ("rights", "permissions"),
    ("vitals", "health report"),
];

/// Returns the advice for the first retired word of `text`, outside code and the targets of links.
fn retired_word(text: &str) -> Option<String> {
    let text = prose(text);
    let lines: Vec<_> = text.lines().filter(|line| definitions(line).is_empty()).collect();
    let plain = lines.join(" ").split('`').step_by(2).collect::<Vec<_>>().join(" ").to_lowercase();
    let mut words = plain.split(|c: char| !c.is_alphanumeric() && !"_:-".contains(c));
    words.find_map(|word| {
        let is_form =
            |stem: &str| word.strip_prefix(stem).is_some_and(|end| ["", "s", "ed", "ing"].contains(&end));
        RETIRED
            .iter()
            .find(|(stem, _)| is_form(stem))
            .map(|(_, better)| format!("write '{better}' for '{word}'"))
    })
}

fn sources(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).expect("the folder exists").map(|entry| entry.expect("an entry").path());
    let each = paths.flat_map(|path| if path.is_dir() { sources(&path) } else { vec![path] });
    each.filter(|path| path.extension().is_some_and(|it| it == "rs")).collect()
}

#[test]
fn manual_and_comments_contain_no_banned_words() {
    assert_eq!(retired_word("`Piece` has two pieces").as_deref(), Some("write 'chunk' for 'pieces'"));
    let comments = |path: PathBuf| {
        let text = read(&path);
        let lines = text.lines().filter_map(|line| line.trim_start().strip_prefix("//"));
        (lines.flat_map(|line| [line.trim_start_matches(['/', '!', ' ']), "\n"]).collect(), path)
    };
    let code = ["src", "driver"].into_iter().flat_map(|it| sources(&root().join(it))).map(comments);
    let manual = all_pages().into_iter().map(|page| (read(&page), page));
    let advice =
        |(text, path): (String, PathBuf)| Some(format!("{}: {}", path.display(), retired_word(&text)?));
    let found: Vec<_> = manual.chain(code).filter_map(advice).collect();
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// A git host shows such lines. The exception marks an example that needs a feature.
#[test]
fn examples_in_the_manual_have_no_hidden_rustdoc_lines() {
    for page in pages() {
        for block in read(&page).split("```").skip(1).step_by(2).filter(|block| block.starts_with("rust")) {
            let mut lines = block.lines().filter(|line| !line.starts_with("# #[cfg(feature = "));
            let hidden = lines.find(|line| line.split_whitespace().next() == Some("#"));
            assert_eq!(hidden, None, "{}", page.display());
        }
    }
}

#[test]
fn rust_examples_are_only_on_pages_that_rustdoc_tests() {
    let listed = |name: &str| -> Vec<String> {
        let start = format!("\n{name}!(");
        let calls = include_str!("../src/docs/mod.rs").split(&start).skip(1);
        let lists = calls.filter_map(|call| call.split(')').next());
        lists.flat_map(|it| it.split(',')).map(|it| it.trim().into()).collect()
    };
    let in_drivers: BTreeMap<_, _> = DRIVER_DOCS.iter().flat_map(|it| modules(&root().join(it))).collect();
    for (page, module) in modules(&root().join("src/docs/library")) {
        let is_in_driver = in_drivers.contains_key(&page);
        let list = if is_in_driver { "pages_of_drivers" } else { "pages" };
        assert!(listed(list).contains(&module), "{list}! in src/docs/mod.rs lacks {module}");
        assert!(!is_in_driver || !read(&page).contains("```rust,ignore"), "{module} ignores an example");
    }
    for page in pages() {
        assert!(rustdoc_pages().contains(&page) || !read(&page).contains("```rust"), "{}", page.display());
    }
}

#[test]
fn the_io_contract_has_every_rule_that_a_check_can_name() {
    let page = read(&root().join("src/docs/library/io_contract.md"));
    for rule in quorate::contract::Rule::ALL {
        assert!(page.contains(&format!("`{}`", rule.name())), "the page lacks {}", rule.name());
    }
}
