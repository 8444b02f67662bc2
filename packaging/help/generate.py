# SPDX-License-Identifier: Apache-2.0
"""usage: generate.py SENNIT DIRECTORY

Writes the sample config file, the man pages and the shell completion to DIRECTORY.
"""
import pathlib
import sys

import completion
import man_pages
from help_text import read_program


def main(binary: str, directory: str) -> None:
    program = read_program(str(pathlib.Path(binary).resolve()))
    files = {
        "sennit.conf": program.sample,
        "sennit.1": man_pages.commands_page(program),
        "sennit.conf.5": man_pages.settings_page(program),
        "sennit": completion.bash(program),
        "_sennit": completion.zsh(program),
        "sennit.fish": completion.fish(program),
    }
    for name, text in files.items():
        pathlib.Path(directory, name).write_text(text, encoding="utf-8")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(sys.argv[1], sys.argv[2])
