//! Recognizes types by their names.

use super::Name;

/// The collections whose clone copies each element. Like those below, they accept any subset of their elements when they
/// are decoded, and keep their order while they are unchanged.
const PLAIN: [Name; 5] =
    ["alloc::vec::", "alloc::collections::", "std::collections::", "hashbrown::", "indexmap::"];

/// The collections whose clone shares the elements.
const PERSISTENT: [Name; 4] = ["quorate_core::typed::kv::map::Map", "imbl::", "im::", "rpds::"];

/// The other types whose clone copies what they serialize.
const OWNING: [Name; 4] = ["alloc::string::", "str>", "serde_bytes::", "serde_json::"];

const SHARED_POINTER: Name = "alloc::sync::Arc<";
const BOX: Name = "alloc::boxed::Box<";

/// Like `str::contains`, which is slow in a build without optimization, where a test cluster calls it for each snapshot.
fn has(name: &str, part: &str) -> bool {
    let (mut rest, part) = (name.as_bytes(), part.as_bytes());
    while rest.len() >= part.len() {
        if rest[0] == part[0] && rest.starts_with(part) {
            return true;
        }
        rest = &rest[1..];
    }
    false
}

fn is_among(name: &str, prefixes: &[Name]) -> bool {
    prefixes.iter().any(|prefix| name.starts_with(prefix))
}

/// Returns the name of the type to which `name` points, or `name` itself if it is no `Box` or `Arc`.
pub(super) fn pointee(name: &str) -> &str {
    [SHARED_POINTER, BOX].iter().find_map(|it| name.strip_prefix(it)?.strip_suffix('>')).unwrap_or(name)
}

pub(in crate::typed) fn is_collection(name: &str) -> bool {
    is_among(name, &PLAIN) || is_among(name, &PERSISTENT)
}

/// Returns whether the collection `name` keeps only one of several equal elements.
pub(super) fn is_set(name: &str) -> bool {
    pointee(name).split('<').next().is_some_and(|it| it.ends_with("Set"))
}

pub(super) fn is_shared_pointer(name: &str) -> bool {
    name.starts_with(SHARED_POINTER)
}

/// Returns whether a clone of this string or collection is known to copy its content.
pub(super) fn is_owning(name: &str) -> bool {
    let name = name.strip_prefix(BOX).unwrap_or(name);
    is_among(name, &PLAIN) || is_among(name, &OWNING)
}

/// Returns whether `visitor` is that of `#[derive(Deserialize)]`. With `#[serde(remote)]`, by which a type wraps the derived
/// code in its own, the visitor belongs to a plain method instead.
pub(in crate::typed) fn is_derived(visitor: &str) -> bool {
    ["::_::<impl ", "Deserialize", ">::deserialize::__Visitor"].into_iter().all(|part| has(visitor, part))
}

/// Returns whether `name` is the wrapper that serde derives for `#[serde(with)]`.
pub(in crate::typed) fn is_adapter(name: &str) -> bool {
    has(name, "::__SerializeWith") || has(name, "::__DeserializeWith")
}

/// Returns whether a shared reference can change a value of this type, as it can change a lock, a
/// cell, an atomic or a concurrent map.
fn is_cell(name: &str) -> bool {
    const CRATES: [Name; 6] =
        ["lock_api::", "spin::", "portable_atomic::", "crossbeam_utils::atomic::", "arc_swap::", "dashmap::"];
    let standard = name.strip_prefix("core::").or_else(|| name.strip_prefix("std::"));
    standard.is_some_and(|it| is_among(it, &["cell::", "sync::"])) || is_among(name, &CRATES)
}

/// Returns whether `name` consists only of types of the standard library, none of which is a lock
/// or a cell.
pub(in crate::typed) fn is_plain(name: &str) -> bool {
    let mut paths = name.split(|it: char| !it.is_alphanumeric() && it != '_' && it != ':');
    paths.all(|it| !it.contains(':') || (is_among(it, &["core::", "alloc::", "std::"]) && !is_cell(it)))
}

/// A type without the references, pointers and locks around it, which serde does not show.
#[derive(Clone, Copy)]
pub(in crate::typed) struct Content {
    pub(in crate::typed) name: Name,
    /// Whether the content is behind an `Arc`.
    pub(in crate::typed) is_shared: bool,
    /// The first lock or cell that is behind an `Arc`.
    pub(in crate::typed) shared_cell: Option<Name>,
}

/// Returns the content of the type `name`, which is itself behind an `Arc` if it `is_shared`.
pub(in crate::typed) fn content(name: Name, is_shared: bool) -> Content {
    let mut content = Content { name, is_shared, shared_cell: None };
    loop {
        content.name = content.name.trim_start_matches('&');
        let name = content.name;
        let is_pointer = is_among(name, &[SHARED_POINTER, "triomphe::arc::Arc<"]);
        let is_cell = is_cell(name);
        if is_cell && content.is_shared {
            content.shared_cell.get_or_insert(name);
        }
        content.is_shared |= is_pointer;
        // The first argument of a lock of `parking_lot` is its raw lock.
        let opening = if name.starts_with("lock_api::") { ", " } else { "<" };
        match name.strip_suffix('>').and_then(|it| it.split_once(opening)) {
            Some((_, inner)) if is_pointer || is_cell || is_among(name, &[BOX, "core::cmp::Reverse<"]) => {
                content.name = inner;
            }
            _ => return content,
        }
    }
}
