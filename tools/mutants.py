#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks the switches of the mutants (src/base/mutation.h).

Each name in IS_MUTANT() must be enabled by src/sim/mutant.def or by a unit test, and each row of
mutant.def must be tested somewhere. A flag must be read through MUTATED(), because any other read
would keep a deliberate bug in the release binary.
"""
import pathlib
import re
import sys

ROOT = pathlib.Path(__file__).resolve().parent.parent
SOURCE = ROOT / "src"
NOT_CODE = re.compile(r'/\*.*?\*/|"(?:\\.|[^"\\\n])*"|^#define [^\n]*', re.S | re.M)
GUARDED = re.compile(r"\b(?:MUTATED|IS_MUTANT)\((?:[^()]|\([^()]*\))*\)")
NAMES = re.compile(r"\bIS_MUTANT\([^,]+,([^)]+)\)")
READ = re.compile(r"(?:(?:\.|->)bug_\w+|bugs(?:\.|->)\w+)\b(?!\s*=[^=])|[!=]=\s*IO_MUTANT_\w+")


def blank(pattern: re.Pattern[str], text: str) -> str:
    """Removes the matches, and keeps the line numbers."""
    return pattern.sub(lambda match: "\n" * match[0].count("\n"), text)


def main() -> int:
    rows = set(re.findall(r"^MUTANT\((\w+)", (SOURCE / "sim/mutant.def").read_text(), re.M))
    enabled = rows | {name for path in (ROOT / "tests/unit").rglob("*.c")
                      for name in re.findall(r'"(\w+)"', path.read_text())}
    tested: set[str] = set()
    problems = []
    for path in sorted(SOURCE.rglob("*.[ch]")):
        where = path.relative_to(ROOT).as_posix()
        code = blank(NOT_CODE, path.read_text())
        names = {name.strip() for listed in NAMES.findall(code) for name in listed.split(",")}
        tested |= names
        problems += [f"{where}: no test enables the mutant {name}; add it to src/sim/mutant.def"
                     for name in sorted(names - enabled)]
        unguarded = "" if where.startswith("src/sim/") else blank(GUARDED, code)
        for read in READ.finditer(unguarded):
            line = unguarded.count("\n", 0, read.start()) + 1
            problems.append(f"{where}:{line}: wrap the test of {read[0]} in MUTATED()")
    problems += [f"src/sim/mutant.def: no IS_MUTANT() names {name}"
                 for name in sorted(rows - tested)]
    for problem in problems:
        print(problem)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
