"""Reads rustdoc's JSON, and writes its types as Rust source. Only recording a release needs this."""

import json
import os
import subprocess
import tempfile
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .errors import ToolError

Json = dict[str, Any]

# The format is unstable. This is the version of Rust 1.95.
FORMAT_VERSION = 57

# Rustdoc reports where another crate defines an item. These are the public paths of such private modules.
PUBLIC_MODULES = {
    "alloc::collections::btree::map": "std::collections",
    "alloc::collections::btree::set": "std::collections",
    "bytes::bytes": "bytes",
    "core::future::future": "std::future",
    "core::iter::traits::iterator": "std::iter",
    "core::net::socket_addr": "std::net",
    "core::ops::arith": "std::ops",
    "core::ops::function": "std::ops",
    "core::ops::range": "std::ops",
    "core::panic::unwind_safe": "std::panic",
    "core::str::traits": "std::str",
    "http_body": "hyper::body",
    "std::collections::hash::map": "std::collections",
    "std::io::error": "std::io",
    "tokio::sync::mpsc::bounded": "tokio::sync::mpsc",
}
PUBLIC_CRATES = {"alloc": "std", "core": "std", "serde_core": "serde"}


class UnknownFormat(ToolError):
    pass


def document(crate: str, source: Path, flags: list[str]) -> Json:
    # The first variable permits JSON output on stable Rust. Crates read the second, which cargo would set.
    environment = os.environ | {"RUSTC_BOOTSTRAP": "1", "CARGO_PKG_VERSION": "0"}
    with tempfile.TemporaryDirectory() as directory:
        command = [
            "rustdoc",
            "--edition=2024",
            "--crate-type=lib",
            f"--crate-name={crate}",
            "--cap-lints=allow",
        ]
        command += [
            "-Zunstable-options",
            "--output-format=json",
            f"--out-dir={directory}",
            *flags,
            str(source),
        ]
        if subprocess.run(command, env=environment, check=False).returncode != 0:
            raise ToolError(f"rustdoc failed on {crate}; see its errors above")
        parsed: Json = json.loads(Path(directory, f"{crate}.json").read_text())
    if parsed["format_version"] != FORMAT_VERSION:
        raise UnknownFormat(
            f"rustdoc writes JSON format {parsed['format_version']}, not {FORMAT_VERSION}; "
            "record with Rust 1.95, or raise FORMAT_VERSION in rustdoc.py and make its tests pass"
        )
    return parsed


def variant(value: Json | str) -> tuple[str, Any]:
    """The name and contents of an enum value, as serde writes it."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


@dataclass(frozen=True)
class Item:
    """An id has a meaning only within its crate's document."""

    crate: str
    id: int


class Api:
    """The items of the workspace's crates, and the paths under which a program can name them."""

    def __init__(self, documents: dict[str, Json]) -> None:
        self.documents = documents
        self._definitions = {
            (*summary["path"], summary["kind"]): Item(crate, int(id))
            for crate, parsed in documents.items()
            for id, summary in parsed["paths"].items()
            if summary["crate_id"] == 0 and id in parsed["index"]
        }
        self.paths: dict[Item, list[str]] = defaultdict(list)
        # Re-exports of modules, and of third-party items.
        self.other_paths: list[str] = []
        for crate, parsed in documents.items():
            self._add_module(Item(crate, parsed["root"]), crate)

    def get(self, item: Item) -> Json:
        found: Json = self.documents[item.crate]["index"][str(item.id)]
        return found

    def definition(self, item: Item) -> Item | None:
        """Follows a reference into the crate that defines it. None for a third-party item."""
        parsed = self.documents[item.crate]
        if parsed["index"].get(str(item.id), {}).get("crate_id") == 0:
            return item
        summary = parsed["paths"].get(str(item.id))
        return self._definitions.get((*summary["path"], summary["kind"])) if summary else None

    def path(self, item: Item) -> str:
        if (defined := self.definition(item)) in self.paths:
            return self.paths[defined][0]
        crate, *modules, name = self.documents[item.crate]["paths"][str(item.id)]["path"]
        if crate.startswith("hay_"):
            raise ToolError(f"{name} of {crate} is exposed; export it, and list its crate in EXPOSED_CRATES")
        default = "::".join([PUBLIC_CRATES.get(crate, crate), *modules])
        return f"{PUBLIC_MODULES.get('::'.join([crate, *modules]), default)}::{name}"

    def _add_module(self, module: Item, prefix: str) -> None:
        for id in self.get(module)["inner"]["module"]["items"]:
            item = Item(module.crate, id)
            kind, inner = variant(self.get(item)["inner"])
            path = f"{prefix}::{inner['name'] if kind == 'use' else self.get(item)['name']}"
            if kind == "module":
                self._add_module(item, path)
            elif kind != "use":
                self.paths[item].append(path)
            elif not (target := self.definition(Item(module.crate, inner["id"]))):
                self.other_paths.append(path)
            elif inner["is_glob"]:
                self._add_module(target, prefix)
            elif "module" in self.get(target)["inner"]:
                self.other_paths.append(path)
            else:
                self.paths[target].append(path)


class Writer:
    """Writes the types of one crate's document, and collects the workspace's items that they mention."""

    def __init__(self, api: Api, crate: str, self_type: str = "Self") -> None:
        self.api, self.crate, self.self_type = api, crate, self_type
        self.mentioned: list[Item] = []

    def type(self, value: Json | None) -> str:
        kind, inner = variant(value or {"tuple": []})
        match kind:
            case "resolved_path":
                return self.path(inner)
            case "generic" | "primitive":
                return {"Self": self.self_type, "never": "!"}.get(inner, str(inner))
            case "tuple":
                return f"({self.types(inner)}{',' if len(inner) == 1 else ''})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len']}]"
            case "borrowed_ref":
                lifetime = f"{inner['lifetime']} " if inner["lifetime"] else ""
                return f"&{lifetime}{'mut ' if inner['is_mutable'] else ''}{self.type(inner['type'])}"
            case "impl_trait":
                return f"(impl {self.bounds(inner)})"
            case "dyn_trait":
                parts = [*map(self._trait, inner["traits"]), *filter(None, [inner["lifetime"]])]
                return f"(dyn {' + '.join(parts)})"
            case "qualified_path":
                return f"<{self.type(inner['self_type'])} as {self.path(inner['trait'])}>::{inner['name']}"
        raise ToolError(f"a public type is a {kind}; add that kind to scripts/released_api/rustdoc.py")

    def types(self, values: Iterable[Json]) -> str:
        return ", ".join(map(self.type, values))

    def path(self, value: Json, constraints: Iterable[str] = ()) -> str:
        item = Item(self.crate, value["id"])
        if defined := self.api.definition(item):
            self.mentioned.append(defined)
        kind, inner = variant(value["args"] or {"angle_bracketed": {"args": [], "constraints": []}})
        if kind == "parenthesized":
            return f"{self.api.path(item)}({self.types(inner['inputs'])}) -> {self.type(inner['output'])}"
        arguments = [*map(self._argument, inner["args"]), *map(self._constraint, inner["constraints"])]
        return self.api.path(item) + angled([*arguments, *constraints])

    def bounds(self, values: list[Json]) -> str:
        bounds = map(variant, values)
        return " + ".join(self._trait(inner) if kind == "trait_bound" else inner for kind, inner in bounds)

    def generics(self, *values: Json) -> "Generics":
        generics = Generics([], [], [])
        for parameter in (parameter for value in values for parameter in value["params"]):
            name, (kind, inner) = parameter["name"], variant(parameter["kind"])
            if kind == "lifetime":
                generics.lifetimes.append(name)
                generics.predicates.extend(f"{name}: {other}" for other in inner["outlives"])
            elif kind == "const":
                raise ToolError(
                    f"{name} is a const parameter; add that kind to scripts/released_api/rustdoc.py"
                )
            elif not inner["is_synthetic"]:
                generics.types.append(name)
                if inner["bounds"]:
                    generics.predicates.append(f"{name}: {self.bounds(inner['bounds'])}")
        for kind, inner in (
            variant(predicate) for value in values for predicate in value["where_predicates"]
        ):
            if kind == "lifetime_predicate":
                generics.predicates.extend(f"{inner['lifetime']}: {other}" for other in inner["outlives"])
            else:
                bounded = _binder(inner) + self.type(inner["type"])
                generics.predicates.append(f"{bounded}: {self.bounds(inner['bounds'])}")
        return generics

    def _trait(self, bound: Json) -> str:
        return _binder(bound) + ("?" if bound.get("modifier") == "maybe" else "") + self.path(bound["trait"])

    def _argument(self, value: Json) -> str:
        kind, inner = variant(value)
        return self.type(inner) if kind == "type" else str(inner["expr"] if kind == "const" else inner)

    def _constraint(self, value: Json) -> str:
        kind, inner = variant(value["binding"])
        if kind == "equality":
            return f"{value['name']} = {self.type(inner['type'])}"
        return f"{value['name']}: {self.bounds(inner)}"


@dataclass
class Generics:
    lifetimes: list[str]
    types: list[str]
    predicates: list[str]

    @property
    def parameters(self) -> str:
        return angled(self.lifetimes + self.types)

    @property
    def where(self) -> str:
        return f" where {', '.join(self.predicates)}" if self.predicates else ""


def angled(parts: list[str]) -> str:
    return f"<{', '.join(parts)}>" if parts else ""


def _binder(value: Json) -> str:
    names = [parameter["name"] for parameter in value["generic_params"]]
    return f"for{angled(names)} " if names else ""
