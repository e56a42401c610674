"""Collects the licences of what the program contains: crates, the console's libraries and the sample data.

Most of them require that their text goes with every copy of the program.
"""

import re
from collections import defaultdict
from pathlib import Path
from typing import Any

from contents import REPOSITORY

LICENCE_FILE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)


def linked_crates(metadata: dict[str, Any]) -> list[dict[str, Any]]:
    """The crates from other authors that the package `psdb` depends on, according to `cargo metadata`."""
    packages = {package["id"]: package for package in metadata["packages"]}
    nodes = {node["id"]: node for node in metadata["resolve"]["nodes"]}
    waiting, found = [metadata["resolve"]["root"]], set()
    while waiting:
        for dependency in nodes[waiting.pop()]["deps"]:
            is_normal = any(kind["kind"] is None for kind in dependency["dep_kinds"])
            if is_normal and dependency["pkg"] not in found:
                found.add(dependency["pkg"])
                waiting.append(dependency["pkg"])
    return [packages[crate] for crate in sorted(found) if crate not in metadata["workspace_members"]]


def text(metadata: dict[str, Any]) -> str:
    """The notices as Markdown. A text that several crates share is there once."""
    lines = ["# Crates", "", "The program also contains Rust's standard library (MIT OR Apache-2.0).", ""]
    users: dict[str, list[str]] = defaultdict(list)
    for crate in linked_crates(metadata):
        name, folder = f"{crate['name']} {crate['version']}", Path(crate["manifest_path"]).parent
        lines.append(f"- {name} ({crate['license']}) {', '.join(crate['authors'])}".rstrip())
        # Libraries in C are one folder deeper.
        for path in sorted([*folder.glob("*"), *folder.glob("*/*")]):
            if path.is_file() and path.suffix != ".rs" and LICENCE_FILE.match(path.name):
                users[path.read_text("utf-8", "replace").strip()].append(name)
    for licence, names in users.items():
        lines += ["", f"## {', '.join(dict.fromkeys(names))}", "", "````text", licence, "````"]
    others = [(REPOSITORY / path).read_text("utf-8") for path in ("console/LICENSES.md", "crates/cli/data/README.md")]
    return "\n\n".join(["\n".join(lines), *others])
