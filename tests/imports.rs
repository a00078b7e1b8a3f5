//! Checks that imports run one way: the top modules of each crate form no cycle.
//!
//! The compiler allows cycles within a crate, so this test reads the source. It counts each path that starts at
//! the crate's root, outside comments and tests, and follows the names that the root re-exports.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// The folders of the crates that have several top modules with code.
const CRATES: [&str; 10] = [
    "src/core",
    "src/store",
    "driver/src",
    "driver/cli/src",
    "driver/files/src",
    "driver/handle/src",
    "driver/mio/src",
    "driver/sqlite/src",
    "driver/tls/src",
    "driver/tokio/src",
];

/// For each top module, the top modules that it imports, each with a file that does so.
type Graph = BTreeMap<String, BTreeMap<String, String>>;

/// Returns a file's text without its comments and its inline test module. It also drops the path by which an exported
/// macro reaches its own module from other crates.
fn product_code(text: &str) -> String {
    let text = text.replace("$crate::internal::", "");
    let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    text.lines().flat_map(|line| [line.split("//").next().unwrap_or_default(), "\n"]).collect()
}

fn identifiers(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|it| !it.is_empty())
}

/// Returns the names that follow `prefix` in `code`. For `crate::{a::B, c::{D, E}}` these are `a` and `c`.
fn names_after<'a>(code: &'a str, prefix: &str) -> BTreeSet<&'a str> {
    let mut names = BTreeSet::new();
    for rest in code.split(prefix).skip(1) {
        names.extend(identifiers(rest).next());
        let mut depth = 0;
        for (at, c) in rest.char_indices() {
            depth += i32::from(c == '{') - i32::from(c == '}');
            match (depth, c) {
                (..=0, _) => break,
                (1, ',') => names.extend(rest[at..].split('}').next().and_then(|it| identifiers(it).next())),
                _ => {}
            }
        }
    }
    names
}

/// Calls `visit` with the module path and the text of each Rust file below `folder`, except for tests.
fn walk(folder: &Path, parent: &[String], visit: &mut impl FnMut(&[String], &Path)) {
    for entry in fs::read_dir(folder).expect("the folder exists") {
        let path = entry.expect("an entry").path();
        let name = path.file_stem().expect("a name").to_string_lossy().into_owned();
        let module =
            if name == "mod" { parent.to_vec() } else { [parent, std::slice::from_ref(&name)].concat() };
        if name.ends_with("tests") || (parent.is_empty() && ["lib", "main"].contains(&name.as_str())) {
            continue;
        } else if path.is_dir() {
            walk(&path, &module, visit);
        } else if path.extension().is_some_and(|it| it == "rs") {
            visit(&module, &path);
        }
    }
}

fn graph_of(folder: &Path) -> Graph {
    let read = |path: &Path| product_code(&fs::read_to_string(path).expect("the file is text"));
    let root = read(&folder.join("lib.rs"));
    let mut owners = BTreeMap::new();
    for statement in root.split("use ").skip(1).filter_map(|it| it.split(';').next()) {
        let mut names = identifiers(statement).filter(|it| !["self", "crate"].contains(it));
        let module = names.next().expect("a path");
        owners.extend(names.filter(|it| it.starts_with(char::is_uppercase)).map(|name| (name, module)));
    }
    let mut graph = Graph::new();
    walk(folder, &[], &mut |module, path| {
        let (code, imports) = (read(path), graph.entry(module[0].clone()).or_default());
        for prefix in ["crate::".into(), "super::".repeat(module.len())] {
            for name in names_after(&code, &prefix) {
                let name = owners.get(name).unwrap_or(&name);
                if *name != module[0] {
                    imports.insert((*name).into(), path.display().to_string());
                }
            }
        }
    });
    graph
}

/// Returns the imports that lie on a cycle, or on a path between two cycles.
fn cycles(mut graph: Graph) -> Vec<String> {
    loop {
        let before = graph.clone();
        graph.values_mut().for_each(|imports| imports.retain(|name, _| before.contains_key(name)));
        graph.retain(|name, imports| !imports.is_empty() && before.values().any(|it| it.contains_key(name)));
        if graph == before {
            let edges =
                graph.iter().flat_map(|(from, all)| all.iter().map(move |(to, file)| (from, to, file)));
            return edges.map(|(from, to, file)| format!("{from} imports {to} in {file}")).collect();
        }
    }
}

fn in_checkout(folder: &str) -> Graph {
    graph_of(&Path::new(env!("CARGO_MANIFEST_DIR")).join(folder))
}

/// An erased state has no constants or functions of its own, so only its kind may be asked (`replica/kind.rs`).
#[test]
fn nodes_and_replicas_reach_the_type_of_their_state_only_through_its_kind() {
    let exempt = ["replica/kind.rs", "replica/erased.rs", "replica/state_machine.rs"];
    let mut folders = Vec::from(
        ["node", "replica"].map(|it| Path::new(env!("CARGO_MANIFEST_DIR")).join("src/core").join(it)),
    );
    let mut found = Vec::new();
    while let Some(path) = folders.pop() {
        if path.file_name().unwrap().to_str().unwrap().contains("test")
            || exempt.iter().any(|it| path.ends_with(it))
        {
            continue;
        } else if path.is_dir() {
            folders.extend(std::fs::read_dir(path).unwrap().map(|it| it.unwrap().path()));
            continue;
        }
        let text = std::fs::read_to_string(&path).unwrap();
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        for name in ["S::KIND", "S::LEVEL", "S::LOG_TIME", "S::empty", "S::restorer", "S::prolongs"] {
            found.extend(
                code.contains(name).then(|| format!("{} has {name}", path.file_name().unwrap().display())),
            );
        }
    }
    found.sort();
    // These serve to build a kind, and a constant that only a state with a known type has.
    assert_eq!(found, ["apply.rs has S::LOG_TIME", "apply.rs has S::prolongs", "mod.rs has S::LEVEL"]);
}

#[test]
fn top_modules_of_each_crate_form_no_import_cycle() {
    for folder in CRATES {
        let found = cycles(in_checkout(folder));
        assert!(found.is_empty(), "move the shared items into a lower module:\n{}", found.join("\n"));
    }
}

#[test]
fn an_added_import_from_kv_to_gateway_is_reported_as_a_cycle() {
    let mut graph = in_checkout("src/store");
    graph.get_mut("kv").expect("the store has kv").insert("gateway".into(), "a file".into());
    assert!(cycles(graph).contains(&"kv imports gateway in a file".into()));
}

#[test]
fn import_checker_finds_the_top_level_modules_in_a_grouped_use() {
    let code = product_code("use crate::{a::B, c::{D, e}, f,};\nlet x = crate::g::h(1, i); // crate::j");
    assert_eq!(Vec::from_iter(names_after(&code, "crate::")), ["a", "c", "f", "g"]);
}

/// The folders with the code that serves requests.
const SERVING: [&str; 4] = ["src/core/node", "src/store/gateway", "src/store/script", "driver"];

/// Returns the names of the replay's rules that `code` uses. `rules` is the text of `replay_rules.rs`.
fn old_rules_in<'a>(code: &'a str, rules: &str) -> Vec<&'a str> {
    let is_rule = |name: &&str| rules.contains(&format!("const fn {name}(self)"));
    // `Commands` has a method with the name of a rule.
    let calls = code.split("version").skip(1).map(|it| it.trim_start_matches("()").trim_start());
    let calls = calls
        .filter_map(|it| it.strip_prefix('.'))
        .filter_map(|it| it.split_once("()"))
        .map(|it| it.0)
        .filter(is_rule);
    // A command's spec says from which level a log may have the command.
    let levels = code.split("level::").zip(code.split("level::").skip(1));
    let levels = levels.filter(|(before, _)| !before.ends_with("from_level(") && !before.ends_with('_'));
    let levels = levels.filter_map(|(_, rest)| identifiers(rest).next());
    calls.chain(levels).collect()
}

#[test]
fn only_the_replay_asks_for_versions_below_the_floor() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let rules = fs::read_to_string(root.join("src/core/raft/replay_rules.rs")).expect("the file is text");
    let sample = "version.has_catalog() && at >= level::BLOCKING && it.from_level(level::SHARDS).is_empty()";
    assert_eq!(old_rules_in(sample, &rules), ["has_catalog", "BLOCKING"]);
    for folder in SERVING {
        walk(&root.join(folder), &[], &mut |_, path| {
            let code = product_code(&fs::read_to_string(path).expect("the file is text"));
            let found = old_rules_in(&code, &rules);
            assert!(found.is_empty(), "{} asks for {found:?}, which holds for every request", path.display());
        });
    }
}
