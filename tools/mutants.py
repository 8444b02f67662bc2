#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that the server reads the switches of its mutants only through MUTATED().

Any other read would keep a deliberate bug in the release binary (src/base/mutation.h).
"""
import pathlib
import re
import sys

SOURCE = pathlib.Path(__file__).resolve().parent.parent / "src"
EXEMPT = ("sim/", "controller/mutant_settings.c")
IGNORED = re.compile(r'/\*.*?\*/|"(?:\\.|[^"\\\n])*"|\bMUTATED\((?:[^()]|\([^()]*\))*\)', re.S)
READ = re.compile(r"(?:(?:\.|->)(?:bug_\w+|disabled_rule)|bugs(?:\.|->)\w+)\b(?!\s*=[^=])"
                  r"|[!=]=\s*(?:IO_)?MUTANT_\w+|\btool_mutant\b(?!;)")


def main() -> int:
    problems = 0
    for path in sorted(SOURCE.rglob("*.[ch]")):
        name = path.relative_to(SOURCE).as_posix()
        if name.startswith(EXEMPT):
            continue
        code = IGNORED.sub(lambda match: "\n" * match[0].count("\n"), path.read_text())
        for read in READ.finditer(code):
            line = code.count("\n", 0, read.start()) + 1
            print(f"src/{name}:{line}: wrap the test of {read[0]} in MUTATED()")
            problems += 1
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
