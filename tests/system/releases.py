# SPDX-License-Identifier: Apache-2.0
"""Builds released versions of sennit from the history of this repository."""
import fcntl
import os
import shutil
import subprocess
import tempfile

import pytest

from cluster import ROOT

CACHE = os.path.expanduser("~/.cache/sennit")


def build_release(commit, program, options):
    """Builds a commit without optimization, and stores its server as `program`."""
    archive = subprocess.run(["git", "-C", ROOT, "archive", commit], capture_output=True,
                             check=False)
    if archive.returncode != 0:
        pytest.fail(f"the upgrade tests need commit {commit}; run `git fetch --unshallow`, or name "
                    "a binary of that release as tests/system/README.md describes")
    with tempfile.TemporaryDirectory() as source:
        subprocess.run(["tar", "-x", "-C", source], input=archive.stdout, check=True)
        setup = ["meson", "setup", "build", "-Ddebug=false", "-Dwerror=false", "-Doptimization=0"]
        for command in ([*setup, *options], ["ninja", "-C", "build", "sennit"]):
            made = subprocess.run(command, cwd=source, env={**os.environ, "CC": "gcc"},
                                  capture_output=True, text=True, check=False)
            assert made.returncode == 0, made.stdout[-4000:] + made.stderr[-4000:]
        shutil.copy(os.path.join(source, "build", "sennit"), program + ".new")
    os.replace(program + ".new", program)


def released(commit, variable, *options):
    """Returns the program that the variable names, or the cached build of the commit."""
    if os.environ.get(variable):
        return os.path.abspath(os.environ[variable])
    directory = os.path.join(CACHE, commit)
    program = os.path.join(directory, "sennit")
    os.makedirs(directory, exist_ok=True)
    with open(os.path.join(directory, "lock"), "w", encoding="ascii") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not os.path.exists(program):
            build_release(commit, program, options)
    return program


def level_1():
    """Returns the program of the release with feature level 1."""
    return released("0e4bdefdedb5b84f28b24710171cc0949ad98c9f", "SENNIT_OLD")


def level_3():
    """Returns the program of the release with feature level 3."""
    return released("4e1c9e570a2a738f2309dab67297a6611b520d05", "SENNIT_LEVEL_3", "-Dwhole=false")


def level_4():
    """Returns the program of the release with feature level 4."""
    return released("2e9f217c3e0c16c5412022238522add5910ca5e1", "SENNIT_LEVEL_4", "-Dwhole=false",
                    "-Dtests=false")


def level_5():
    """Returns the program of the release with feature level 5."""
    return released("2d3e6a5d535ec6fc0ee36414489cc13f03b7d752", "SENNIT_LEVEL_5", "-Dwhole=false",
                    "-Dtests=false")
