"""Lists the releases and the published crates, and writes the checks that their public items still compile.

usage: python3 .ci/old_paths.py                   writes the checks; run it after adding a release to RELEASES
       python3 .ci/old_paths.py releases [CRATE]  prints the commits of the releases that have CRATE, oldest first
       python3 .ci/old_paths.py release [COMMIT]  prints the fields of a release, by default of the last
       python3 .ci/old_paths.py crates            prints the names of the published crates

All other guards in this folder get their releases and crates from these commands.

The checks of the core's and the store's modules are written once, into `tests/released`. Each test in STARTS compiles
them for the crates through which users reach those modules. `tests/released/mod.rs` explains the macros.
Rustdoc's JSON of each release stays in `target/old_paths`. Remove that folder after a change of the toolchain.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import textwrap
import tomllib
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import NamedTuple

from signatures import Check, Checks, Crate, Origin, foreign_path

ROOT = Path(__file__).resolve().parent.parent

CORE, STORE = "tests/released/core.rs", "tests/released/store.rs"
LIBRARY, DRIVER, TOKIO = "tests/old_paths.rs", "driver/tests/old_paths.rs", "driver/tokio/tests/released/old_paths.rs"
SQLITE = "driver/sqlite/tests/sqlite/old_paths.rs"


class Release(NamedTuple):
    commit: str
    cluster_version: int
    store_level: int
    # A small test program, with which cargo also builds the command `quorate`.
    test: str


class Published(NamedTuple):
    folder: str
    # The file with the crate's checks, and the crates whose paths those checks may use.
    file: str
    uses: list[str]


RELEASES = [
    Release("0a5451e", 1, 0, "cli"),
    Release("4e3138e", 5, 0, "cli"),
    Release("7a7c1b6", 6, 1, "old_paths"),
    Release("6a98960", 7, 2, "old_paths"),
    Release("00fbc18", 8, 3, "old_paths"),
    Release("d2128ca", 9, 4, "old_paths"),
    Release("4abdc01", 10, 4, "old_paths"),
]
# A crate comes after those that it uses.
CRATES = {
    "quorate_macros": Published("src/macros", CORE, []),
    "quorate_core": Published("src/core", CORE, []),
    "quorate_store": Published("src/store", STORE, ["quorate_core"]),
    "quorate_files": Published("driver/files", TOKIO, ["quorate_core"]),
    "quorate_tls": Published("driver/tls", DRIVER, []),
    "quorate_handle": Published("driver/handle", TOKIO, ["quorate_core", "quorate_files"]),
    "quorate_tokio": Published("driver/tokio", TOKIO, ["quorate_core", "quorate_files"]),
    "quorate_mio": Published("driver/mio", TOKIO, ["quorate_core", "quorate_files"]),
    "quorate_sqlite": Published("driver/sqlite", SQLITE, ["quorate_core"]),
    "quorate": Published(".", LIBRARY, ["quorate_core", "quorate_store"]),
    "quorate_driver": Published("driver", DRIVER, ["quorate_core", "quorate_store", "quorate"]),
}
# The features that add public items.
FEATURES = {"sim", "testing", "tls"}
# Users reach the items of this crate through the drivers, so the signatures are checked at each driver's paths.
SHARED = "quorate_handle"
# Users reach the macros of this crate only through the other crates.
MACROS = "quorate_macros"
# The modules of these crates are imported by each test, so paths leave the crate out.
IMPORTED = {"quorate_core", "quorate_store", "quorate"}
# Before 6a98960, the modules of the core and of the store were part of `quorate`, which still re-exports them.
STORE_MODULES = {"app", "command", "gateway", "kv", "script", "shard"}
# These items of the core need its feature `sim` or `testing`, which the tests of `quorate-tokio` do not enable.
NEEDS_FEATURE = (
    "storage::fuzz::",
    "storage::survey::",
    "replica::request_of",
    "raft::Raft::fingerprint",
    "node::testing::Failure",
    "node::testing::Scenario",
)
# A check in TOKIO that names such a type is compiled only with the feature `tls`.
NEEDS_TLS = re.compile(r"\bTls")

HEAD = f"""\
//! What was public in a release still is, and can be called, written, matched and implemented as it could then.
//! `.ci/old_paths.py` writes this file from rustdoc's JSON of each release up to {RELEASES[-1].commit}.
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
    SQLITE: f"""{ALLOW}
#[macro_use]
#[path = "../../../../tests/released/mod.rs"]
mod released;

use quorate_core::*;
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


@dataclass(frozen=True)
class Export:
    """One public path of an item."""

    crate: str
    module: str
    name: str

    def is_stable(self) -> bool:
        return not self.module.startswith("sim") or self.name in OF_SIM.get(self.module, ())

    def file(self) -> str:
        if f"{self.module}::{self.name}".startswith(NEEDS_FEATURE):
            return LIBRARY
        if self.crate == "quorate" and self.module and not self.module.startswith("sim"):
            return STORE if self.module.split("::")[0] in STORE_MODULES else CORE
        if self.crate == "quorate_core" and not self.module:
            return TOKIO
        return CRATES[self.crate].file

    def parent(self) -> str:
        """The path of the module, as the checks write it."""
        if self.crate in IMPORTED and self.module:
            return self.module
        return f"{self.crate}::{self.module}".removesuffix("::")


class Interface:
    """The public items of all crates of one release."""

    def __init__(self, folder: Path) -> None:
        self.crates = {name: Crate(path) for name in CRATES if (path := folder / f"{name}.json").exists()}
        self.public: dict[Origin, list[Export]] = defaultdict(list)
        self.shared: dict[Origin, int | None] = {}
        for crate in self.crates.values():
            for module, name, number in crate.exports:
                self.public[crate.origin(number) or ("",)].append(Export(crate.name, module, name))
                if crate.name == SHARED and crate.origin(number):
                    self.shared[crate.origin(number)] = number

    def path(self, place: Export, origin: Origin) -> str:
        """How the checks of the item at `place` name another item. Returns `_` if that item has no public path."""
        if origin and origin[0] not in CRATES:
            return foreign_path(origin)
        usable = [place.crate, *CRATES[place.crate].uses]
        exports = [it for it in self.public.get(origin, []) if it.crate in usable]
        exports = [it for it in exports if it.module or it.crate not in IMPORTED]
        for export in exports:
            if export.is_stable() and (export.file(), export.parent()) == (place.file(), place.parent()):
                return export.name
        return min((f"{it.parent()}::{it.name}" for it in exports), key=len, default="_")

    def checks(self, export: Export, number: int | None) -> Iterator[Check]:
        """The checks of an item that its crate defines, or takes from SHARED by `pub use` or by an alias."""
        if export.crate == SHARED:
            return
        crate, path_of = self.crates[export.crate], partial(self.path, export)
        alias = crate.item(number).get("inner", {}).get("type_alias")
        origin = crate.origin(alias["type"].get("resolved_path", {}).get("id") if alias else number)
        if origin in self.shared:
            crate, number = self.crates[SHARED], self.shared[origin]
        item, checks = crate.item(number), Checks(crate, export.name, path_of)
        if alias and origin in self.shared:
            yield from checks.through_alias(alias, item["inner"]["struct"])
        elif item:
            yield from checks.of(item)


def workspaces(tree: Path) -> dict[Path, list[str]]:
    """The workspaces that hold a release's published crates, each with the FEATURES that those crates have."""
    found: dict[Path, list[str]] = defaultdict(list)
    for folder in (tree / it.folder for it in CRATES.values()):
        if (folder / "Cargo.toml").exists():
            manifest = tomllib.loads((folder / "Cargo.toml").read_text(encoding="utf-8"))
            features = [f"{manifest['package']['name']}/{it}" for it in manifest.get("features", ()) if it in FEATURES]
            found[folder if "workspace" in manifest else tree] += features
    return found


def doc_command(workspace: Path, features: list[str]) -> list[str]:
    line = ["cargo", "doc", "--workspace", "--lib", "--no-deps", "--locked", "--features", ",".join(features)]
    # The first releases optimize their dependencies, so they would build all of them again.
    settings = ["opt-level=0", "debug=false", 'lto="off"', "codegen-units=16", 'package."*".debug-assertions=false']
    for setting in settings:
        line += ["--config", f"profile.dev.{setting}"]
    # A setting of its own keeps cargo from taking a release's library for this checkout's.
    for package in tomllib.loads((workspace / "Cargo.lock").read_text(encoding="utf-8"))["package"]:
        if "source" not in package:
            line += ["--config", f"profile.dev.package.{package['name']}.codegen-units=1"]
    return line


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
        for workspace, features in workspaces(Path(tree)).items():
            subprocess.run(doc_command(workspace, features), cwd=workspace, env=os.environ | variables, check=True)
        shutil.copytree(Path(tree, "target/doc"), kept)
    return kept


@dataclass
class Module:
    """The union of what all releases have in one module."""

    names: set[str] = field(default_factory=set)
    # For each item, the lists of its macro calls.
    checks: dict[str, dict[str, list[str]]] = field(default_factory=lambda: defaultdict(lambda: defaultdict(list)))

    def text(self, file: str, path: str) -> str:
        def gate(code: str) -> str:
            return '    #[cfg(feature = "tls")]\n' if file == TOKIO and NEEDS_TLS.search(code) else ""

        calls: dict[tuple[str, str], list[str]] = defaultdict(list)
        for name in sorted(self.checks):
            for call, entries in self.checks[name].items():
                calls.setdefault((gate(call), call), [])
                for entry in entries:
                    calls[gate(call) or gate(entry), call].append(entry)
        text = f"\nmod in_{path.replace('::', '_')} {{\n    use super::*;\n"
        for attribute in sorted(set(map(gate, self.names))):
            names = sorted(it for it in self.names if gate(it) == attribute)
            text += f"{attribute}    use {path}::{{{', '.join(names)}}};\n"
        for (attribute, call), entries in calls.items():
            is_trait = call.startswith("implement!")
            if entries or is_trait or "@" not in call:
                text += attribute + wrapped(call.replace("@", (" " if is_trait else ", ").join(dict.fromkeys(entries))))
        return text + "}\n"


def wrapped(call: str) -> str:
    """A macro call as lines of a module: rustfmt does not break them."""
    call = " ".join(call.split())
    if len(call) <= 106:
        return f"    {call}\n"
    macro, _, body = call.removesuffix(" }").partition(" { ")
    lines = textwrap.fill(body, 102, break_long_words=False, break_on_hyphens=False)
    return f"    {macro} {{\n{textwrap.indent(lines, ' ' * 8)}\n    }}\n"


def add_release(interface: Interface, modules: dict[tuple[str, str], Module]) -> None:
    """Adds a release's checks to the modules of each file. An item with several paths is checked at one of them."""

    def rank(export: Export) -> tuple[bool, bool]:
        """Paths of earlier releases come first, so that an item stays at the path that has its checks."""
        known = modules.get((export.file(), export.parent()), Module())
        return export.name not in known.checks, not export.module

    for crate in interface.crates.values():
        if crate.name == MACROS:
            continue
        checked = set()
        exports = [(Export(crate.name, module, name), number) for module, name, number in crate.exports]
        stable = [it for it in exports if it[0].is_stable()]
        for export, number in sorted(stable, key=lambda it: rank(it[0])):
            module = modules.setdefault((export.file(), export.parent()), Module())
            module.names.add(export.name)
            if number not in checked:
                checked.add(number)
                for call, entries in interface.checks(export, number):
                    target = module
                    if entries and f"{export.module}::{export.name}::{entries[0]}".startswith(NEEDS_FEATURE):
                        target = modules.setdefault((LIBRARY, export.parent()), Module())
                        target.names.add(export.name if export.file() == LIBRARY else "*")
                    target.checks[export.name][call] += entries


def write_checks() -> None:
    modules: dict[tuple[str, str], Module] = {}
    for release in RELEASES:
        add_release(Interface(document(release.commit)), modules)
    for file, start in STARTS.items():
        text = "".join(modules[key].text(*key) for key in sorted(modules) if key[0] == file)
        (ROOT / file).write_text(HEAD + start + text, encoding="utf-8")
    subprocess.run(["rustfmt", *STARTS], cwd=ROOT, check=True)


def has_crate(commit: str, name: str) -> bool:
    manifest = Path(CRATES[name.replace("-", "_")].folder, "Cargo.toml")
    return bool(subprocess.check_output(["git", "ls-tree", commit, manifest], cwd=ROOT))


def main() -> None:
    releases = {it.commit: it for it in RELEASES}
    match sys.argv[1:]:
        case []:
            write_checks()
        case ["releases"]:
            print(*releases)
        case ["releases", crate]:
            print(*(commit for commit in releases if has_crate(commit, crate)))
        case ["release"] | ["release", ""]:
            print(*RELEASES[-1])
        case ["release", commit] if commit in releases:
            print(*releases[commit])
        case ["release", commit]:
            sys.exit(f"{commit} is no release: use one of {', '.join(releases)}")
        case ["crates"]:
            print(*(name.replace("_", "-") for name in CRATES))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
