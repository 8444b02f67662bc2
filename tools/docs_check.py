#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that the links, source paths and function names in all Markdown files exist.

The check also covers the manual pages that are named in comments, help texts and errors.
"""
import pathlib
import re
import subprocess
import sys
from collections.abc import Iterator

ROOT = pathlib.Path(__file__).resolve().parent.parent
FENCED = re.compile(r"^ *```.*?^ *```", re.M | re.S)
LINK = re.compile(r"\]\((?!https?:)([^)#\s]*)(?:#([^)\s]*))?\)")
PATH = re.compile(r"`((?:src|tests|tools|scripts|bench|docs)/[\w./-]*)`")
FUNCTION = re.compile(r"`([a-z0-9]+_\w+)\(\)`")
PAGE = re.compile(r"\bdocs/[\w/-]+\.md")


def tracked(*patterns: str) -> list[pathlib.Path]:
    names = subprocess.run(["git", "ls-files", *patterns], cwd=ROOT, check=True, text=True,
                           capture_output=True).stdout.splitlines()
    return [ROOT / name for name in names]


def anchors(page: pathlib.Path) -> set[str]:
    """Returns the anchors that a Markdown renderer derives from the headings of a page, and those
    that the page declares in HTML."""
    text = FENCED.sub("", page.read_text())
    headings = re.findall(r"^#+ (.*)", text, re.M)
    derived = {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}
    return derived | set(re.findall(r'<a id="([\w-]+)">', text))


def page_errors(page: pathlib.Path, functions: set[str]) -> Iterator[str]:
    text = FENCED.sub("", page.read_text())
    for path, anchor in LINK.findall(text):
        target = page.parent / path if path else page
        if not target.exists():
            yield f"broken link to {path}"
        elif anchor and anchor not in anchors(target):
            yield f"broken link to {path}#{anchor}"
    yield from (f"there is no {path}" for path in PATH.findall(text) if not (ROOT / path).exists())
    yield from (f"there is no function {name}()" for name in FUNCTION.findall(text)
                if name not in functions)


def main() -> int:
    sources = {path: path.read_text() for path in tracked("*.c", "*.h", "*.def", "*.py")}
    functions = {name for text in sources.values() for name in re.findall(r"(\w+)\(", text)}
    errors = [(page, error) for page in tracked("*.md") for error in page_errors(page, functions)]
    errors += [(path, f"there is no {page}") for path, text in sources.items()
               for page in PAGE.findall(text) if not (ROOT / page).exists()]
    for path, error in errors:
        print(f"{path.relative_to(ROOT)}: {error}")
    return 1 if errors else 0


if __name__ == "__main__":
    sys.exit(main())
