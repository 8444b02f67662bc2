#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Usage: floors.py [ROOT]

Checks the layers of src/:

- A module includes only itself and the modules below it in the table of ARCHITECTURE.md. A
  subfolder belongs to the nearest folder that has a row: src/data/string is part of `data`, and
  `replication/raft` has its own row.
- A header x_state.h is private to its module. Only the tests and the simulator include it too.
- The folders of one module do not use each other in a cycle. A folder uses another if it includes
  a header there, or names a function or table that is defined there. A declaration in a lower
  header therefore hides nothing. The functions in TABLE_LOOKUPS are exempt.
- The headers in REBUILD_PERCENT_MAX reach only a limited share of the C files.
- Only the code of the modes tests which mode a keyspace or replica has.
"""
import graphlib
import pathlib
import posixpath
import re
import sys
from collections import defaultdict
from collections.abc import Iterator

ROW = re.compile(r"^\| (`[^|]*`) \| ")
INCLUDE = re.compile(r'^\s*#\s*include\s*([<"])([^>"]+)[>"]')
NOT_CODE = re.compile(r"""/\*.*?\*/|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])'""", re.S)
# These rely on the layout of clang-format: a definition and its braces start in the first column.
DEFINITION = re.compile(r"^(?:\[\[noreturn\]\] )?(static )?(?:\w[^;{}()=\n]*?[ *])?(\w+)"
                        r"(?:\([^;{}]*\)\n\{|(?:\[\w*\])? =)", re.M)
HEADER_CODE = re.compile(r"^\{.*?^\}|^#define(?:[^\n]*\\\n)*[^\n]*", re.S | re.M)
NAME = re.compile(r"(?<![.>\w])(?<!struct )(?<!enum )[a-z]\w+")

# The modules below `host` may not even include the declarations of I/O or clocks. They use errno.h
# only for the numbers that the host reports. purity.sh checks their calls, also those of Lua.
WORLD = "host"
PURE_SYSTEM = {
    "assert.h", "errno.h", "inttypes.h", "limits.h", "math.h", "float.h", "stdalign.h",
    "stdarg.h", "stdckdint.h", "stddef.h", "stdint.h", "stdio.h", "stdlib.h", "string.h",
    "xxhash.h", "openssl/sha.h", "lua.h", "lauxlib.h", "lualib.h", "lua-bitop.h",
    "http_parser.h", "openssl/evp.h", "zstd.h", "zstd_errors.h", "setjmp.h", "emmintrin.h",
    "wmmintrin.h", "pcre2.h",
    "ucontext.h", "sanitizer/asan_interface.h", "sanitizer/tsan_interface.h",
}

USES_SHOWN_MAX = 5  # For each step of a cycle.
# The modules whose folders form a cycle. Never add one.
CYCLIC_MODULES = {"sim"}
# The only functions that a lower folder may call. They return a row of a table that names the
# functions of all folders of src/data, whose README.md explains why.
TABLE_LOOKUPS = {"command_by_id", "command_find", "data_type_of"}

# The share of the C files that a change to each header may rebuild.
REBUILD_PERCENT_MAX = {
    "sim/mutant.def": 1,
    "replication/raft/raft_state.h": 2,
    "replication/raft/raft.h": 22,
    "shard/shard_state.h": 14,
    "shard/shard.h": 30,
}

MODE_TEST = re.compile(r"[!=]= *(?:MODE|COLUMN)_(?:RAFT|PRIMARY|MULTI|PAXOS|LOG)\b"
                       r"|\b(?:s|shard)->(?:site|acceptor)\b")
# The code that implements the modes, defines them, or converts data between them.
MODE_CODE = ("shard/multi/", "shard/paxos/", "shard/factory/", "shard/reshard/logical/",
             "shard/mode.h", "meta/capability.h", "meta/policy.c", "sim/")


def floors_of(path: pathlib.Path) -> dict[str, int]:
    """Returns the layer of each module. The first row of the section Layers is the highest."""
    text = path.read_text().partition("\n## Layers\n")[2].partition("\n## ")[0]
    rows = [match[1] for line in text.splitlines() if (match := ROW.match(line))]
    return {name: len(rows) - at for at, row in enumerate(rows)
            for name in re.findall(r"`([^`]+)`", row)}


def module_of(floor: dict[str, int], name: str) -> str:
    """Returns the longest prefix of a path that has a row, or else the path's first part."""
    parts = name.split("/")
    prefixes = ("/".join(parts[:n]) for n in range(len(parts), 0, -1))
    return next((prefix for prefix in prefixes if prefix in floor), parts[0])


class Source:
    """One file of src/."""

    def __init__(self, name: str, text: str) -> None:
        self.name = name
        self.folder = posixpath.dirname(name)
        self.code = NOT_CODE.sub(lambda match: " " + "\n" * match[0].count("\n"), text)
        # The line of each include, whether it is a system header, and its name.
        self.includes = [(number, match[1] == "<", match[2])
                         for number, line in enumerate(text.splitlines(), 1)
                         if (match := INCLUDE.match(line))]
        definitions = DEFINITION.findall(self.code)
        self.exports = {symbol for static, symbol in definitions
                        if not static and name.endswith(".c")}
        code = "\n".join(HEADER_CODE.findall(self.code)) if name.endswith(".h") else self.code
        self.uses = set(NAME.findall(code)) - {symbol for _, symbol in definitions}


def why_not(floor: dict[str, int], module: str, system: bool, target: str) -> str | None:
    """Returns the reason why a file of the module may not include `target`, or None."""
    if system:
        if floor[module] < floor[WORLD] and target not in PURE_SYSTEM:
            return f"{module} does no I/O and has no clock; make the call in {WORLD}"
        return None
    if "/" not in target or ".." in target:
        return f'name it from src/, as in "{module}/{posixpath.basename(target)}"'
    other = module_of(floor, target)
    if other not in floor:
        return f"{other} has no row in ARCHITECTURE.md, section Layers"
    if target.endswith("_state.h") and other != module and module != "sim":
        return f"it is private to {other}; use the interface"
    if other == module or floor[other] < floor[module]:
        return None
    return f"{other} is not below {module}; use a callback, or move the code down"


def check_includes(floor: dict[str, int], sources: list[Source]) -> Iterator[str]:
    for source in sources:
        module = module_of(floor, source.name)
        if module not in floor:
            yield f"src/{source.name}: {module} has no row in ARCHITECTURE.md, section Layers"
            continue
        for number, system, target in source.includes:
            if reason := why_not(floor, module, system, target):
                yield f"src/{source.name}:{number}: includes {target}: {reason}"


def find_cycle(sources: list[Source]) -> list[str]:
    """Describes one cycle among the folders of a module's files. The list is empty if none."""
    folder_of_file = {source.name: source.folder for source in sources}
    definer = {symbol: source for source in sources for symbol in source.exports - TABLE_LOOKUPS}
    uses: dict[str, dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    for source in sources:
        for number, _, target in source.includes:
            if target in folder_of_file:
                uses[source.folder][folder_of_file[target]].append(
                    f"src/{source.name}:{number}: includes {target}")
        for symbol in sorted(source.uses & definer.keys()):
            uses[source.folder][definer[symbol].folder].append(
                f"src/{source.name}: uses {symbol} of {definer[symbol].name}")
    try:
        graphlib.TopologicalSorter({a: sorted(uses[a].keys() - {a}) for a in uses}).prepare()
    except graphlib.CycleError as error:
        cycle = error.args[1][::-1]
        return [f"{use}: closes the cycle {' -> '.join(cycle)}"
                for a, b in zip(cycle, cycle[1:]) for use in uses[a][b][:USES_SHOWN_MAX]]
    return []


def check_cycles(floor: dict[str, int], sources: list[Source]) -> Iterator[str]:
    for module in floor:
        own = [source for source in sources if module_of(floor, source.name) == module]
        cycle = find_cycle(own)
        if module not in CYCLIC_MODULES:
            yield from cycle
        elif len({source.folder for source in own}) > 1 and not cycle:
            yield f"src/{module} has no cycle any more; remove it from CYCLIC_MODULES"


def check_rebuilds(sources: list[Source]) -> Iterator[str]:
    includers = defaultdict(list)
    for source in sources:
        for _, _, target in source.includes:
            includers[target].append(source.name)
    n_all = sum(source.name.endswith(".c") for source in sources)
    for header, percent_max in REBUILD_PERCENT_MAX.items():
        reached = {header}
        while added := {name for file in reached for name in includers[file]} - reached:
            reached |= added
        n = sum(name.endswith(".c") for name in reached)
        if n * 100 > percent_max * n_all:
            yield (f"src/{header}: reaches {n} of {n_all} C files, but may reach at most "
                   f"{percent_max} %; include it in C files instead of headers")


def check_mode_tests(sources: list[Source]) -> Iterator[str]:
    for source in sources:
        if source.name.startswith(MODE_CODE):
            continue
        for test in MODE_TEST.finditer(source.code):
            line = source.code.count("\n", 0, test.start()) + 1
            yield (f"src/{source.name}:{line}: '{test[0]}' depends on one mode; use "
                   "meta/capability.h or shard/mode.h")


def main() -> int:
    root = pathlib.Path(sys.argv[1] if len(sys.argv) > 1 else __file__ + "/../..").resolve()
    src = root / "src"
    floor = floors_of(root / "ARCHITECTURE.md")
    sources = [Source(path.relative_to(src).as_posix(), path.read_text(errors="replace"))
               for path in sorted(src.rglob("*"))
               if path.suffix in (".c", ".h", ".def") and path.is_file()]
    problems = [f"ARCHITECTURE.md: there is no src/{name}" for name in floor
                if not (src / name).exists()]
    if not sources:
        problems.append(f"floors: no source found under {src}")
    problems += [*check_includes(floor, sources), *check_cycles(floor, sources),
                 *check_rebuilds(sources), *check_mode_tests(sources)]
    for problem in problems:
        print(problem)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
