# SPDX-License-Identifier: Apache-2.0
"""BYLEX commands select exactly the members in the range, whatever their scores are.  Redis leaves
the result undefined for unequal scores, so the reference is a filter over a sorted list."""
import random

import pytest

SCORES = {  # (number of members, the score of a new member)
    "equal": (300, lambda r: 7),
    "small": (12, lambda r: r.randrange(4)),
    "distinct": (300, lambda r: r.randrange(10**6)),
    "long runs": (300, lambda r: r.choice([float("-inf"), 0, 1, float("inf")])),
    "outliers": (300, lambda r: r.choice([5] * 50 + [1, 9])),
}


@pytest.fixture(scope="module")
def server(one):
    assert one[0].ask("KEYSPACE", "CREATE", "multi", "MODE", "multi") == "OK"
    one.wait_writes(one[0], "multi:ready")
    return one[0]


def is_within(member, low, high):
    above = {b"-": True, b"+": False, b"[": member >= low[1:], b"(": member > low[1:]}
    below = {b"-": False, b"+": True, b"[": member <= high[1:], b"(": member < high[1:]}
    return above[low[:1]] and below[high[:1]]


def test_a_range_above_all_members_removes_nothing(server):
    with server.conn() as c:
        assert c("ZADD", "u", 1, "a", 2, "b", 3, "c", 4, "d") == 4
        assert c("ZREMRANGEBYLEX", "u", "[z", "+") == 0
        assert c("ZRANGE", "u", "[b", "[c", "BYLEX") == [b"b", b"c"]


@pytest.mark.parametrize("keyspace", ["raft", "multi"])
@pytest.mark.parametrize("scores", SCORES)
def test_every_command_selects_the_members_in_the_range(server, keyspace, scores):
    r = random.Random(scores)
    size, draw_score = SCORES[scores]
    key, target = f"{keyspace}:{{z}}", f"{keyspace}:{{z}}target"
    names = [b"", b"1\0"] + [b"%d" % i for i in range(size)]

    def bound():
        return r.choice([b"-", b"+"] + [r.choice([b"[", b"("]) + r.choice(names)] * 6)

    with server.conn() as c:
        for _ in range(25):
            pairs = sorted((draw_score(r), name) for name in r.sample(names, size))
            c.pipeline([("DEL", key), ("ZADD", key, *(x for pair in pairs for x in pair))])
            low, high, skip, take = bound(), bound(), r.randrange(size // 3), r.randrange(size)
            inside = [name for _, name in pairs if is_within(name, low, high)]
            page, last_page = inside[skip:skip + take], inside[::-1][skip:skip + take]
            limit = "LIMIT", skip, take
            assert c("ZLEXCOUNT", key, low, high) == len(inside)
            assert c("ZRANGEBYLEX", key, low, high) == inside
            assert c("ZREVRANGEBYLEX", key, high, low) == inside[::-1]
            assert c("ZRANGE", key, low, high, "BYLEX", *limit) == page
            assert c("ZRANGE", key, high, low, "BYLEX", "REV", *limit) == last_page
            assert c("ZRANGESTORE", target, key, low, high, "BYLEX", *limit) == len(page)
            assert c("ZRANGE", target, 0, -1) == page
            assert c("ZREMRANGEBYLEX", key, low, high) == len(inside)
            assert c("ZRANGE", key, 0, -1) == [name for _, name in pairs if name not in inside]
