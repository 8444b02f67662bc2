# SPDX-License-Identifier: Apache-2.0
"""The build continues without a profile if tools/train.sh cannot train the server."""
import os
import subprocess

import pytest

from cluster import ROOT

pytestmark = pytest.mark.slow

# Stands in for the instrumented server, and for the Python that runs train_apps.py.
# FAULT selects what goes wrong.
PROGRAM = """#!/bin/bash
[ "$FAULT" = no-profile ] || { mkdir -p profile && touch profile/main.gcda; }
case $1:$FAULT in
*:crash) exit 134 ;;
up:never-ready) exec sleep 600 ;;
up:ignores-sigterm) trap '' TERM; echo ready; exec sleep 600 ;;
up:*) echo ready; exec sleep 600 ;;
bench:half-way) [[ "$*" != *XADD* ]] ;;
bench:ignores-sigterm) exit 1 ;;
*train_apps.py:application-error) exit 1 ;;
keyspace:hangs) exec sleep 600 ;;
esac
"""


def train(directory, fault):
    program = directory / "program"
    program.write_text(PROGRAM)
    program.chmod(0o644 if fault == "not-executable" else 0o755)
    (directory / "python3").symlink_to(program)
    timeout = "1" if fault in ("never-ready", "hangs", "ignores-sigterm") else "60"
    done = subprocess.run([os.path.join(ROOT, "tools", "train.sh"), program, "trained.h"],
                          cwd=directory, capture_output=True, text=True, timeout=120, check=False,
                          env={**os.environ, "FAULT": fault, "TRAIN_TIMEOUT": timeout,
                               "PATH": f"{directory}:{os.environ['PATH']}"})
    assert done.returncode == 0, done
    assert (directory / "trained.h").exists() and not (directory / "training").exists()
    return done.stderr


def test_a_successful_training_keeps_its_profile(tmp_path):
    assert train(tmp_path, "none") == ""
    assert (tmp_path / "profile" / "main.gcda").exists()


@pytest.mark.parametrize("fault", [
    "not-executable", "crash", "half-way", "no-profile", "application-error",
    pytest.param("never-ready", marks=pytest.mark.long),
    pytest.param("hangs", marks=pytest.mark.long),
    pytest.param("ignores-sigterm", marks=pytest.mark.long)])
def test_the_build_continues_after_a_failed_training(tmp_path, fault):
    assert "built without a profile" in train(tmp_path, fault)
    assert not (tmp_path / "profile").exists()
    (tmp_path / "main.c").write_text("int main(int argc, char **argv) { return !argv[argc]; }\n")
    subprocess.run(["gcc", "-O2", "-Werror", "-fprofile-use", "-include", "trained.h", "-c",
                    "main.c"], cwd=tmp_path, check=True)
