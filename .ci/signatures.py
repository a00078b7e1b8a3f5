"""Turns an item of rustdoc's JSON into calls of the macros in `tests/released/mod.rs`.

`old_paths.py` chooses the items, and the files and paths for their checks.
"""

import json
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

Item = dict[str, Any]
# The path at which an item is defined, beginning with its crate.
Origin = tuple[str, ...]
# A macro call with `@` for a list, and the entries of that list.
Check = tuple[str, list[str]]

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


def foreign_path(origin: Origin) -> str:
    """The public path of an item of `std` or of a dependency."""
    path = "::".join([FACADES.get(origin[0], origin[0]), *origin[1:-1][:1], origin[-1]])
    if origin[0] == "rusqlite":
        return f"quorate_sqlite::rusqlite::{origin[-1]}"
    return origin[-1] if PRELUDE.fullmatch(path) else FOREIGN.get(path, path)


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

    def origin(self, number: int | None) -> Origin:
        """The path at which an item is defined. It identifies the item in all crates of a release."""
        return tuple(self.paths.get(str(number), {}).get("path", ()))

    def walk(self, module: int, path: str) -> Iterator[tuple[str, str, int | None]]:
        """The module, the name and the number of each public item within a module."""
        for member in map(self.item, self.item(module)["inner"]["module"]["items"]):
            if not member or member["visibility"] != "public":
                continue
            name, number = member["name"], member["id"]
            if use := member["inner"].get("use"):
                name, number = use["name"], use["id"]
            if "module" in self.item(number).get("inner", {}):
                yield from self.walk(number, f"{path}::{name}".removeprefix("::"))
            else:
                yield path, name, number


class Printer:
    """Writes the types in rustdoc's JSON as Rust, for the checks of the item that users know as `subject`."""

    def __init__(self, crate: Crate, subject: str, path_of: Callable[[Origin], str]) -> None:
        self.crate, self.subject, self.path_of = crate, subject, path_of
        # The subject may be an alias that fixes generic parameters of the item, as each driver does for its handle.
        # `kept` then has the places of the other parameters.
        self.kept: list[int] | None = None
        self.fixed: set[str] = set()
        # The bounds of each `impl Trait` among the arguments of the current function, if those get names.
        self.anonymous: list[str] | None = None

    def name(self, number: int) -> str:
        return self.path_of(self.crate.origin(number))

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
            case "qualified_path" if it["self_type"].get("generic") in self.fixed:
                return "_"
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
        raise ValueError(f"{self.subject} has a kind of type that this script does not know: {kind}")

    def bounds(self, bounds: list[Item]) -> str:
        def written(bound: Item) -> str:
            if trait := bound.get("trait_bound"):
                lifetimes = within("for<", [it["name"] for it in trait["generic_params"]], "> ")
                return lifetimes + ("?" if trait["modifier"] == "maybe" else "") + self.path(trait["trait"])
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
            elif not kind["type"]["is_synthetic"] and name not in self.fixed:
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
            yield from self.call(item, self.subject, None)
        elif kind == "trait":
            yield from self.implementation(inner)
        elif kind in ("struct", "enum"):
            yield self.shape(kind, inner, "non_exhaustive" in item["attrs"])
            yield from self.members(inner)

    def through_alias(self, alias: Item, struct: Item) -> Iterator[Check]:
        """The checks of a struct's members. The alias must name its parameters as the struct does."""
        kept = [it["name"] for it in alias["generics"]["params"]]
        declared = [it["name"] for it in struct["generics"]["params"]]
        self.kept, self.fixed = list(map(declared.index, kept)), set(declared).difference(kept)
        return self.members(struct)

    def implementer(self, block: Item) -> str:
        """The type of an `impl` block. Through an alias, `Handle<Typed<M>, D>` becomes `Handle<Typed<M>>`."""
        if self.kept is None:
            return self.type(block["for"])
        arguments = block["for"]["resolved_path"]["args"]["angle_bracketed"]["args"]
        return self.subject + within("<", [self.argument(arguments[place]) for place in self.kept], ">")

    def members(self, inner: Item) -> Iterator[Check]:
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
        name = within("[", [*parameters.values()], "] ") + self.subject + within("<", [*parameters], ">")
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
            print(f"not checked, because a bound has no public path: {self.subject}, {name}")
        elif block:
            used = f"for {as_tuple(own)}, " if own else ""
            yield f"members! {{ {generics} {used}{self.implementer(block)}: @ }}", [entry]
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
        bodies = {" -> impl Future": "async { any() }", " -> impl Iterator": "std::iter::empty()"}
        body = next((text for start, text in bodies.items() if result.startswith(start)), "any()")
        return f"fn {name}{generics}({', '.join(arguments)}){result} {{ {body} }}"

    def implementation(self, trait: Item) -> Iterator[Check]:
        parameters = self.parameters(trait["generics"])
        name = self.subject + within("<", [*parameters], ">")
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
            print(f"not checked, because a type has no public path: {self.subject}, {text[:60]}")
        if not has_unnamed_type(call):
            yield call, [text for text in provided if not has_unnamed_type(text)]
