#!/usr/bin/env python3
"""Prints a library's rustdoc JSON, merged with the crates in its directory that it re-exports from.

cargo-semver-checks reads one crate, and takes an item that moved to another for removed. In the output
the other crates look like private modules, so only their re-exported items are part of the API.
"""

import argparse
import gc
import json
import sys
from collections.abc import Callable, Hashable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

Crate = dict[str, Any]

LOCAL_CRATE = 0
# The fields whose integers are item ids.
ID_FIELDS = {"id", "parent", "items", "fields", "tuple", "variants", "impls", "implementations"}


def reexported_crates(crate: Crate) -> Iterator[str]:
    for item in crate["index"].values():
        use = item["inner"].get("use")
        if use and item["visibility"] == "public" and (target := crate["paths"].get(str(use["id"]))):
            yield target["path"][0]


def load(path: Path, crates: dict[str, Crate]) -> dict[str, Crate]:
    """Adds a crate to `crates`, followed by those that it re-exports from, transitively."""
    crates[path.stem] = json.loads(path.read_bytes())
    for name in sorted(reexported_crates(crates[path.stem])):
        if name not in crates and path.with_stem(name).exists():
            load(path.with_stem(name), crates)
    return crates


def renumber(
    value: object, new_id: Callable[[int], int], crate_ids: dict[int, int], field: str = ""
) -> object:
    if field == "links" and isinstance(value, dict):
        return {text: new_id(target) for text, target in value.items()}
    if field == "crate_id" and isinstance(value, int):
        return crate_ids[value]
    if isinstance(value, dict):
        return {key: renumber(inner, new_id, crate_ids, key) for key, inner in value.items()}
    if isinstance(value, list):
        return [renumber(inner, new_id, crate_ids, field) for inner in value]
    return new_id(value) if field in ID_FIELDS and isinstance(value, int) else value


def merge(crates: dict[str, Crate], library: str) -> Crate:
    # Ids are local to a file. Another crate's item is identified by its kind and its defining path.
    definitions = {
        (summary["kind"], *summary["path"]): (name, int(old))
        for name, crate in crates.items()
        for old, summary in crate["paths"].items()
        if summary["crate_id"] == LOCAL_CRATE
    }
    ids: dict[Hashable, int] = {}

    def new_id(name: str, old: int) -> int:
        summary, key = crates[name]["paths"].get(str(old)), (name, old)
        if summary and summary["crate_id"] != LOCAL_CRATE:
            key = definitions.setdefault((summary["kind"], *summary["path"]), key)
        return ids.setdefault(key, len(ids))

    root = new_id(library, crates[library]["root"])
    merged: Crate = {**crates[library], "root": root, "index": {}, "paths": {}, "external_crates": {}}
    for name, crate in crates.items():
        crate["index"][str(crate["root"])]["inner"]["module"]["is_crate"] = name == library
        crate_ids = {LOCAL_CRATE: LOCAL_CRATE}
        for old, external in crate["external_crates"].items():
            crate_ids[int(old)] = len(merged["external_crates"]) + 1
            merged["external_crates"][crate_ids[int(old)]] = external
        for table in ("index", "paths"):
            for old, entry in crate[table].items():
                new = new_id(name, int(old))
                # A definition overrides another crate's copy of it.
                if entry["crate_id"] == LOCAL_CRATE or new not in merged[table]:
                    merged[table][new] = renumber(entry, partial(new_id, name), crate_ids)
    return merged


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("library", type=Path, help="the library's rustdoc JSON")
    path = parser.parse_args().library
    # JSON has no cycles, and searching millions of objects for them would take most of the time.
    gc.disable()
    crates = load(path, {})
    sys.stdout.write(json.dumps(merge(crates, path.stem) if len(crates) > 1 else crates[path.stem]))


if __name__ == "__main__":
    main()
