# SPDX-License-Identifier: Apache-2.0
"""Runs the blocks of the manual that need a package, and that manual.py therefore skips."""
import manual
from roots import SOURCE


def block(page, text):
    """Returns the only fenced block of an operations page that contains `text`."""
    parts = manual.parts((SOURCE / "docs/operations" / page).read_text())
    body, = (body for _, language, body in parts if language is not None and text in body)
    return body


def run_block(shell, page, text):
    """Passes each command of a console block to `shell`, and compares the output."""
    for command, expected in manual.commands(block(page, text)):
        output = shell(command)
        assert not expected or manual.matches(expected, output), f"$ {command}\n{output}"
