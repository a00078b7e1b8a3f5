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

/// The files that rustdoc shows.
fn pages() -> Vec<PathBuf> {
    let folders = [".", "library", "using", "running", "internals"].into_iter();
    let files = folders.flat_map(|it| fs::read_dir(root().join("src/docs").join(it)).expect("it is there"));
    let mut pages: Vec<_> = files.map(|entry| entry.expect("an entry").path()).collect();
    pages.retain(|path| path.extension().is_some_and(|it| it == "md") && !path.ends_with("links.md"));
    pages.push(root().join("benches/README.md"));
    pages
}

/// A text without its blocks of code.
fn prose(text: &str) -> String {
    text.split("```").step_by(2).collect()
}

/// The targets of `[text](target)` if `brackets` is `()`, and the labels of `[text][label]` if it is `[]`.
fn links(text: &str, [open, close]: [char; 2]) -> BTreeSet<String> {
    let words: String = prose(text).split('`').step_by(2).collect();
    let ends = words.split(']').skip(1).filter_map(|rest| rest.strip_prefix(open));
    ends.filter_map(|rest| rest.split(close).next()).map(String::from).collect()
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
fn every_link_works_on_a_git_host() {
    for page in pages().into_iter().chain([root().join("README.md")]) {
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

/// Rustdoc itself warns of a path in `links.md` that names no item.
#[test]
fn every_link_has_a_target_in_rustdoc() {
    let table = definitions(include_str!("../src/docs/links.md"));
    let mut unused = table.clone();
    for page in pages() {
        let (name, text) = (page.display(), read(&page));
        for target in links(&text, ['(', ')']) {
            assert!(target.starts_with('#'), "{name}: write the link to {target} as [text][label]");
        }
        for (label, target) in definitions(&text) {
            let path = table.get(label).unwrap_or_else(|| panic!("{name}: links.md lacks [{label}]"));
            unused.remove(label);
            if label.contains(".md") && !label.contains('/') {
                assert!(target.ends_with(label), "{name}: {target}");
                assert_eq!(*path, format!("crate::docs::{}", label.replace(".md", "")), "{name}");
            } else if target.ends_with(".svg") {
                assert!(include_str!("../src/docs/mod.rs").contains(target), "{name}: mod.rs lacks {target}");
            }
        }
    }
    assert!(unused.is_empty(), "no page uses {unused:?}");
}

#[test]
fn no_example_has_a_line_that_only_rustdoc_hides() {
    for page in pages() {
        for block in read(&page).split("```").skip(1).step_by(2).filter(|block| block.starts_with("rust")) {
            let hidden = block.lines().find(|line| line.split_whitespace().next() == Some("#"));
            assert_eq!(hidden, None, "{}", page.display());
        }
    }
}

#[test]
fn the_page_on_exactly_once_shows_the_example_that_ci_runs() {
    let example = include_str!("../examples/exactly_once.py");
    assert!(include_str!("../src/docs/using/exactly_once.md").contains(example.trim_end()));
}
