# SPDX-License-Identifier: Apache-2.0
"""Formats the completion scripts for bash, zsh and fish.

A *context* is the command and subcommand typed so far, such as "" or "cluster drain". Each script
finds the context, and then offers the value of the preceding option, an option or an argument.
"""
import re
import shlex
from dataclasses import dataclass

from help_text import Command, Option, Program

HEADER = "# SPDX-License-Identifier: Apache-2.0\n# Generated from `sennit --help`.\n"
HELP = Option("--help", "", "describe the command", [])
HELP_ALL = Option("--help-all", "", "describe all options", [])
VERSION = Option("--version", "", "show the version", [])


@dataclass
class Context:
    name: str
    options: list[Option]
    words: list[tuple[str, str]]  # The possible arguments, each with a description.
    path: str = ""  # "DIR" or "FILE", if the argument is a path.


def leaf_context(command: Command, options: list[Option]) -> Context:
    usage = command.usage[0]
    words = [(word, "") for group in re.findall(r"[a-z]+(?:\|[a-z]+)+", usage)
             for word in group.split("|")]
    path = re.search(r"\] (DIR|FILE)$", usage)
    return Context(command.name, [*options, HELP], words, path[1] if path else "")


def contexts(program: Program) -> list[Context]:
    out = [Context("", [HELP, VERSION], [(c.name, c.summary) for c in program.commands])]
    server = next(c for c in program.commands if c.name == "server")
    for command in program.commands:
        if command.name == "help":
            out.append(Context("help", [HELP], out[0].words))
            continue
        if not command.subcommands:
            out.append(leaf_context(command, command.options + [HELP_ALL] * (command is server)))
            continue
        out.append(Context(command.name, [*command.options, HELP],
                           [(sub.name.split()[1], sub.summary) for sub in command.subcommands]))
        for sub in command.subcommands:
            options = {o.name: o for o in sub.options}
            if "[server options]" in sub.usage[0]:
                options |= {o.name: o for o in server.options}
            out.append(leaf_context(sub, list(options.values())))
    return out


def needs_value(option: Option) -> bool:
    return option.placeholder != "" and not option.placeholder.startswith("[")


def brief(description: str) -> str:
    """Returns the first clause of a description, for a completion menu."""
    return re.split(r";|:\n| \(", description)[0].replace("`", "")


def case_of(contexts_: list[Context]) -> str:
    """Returns a shell pattern that matches the name of every context but the first."""
    return "|".join(shlex.quote(c.name) for c in contexts_[1:])


BASH = r"""
_sennit()
{
    # Join the words that bash splits at = and :, such as --client=127.0.0.1:6379.
    local -a words=()
    local i word glue=
    for ((i = 1; i <= COMP_CWORD; i++)); do
        word=${COMP_WORDS[i]}
        if [[ ${#words[@]} -gt 0 && ($word == [=:] || ($glue && $word)) ]]; then
            words[-1]+=$word
        else
            words+=("$word")
        fi
        if [[ $word == [=:] ]]; then glue=yes; else glue=; fi
    done
    local cur=${words[-1]} prev='' context='' candidates=''
    unset 'words[-1]'
    for word in "${words[@]}"; do
        case ${context:+$context }$word in
        @CONTEXTS@) context=${context:+$context }$word ;;
        esac
        prev=$word
    done
    if [[ $cur == --*=* ]]; then
        prev=${cur%%=*}
        cur=${cur#*=}
    fi

    COMPREPLY=()
    case $context/$prev in
@VALUES@
    *)
        case $context/$cur in
@WORDS@
        esac
        ;;
    esac
    mapfile -t COMPREPLY < <(compgen -W "$candidates" -- "$cur")
}

complete -F _sennit sennit
"""


def bash(program: Program) -> str:
    # With no candidates, these options make readline complete the names of files.
    paths = {"FILE": "compopt -o default", "DIR": "compopt -o dirnames"}
    values: dict[str, list[str]] = {}
    words = []
    for c in contexts(program):
        for o in filter(needs_value, c.options):
            action = paths.get(o.placeholder, f"candidates='{' '.join(o.choices)}'")
            values.setdefault(action, []).append(shlex.quote(f"{c.name}/{o.name}"))
        flags = f"candidates='{' '.join(o.name for o in c.options)}'"
        other = f"candidates='{' '.join(word for word, _ in c.words)}'" if c.words else flags
        words += [f"        '{c.name}/-'*) {flags} ;;",
                  f"        '{c.name}/'*) {paths.get(c.path, other)} ;;"]
    cases = ["    " + " | \\\n        ".join(patterns) + f") {action} ;;"
             for action, patterns in values.items()]
    return HEADER + (BASH.replace("@CONTEXTS@", case_of(contexts(program)))
                     .replace("@VALUES@", "\n".join(cases)).replace("@WORDS@", "\n".join(words)))


ZSH_PATHS = {"FILE": "_files", "DIR": "_files -/"}
ZSH = r"""
local context_name='' word
for word in "${(@)words[2,CURRENT-1]}"; do
    case ${context_name:+$context_name }$word in
    @CONTEXTS@) context_name=${context_name:+$context_name }$word ;;
    esac
done

case $context_name in
@CASES@
esac
"""


def zsh_option(option: Option) -> str:
    description = re.sub(r"([][:\\])", r"\\\1", brief(option.description))
    if not needs_value(option):
        return f"{option.name}[{description}]"
    words = f"({' '.join(option.choices)})" if option.choices else " "
    action = ZSH_PATHS.get(option.placeholder, words)
    placeholder = option.placeholder.replace(":", r"\:")
    return f"*{option.name}=[{description}]:{placeholder}:{action}"


def zsh_word(word: str, description: str) -> str:
    quoted = shlex.quote(brief(description).replace(":", r"\:"))
    return rf"{word}\:{quoted}" if description else word


def zsh(program: Program) -> str:
    cases = []
    for c in contexts(program):
        words = " ".join(zsh_word(word, text) for word, text in c.words)
        action = ZSH_PATHS.get(c.path, f"(({words}))" if words else " ")
        specs = [*map(zsh_option, c.options), f"*:argument:{action}"]
        lines = " \\\n        ".join(["_arguments", *map(shlex.quote, specs)])
        cases.append(f"{shlex.quote(c.name)})\n    {lines}\n    ;;")
    return "#compdef sennit\n" + HEADER + ZSH.replace(
        "@CONTEXTS@", case_of(contexts(program))).replace("@CASES@", "\n".join(cases))


FISH = r"""
function __sennit_in_context
    set -l context ''
    for word in (commandline -opc)[2..-1]
        set -l longer (string trim -- "$context $word")
        if contains -- "$longer" @CONTEXTS@
            set context $longer
        end
    end
    test "$context" = "$argv"
end

complete -c sennit -f
"""


def fish_quote(text: str) -> str:
    return "'" + text.replace("\\", "\\\\").replace("'", "\\'") + "'"


def fish(program: Program) -> str:
    directories = "-a '(__fish_complete_directories)'"
    lines = []
    for c in contexts(program):
        start = f"complete -c sennit -n '__sennit_in_context {c.name}'"
        lines += [f"{start} -a {word} -d {fish_quote(brief(text))}" for word, text in c.words]
        lines += [f"{start} {directories if c.path == 'DIR' else '-F'}"] if c.path else []
        for o in c.options:
            words = f"-x -a '{' '.join(o.choices)}'" if o.choices else "-x"
            value = {"FILE": "-r -F", "DIR": f"-x {directories}"}.get(o.placeholder, words)
            lines.append(f"{start} -l {o.name[2:]} -d {fish_quote(brief(o.description))}"
                         + (f" {value}" if needs_value(o) else ""))
    names = " ".join(fish_quote(c.name) for c in contexts(program)[1:])
    return HEADER + FISH.replace("@CONTEXTS@", names) + "\n".join(lines) + "\n"
