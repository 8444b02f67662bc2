# SPDX-License-Identifier: Apache-2.0
"""The programs of docs/guides/locks.md run as printed, and write nothing after losing the lock."""
import os
import signal
import subprocess
import sys

import pytest

from cluster import ROOT, wait_until

HERE = os.path.dirname(os.path.abspath(__file__))
# The work, and what stands in its place: it says so, and ends when told to.
PROGRAMS = {
    "In Python": ([sys.executable], "# the work\n",
                  "\nimport sys; print('at work', flush=True); sys.stdin.readline()\n"),
    "In JavaScript": (["node", "--input-type=module"], "// the work\n",
                      "\nconsole.log('at work');"
                      "(await import('node:fs')).readSync(0, Buffer.alloc(1));\n"),
}


def program(title):
    with open(os.path.join(ROOT, "docs", "guides", "locks.md"), encoding="utf-8") as page:
        block = page.read().split(f"### {title}\n")[1].split("```")[1]
    return block.split("\n", 1)[1]  # The first line names the language.


def start(title, text, server):
    (run, *rest), text = PROGRAMS[title][0], text.replace("6379", str(server.port))
    flag = "-c" if title == "In Python" else "-e"
    return subprocess.Popen([run, *rest, flag, text], cwd=HERE, stdin=subprocess.PIPE,
                            stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


@pytest.mark.slow
@pytest.mark.parametrize("title", PROGRAMS)
def test_a_program_runs_as_printed(three, title):
    for server in three.servers:
        assert server.ask("DEL", "{report}:total") in (0, 1)
        process = start(title, program(title), server)
        assert process.communicate(timeout=120) == ("", ""), title
        assert process.returncode == 0
        assert server.ask("GET", "{report}:total") == b"45"
        assert server.ask("LOCK", "INFO", "{report}") is None


@pytest.mark.parametrize("title", PROGRAMS)
def test_a_program_that_was_frozen_beyond_its_lease_writes_nothing(three, title):
    server = three[1]
    _, work, waits = PROGRAMS[title]
    text = program(title).replace(work, waits).replace("10000", "500")
    process = start(title, text, server)
    assert process.stdout.readline() == "at work\n"
    process.send_signal(signal.SIGSTOP)
    token = wait_until(lambda: server.ask("LOCK", "ACQUIRE", "{report}", 60000, "WAIT", 5000))
    assert server.ask("SET", "{report}:total", "theirs") == "OK"
    process.send_signal(signal.SIGCONT)
    _, error = process.communicate("\n", timeout=120)
    assert process.returncode != 0 and "FENCED" in error, error
    assert server.ask("GET", "{report}:total") == b"theirs"
    assert server.ask("LOCK", "RELEASE", "{report}", token) == 1
