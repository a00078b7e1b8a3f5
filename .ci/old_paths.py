"""Writes `tests/old_paths.rs` and `driver/tests/old_paths.rs`: the public items of all releases must still compile.

usage: python3 .ci/old_paths.py      after a new release has been added to RELEASES
"""

import json
import os
import subprocess
import tempfile
import textwrap
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Item = dict[str, Any]

ROOT = Path(__file__).resolve().parent.parent
RELEASES = ["0a5451e", "4e3138e", "7a7c1b6", "6a98960"]
# From 6a98960 on, `quorate` re-exports the modules of these crates.
INNER = ["quorate-core", "quorate-store"]
TESTS = {"quorate": "tests/old_paths.rs", "quorate_driver": "driver/tests/old_paths.rs"}

HEAD = f"""\
//! What was public in a release still is, and its values can still be written and matched. `.ci/old_paths.py`
//! writes this file from rustdoc's JSON of {", ".join(RELEASES)}.
//!
//! Nothing here runs: it compiles, or a promise to users is broken. Then fix the library, not this file.
#![allow(unused, dropping_copy_types, elided_lifetimes_in_paths, clippy::all)]

#[macro_use]
"""

# Of the simulator only what a test of one's own state machine uses is stable.
CONFORMANCE = {"check_disk", "check_machine", "hunt", "lines", "requests"}
OF_SIM = {
    "sim": {"run", "run_recorded", "shrink", "Shrunk", "Plan", "Requests", "Report", "Violation", "Workload"}
    | CONFORMANCE,
    "sim::check": {"Model"},
    "sim::conformance": CONFORMANCE,
    "sim::trace": {"timeline", "render_html"},
}

# What stands for the type parameters of a published type. A type with another parameter is only imported.
PARAMETERS = {"A": "A", "R": "R", "S": "S", "V": "V", "T": "()"}


def type_parameters(generics: Item) -> list[str]:
    return [parameter["name"] for parameter in generics["params"] if "lifetime" not in parameter["kind"]]


def can_be_named(member: Item) -> bool:
    """Whether this is a constant, or a function whose path needs no type arguments."""
    inner = member.get("inner", {})
    return "assoc_const" in inner or ("function" in inner and not type_parameters(inner["function"]["generics"]))


class Crate:
    """The public items of one release of a crate."""

    def __init__(self, path: Path) -> None:
        read = json.loads(path.read_text(encoding="utf-8"))
        self.index: dict[str, Item] = read["index"]
        self.root: int = read["root"]
        # They are read at once, because the folder is temporary.
        others = [path.with_stem(name.replace("-", "_")) for name in INNER] if path.stem == "quorate" else []
        self.inner: dict[str, Crate] = {other.stem: Crate(other) for other in others if other.exists()}

    def item(self, number: int | None) -> Item:
        return self.index.get(str(number), {})

    def inner_module(self, source: str) -> tuple["Crate", int] | None:
        """The crate and the id of a module such as `quorate_core::raft`. The JSON of `quorate` has only its name."""
        crate_name, _, name = source.partition("::")
        if crate_name not in self.inner or "::" in name:
            return None
        crate = self.inner[crate_name]
        members = map(crate.item, crate.item(crate.root)["inner"]["module"]["items"])
        return crate, next(member["id"] for member in members if member.get("name") == name)

    def exports(self, module: int, path: str = "") -> Iterator[tuple[str, str, Item, "Crate"]]:
        """Each item with the path of its module, its name there, and the crate that describes it."""
        for member in map(self.item, self.item(module)["inner"]["module"]["items"]):
            if not member or member["visibility"] != "public":
                continue
            name = member["name"]
            if use := member["inner"].get("use"):
                name, member = use["name"], self.item(use["id"])
                if inner := self.inner_module(use["source"]):
                    yield from inner[0].exports(inner[1], name)
                    continue
            if "module" in member.get("inner", {}):
                yield from self.exports(member["id"], f"{path}::{name}".removeprefix("::"))
            elif not path.startswith("sim") or name in OF_SIM.get(path, ()):
                yield path, name, member, self

    def fields(self, kind: str | Item) -> tuple[list[str], str | None]:
        """The public fields of a struct or variant, and a pattern of all fields if none is private."""
        if isinstance(kind, str):
            return [], ""
        if named := kind.get("plain") or kind.get("struct"):
            names = [self.item(field)["name"] for field in named["fields"]]
            return names, None if named["has_stripped_fields"] else f" {{ {', '.join(names)} }}"
        places = [str(place) for place, field in enumerate(kind["tuple"]) if self.item(field)]
        return places, f"({', '.join(f'f{place}' for place in places)})" if len(places) == len(kind["tuple"]) else None

    def members(self, implementations: list[int]) -> Iterator[str]:
        """The names in a type's own `impl` blocks, except those for particular type arguments."""
        for block in (self.item(number)["inner"]["impl"] for number in implementations):
            if block["trait"] is None:
                arguments = (block["for"]["resolved_path"]["args"] or {}).get("angle_bracketed", {}).get("args", [])
                if all("lifetime" in argument or "generic" in argument["type"] for argument in arguments):
                    yield from (member["name"] for member in map(self.item, block["items"]) if can_be_named(member))

    def checks(self, name: str, item: Item) -> Iterator[tuple[str, list[str]]]:
        """The checks of a type or trait: a macro call with `@` for a list of names, and those names."""
        kind = next((kind for kind in ("struct", "enum", "trait") if kind in item.get("inner", {})), None)
        if kind is None:
            return
        inner, is_open = item["inner"][kind], "non_exhaustive" in item["attrs"]
        for parameter in type_parameters(inner["generics"]):
            if parameter not in PARAMETERS:
                return
            name += f"<{PARAMETERS[parameter]}>"
        if kind == "trait":
            items = [self.item(member) for member in inner["items"]]
            types = ", ".join(member["name"] for member in items if "assoc_type" in member.get("inner", {}))
            yield f"trait_items! {{ {name}: @; {types} }}", [each["name"] for each in items if can_be_named(each)]
            return
        if kind == "struct":
            public, pattern = self.fields(inner["kind"])
            if pattern is None or is_open:
                yield f"fields! {{ {name}: @ }}", public
            else:
                yield f"literal! {{ {name}: {pattern.strip()} }}", []
        else:
            closed = [each for each in map(self.item, inner["variants"]) if "non_exhaustive" not in each["attrs"]]
            arms = [f"{each['name']}{self.fields(each['inner']['variant']['kind'])[1]}" for each in closed]
            rest = "; _" if is_open or len(closed) < len(inner["variants"]) else ""
            yield f"variants! {{ {name}: @{rest} }}", arms
        yield f"members! {{ {name}: @ }}", list(self.members(inner["impls"]))


def document(release: str) -> dict[str, Crate]:
    """Runs rustdoc on a release, with the dependencies that this checkout has built."""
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
        # A setting of its own keeps cargo from taking a release's library for this checkout's.
        for package in ["quorate", *(INNER if Path(tree, "src/core/Cargo.toml").exists() else [])]:
            line += ["--config", f"profile.dev.package.{package}.codegen-units=1"]
        subprocess.run(line, cwd=tree, env=os.environ | variables, check=True)
        return {name: Crate(Path(tree, "target/doc", f"{name}.json")) for name in TESTS}


def wrapped(call: str) -> str:
    """A macro call as lines of a module: rustfmt does not break them."""
    if len(call) <= 106:
        return f"    {call}\n"
    macro, _, body = call.removesuffix(" }").partition(" { ")
    return f"    {macro} {{\n{textwrap.indent(textwrap.fill(body, 102), ' ' * 8)}\n    }}\n"


def test(crate_name: str, releases: list[Crate]) -> str:
    """The union of all releases. A type with several paths is checked at one of them."""
    imports: dict[str, set[str]] = defaultdict(set)
    checks: dict[str, dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    for release in releases:
        checked = set()
        # Paths of earlier releases come first, so that a type stays at the path that has its checks.
        exported = sorted(release.exports(release.root), key=lambda it: it[1] not in imports[it[0]])
        for module, name, item, crate in exported:
            imports[module].add(name)
            if item and (crate, item["id"]) not in checked:
                checked.add((crate, item["id"]))
                for call, names in crate.checks(name, item):
                    checks[module][call] += names
    text = HEAD + ("" if crate_name == "quorate" else '#[path = "../../tests/released/mod.rs"]\n') + "mod released;\n"
    for module, names_in_module in sorted(imports.items()):
        path = f"{crate_name}::{module}".removesuffix("::")
        text += f"\nmod {module.replace('::', '_') or 'root'} {{\n    use {path}::{{{', '.join(names_in_module)}}};\n"
        calls = [
            call.replace("@", ", ".join(dict.fromkeys(names))).replace("  ", " ")
            for call, names in sorted(checks[module].items(), key=lambda check: check[0].split()[2::-2])
            if names or "@" not in call
        ]
        if any("<" in call for call in calls):
            text += "    use super::released::{A, R, S, V};\n"
        text += "".join(map(wrapped, calls)) + "}\n"
    return text


def main() -> None:
    releases = [document(release) for release in RELEASES]
    for name, file in TESTS.items():
        (ROOT / file).write_text(test(name, [crates[name] for crates in releases]), encoding="utf-8")
        subprocess.run(["rustfmt", ROOT / file], check=True)


if __name__ == "__main__":
    main()
