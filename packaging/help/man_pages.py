# SPDX-License-Identifier: Apache-2.0
"""Formats sennit(1) and sennit.conf(5) with the man(7) macros."""
import itertools
import os
import pathlib
import re
import time

from help_text import Block, Command, Program


def escape(text: str) -> str:
    """Escapes one line, so that it can be copied from the page exactly as it is."""
    for char, escaped in (("\\", r"\e"), ("-", r"\-"), ("'", r"\(aq"), ("`", r"\(ga"),
                          ('"', r"\(dq"), ("~", r"\(ti"), ("^", r"\(ha")):
        text = text.replace(char, escaped)
    return r"\&" + text if text.startswith(".") else text


def prose(text: str) -> str:
    """Formats running text, with `code` and --options in bold."""
    text = re.sub(r" +", " ", text)
    parts = re.split(r"(`[^`]*`|(?<![\w-])--[a-z][a-z-]*)", text)
    formatted = "".join(rf"\fB{escape(part.strip('`'))}\fR" if i % 2 else escape(part)
                        for i, part in enumerate(parts))
    return formatted.replace("\n", "\n.br\n")


def sentence(text: str) -> str:
    """Formats a description from the help as a sentence."""
    # Keep the case of literal words, as in "auto, always or never (...)" or "wait: how long".
    if not re.match(r"[a-z]+(, [a-z]+)*(:| or [a-z]+($|[,\[]| \())", text):
        text = text[:1].upper() + text[1:]
    return prose(text if text.endswith(".") else text + ".")


def syntax(text: str) -> str:
    """Formats a usage line or an option, with literal words in bold and placeholders in italics."""
    def style(match: re.Match[str]) -> str:
        word = match[0]
        if not word[-1].isalnum():
            return escape(word)
        is_placeholder = word.isupper() or word == "options"
        return rf"\f{'I' if is_placeholder else 'B'}{escape(word)}\fR"
    return re.sub(r"[\w-]+|.", style, text)


def format_block(block: Block) -> list[str]:
    if block.kind == "text":
        return [".PP", prose(" ".join(block.lines))]
    if block.kind == "example":
        return [".PP", f"Example: {prose(block.title)}." if block.title else "Example:",
                ".PP", ".RS 4", ".EX", *map(escape, block.lines), ".EE", ".RE"]
    out = [".PP", rf"\fI{escape(block.title)}\fR"] if block.title else []
    for term, description in block.rows:
        out += [".TP", syntax(term) if term.startswith("--") else rf"\fB{escape(term)}\fR",
                sentence(description)]
    return out


def format_command(command: Command, shown: list[Block]) -> list[str]:
    """Formats the section of a command, without the blocks that are already `shown`."""
    out = [f'.SS "sennit {escape(command.name)}"', ".in +4n"]
    for form in command.usage:
        out += [".ti -4n", syntax(form)]
    out.append(".in")
    if not command.blocks or command.blocks[0].kind != "text" or " " in command.name:
        out += [".PP", sentence(command.summary)]
    names = [sub.name.split()[1] for sub in command.subcommands]
    for block in command.blocks:
        lists_subcommands = block.rows and block.rows[0][0] in names
        refers_to_help = block.kind == "text" and "--help` shows" in block.lines[0]
        if not (lists_subcommands or refers_to_help or block in shown):
            out += format_block(block)
    for sub in command.subcommands:
        out += format_command(sub, command.blocks)
    return out


def fill_template(name: str, program: Program, **sections: list[str]) -> str:
    epoch = os.environ.get("SOURCE_DATE_EPOCH")
    date = time.strftime("%Y-%m-%d", time.gmtime(int(epoch))) if epoch else ""
    text = pathlib.Path(__file__).with_name(name + ".in").read_text(encoding="utf-8")
    for key, lines in {"VERSION": [program.version], "DATE": [date], **sections}.items():
        text = text.replace(f"@{key}@", "\n".join(lines))
    return text


def commands_page(program: Program) -> str:
    overview = [line for c in program.commands
                for line in (".TP 11", f".B {escape(c.name)}", sentence(c.summary))]
    details = [line for c in program.commands for line in format_command(c, [])]
    return fill_template("sennit.1", program, OVERVIEW=overview, COMMANDS=details)


def settings_page(program: Program) -> str:
    out = []
    for group, settings in itertools.groupby(program.settings, lambda s: s.group):
        out.append(f'.SS "{escape(group)}"')
        for s in settings:
            facts = f"Value: {s.values}." + (f" Default: `{s.default}`." if s.default else "")
            mark = " (changeable at run time)" if s.may_set else ""
            out += [".TP", rf"\fB{escape(s.name)}\fR{mark}", prose(s.description), ".br",
                    prose(facts)]
    return fill_template("sennit.conf.5", program, SETTINGS=out)
