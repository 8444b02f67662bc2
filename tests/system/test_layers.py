# SPDX-License-Identifier: Apache-2.0
"""tools/floors.py must report each kind of violation in a small source tree."""
import pathlib
import subprocess
import sys

import pytest

FLOORS = pathlib.Path(__file__).resolve().parents[2] / "tools" / "floors.py"
LAYERS = "\n## Layers\n\n| `host` | |\n| `route` | |\n| `shard` | |\n"
TREE = {
    "host/loop.c": '#include "route/route.h"\n',
    "route/route.h": "",
    "shard/shard.h": "void mid_run(void);\n",
    "shard/shard_state.h": "",
    "shard/run.c": "/* mid_run() */\nvoid shard_run(struct shard *s)\n{\n    s->mid_run();\n}\n",
    "shard/mid/mid.c": "void mid_run(void)\n{\n    shard_run(0);\n}\n",
    "shard/mid/mid.h": "",
    "shard/paxos/top.h": '#include "shard/mid/mid.h"\n',
    "shard/paxos/top.c": "bool top(struct shard *s)\n{\n    return s->acceptor != NULL;\n}\n",
    **{f"route/part{i}.c": '#include "route/route.h"\n' for i in range(8)},
}


def check(root, additions):
    (root / "ARCHITECTURE.md").write_text(LAYERS)
    for name in TREE | additions:
        path = root / "src" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(TREE.get(name, "") + additions.get(name, ""))
    return subprocess.run([sys.executable, FLOORS, root], capture_output=True, text=True)


def test_layered_tree_passes(tmp_path):
    result = check(tmp_path, {})
    assert (result.returncode, result.stdout) == (0, "")


def test_lower_folder_may_call_a_table_lookup(tmp_path):
    result = check(tmp_path, {"shard/mid/table.c": "int data_type_of(void)\n{\n}\n",
                              "shard/other.c": "void other(void)\n{\n    data_type_of();\n}\n"})
    assert (result.returncode, result.stdout) == (0, "")


@pytest.mark.parametrize("name, text, expected", [
    ("shard/run.c", '#include "route/route.h"\n', "route is not below shard"),
    ("host/loop.c", '#include "shard/shard_state.h"\n', "it is private to shard"),
    ("shard/shard.h", '#include "shard/mid/mid.h"\n', "closes the cycle"),
    ("shard/shard.h", '#include "shard/paxos/top.h"\n', "closes the cycle"),
    ("shard/other.c", "void other(void)\n{\n    mid_run();\n}\n", "closes the cycle"),
    ("route/route.h", '#include "shard/shard.h"\n', "shard.h: reaches 9 of 12 C files"),
    ("route/part0.c", "bool a = p->mode == MODE_PAXOS;\n", "depends on one mode"),
    ("shard/run.c", "bool a = s->site != NULL;\n", "depends on one mode"),
])
def test_violation_is_reported(tmp_path, name, text, expected):
    result = check(tmp_path, {name: text})
    assert result.returncode == 1 and expected in result.stdout, result.stdout + result.stderr
