# SPDX-License-Identifier: Apache-2.0
"""Prints docs/reference/keyspace-options.md."""
import re
import textwrap

from page import code, print_page, rows, size, table

MODES = ["raft", "primary", "multi", "paxos"]

INTRODUCTION = """
The options of a keyspace determine how its keys are replicated. KEYSPACE ALTER can change an option
unless its section says otherwise.

```text
KEYSPACE CREATE name MODE mode [option value ...]
KEYSPACE ALTER name option value [option value ...]
```

See also [Choose a mode](../modes/README.md) and [Keyspaces](../guides/keyspaces.md).

## Defaults

A dash means that the mode does not accept the option.
"""


def default(option: str, mode: str) -> str:
    keyword = next((row[-1] for row in rows("option") if row[:2] == [option, mode]), None)
    if keyword is None:
        return "-"
    words = next(text for name, text in rows("policy") if name == mode).split()
    if option in words:
        return code(words[words.index(option) + 1])
    return code(keyword) if keyword else "unset"


def values(option: str, error: str) -> str:
    """Returns the accepted values, which the parser lists in its error for an invalid value."""
    if option == "SCRIPT":
        return "Lua source of at most " + size("script/merge.h", "MERGE_TEXT_MAX")
    if option == "REGIONS":
        return "`region:count,...` or none"
    found = re.search(r"is not (?:known; use )?(.*)", error)
    assert found, f"the error for {option} lists no values: {error}"
    return found[1]


def wrap(markdown: str) -> str:
    return "\n".join(textwrap.fill(line, 100, subsequent_indent="  " * line.startswith("- "),
                                   break_on_hyphens=False) for line in markdown.split("\n"))


def section(option: str) -> str:
    accepted = [row for row in rows("option") if row[0] == option]
    _, _, create_error, alter_error, description, _ = accepted[0]
    # ALTER refuses a fixed option before it parses the value, and so returns a different error.
    fixed = alter_error != create_error and option not in ("MODE", "CONFLICT")
    # Only the upgrade page explains feature levels.
    description = re.sub(r" [^.]* feature level \d+\.", "", description)
    facts = [] if "\n- " in description else [f"Values: {values(option, create_error)}."]
    facts += ["KEYSPACE ALTER cannot change this option."] if fixed else []
    return "\n\n".join(filter(None, [f"## {option}", " ".join(facts), wrap(description)]))


options = list(dict.fromkeys(row[0] for row in rows("option")))
print_page("Keyspace options", "src/meta/option.def", INTRODUCTION,
           table(["Option", *MODES],
                 ([f"[{option}](#{option.lower()})", *(default(option, mode) for mode in MODES)]
                  for option in options if option != "MODE")),
           *map(section, options))
