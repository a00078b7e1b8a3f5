"""Writes the checks that the public items of all releases still compile, with their signatures.

usage: python3 .ci/old_paths.py      after a new release has been added to RELEASES

The checks of the core's and the store's modules are written once, into `tests/released`. Each test in TESTS compiles
them for the crates through which users reach those modules. `tests/released/mod.rs` explains the macros.
Rustdoc's JSON of each release stays in `target/old_paths`. Remove that folder after a change of the toolchain.
"""

import json
import os
import re
import shutil
import subprocess
import tempfile
import textwrap
import tomllib
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

Item = dict[str, Any]
# A macro call with `@` for a list, and the entries of that list.
Check = tuple[str, list[str]]

ROOT = Path(__file__).resolve().parent.parent
RELEASES = ["0a5451e", "4e3138e", "7a7c1b6", "6a98960", "00fbc18"]

CORE, STORE = "tests/released/core.rs", "tests/released/store.rs"
LIBRARY, DRIVER, TOKIO = "tests/old_paths.rs", "driver/tests/old_paths.rs", "driver/tokio/tests/released/old_paths.rs"
# For each crate, the file with its checks, and the crates whose paths those checks may use. A crate comes after those.
CRATES = {
    "quorate_core": (CORE, []),
    "quorate_store": (STORE, ["quorate_core"]),
    "quorate_files": (TOKIO, ["quorate_core"]),
    "quorate_tokio": (TOKIO, ["quorate_core", "quorate_files"]),
    "quorate": (LIBRARY, ["quorate_core", "quorate_store"]),
    "quorate_driver": (DRIVER, ["quorate_core", "quorate_store", "quorate"]),
}
# The modules of these crates are imported by each test, so paths leave the crate out.
IMPORTED = {"quorate_core", "quorate_store", "quorate"}
# Before 6a98960, the modules of the core and of the store were part of `quorate`, which still re-exports them.
STORE_MODULES = {"app", "command", "gateway", "kv", "script", "shard"}
# These items of the core need its feature `sim`, which the tests of `quorate-tokio` do not enable.
NEEDS_SIM = ("storage::fuzz::", "storage::survey::", "replica::request_of", "raft::Raft::fingerprint")

HEAD = f"""\
//! What was public in a release still is, and can be called, written, matched and implemented as it could then.
//! `.ci/old_paths.py` writes this file from rustdoc's JSON of {", ".join(RELEASES)}.
//!
//! Nothing here runs: it compiles, or a promise to users is broken. Then fix the library, not this file.
"""
ALLOW = "#![allow(unused, deprecated, elided_lifetimes_in_paths, explicit_outlives_requirements, clippy::all)]\n"
STARTS = {
    CORE: "\nuse super::*;\n",
    STORE: "\nuse super::*;\n",
    LIBRARY: f"""{ALLOW}
#[macro_use]
mod released;
#[path = "released/core.rs"]
mod of_core;
#[path = "released/store.rs"]
mod of_store;

use quorate::{{bytes::Bytes, *}};
use released::any;

#[path = "released"]
mod through_quorate_store {{
    #[path = "store.rs"]
    mod of_store;

    use super::{{Bytes, any}};
    use quorate_core::*;
    use quorate_store::*;
}}
""",
    DRIVER: f"""{ALLOW}
#[macro_use]
#[path = "../../tests/released/mod.rs"]
mod released;

use quorate::{{bytes::Bytes, *}};
use released::any;
""",
    TOKIO: f"""{ALLOW}
#[macro_use]
#[path = "../../../../tests/released/mod.rs"]
mod released;
#[path = "../../../../tests/released/core.rs"]
mod of_core;

use quorate_core::{{bytes::Bytes, *}};
use released::any;
""",
}

# Of the simulator only what a test of one's own state machine uses is stable.
CONFORMANCE = {"check_disk", "check_machine", "hunt", "lines", "requests"}
OF_SIM = {
    "sim": {"run", "run_recorded", "shrink", "Shrunk", "Plan", "Requests", "Report", "Violation", "Workload"}
    | CONFORMANCE,
    "sim::check": {"Model"},
    "sim::conformance": CONFORMANCE,
    "sim::trace": {"timeline", "render_html"},
}

# Rustdoc names a foreign item by the private module that defines it. Its public path is usually the crate, the first
# module and the name. These are the exceptions, and the names that need no path.
FOREIGN = {
    "bytes::bytes::Bytes": "Bytes",
    "bytes::bytes_mut::BytesMut": "bytes::BytesMut",
    "rustix::signal::Signal": "rustix::process::Signal",
    "tokio::sync::Receiver": "tokio::sync::watch::Receiver",
}
PRELUDE = re.compile(
    r"std::(option::Option|result::Result|vec::Vec|string::(To)?String|boxed::Box|marker::(Send|Sync|Sized|Copy|Unpin)"
    r"|clone::Clone|default::Default|convert::(Into|From|AsRef)|iter::(Into)?Iterator|ops::Fn(Mut|Once)?"
    r"|cmp::(Partial)?(Eq|Ord)|future::Future)"
)
FACADES = {"core": "std", "alloc": "std", "serde_core": "serde"}


@dataclass(frozen=True)
class Export:
    """One public path of an item."""

    crate: str
    module: str
    name: str

    def is_stable(self) -> bool:
        return not self.module.startswith("sim") or self.name in OF_SIM.get(self.module, ())

    def file(self) -> str:
        if f"{self.module}::{self.name}".startswith(NEEDS_SIM):
            return LIBRARY
        if self.crate == "quorate" and self.module and not self.module.startswith("sim"):
            return STORE if self.module.split("::")[0] in STORE_MODULES else CORE
        if self.crate == "quorate_core" and not self.module:
            return TOKIO
        return CRATES[self.crate][0]

    def parent(self) -> str:
        """The path of the module, as the checks write it."""
        if self.crate in IMPORTED and self.module:
            return self.module
        return f"{self.crate}::{self.module}".removesuffix("::")


class Crate:
    """The public items of one release of a crate."""

    def __init__(self, path: Path) -> None:
        read = json.loads(path.read_text(encoding="utf-8"))
        self.name = path.stem
        self.index: dict[str, Item] = read["index"]
        self.paths: dict[str, Item] = read["paths"]
        self.exports = list(self.walk(read["root"], ""))

    def item(self, number: int | None) -> Item:
        return self.index.get(str(number), {})

    def origin(self, number: int | None) -> tuple[str, ...]:
        """The path at which an item is defined. It identifies the item in all crates of a release."""
        return tuple(self.paths.get(str(number), {}).get("path", ()))

    def walk(self, module: int, path: str) -> Iterator[tuple[Export, int | None]]:
        for member in map(self.item, self.item(module)["inner"]["module"]["items"]):
            if not member or member["visibility"] != "public":
                continue
            name, number = member["name"], member["id"]
            if use := member["inner"].get("use"):
                name, number = use["name"], use["id"]
            if "module" in self.item(number).get("inner", {}):
                yield from self.walk(number, f"{path}::{name}".removeprefix("::"))
            else:
                yield Export(self.name, path, name), number


class Printer:
    """Writes the types in rustdoc's JSON as Rust, for the checks of the item at `place`."""

    def __init__(self, crate: Crate, place: Export, public: dict[tuple[str, ...], list[Export]]) -> None:
        self.crate, self.place, self.public = crate, place, public
        # The bounds of each `impl Trait` among the arguments of the current function, if those get names.
        self.anonymous: list[str] | None = None

    def name(self, number: int) -> str:
        origin = self.crate.origin(number)
        if origin and origin[0] not in CRATES:
            path = "::".join([FACADES.get(origin[0], origin[0]), *origin[1:-1][:1], origin[-1]])
            return origin[-1] if PRELUDE.fullmatch(path) else FOREIGN.get(path, path)
        usable = [self.crate.name, *CRATES[self.crate.name][1]]
        exports = [it for it in self.public.get(origin, []) if it.crate in usable]
        exports = [it for it in exports if it.module or it.crate not in IMPORTED]
        for export in exports:
            if export.is_stable() and (export.file(), export.parent()) == (self.place.file(), self.place.parent()):
                return export.name
        return min((f"{it.parent()}::{it.name}" for it in exports), key=len, default="_")

    def path(self, path: Item) -> str:
        name, arguments = self.name(path["id"]), path["args"] or {}
        if name == "_" or not arguments:
            return name
        if call := arguments.get("parenthesized"):
            return f"{name}({self.types(call['inputs'])}){self.result(call['output'])}"
        listed = [it.get("lifetime") or self.argument(it) for it in arguments["angle_bracketed"]["args"]]
        for it in arguments["angle_bracketed"]["constraints"]:
            equal, bounds = it["binding"].get("equality"), it["binding"].get("constraint")
            listed.append(it["name"] + (f" = {self.type(equal['type'])}" if equal else f": {self.bounds(bounds)}"))
        return name + within("<", listed, ">")

    def argument(self, argument: Item) -> str:
        return self.type(argument["type"]) if "type" in argument else str(argument["const"]["expr"])

    def types(self, types: list[Item]) -> str:
        return ", ".join(map(self.type, types))

    def result(self, result: Item | None) -> str:
        return f" -> {self.type(result)}" if result else ""

    def type(self, of: Item) -> str:
        [(kind, it)] = of.items()
        match kind:
            case "generic" | "primitive":
                return "!" if it == "never" else str(it)
            case "resolved_path":
                return self.path(it)
            case "tuple":
                return f"({self.types(it)}{',' * (len(it) == 1)})"
            case "slice":
                return f"[{self.type(it)}]"
            case "array":
                return f"[{self.type(it['type'])}; {it['len']}]"
            case "borrowed_ref":
                target = self.type(it["type"])
                target = f"({target})" if target.startswith(("dyn", "impl")) and "+" in target else target
                return f"&{it['lifetime'] + ' ' if it['lifetime'] else ''}{'mut ' * it['is_mutable']}{target}"
            case "function_pointer":
                return f"fn({self.types([each for _, each in it['sig']['inputs']])}){self.result(it['sig']['output'])}"
            case "qualified_path" if it["trait"] and it["trait"]["path"]:
                return f"<{self.type(it['self_type'])} as {self.path(it['trait'])}>::{it['name']}"
            case "qualified_path":
                return f"{self.type(it['self_type'])}::{it['name']}"
            case "dyn_trait":
                traits = [self.path(each["trait"]) for each in it["traits"]]
                return "_" if "_" in traits else "dyn " + " + ".join(filter(None, [*traits, it["lifetime"]]))
            case "impl_trait" if self.anonymous is not None:
                self.anonymous.append(self.bounds(it))
                return f"I{len(self.anonymous)}"
            case "impl_trait":
                return f"impl {self.bounds(it)}"
        raise ValueError(f"{self.place} has a kind of type that this script does not know: {kind}")

    def bounds(self, bounds: list[Item]) -> str:
        def written(bound: Item) -> str:
            if trait := bound.get("trait_bound"):
                return ("?" if trait["modifier"] == "maybe" else "") + self.path(trait["trait"])
            return str(bound["outlives"])

        return " + ".join(written(bound) for bound in bounds if "use" not in bound)

    def parameters(self, *generics: Item) -> dict[str, str]:
        """The declaration of each named generic parameter, with the bounds of the `where` clauses."""
        declared = {}
        clauses = [it["bound_predicate"] for each in generics for it in each["where_predicates"]]
        for parameter in (it for each in generics for it in each["params"]):
            name, kind = parameter["name"], parameter["kind"]
            if "lifetime" in kind:
                declared[name] = name
            elif "const" in kind:
                declared[name] = f"const {name}: {self.type(kind['const']['type'])}"
            elif not kind["type"]["is_synthetic"]:
                more = [bound for it in clauses if it["type"] == {"generic": name} for bound in it["bounds"]]
                bounds = [self.bounds(kind["type"]["bounds"] + more)]
                # `where S::Machine: Durable` becomes `S: Service<Machine: Durable>`.
                for it in clauses:
                    if (of := it["type"].get("qualified_path")) and of["self_type"] == {"generic": name}:
                        bounds.append(f"{self.name(of['trait']['id'])}<{of['name']}: {self.bounds(it['bounds'])}>")
                declared[name] = f"{name}: {' + '.join(filter(None, bounds))}".removesuffix(": ")
        return dict(sorted(declared.items(), key=lambda it: not it[0].startswith("'")))


def within(opening: str, entries: list[str], closing: str) -> str:
    return opening + ", ".join(entries) + closing if entries else ""


def as_tuple(names: list[str]) -> str:
    """A type that uses each of these generic parameters."""
    types = [name for name in names if not name.startswith("'")]
    return f"({', '.join(types)}{',' * (len(types) == 1)})"


def has_unnamed_type(text: str) -> bool:
    return re.search(r"(?<![\w'])_\b(?!:)", text) is not None


class Checks(Printer):
    """Writes the checks of one item."""

    def of(self, item: Item) -> Iterator[Check]:
        [(kind, inner)] = item["inner"].items()
        if kind in ("function", "constant"):
            yield from self.call(item, self.place.name, None)
        elif kind == "trait":
            yield from self.implementation(inner)
        elif kind in ("struct", "enum"):
            yield self.shape(kind, inner, "non_exhaustive" in item["attrs"])
            for block in (self.crate.item(number)["inner"]["impl"] for number in inner["impls"]):
                members = map(self.crate.item, block["items"] if block["trait"] is None else [])
                for member in filter(None, members):
                    yield from self.call(member, member["name"], block)

    def fields(self, kind: str | Item) -> tuple[list[str], str | None]:
        """The public fields of a struct or variant, and a pattern of all fields if none is private."""
        if isinstance(kind, str):
            return [], ""
        if named := kind.get("plain") or kind.get("struct"):
            names = [self.crate.item(number)["name"] for number in named["fields"]]
            return names, None if named["has_stripped_fields"] else f" {{ {', '.join(names)} }}"
        places = [str(place) for place, number in enumerate(kind["tuple"]) if self.crate.item(number)]
        return places, f"({', '.join(f'f{place}' for place in places)})" if len(places) == len(kind["tuple"]) else None

    def shape(self, kind: str, inner: Item, is_open: bool) -> Check:
        """The check of a struct's fields or of an enum's variants."""
        parameters = self.parameters(inner["generics"])
        name = within("[", [*parameters.values()], "] ") + self.place.name + within("<", [*parameters], ">")
        if kind == "struct":
            public, pattern = self.fields(inner["kind"])
            if pattern is None or is_open:
                return f"fields! {{ {name}: @ }}", public
            return f"literal! {{ {name}: {pattern.strip()} }}", []
        closed = [each for each in map(self.crate.item, inner["variants"]) if "non_exhaustive" not in each["attrs"]]
        arms = [f"{each['name']}{self.fields(each['inner']['variant']['kind'])[1]}" for each in closed]
        return f"variants! {{ {name}: @{'; _' if is_open or len(closed) < len(inner['variants']) else ''} }}", arms

    def returned(self, function: Item) -> str:
        """What follows the arguments of a call. An `impl Trait` cannot be named, but an iterator's items can."""
        result, then = function["sig"]["output"], ".await" * function["header"]["is_async"]
        text = self.type(result) if result else "!"
        if items := re.fullmatch(r"impl (?:std::iter::\w+)?Iterator<Item = (?!.*impl )(.*)>(?: \+ [\w']+)*", text):
            return f".last() -> Option<{items[1]}>"
        return then if text in ("!", "_") or "impl " in text else f"{then} -> {text}"

    def call(self, item: Item, name: str, block: Item | None) -> Iterator[Check]:
        """The check of a function or a constant, which is a member if it has an `impl` block."""
        outer = [block["generics"]] if block else []
        if function := item["inner"].get("function"):
            parameters = self.parameters(*outer, function["generics"])
            own = [it for it in self.parameters(function["generics"]) if not it.startswith("'")]
            self.anonymous = anonymous = list[str]()
            types = [self.type(each) for _, each in function["sig"]["inputs"]]
            # No program can have made an argument whose type has no public name, so any type may replace it.
            arguments = ", ".join("_" if has_unnamed_type(text) else text for text in types)
            self.anonymous = None
            entry = f"{name}{within('::<', own, '>')}({arguments}){self.returned(function)}"
            named = {f"I{number}": f"I{number}: {bounds}" for number, bounds in enumerate(anonymous, 1)}
            parameters, own = parameters | named, [*own, *named]
        else:
            constant = item["inner"].get("assoc_const") or item["inner"]["constant"]
            parameters, own, entry = self.parameters(*outer), [], f"{name} -> {self.type(constant['type'])}"
        generics = within("[", [*parameters.values()], "]")
        if has_unnamed_type(generics):
            print(f"not checked, because a bound has no public path: {self.place.parent()}::{self.place.name}, {name}")
        elif block:
            used = f"for {as_tuple(own)}, " if own else ""
            yield f"members! {{ {generics} {used}{self.type(block['for'])}: @ }}", [entry]
        else:
            yield f"functions! {{ {generics}: @ }}", [entry]

    def method(self, name: str, function: Item) -> str:
        """A method of a trait, as an implementation has it."""
        arguments = []
        for argument, of in function["sig"]["inputs"]:
            text = self.type(of)
            arguments.append(text.replace("Self", "self") if argument == "self" else f"_: {text}")
        generics = within("<", [*self.parameters(function["generics"]).values()], ">")
        result = self.result(function["sig"]["output"])
        body = "async { any() }" if result.startswith(" -> impl Future") else "any()"
        return f"fn {name}{generics}({', '.join(arguments)}){result} {{ {body} }}"

    def implementation(self, trait: Item) -> Iterator[Check]:
        parameters = self.parameters(trait["generics"])
        name = self.place.name + within("<", [*parameters], ">")
        required, provided = list[str](), list[str]()
        for member in map(self.crate.item, trait["items"]):
            [(kind, inner)] = member["inner"].items()
            if kind == "assoc_type":
                parameter = f"My{member['name']}"
                parameters[parameter] = f"{parameter}: {self.bounds(inner['bounds'])}".removesuffix(": ")
                required.append(f"type {member['name']} = {parameter};")
            elif kind == "assoc_const":
                text = f"const {member['name']}: {self.type(inner['type'])} = any();"
                (provided if inner["value"] else required).append(text)
            else:
                (provided if inner["has_body"] else required).append(self.method(member["name"], inner))
        # The parameter keeps the compiler from evaluating the constants of a trait without associated types.
        parameters = parameters or {"T": "T"}
        head = f"[{', '.join(parameters.values())}] {name}, for {as_tuple([*parameters])},"
        call = f"implement! {{ {head} where [{self.bounds(trait['bounds'])}] {{ {' '.join(required)} }} @ }}"
        for text in filter(has_unnamed_type, [call, *provided]):
            print(f"not checked, because a type has no public path: {self.place.name}, {text[:60]}")
        if not has_unnamed_type(call):
            yield call, [text for text in provided if not has_unnamed_type(text)]


def document(release: str) -> Path:
    """Returns a folder with rustdoc's JSON of a release. It is made once, with the dependencies of this checkout."""
    kept = ROOT / "target/old_paths" / release
    if kept.exists():
        return kept
    with tempfile.TemporaryDirectory() as tree:
        archive = subprocess.check_output(["git", "archive", release], cwd=ROOT)
        subprocess.run(["tar", "-xm"], input=archive, cwd=tree, check=True)
        # JSON needs RUSTC_BOOTSTRAP. If cargo saw that variable, it would build the dependencies again.
        rustdoc = Path(tree, "rustdoc")
        rustdoc.write_text('#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc "$@"\n', encoding="utf-8")
        rustdoc.chmod(0o755)
        variables = {"RUSTDOC": str(rustdoc), "RUSTDOCFLAGS": "-Z unstable-options --output-format json"}
        variables |= {"CARGO_BUILD_BUILD_DIR": str(ROOT / "target"), "CARGO_TARGET_DIR": f"{tree}/target"}
        line = ["cargo", "doc", "--workspace", "--lib", "--no-deps", "--locked", "--features", "quorate/sim"]
        # The first releases optimize their dependencies, so they would build all of them again.
        settings = ["opt-level=0", "debug=false", 'lto="off"', "codegen-units=16", 'package."*".debug-assertions=false']
        for setting in settings:
            line += ["--config", f"profile.dev.{setting}"]
        # A setting of its own keeps cargo from taking a release's library for this checkout's.
        for package in tomllib.loads(Path(tree, "Cargo.lock").read_text(encoding="utf-8"))["package"]:
            if "source" not in package:
                line += ["--config", f"profile.dev.package.{package['name']}.codegen-units=1"]
        subprocess.run(line, cwd=tree, env=os.environ | variables, check=True)
        shutil.copytree(Path(tree, "target/doc"), kept)
    return kept


@dataclass
class Module:
    """The union of what all releases have in one module."""

    names: set[str] = field(default_factory=set)
    # For each item, the lists of its macro calls.
    checks: dict[str, dict[str, list[str]]] = field(default_factory=lambda: defaultdict(lambda: defaultdict(list)))

    def text(self, path: str) -> str:
        calls: dict[str, list[str]] = defaultdict(list)
        for name in sorted(self.checks):
            for call, entries in self.checks[name].items():
                calls[call] += entries
        text = f"\nmod in_{path.replace('::', '_')} {{\n    use super::*;\n"
        text += f"    use {path}::{{{', '.join(sorted(self.names))}}};\n"
        for call, entries in calls.items():
            is_trait = call.startswith("implement!")
            if entries or is_trait or "@" not in call:
                text += wrapped(call.replace("@", (" " if is_trait else ", ").join(dict.fromkeys(entries))))
        return text + "}\n"


def wrapped(call: str) -> str:
    """A macro call as lines of a module: rustfmt does not break them."""
    call = " ".join(call.split())
    if len(call) <= 106:
        return f"    {call}\n"
    macro, _, body = call.removesuffix(" }").partition(" { ")
    lines = textwrap.fill(body, 102, break_long_words=False, break_on_hyphens=False)
    return f"    {macro} {{\n{textwrap.indent(lines, ' ' * 8)}\n    }}\n"


def add_release(folder: Path, modules: dict[tuple[str, str], Module]) -> None:
    """Adds a release's checks to the modules of each file. An item with several paths is checked at one of them."""
    crates = [Crate(path) for name in CRATES if (path := folder / f"{name}.json").exists()]
    public: dict[tuple[str, ...], list[Export]] = defaultdict(list)
    for crate in crates:
        for export, number in crate.exports:
            public[crate.origin(number) or ("",)].append(export)

    def rank(export: Export) -> tuple[bool, bool]:
        """Paths of earlier releases come first, so that an item stays at the path that has its checks."""
        known = modules.get((export.file(), export.parent()), Module())
        return export.name not in known.checks, not export.module

    for crate in crates:
        checked = set()
        stable = [it for it in crate.exports if it[0].is_stable()]
        for export, number in sorted(stable, key=lambda it: rank(it[0])):
            module = modules.setdefault((export.file(), export.parent()), Module())
            module.names.add(export.name)
            if number not in checked and (item := crate.item(number)):
                checked.add(number)
                for call, entries in Checks(crate, export, public).of(item):
                    target = module
                    if entries and f"{export.module}::{export.name}::{entries[0]}".startswith(NEEDS_SIM):
                        target = modules.setdefault((LIBRARY, export.parent()), Module())
                        target.names.add(export.name if export.file() == LIBRARY else "*")
                    target.checks[export.name][call] += entries


def main() -> None:
    modules: dict[tuple[str, str], Module] = {}
    for release in RELEASES:
        add_release(document(release), modules)
    for file, start in STARTS.items():
        text = "".join(modules[key].text(key[1]) for key in sorted(modules) if key[0] == file)
        (ROOT / file).write_text(HEAD + start + text, encoding="utf-8")
    subprocess.run(["rustfmt", *STARTS], cwd=ROOT, check=True)


if __name__ == "__main__":
    main()
