# SPDX-License-Identifier: Apache-2.0
"""Parses the output of `sennit --help`, `sennit COMMAND --help` and `sennit config sample`.

A help text consists of blocks that are separated by empty lines:

    usage: sennit cluster list [--json]      One line for each form of the command.

      Text in sentences.

      list      list the servers             A table has a term and a description in each row.
      --json    print JSON                   A term that starts with -- is an option. A term that
                                             follows the command in a usage line is a subcommand.
    Heading:                                 A table may have a heading.

    example: caption                         The following lines are shell commands.
"""
import re
import subprocess
from dataclasses import dataclass, field

# A term ends at a gap of several spaces, unless the gap follows a sentence. An option with a long
# placeholder may be followed by one space only, or by nothing.
OPTION_ROW = re.compile(r"  (--[\w-]+(?: (?:[A-Z\[]\S*|\S+\|\S+))?)(?: +(.*))?")
OTHER_ROW = re.compile(r" +(\S.*?[^. ]|\S)  +(\S.*)")
WORD_LIST = re.compile(r"([a-z]+(?:, [a-z]+)*) or ([a-z]+)\b")


@dataclass
class Block:
    kind: str  # "text", "table" or "example"
    title: str = ""
    lines: list[str] = field(default_factory=list)
    rows: list[tuple[str, str]] = field(default_factory=list)


@dataclass
class Option:
    name: str
    placeholder: str
    description: str
    choices: list[str]


@dataclass
class Command:
    name: str
    summary: str
    usage: list[str]
    blocks: list[Block]
    options: list[Option]
    subcommands: list["Command"] = field(default_factory=list)


@dataclass
class Setting:
    group: str
    name: str
    description: str
    values: str
    default: str
    may_set: bool


@dataclass
class Program:
    version: str
    commands: list[Command]
    sample: str
    settings: list[Setting]


def parse_rows(lines: list[str], subcommands: list[str]) -> list[tuple[str, str]]:
    """Returns the rows of a table, or an empty list if the lines are not a table."""
    rows: list[tuple[str, str]] = []
    column = 0  # The column at which the descriptions start.
    for line in lines:
        indent = len(line) - len(line.lstrip())
        word, _, rest = line.strip().partition(" ")
        if rows and indent > 2 and indent >= column:
            # A line that is quoted, such as a sample value, stays on its own line.
            separator = "\n" if line.lstrip().startswith("'") or rows[-1][1][-1:] == "'" else " "
            rows[-1] = (rows[-1][0], (rows[-1][1] + separator + line.strip()).strip())
        elif match := OPTION_ROW.fullmatch(line) or OTHER_ROW.fullmatch(line):
            rows.append((match[1], match[2] or ""))
            column = match.start(2)
        elif word in subcommands:
            rows.append((word, rest))
        else:
            return []
    return rows


def parse_block(text: str, subcommands: list[str]) -> Block:
    lines = text.splitlines()
    if match := re.fullmatch(r"examples?: *(.*)", lines[0]):
        return Block("example", match[1], [line[2:] for line in lines[1:]])
    has_title = not lines[0].startswith(" ") and lines[0].endswith(":")
    if rows := parse_rows(lines[has_title:], subcommands):
        return Block("table", lines[0][:-1] if has_title else "", rows=rows)
    return Block("text", lines=[line.strip() for line in lines])


def choices_of(placeholder: str, description: str) -> list[str]:
    """Returns the words that an option accepts, if its placeholder or description lists them."""
    if match := WORD_LIST.match(description) if placeholder else None:
        return [*match[1].split(", "), match[2]]
    return [word for word in placeholder.strip("[]").split("|") if re.fullmatch("[a-z]+", word)]


def parse_help(name: str, summary: str, text: str, settings: list[Setting]) -> Command:
    first, *others = text.strip("\n").split("\n\n")
    if not first.startswith("usage: sennit "):
        raise ValueError(f"the help of `sennit {name}` must start with a usage line")
    usage = [" ".join(form.split()) for form in re.split(r"\n +(?=sennit )", first[7:])]
    words = [match[1] for form in usage if (match := re.match(rf"sennit {name} ([a-z-]+)", form))]
    blocks = [parse_block(block, words) for block in others]
    values = {"--" + s.name: s.values for s in settings if name == "server"}
    options: list[Option] = []
    for term, description in (row for block in blocks for row in block.rows):
        flag, _, placeholder = term.partition(" ")
        if flag.startswith("--") and all(option.name != flag for option in options):
            choices = choices_of(placeholder, values.get(flag, description))
            options.append(Option(flag, placeholder, description, choices))
    return Command(name, summary, usage, blocks, options)


def parse_sample(text: str) -> list[Setting]:
    settings, group = [], ""
    for block in text.strip().split("\n\n")[1:]:
        if block.startswith("## "):
            group = block[3:]
            continue
        match = re.fullmatch(r"# (.*)\n# Value: ([^\n]*)\.\n(# CONFIG SET.*\n)?#(\S+) = ?(.*)",
                             block, re.S)
        if match is None:
            raise ValueError(f"unexpected block in the sample file:\n{block}")
        settings.append(Setting(group, match[4], match[1].replace("\n# ", " "), match[2], match[5],
                                match[3] is not None))
    return settings


def read_program(binary: str) -> Program:
    def output(*args: str) -> str:
        return subprocess.run([binary, *args], check=True, stdout=subprocess.PIPE,
                              encoding="utf-8").stdout

    sample = output("config", "sample")
    settings = parse_sample(sample)
    commands = []
    for name, summary in re.findall(r"^  ([a-z-]+)  +(.*)", output("--help"), re.M):
        text = output(name, "--help-all" if name == "server" else "--help")
        command = parse_help(name, summary, text, settings)
        for term, description in (row for block in command.blocks for row in block.rows):
            if not term.startswith("-") and any(
                    form.split()[2:3] == [term] for form in command.usage):
                sub = parse_help(f"{name} {term}", description, output(name, term, "--help"), [])
                command.subcommands.append(sub)
        commands.append(command)
    return Program(output("--version").split()[1], commands, sample, settings)
