# SPDX-License-Identifier: Apache-2.0
"""`sennit mirror --switch` compares all keys first, and the changed keys at the end."""
import pathlib
import re

import pytest

from cluster import wait_until
from live_migration import Link
from mirror_process import Mirror, run_mirror
from test_mirror_diff import create, send, wait_arrived
from test_standby_verification import MODES, change_behind_the_mirror, churn

SOME_MODES = ["raft", *(pytest.param(mode, marks=pytest.mark.slow) for mode in MODES[1:])]
MANUAL = pathlib.Path(__file__).parents[2] / "docs/operations/standby.md"


def documented_rules(side):
    return re.search(f"^# In the {side}\n(.*)", MANUAL.read_text(), re.MULTILINE)[1].split()


def named_keys(text):
    return sorted(re.findall(r'^k: "(.*)" ', text, re.MULTILINE))


@pytest.fixture
def sides(make_cluster):
    return make_cluster(1)[0], make_cluster(1)[0]


@pytest.mark.slow
def test_a_difference_refuses_the_switchover_before_the_source_is_read_only(sides):
    a, b = sides
    create(a, "k", "raft")
    send(a, [("SET", f"k:{i}", i) for i in range(100)])
    with Mirror(a, b, "k") as mirror:
        mirror.wait_for("following the source")
        wait_arrived(a, b, "k")
    for command in (["SET", "k:1", "wrong"], ["DEL", "k:2"], ["SET", "k:extra", 1]):
        change_behind_the_mirror(b, *command)
    refusal = run_mirror(a, b, "k", "--switch", code=1)
    assert named_keys(refusal) == ["k:1", "k:2", "k:extra"] and "read-only" not in refusal
    assert a.ask("SET", "k:3", 4) == "OK" and b.ask("SET", "k:3", 5).code == "READONLY"
    run_mirror(a, b, "k", "--switch", "--no-compare", code=0)
    assert b.ask("MGET", "k:1", "k:3") == [b"wrong", b"4"]


@pytest.mark.parametrize("mode", SOME_MODES)
def test_a_difference_in_a_late_write_makes_the_source_writable_again(sides, mode):
    a, b = sides
    requests = []

    def write_and_corrupt(data, is_request):
        if is_request and b"ALTER" in data and not requests:
            assert a.ask("SET", "k:late", 1) == "OK"
            wait_until(lambda: b.ask("GET", "k:late") == b"1", 60)
            change_behind_the_mirror(b, "SET", "k:late", 2)
        if is_request and (requests or b"ALTER" in data):
            requests.append(data)

    create(a, "k", mode)
    send(a, [("SET", "k:unchanged", 1)])
    with Mirror(a, b, "k") as mirror, Link(a) as link:
        mirror.wait_for("following the source")
        link.watch = write_and_corrupt
        refusal = run_mirror(link, b, "k", "--switch", code=1)
    assert named_keys(refusal) == ["k:late"] and b"k:unchanged" not in b"".join(requests)
    assert a.ask("SET", "k:late", 3) == "OK" and b.ask("SET", "k:late", 4).code == "READONLY"


@pytest.mark.parametrize("scope", ["k", pytest.param("--all", marks=pytest.mark.slow)])
def test_the_documented_users_compare_the_last_changes_of_every_type(sides, tmp_path, scope):
    a, b = sides
    writes = [("SET", "k:string", 1, "EX", 9999), ("RPUSH", "k:list", 1), ("SADD", "k:set", 1),
              ("HSET", "k:hash", "f", 1), ("ZADD", "k:zset", 1, "m"), ("PFADD", "k:hll", 1),
              ("XADD", "k:stream", "*", "f", 1), ("XGROUP", "CREATE", "k:stream", "g", 0),
              ("JSON.SET", "k:json", "$", "[1]")]

    def write_late(data, is_request):
        if is_request and b"ALTER" in data and writes:
            send(a, writes)
            writes.clear()

    extra = re.search("For a switchover, the source's user also needs `(.*?)`", MANUAL.read_text())
    create(a, "k", "raft")
    (tmp_path / "password").write_text("secret")
    flags = [scope]
    for server, side, rules in ((a, "from", documented_rules("source") + extra[1].split()),
                                (b, "to", documented_rules("target"))):
        send(server, [("ACL", "SETUSER", side, "on", ">secret", *rules)])
        flags += [f"--{side}-user", side, f"--{side}-password-file", tmp_path / "password"]
    with Link(a) as link:
        link.watch = write_late
        output = run_mirror(link, b, *flags, "--switch", code=0)
    assert "k: no key differs" in output and "compared" not in output and not writes, output
    assert b.ask("RPUSH", "k:list", 2) == 2


@pytest.mark.slow
def test_keys_that_change_or_expire_are_no_difference(sides):
    a, b = sides
    for mode in MODES:
        create(a, mode, mode)
    with Mirror(a, b, *MODES) as mirror:
        mirror.wait_for("following the source", len(MODES))
        with churn(a, MODES, may_refuse="READONLY"):
            wait_until(lambda: int(b.ask("GET", "raft:hot") or 0) > 20, 60)
            output = run_mirror(a, b, *MODES, "--switch", code=0)
    assert output.count("no key differs") == len(MODES), output
    for mode in MODES:
        assert a.ask("GET", f"{mode}:hot") == b.ask("GET", f"{mode}:hot")
