# SPDX-License-Identifier: Apache-2.0
"""Random JSON commands give the same replies and documents in sennit and in Kvrocks."""
import json
import random
import subprocess

import pytest

from cluster import free_port, wait_until
from exemptions import exempt
from redis_servers import program_of
from wire import Conn, Error

NAMES = "abcd"
# Kvrocks replies to these in the reverse order of the matches.
WRITES_WITH_REPLIES = ["JSON." + name for name in (
    "ARRAPPEND ARRINSERT ARRPOP ARRTRIM NUMINCRBY NUMMULTBY STRAPPEND TOGGLE").split()]


@pytest.fixture(scope="module")
def kvrocks(tmp_path_factory):
    port, directory = free_port(), tmp_path_factory.mktemp("kvrocks")
    with subprocess.Popen([program_of("kvrocks-2.14", "kvrocks"), "--bind", "127.0.0.1",
                           "--port", str(port), "--dir", directory, "--workers", "1"],
                          cwd=directory, stdout=subprocess.DEVNULL) as process:
        try:
            with wait_until(lambda: Conn(port), 60, "Kvrocks to start") as c:
                yield c
        finally:
            process.kill()


def random_value(r, depth):
    kind = r.randrange(9 if depth > 0 else 5)
    if kind >= 7:
        return {name: random_value(r, depth - 1) for name in NAMES if r.random() < 0.7}
    if kind >= 5:
        return [random_value(r, depth - 1) for _ in range(r.randrange(5))]
    return [r.randrange(-3, 9), r.randrange(9) + 0.5, r.choice(["", "x", "yé\n"]),
            r.random() < 0.5, None][kind]


def random_path(r, node):
    """Returns a path that mostly follows the document."""
    path = "$"
    while r.random() < 0.8 and isinstance(node, (dict, list)):
        steps = list(node) if isinstance(node, dict) else list(range(-len(node), len(node)))
        if not steps or r.random() < 0.25:
            return path + r.choice([".*", "[*]", "..a", "..b", ".c", "[7]", "[0,1]", "[1:3]",
                                    "[::2]", "['a','b']", "[?(@.a>2)]", "[?(@.b=='x')].a",
                                    "[?(@.a<4&&@.c>0)]", ".*.*"])
        step = r.choice(steps)
        path += f"[{step}]" if isinstance(node, list) else r.choice([f".{step}", f"['{step}']"])
        node = node[step]
    return path


def random_command(r, document):
    def value(depth=1):
        return json.dumps(random_value(r, depth))

    def index():
        return r.randrange(-5, 6)

    name, *args = r.choice([
        ["GET"], ["TYPE"], ["STRLEN"], ["ARRLEN"], ["OBJLEN"], ["OBJKEYS"], ["RESP"], ["DEL"],
        ["FORGET"], ["CLEAR"], ["TOGGLE"], ["SET", value()], ["MSET", value()], ["MERGE", value(2)],
        ["NUMINCRBY", r.choice([2, -1, 0.25])], ["NUMMULTBY", r.choice([3, -1, 0.5])],
        ["STRAPPEND", '"z"'], ["ARRAPPEND", value(), value()], ["ARRINSERT", index(), value()],
        ["ARRPOP"], ["ARRPOP", index()], ["ARRTRIM", index(), index()], ["ARRINDEX", value(0)],
        ["ARRINDEX", value(0), index(), index()], ["MGET"]])
    return ["JSON." + name, "k", random_path(r, document), *args]


def outcome(c, document, command):
    _, reply, after = c.pipeline([("JSON.SET", "k", "$", json.dumps(document)), command,
                                  ("JSON.GET", "k")])
    if isinstance(reply, Error):
        reply = "error"
    elif command[0] in ("JSON.GET", "JSON.NUMINCRBY", "JSON.NUMMULTBY"):
        reply = json.loads(reply)
    elif command[0] in ("JSON.ARRPOP", "JSON.MGET"):
        reply = [text and json.loads(text) for text in reply]
    if isinstance(reply, list) and command[0] in WRITES_WITH_REPLIES:
        reply = sorted(reply, key=lambda r: repr(float(r) if isinstance(r, int) else r))
    return reply, after and json.loads(after)


def follows_redis_instead(c, document, command):
    """Returns whether Kvrocks is known to differ from RedisJSON for this command."""
    name, key, path, *args = command
    _, types, lengths = c.pipeline([("JSON.SET", key, "$", json.dumps(document)),
                                    ("JSON.TYPE", key, path), ("JSON.ARRLEN", key, path)])
    if name in ("JSON.SET", "JSON.MSET", "JSON.MERGE") and not types:
        # Without a match, the servers agree only on adding a member to the root.
        return path != "$.c" or isinstance(document, list)
    if name == "JSON.MERGE":
        # Kvrocks also removes an array element that is set to null. It does not patch an inner
        # match again after the match that contains it.
        return args == ["null"] or (".." in path and len(types) > 1 and args[0][0] in "[{")
    if name == "JSON.ARRINDEX":  # Kvrocks hangs on an empty array.
        return 0 in lengths
    if name == "JSON.ARRINSERT":  # Kvrocks replies null for an index that is out of range.
        return any(n is not None and abs(args[0]) > n for n in lengths)
    # Kvrocks also counts the matches inside other matches.
    return name in ("JSON.DEL", "JSON.FORGET", "JSON.CLEAR") and ".." in path


@pytest.mark.parametrize("steps", [200, pytest.param(10000, marks=pytest.mark.long)])
def test_random_commands(one, kvrocks, steps):
    r = random.Random(steps)
    compared = changed = 0
    with one[0].conn() as c:
        for _ in range(steps):
            # Each step has a new document with sorted names, because Kvrocks sorts members.
            document = {name: random_value(r, 2) for name in NAMES if r.random() < 0.7}
            if r.random() < 0.3:
                document = list(document.values())
            command = random_command(r, document)
            if exempt("kvrocks_differs", follows_redis_instead(c, document, command)):
                continue
            result = outcome(c, document, command)
            assert result == outcome(kvrocks, document, command), (document, command)
            compared += 1
            changed += result[1] != document
    assert compared > steps * 0.85 and changed > steps * 0.15
