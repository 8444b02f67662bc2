# SPDX-License-Identifier: Apache-2.0
"""The examples of docs/multi-master.md answer as printed, each at the server that it names."""
import os
import re
import shlex
import time

import pytest

from cluster import ROOT, Cluster
from wire import Error, text

LINE = re.compile(r"^    \$ redis-cli -p (\d+) (.*)$")


def examples():
    """Runs of commands with what they print, by heading."""
    with open(os.path.join(ROOT, "docs", "modes", "multi.md"), encoding="utf-8") as page:
        lines = page.read().splitlines()
    found, title, answer = {}, "", []
    for line in lines:
        match = LINE.match(line)
        if line.startswith("## "):
            title = line[3:]
        elif match:
            answer = []
            found.setdefault(title, []).append((int(match[1]) - 6379, match[2], answer))
        elif line.startswith("    "):
            answer.append(line.strip())
        else:
            answer = []
    return found


def printed(reply):
    if isinstance(reply, list):
        return [line for part in reply for line in printed(part)]
    return [str(text(reply))] if not isinstance(reply, Error) else [f"error: {reply}"]


@pytest.fixture(scope="module")
def three():
    with Cluster(3) as cluster:
        cluster.wait_ready()
        yield cluster


@pytest.mark.parametrize("title", examples())
def test_an_example_answers_as_printed(three, title):
    context = ""
    for server, command, expected in examples()[title]:
        args = [context if arg == "(context)" else arg for arg in shlex.split(command)]
        time.sleep(0.1)  # the servers hear of each other's writes
        answer = printed(three[server].ask(*args))
        if expected[0] == "(context)":
            context, answer[0] = answer[0], "(context)"
        assert answer == expected, command
