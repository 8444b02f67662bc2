# SPDX-License-Identifier: Apache-2.0
"""Helpers for the programs that print the reference pages; see tools/reference.sh.

Each program takes the build directory as its only argument. Facts come from two places:
rows() returns the tables that tables.c prints, and constant() reads a number from a C file.
"""
import functools
import json
import pathlib
import re
import subprocess
import sys
from collections.abc import Iterable, Sequence

SRC = pathlib.Path(__file__).resolve().parents[2] / "src"


@functools.cache
def rows(name: str) -> list[list[str]]:
    """Returns the rows of one table that tables.c prints."""
    program = pathlib.Path(sys.argv[1]).resolve() / "reference-tables"
    lines = subprocess.check_output([program], text=True).splitlines()
    return [row[1:] for row in map(json.loads, lines) if row[0] == name]


def definitions(path: pathlib.Path, name: str) -> list[str]:
    """Returns the expressions that a C file gives `name` in a #define, enum or initializer."""
    code = re.sub(r"/\*.*?\*/", "", path.read_text(), flags=re.S)
    found = re.findall(rf"#define {name} (.+)|\b{name} = ([^,;}}]+)", code)
    return [macro or value for macro, value in found]


def constant(file: str, name: str) -> int:
    """Returns the value of an integer constant that is defined in src/`file`.

    The source text is read because many limits are private to a .c file. The expression may
    use other constants of that file or of any header.
    """
    def value_of(other: re.Match[str]) -> str:
        for path in [SRC / file, *sorted(SRC.rglob("*.h"))]:
            if other[0] in path.read_text() and definitions(path, other[0]):
                return str(constant(str(path.relative_to(SRC)), other[0]))
        sys.exit(f"{name} in src/{file} uses {other[0]}, which is not defined")

    found = definitions(SRC / file, name)
    if len(found) != 1:
        sys.exit(f"src/{file} has {len(found)} definitions of {name}; expected one")
    expression = re.sub(r"\b[A-Za-z_]\w*", value_of, re.sub(r"U?INT64_C", "", found[0]))
    return int(eval(expression.strip().replace("/", "//")))


def count(file: str, name: str) -> str:
    """Returns a constant with thousands separators."""
    return f"{constant(file, name):,}"


def size(file: str, name: str) -> str:
    """Returns a constant number of bytes in the largest unit that divides it."""
    n = constant(file, name)
    for unit, scale in ("GB", 1 << 30), ("MB", 1 << 20), ("KB", 1 << 10):
        if n % scale == 0:
            return f"{n // scale:,} {unit}"
    return f"{n:,} bytes"


def code(text: str) -> str:
    """Returns `text` as a Markdown code span."""
    return f"`` {text} ``" if "`" in text else f"`{text}`"


def sentence(text: str) -> str:
    """Adds a full stop to a help text, and capitalizes its first word unless that is a value
    or an identifier."""
    if re.match(r"(?!(?:yes|no|ok|err|up|maxmemory) )[a-z]+[ ,:]", text):
        text = text[0].upper() + text[1:]
    return text + "."


def table(header: Sequence[str], body: Iterable[Sequence[str]]) -> str:
    """Returns a Markdown table."""
    lines = [header, ["---"] * len(header), *body]
    return "\n".join("| " + " | ".join(cell.replace("|", r"\|") for cell in line) + " |"
                     for line in lines)


def bullets(items: Iterable[str]) -> str:
    """Returns a Markdown list."""
    return "\n".join(f"- {item}" for item in items)


def print_page(title: str, sources: str, *parts: str) -> None:
    """Prints a page: the comment that names its sources, the title, and the parts."""
    comment = f"<!-- Do not edit. tools/reference.sh generates this page from {sources}. -->"
    print("\n\n".join(part.strip() for part in (comment, f"# {title}", *parts)))
