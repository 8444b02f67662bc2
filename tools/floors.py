#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""floors.py [root] - who may include whom.

The folders of src/ stand one above the other, as the table of ARCHITECTURE.md has them.  Each
includes itself and what is below.  A header x_state.h, which holds the inside of a folder, is for
that folder, the tests and the simulator only.  A subfolder belongs to the nearest folder above it
that has a row: src/data/string is part of `data`, and `replication/raft` has its own row.
"""
import pathlib
import re
import sys
from collections.abc import Iterator

ROW = re.compile(r"^\| (`[^|]*`) \| ")
INCLUDE = re.compile(r'^\s*#\s*include\s*([<"])([^>"]+)[>"]')
# Below the worlds not even the declarations of what does I/O or keeps time are wanted.  Of
# errno.h it is the numbers, which the world reports with an op.  Lua can do all of that, so
# purity.allow names each function of it; purity.sh sees to the rest.
WORLD = "host"
PURE_SYSTEM = {
    "assert.h", "errno.h", "inttypes.h", "limits.h", "math.h", "float.h", "stdalign.h",
    "stdarg.h", "stdbool.h", "stddef.h", "stdint.h", "stdio.h", "stdlib.h", "string.h",
    "xxhash.h", "openssl/sha.h", "lua.h", "lauxlib.h", "lualib.h", "lua-bitop.h",
    "http_parser.h", "openssl/evp.h", "zstd.h", "zstd_errors.h", "setjmp.h", "emmintrin.h",
    "wmmintrin.h", "pcre2.h",
    "ucontext.h", "sanitizer/asan_interface.h", "sanitizer/tsan_interface.h",
}


def floors_of(path: pathlib.Path) -> dict[str, int]:
    """Folder -> floor, by the rows of the section Layers, of which the first is the highest."""
    text = path.read_text().partition("\n## Layers\n")[2].partition("\n## ")[0]
    rows = [match[1] for line in text.splitlines() if (match := ROW.match(line))]
    return {name: len(rows) - at for at, row in enumerate(rows)
            for name in re.findall(r"`([^`]+)`", row)}


def module_of(floor: dict[str, int], parts: tuple[str, ...]) -> str:
    """Returns the longest prefix of a path that has a row, or else the path's first part."""
    prefixes = ("/".join(parts[:n]) for n in range(len(parts), 0, -1))
    return next((prefix for prefix in prefixes if prefix in floor), parts[0])


def includes(path: pathlib.Path) -> Iterator[tuple[int, bool, str]]:
    """Of each: its line, whether it is the system's, its name."""
    for number, line in enumerate(path.read_text(errors="replace").splitlines(), 1):
        match = INCLUDE.match(line)
        if match:
            yield number, match[1] == "<", match[2]


def why_not(floor: dict[str, int], folder: str, system: bool, target: str) -> str | None:
    """The reason why a file of src/<folder> may not include target, or None."""
    if system:
        if floor[folder] < floor[WORLD] and target not in PURE_SYSTEM:
            return f"{folder} does no I/O and keeps no time; let a world do it"
        return None
    parts = pathlib.PurePosixPath(target).parts
    if len(parts) < 2 or ".." in parts:
        return f'name it from src/, as in "{folder}/{parts[-1]}"'
    other = module_of(floor, parts)
    if other not in floor:
        return f"{other} has no row in the table of floors"
    if target.endswith("_state.h") and other != folder and folder != "sim":
        return f"it is the inside of {other}; use its interface"
    if other == folder or floor[other] < floor[folder]:
        return None
    return (f"{folder} must not know {other}, which is not below it; turn the call around, or "
            "move the part down")


def main() -> int:
    root = pathlib.Path(sys.argv[1] if len(sys.argv) > 1 else __file__ + "/../..").resolve()
    source = root / "src"
    floor = floors_of(root / "ARCHITECTURE.md")
    wrong = [f"ARCHITECTURE.md: there is no src/{name}" for name in floor
             if not (source / name).exists()]
    files = 0
    for path in sorted(source.rglob("*")):
        if path.suffix not in (".c", ".h", ".def") or not path.is_file():
            continue
        files += 1
        where = path.relative_to(source)
        folder = module_of(floor, where.parts)
        if folder not in floor:
            wrong.append(f"src/{where}: {folder} has no row in ARCHITECTURE.md, section Layers")
            continue
        for number, system, target in includes(path):
            reason = why_not(floor, folder, system, target)
            if reason:
                wrong.append(f"src/{where}:{number}: includes {target}: {reason}")
    for line in wrong:
        print(line)
    if files == 0:
        print(f"floors: no source found under {source}")
    return 1 if wrong or files == 0 else 0


if __name__ == "__main__":
    sys.exit(main())
