# SPDX-License-Identifier: Apache-2.0
""".ci/run runs the default tests and one slice, and fails if either run fails."""
import os
import re
import shutil
import subprocess

import pytest

from cluster import ROOT

SLICES = 3
TEST_SCRIPT = """
case "$*" in
--list) seq -f 'slice %g: phases' {slices} ;;
'') {default} ;;
*) echo "called with $*, seed $SENNIT_SEED"; {long} ;;
esac
"""
PASSES = "echo '5 passed, 0 failed, 1 skipped'"
FAILS = "echo '4 passed, 2 failed, 0 skipped'; exit 1"
IS_KILLED = "echo '4 passed, 0 failed'; kill -KILL $$"


def commit(tree, subject):
    date = "2026-01-01T00:00:00Z"
    env = {**os.environ, "GIT_AUTHOR_DATE": date, "GIT_COMMITTER_DATE": date}
    subprocess.run(["git", "-c", "user.name=test", "-c", "user.email=test@example.com", "commit",
                    "--quiet", "--allow-empty", "--message", subject], cwd=tree, env=env,
                   check=True)


@pytest.fixture
def tree(tmp_path):
    """Returns a repository that has the real .ci/run, and no scripts/test.sh yet."""
    for name in (".ci/run", "scripts/phases/results.sh"):
        (tmp_path / name).parent.mkdir(parents=True)
        shutil.copy(os.path.join(ROOT, name), tmp_path / name)
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True)
    commit(tmp_path, "first")
    return tmp_path


def run_ci(tree, default=PASSES, long=PASSES):
    script = TEST_SCRIPT.format(slices=SLICES, default=default, long=long)
    (tree / "scripts/test.sh").write_text(script)
    return subprocess.run([tree / ".ci/run"], capture_output=True, text=True, check=False)


@pytest.mark.parametrize("default, long, code, last_line", [
    (PASSES, PASSES, 0, "10 passed, 0 failed, 2 skipped"),
    (FAILS, PASSES, 1, "9 passed, 2 failed, 1 skipped"),
    (PASSES, FAILS, 1, "9 passed, 2 failed, 1 skipped"),
    (PASSES, IS_KILLED, 1, "9 passed, 1 failed, 1 skipped"),
], ids=["both pass", "default fails", "slice fails", "slice is killed"])
def test_the_last_line_has_the_sums_of_both_runs(tree, default, long, code, last_line):
    done = run_ci(tree, default, long)
    assert (done.returncode, done.stdout.splitlines()[-1]) == (code, last_line)


def test_the_summary_counts_retried_tests(tree):
    done = run_ci(tree, long=f"echo 'retried: FAILED test_slow'; {PASSES}")
    assert re.search(r"^slice \d+ .* 1 retried", done.stdout, re.MULTILINE), done.stdout


@pytest.mark.slow
def test_the_commit_chooses_the_slice_and_the_seed(tree):
    def choice():
        return re.search(r"called with --long --slice (\d+), seed (\d+)",
                         run_ci(tree).stdout).groups()

    assert choice() == choice()
    choices = []
    for number in range(20):
        commit(tree, f"change {number}")
        choices.append(choice())
    assert {int(chosen) for chosen, _ in choices} == set(range(1, SLICES + 1))
    assert len({seed for _, seed in choices}) == len(choices)
