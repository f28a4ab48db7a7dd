#!/usr/bin/env python3
"""Compares the documented items of two builds' rustdoc JSON. Exits 1 if it prints anything.

It finds what cargo-semver-checks does not: a changed parameter, result or field type, and a new item in a
library that is closed to additions.
"""

import argparse
import gc
import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from inline_reexports import LOCAL_CRATE, merge

Item = dict[str, Any]

# The libraries that may offer new items.
OPEN = {"agora_broadcast", "agora_clients", "agora_proto"}
# The parts of an item's JSON that its users depend on. A field's JSON is its type.
SIGNATURES = {
    "function": ("sig", "generics"),
    "constant": ("type",),
    "static": ("type",),
    "type_alias": ("type",),
    "assoc_const": ("type",),
    "assoc_type": ("type", "bounds"),
}


def kind(item: Item) -> str:
    return str(next(iter(item["inner"])))


def load(path: Path) -> Item:
    """Leaves out the impls that the compiler supplies, which are most of the file."""
    crate: Item = json.loads(path.read_bytes())
    for number, item in list(crate["index"].items()):
        if (block := item["inner"].get("impl")) and (block["blanket_impl"] or block["is_synthetic"]):
            del crate["index"][number]
    return crate


class Api:
    """The documented items of all libraries of one build, by path and kind."""

    def __init__(self, directory: Path) -> None:
        crates = {path.stem: load(path) for path in sorted(directory.glob("*.json"))}
        merged = merge(crates, next(iter(crates)))
        self.index: dict[int, Item] = merged["index"]
        self.definitions: dict[int, Item] = merged["paths"]
        self.items: dict[tuple[str, str], Item] = {}
        for number, summary in self.definitions.items():
            if summary["crate_id"] == LOCAL_CRATE and len(summary["path"]) == 1:
                # A whole library may be hidden.
                for root in self.documented([number]):
                    self.add_members(summary["path"][0], root)

    def add_members(self, path: str, parent: Item) -> None:
        for name, item in self.members(parent):
            key = (f"{path}::{name}", kind(item))
            # A glob import comes last, and yields to any other item of that name.
            if key not in self.items:
                self.items[key] = item
                self.add_members(key[0], item)

    def documented(self, ids: list[int], visibility: tuple[str, ...] = ("public", "default")) -> list[Item]:
        items = (self.index[number] for number in ids if number in self.index)
        return [
            it for it in items if it["visibility"] in visibility and "doc(hidden)" not in str(it["attrs"])
        ]

    def members(self, parent: Item) -> Iterator[tuple[str, Item]]:
        inner = parent["inner"][kind(parent)]
        if kind(parent) == "module":
            yield from self.exports(inner["items"])
        elif kind(parent) == "trait":
            yield from ((item["name"], item) for item in self.documented(inner["items"]))
        elif kind(parent) in ("struct", "enum", "variant"):
            parts = inner.get("variants", [])
            if isinstance(inner.get("kind"), dict):
                [fields] = inner["kind"].values()
                parts = fields["fields"] if isinstance(fields, dict) else fields
            yield from ((item["name"], item) for item in self.documented(parts))
            for block in self.documented(inner.get("impls", [])):
                # The list also has impls for other types that merely mention this one.
                if block["inner"]["impl"]["for"].get("resolved_path", {}).get("id") == parent["id"]:
                    yield from self.implemented(block["inner"]["impl"])

    def exports(self, ids: list[int]) -> Iterator[tuple[str, Item]]:
        globs = []
        for item in self.documented(ids, ("public",)):
            if not (use := item["inner"].get("use")):
                yield item["name"], item
            elif use["id"] not in self.index:
                yield use["name"], item
            elif use["is_glob"]:
                globs.append(self.index[use["id"]])
            else:
                yield from ((use["name"], target) for target in self.documented([use["id"]]))
        for module in globs:
            yield from self.members(module)

    def implemented(self, block: Item) -> Iterator[tuple[str, Item]]:
        """An impl's methods. Of a trait's items, only the associated types are the impl's own choice."""
        for item in self.documented(block["items"]):
            if not block["trait"]:
                yield item["name"], item
            elif kind(item) == "assoc_type":
                yield f"<{block['trait']['path'].split('::')[-1]}>::{item['name']}", item

    def signatures(self, shared: set[tuple[str, str]]) -> dict[tuple[str, str], object]:
        """A type is named by its first path in `shared`, so that moving its definition changes nothing."""
        names = {self.items[key]["id"]: key[0] for key in sorted(shared, reverse=True)}

        def plain(value: object) -> object:
            if isinstance(value, list):
                return [plain(inner) for inner in value]
            if not isinstance(value, dict):
                return value
            if "id" in value and "path" in value:
                defined = self.definitions.get(value["id"], {"path": ["?"]})["path"]
                return [names.get(value["id"], f"{defined[0]}::{defined[-1]}"), plain(value["args"])]
            if "is_c_variadic" in value:
                return plain([[type_ for _, type_ in value["inputs"]], value["output"]])
            return {key: plain(inner) for key, inner in value.items()}

        def signature(item: Item) -> object:
            inner = item["inner"][kind(item)]
            parts = [inner[part] for part in SIGNATURES.get(kind(item), ())]
            return plain(inner if kind(item) == "struct_field" else parts)

        return {key: signature(self.items[key]) for key in shared}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old", type=Path, help="the directory of the earlier build's JSON")
    parser.add_argument("new", type=Path, help="that of the later one")
    parser.add_argument("--allow-new", action="store_true", help="let every library offer new items")
    args = parser.parse_args()
    # JSON has no cycles, and searching millions of objects for them would take most of the time.
    gc.disable()
    old, new = Api(args.old), Api(args.new)
    shared = old.items.keys() & new.items.keys()
    before, after = old.signatures(shared), new.signatures(shared)
    found = [f"changed type: {key[0]}" for key in shared if before[key] != after[key]]
    if not args.allow_new:
        offered = {item["id"] for (path, _), item in new.items.items() if path.split("::")[0] in OPEN}
        added = (key for key in new.items.keys() - shared if new.items[key]["id"] not in offered)
        found += [f"new documented item: {path}" for path, _ in added]
    sys.stdout.writelines(f"{line}\n" for line in sorted(found))
    sys.exit(bool(found))


if __name__ == "__main__":
    main()
