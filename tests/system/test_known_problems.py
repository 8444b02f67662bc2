# SPDX-License-Identifier: Apache-2.0
"""Each known problem of CHANGELOG.md has one test here, which is expected to fail.

A test fails the run if it passes, or if it fails with anything but its problem's wrong result.
After a fix, delete the changelog's entry and the problem's rows in tests/exemptions.def. Then move
the test to the file of its feature, with a plain assertion.
"""
import pathlib
import re
import shutil

import pytest

import sites
from cluster import ROOT, copy_data, run, wait_until
from live_migration import Fault, Link, address
from mirror_process import Mirror, fields
from preload import build_preload
from wire import Error

QUOTES = {}  # The name of a problem -> words that only its entry in the changelog has.


class KnownProblem(Exception):
    """The wrong result of a known problem. Not an AssertionError, so no wait ignores it."""


def known_problem(quote):
    """Marks the test `test_NAME` of the problem NAME, whose entry has the words `quote`."""
    def mark(test):
        QUOTES[test.__name__.removeprefix("test_")] = quote
        return pytest.mark.xfail(reason=quote, raises=KnownProblem, strict=True)(test)
    return mark


def check_result(found, right, known):
    """Raises KnownProblem for the result `known`, and AssertionError for any other wrong result."""
    if found == known:
        raise KnownProblem(f"the result is {found}, but should be {right}")
    assert found == right


def test_each_known_problem_has_one_expected_failure():
    changelog = pathlib.Path(ROOT, "CHANGELOG.md").read_text()
    section = changelog.partition("\n### Known problems\n")[2].partition("\n#")[0]
    entries = [" ".join(entry.split()) for entry in section.split("\n- ")[1:]]
    tests = {entry: [name for name in QUOTES if QUOTES[name] in entry] for entry in entries}
    assert {entry: names for entry, names in tests.items() if len(names) != 1} == {}
    assert sorted(name for name, in tests.values()) == sorted(QUOTES)


def test_each_exemption_for_a_known_problem_has_its_name():
    """Such a row is in the list's last section, and its name is `known_NAME`."""
    exemptions = pathlib.Path(ROOT, "tests/exemptions.def").read_text()
    others, section = exemptions.split("\n/* Known problems */\n")
    names = re.findall(r"^EXEMPTION\((\w+)", section, re.M)
    assert set(names) <= {f"known_{name}" for name in QUOTES}
    assert not re.findall(r'^EXEMPTION\(known_.*|".*known problem.*', others, re.M)


def execute(server, *command):
    assert server.ask(*command) == "OK", command


def value_or_code(reply):
    return reply.code if isinstance(reply, Error) else reply


def reply_to_session(server, token, key):
    with server.conn() as c:
        assert c("SESSION", "RESUME", token) == "OK"
        return value_or_code(c("GET", key))


def write_in_session(server, key):
    """Returns the token of a session that has written the key."""
    with server.conn() as c:
        reply, token = c.pipeline([("SET", key, "mine"), ("SESSION", "TOKEN")])
    assert reply == "OK"
    return token


@known_problem("may get no LOST error for writes that a power failure removed")
def test_session_after_power_failure(make_cluster, tmp_path, tmp_path_factory):
    platform = build_preload(tmp_path_factory, "platform")
    cluster = make_cluster(1)
    server = cluster[0]
    sites.create(cluster, "m", "DURABILITY", "memory")
    assert cluster.digests("m")  # Writes a checkpoint.
    server.pause()
    copy_data(server.data, tmp_path / "synced")
    server.resume()
    token = write_in_session(server, "m:lost")

    server.kill9()
    shutil.rmtree(server.data)
    shutil.move(tmp_path / "synced", server.data)
    server.env.update(LD_PRELOAD=platform, PLATFORM_BOOT_ID="b007")
    cluster.restart(server)
    assert server.info()["power_losses"] == "1"
    for _ in range(10):  # One of these writes gets the id of the lost write.
        cluster.wait_writes(key="m:other")
    assert server.ask("GET", "m:lost") is None
    check_result(reply_to_session(server, token, "m:lost"), right="LOST", known=None)


@known_problem("misses part of a change to MODE paxos cannot verify a session")
def test_session_after_missed_mode_change(make_cluster):
    cluster = make_cluster(3, partitions=True)
    execute(cluster[0], "KEYSPACE", "CREATE", "p", "MODE", "primary")
    cluster.wait_ready()
    absent, present, primary = *cluster.followers("p"), cluster.wait_leader("p")
    cluster.wait_writes(primary, "p:kept")
    cluster.wait_equal_digests("p")
    cluster.isolate(primary)
    token = write_in_session(primary, "p:discarded")
    cluster.wait_writes(present, "p:later")
    cluster.heal()
    cluster.wait_ready()
    cluster.wait_equal_digests("p")
    assert reply_to_session(absent, token, "p:discarded") == "LOST"

    absent.terminate()
    execute(present, "KEYSPACE", "ALTER", "p", "MODE", "paxos")
    wait_until(lambda: fields(present.ask("KEYSPACE", "INFO", "p"))["mode"] == "paxos", 60)
    cluster.restart(absent)
    cluster.wait_ready()
    wait_until(lambda: absent.ask("GET", "p:kept") == b"1")
    assert reply_to_session(present, token, "p:discarded") == "LOST"
    check_result(reply_to_session(absent, token, "p:discarded"), right="LOST", known=None)


@known_problem("can print too early a time for idle keyspaces")
def test_early_promotion_time(make_cluster):
    source, standby = make_cluster(1)[0], make_cluster(1)[0]
    for name, mode in ("dropped", "multi"), ("idle", "raft"), ("busy", "multi"):
        execute(source, "KEYSPACE", "CREATE", name, "MODE", mode)

    def write_and_wait(key):
        wait_until(lambda: source.ask("SET", key, 1) == "OK")
        wait_until(lambda: standby.ask("GET", key) == b"1", 60, f"the standby has {key}")
    with Link(standby) as link, Mirror(source, link, "--all") as mirror:
        mirror.wait_for("following the source", 4)
        execute(source, "KEYSPACE", "ALTER", "dropped", "SHARDS", 2)
        write_and_wait("dropped:resharded")
        execute(source, "KEYSPACE", "DROP", "dropped")
        wait_until(lambda: b"dropped" not in standby.ask("KEYSPACE", "LIST"), 60)
        write_and_wait("busy:copied")

        def watch(data, is_request):
            """Waits for the journal of a cut that is no heartbeat, and so omits `idle`."""
            if is_request and b"busy:interrupted" in data and b"MIRROR\r\n$5\r\nSTORE" in data:
                if b"idle" not in data:
                    link.watch = Fault(b"MIRROR\r\n$5\r\nWRITE", "before", lambda: mirror)
        link.watch = watch
        wait_until(lambda: execute(source, "SET", "busy:interrupted", 1) or
                   mirror.process.poll() is not None, 60, "the mirror is killed", 0.1)
    done = run("mirror", "--to", address(standby), "--promote")
    assert done.returncode == 0, done.stderr
    assert standby.ask("GET", "busy:interrupted") == b"1"
    times = dict(re.findall(r"(\S+): promoted with the source's writes before (\S+)", done.stdout))
    assert times.keys() == {"default", "idle", "busy"}
    early = {name for name in times if times[name] < times["busy"]}
    check_result(early, right=set(), known={"default", "idle"})
