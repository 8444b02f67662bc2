# SPDX-License-Identifier: Apache-2.0
"""Builds released versions of sennit from the history of this repository."""
import fcntl
import os
import shutil
import subprocess

import pytest

from cluster import ROOT

LEVEL_1 = "0e4bdefdedb5b84f28b24710171cc0949ad98c9f"
LEVEL_3 = "4e1c9e570a2a738f2309dab67297a6611b520d05"
LEVEL_4 = "2e9f217c3e0c16c5412022238522add5910ca5e1"


def build_release(commit, source, *options):
    """Builds a commit in the empty directory `source`."""
    archive = subprocess.run(["git", "-C", ROOT, "archive", commit], capture_output=True,
                             check=False)
    if archive.returncode != 0:
        pytest.skip("the released commit is not here (no repository, or a shallow one)")
    subprocess.run(["tar", "-x", "-C", source], input=archive.stdout, check=True)
    env = {**os.environ, "CC": "ccache gcc" if shutil.which("ccache") else "gcc",
           "CCACHE_BASEDIR": source, "CCACHE_NOHASHDIR": "1"}
    for command in (["meson", "setup", "build", "-Ddebug=false", "-Dwerror=false", *options],
                    ["ninja", "-C", "build", "sennit"]):
        made = subprocess.run(command, cwd=source, env=env, capture_output=True, text=True,
                              check=False)
        assert made.returncode == 0, made.stdout[-4000:] + made.stderr[-4000:]


def released(commit, tmp_path_factory, *options):
    """Returns the program of a commit. It is built once per test run, without optimization."""
    shared = tmp_path_factory.getbasetemp()
    if "PYTEST_XDIST_WORKER" in os.environ:
        shared = shared.parent
    source = shared / commit
    with open(shared / f"{commit}.lock", "w", encoding="ascii") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        program = source / "build" / "sennit"
        if not program.exists():
            source.mkdir(exist_ok=True)
            build_release(commit, str(source), "-Doptimization=0", *options)
    return str(program)


def level_3(tmp_path_factory):
    """Returns the program of the release with feature level 3."""
    given = os.environ.get("SENNIT_LEVEL_3")
    if given:
        return os.path.abspath(given)
    return released(LEVEL_3, tmp_path_factory, "-Dwhole=false")


def level_4(tmp_path_factory):
    """Returns the program of the release with feature level 4."""
    given = os.environ.get("SENNIT_LEVEL_4")
    if given:
        return os.path.abspath(given)
    return released(LEVEL_4, tmp_path_factory, "-Dwhole=false", "-Dtests=false")
