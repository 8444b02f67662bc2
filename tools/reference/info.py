# SPDX-License-Identifier: Apache-2.0
"""Prints docs/reference/info.md."""
from page import code, print_page, rows, sentence, table

INTRODUCTION = """
`INFO [section ...]` reports the state of the one server that receives the command. Fields that
Redis also has keep their Redis names, so that Redis monitoring tools can read them.
[Monitoring](../operations/monitor.md) explains which fields to watch, and many fields are also
[metrics](metrics.md). A field whose value is not known is omitted. The section Multi
has its earlier heading `# Sites` unless you request the section with `INFO multi`.

| Type | Meaning |
| --- | --- |
| counter | A number that only grows, until the server restarts or CONFIG RESETSTAT runs. |
| gauge | A number that can rise and fall. |
| text | A name, a state or a fixed value. |
| lines | Any number of lines, whose names begin with the prefix that is shown. |
"""


def field(name: str, kind: str, unit: str, description: str) -> list[str]:
    if kind == "LINES":
        name = name.rstrip("0") + "..."
    return [code(name), kind.lower() + (f" ({unit})" if unit else ""), sentence(description)]


def section(title: str, omitted: str) -> str:
    note = (f"INFO without arguments omits this section. Use `INFO {title.lower()}` or "
            "`INFO all`.\n\n" if omitted == "yes" else "")
    fields = [field(*row[1:]) for row in rows("stat") if row[0] == title]
    return f"## {title}\n\n{note}" + table(["Field", "Type", "Description"], fields)


print_page("INFO fields", "src/admin/stat.def", INTRODUCTION,
           *(section(*row) for row in rows("section")))
