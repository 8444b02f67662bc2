# SPDX-License-Identifier: Apache-2.0
"""Every example in the manual runs as printed. manual.py describes how pages are tested."""
import pathlib
import subprocess
import sys

import pytest

import manual
from cluster import ROOT

PAGES = ["README.md", "docs/reference/acl.md"] + sorted(
    str(path.relative_to(ROOT)) for path in pathlib.Path(ROOT, "docs").rglob("*.md")
    if path.parent.name not in ("internals", "reference"))

pytestmark = pytest.mark.skipif(
    subprocess.run([*manual.UNSHARE, "true"], capture_output=True).returncode != 0,
    reason="this user cannot create namespaces")


def run(page):
    return subprocess.run([sys.executable, manual.__file__, page], cwd=ROOT, text=True,
                          capture_output=True)


@pytest.mark.slow_except("README.md", "docs/tutorial.md")
@pytest.mark.parametrize("page", PAGES)
def test_the_examples_of_a_page_run_as_printed(page):
    result = run(page)
    if result.returncode == manual.EXIT_SKIPPED:
        pytest.skip(result.stderr)
    assert result.returncode == 0, result.stderr


@pytest.mark.long
def test_the_tutorial_runs_after_the_commands_of_the_banner(tmp_path):
    page = tmp_path / "page.md"
    # The parent of the working directory has the output of each command, including `sennit up`.
    page.write_text("""```console
$ grep -ho 'redis-cli -p .*' ../*.out >banner && grep -c ' SET ' banner | grep -qvx 0
$ bash -e banner
```

""" + pathlib.Path(ROOT, "docs/tutorial.md").read_text(encoding="utf-8"), encoding="utf-8")
    result = run(page)
    assert result.returncode == 0, result.stderr


@pytest.mark.slow
@pytest.mark.parametrize("block, complaint", [
    ("```console\n$ echo one\ntwo\n```", "expected:\ntwo"),
    ("```console\n$ false\n```", "exit status 1"),
    ("```python\nraise TypeError\n```", "TypeError"),
    ("```javascript\nconsole.log(1)\n```\n```output\n2\n```", "expected:\n2"),
    ("```sh\nsennit status\n```", "use a console block"),
    ("Run:\n\n    sennit status", "use a fenced block"),
])
def test_a_wrong_example_is_reported(tmp_path, block, complaint):
    page = tmp_path / "page.md"
    page.write_text(f"<!-- example: no cluster -->\n{block}\n")
    result = run(page)
    assert result.returncode != 0 and complaint in result.stderr


@pytest.mark.slow
def test_a_page_can_manage_the_hosts_of_the_production_cluster(tmp_path):
    page = tmp_path / "page.md"
    page.write_text("""<!-- example: production cluster -->
```console
$ ssh db2 sudo systemctl restart sennit && sennit cluster wait && ssh db2 systemctl reload sennit
$ sennit cluster setup db4 --dir prod
$ scp prod/db4/* root@db4:/etc/sennit/ && ssh db4 systemctl enable --now sennit
$ eventually 'sennit status | grep "4 of 4 servers"'
$ ssh db1 'systemctl kill --signal=KILL sennit; systemctl is-active sennit'
inactive
```

<!-- example: eventually -->
```console
$ sennit status --profile prod/monitor/profile
...3 of 4 servers...
$ curl -f --cacert prod/monitor/ca.crt -u monitor:$(<prod/monitor/password) https://db2:8379/
```
""")
    result = run(page)
    assert result.returncode == 0, result.stderr
