# SPDX-License-Identifier: Apache-2.0
"""Undoing a mistake with the profile's backup, a relative time and --match."""
import datetime
import os
import re
import shlex
import time

import pytest

from cluster import Cluster, run, wait_until
from continuous_backup import Follower, contents, moment, refused, registration, stamp, write

KEYSPACES = {"r": "raft", "p": "primary", "m": "multi CONFLICT siblings", "x": "paxos"}


@pytest.fixture(scope="module")
def mistake(tmp_path_factory):
    """A server, a profile that names its backup, and the time and the keys before a mistake."""
    folder = tmp_path_factory.mktemp("mistake")
    (folder / "key").write_text(os.urandom(32).hex())
    (folder / "key").chmod(0o600)
    with Cluster(1) as cluster:
        server = cluster[0]
        (folder / "profile").write_text(
            f"server = 127.0.0.1:{server.port}\nbackup-to = backup\nbackup-key-file = key\n")
        for k, mode in KEYSPACES.items():
            write(server, f"KEYSPACE CREATE {k} MODE {mode} SHARDS 2", f"SET {k}:a1 good",
                  f"HSET {k}:a2 f good", f"SET {k}:b old", f"SADD {k}:c good",
                  ("SET", f"{k}:long", os.urandom(1200000)), ("RPUSH", f"{k}:list", *range(5000)))
        write(server, "SET plain good",
              *(("VSET", key, "", value) for key in ("m:a3", "m:both") for value in "xy"))
        with Follower(server, folder / "backup", "--key-file", folder / "key") as follower:
            def wait_past(time_ms):
                wait_until(lambda: registration(server, follower.path).get(b"time_ms", 0) > time_ms)
            wait_past(0)
            good_ms = moment(server)
            good = {k: contents(server, k) for k in KEYSPACES}
            wait_past(good_ms)
            follower.stop()
        for k in KEYSPACES:
            write(server, f"SET {k}:a1 bad", f"HSET {k}:a2 g bad", f"SET {k}:b new", f"DEL {k}:c",
                  f"DEL {k}:long", f"DEL {k}:list", f"SET {k}:a4 new")
        write(server, "DEL m:a3", "DEL m:both", "SET plain bad")
        yield server, folder / "profile", good_ms, good


@pytest.mark.parametrize("k", KEYSPACES)
def test_matching_keys_return_and_the_others_stay(mistake, k):
    server, profile, good_ms, good = mistake
    expected = contents(server, k) | {key: value for key, value in good[k].items()
                                      if key.startswith((b":a", b":c"))}
    done = run("restore", "--profile", profile, "--to", stamp(good_ms), "--keyspace", k,
               "--match", f"{k}:a*", "--match", f"{k}:c", "--overwrite")
    assert done.returncode == 0 and "0 skipped as expired" in done.stdout, done.stderr
    assert contents(server, k) == expected


def test_match_keeps_the_policy_and_needs_a_key(mistake):
    server, profile, _, _ = mistake
    write(server, "KEYSPACE ALTER default MAXMEMORY 1gb")
    restore = ("restore", "--profile", profile, "--overwrite")
    refused(run(*restore, "--match", "plain"), "needs --keyspace", code=2)
    refused(run(*restore, "--keyspace", "default", "--match", "typo"), "no key")
    assert run(*restore, "--keyspace", "default", "--match", "plain").returncode == 0
    assert server.ask("GET", "plain") == b"good"
    assert 1 << 30 in server.ask("KEYSPACE", "INFO", "default")


@pytest.mark.parametrize("k", KEYSPACES)
@pytest.mark.long_except("m")
def test_the_advice_restores_a_dropped_keyspace_whose_prefix_is_in_use(mistake, make_cluster, k):
    _, profile, good_ms, good = mistake
    server = make_cluster(1)[0]
    restore = ("restore", "--server", f"127.0.0.1:{server.port}", "--to", stamp(good_ms),
               "--key-file", profile.parent / "key", profile.parent / "backup", "--keyspace", k)
    write(server, f"SET {k}:new 1", "SET used:key 1")
    renamed = run(*restore, "--as", "used")
    assert renamed.returncode == 1 and "another name" in renamed.stderr
    assert "ADOPT" not in renamed.stderr

    done = run(*restore)
    assert done.returncode == 1 and "to resume" not in done.stderr
    for words in (shlex.split(re.search(r"^ +sennit (keyspace .*)", done.stderr, re.M)[1]),
                  (*restore, "--continue")):
        step = run(*words)
        assert step.returncode == 0, (words, step.stderr)
    assert "keeps its policy" not in step.stderr
    assert server.ask("GET", f"{k}:new") == b"1" and server.ask("DEL", f"{k}:new") == 1
    assert contents(server, k) == good[k]


@pytest.mark.parametrize("text", ["90m ago", "-1.5h"])
def test_a_relative_time_counts_back_from_now(mistake, text):
    before = time.time()
    done = run("restore", "--profile", mistake[1], "--to", text)
    refused(done, "nearest restorable")
    chosen = datetime.datetime.fromisoformat(re.search(r"restored to (\S+):", done.stderr)[1])
    assert before - 0.01 <= chosen.timestamp() + 5400 <= time.time()
    refused(run("restore", "--profile", mistake[1], "--to", text, "--continue"), "exact", code=2)


def test_the_profile_names_the_backup_of_only_its_cluster(mistake):
    server, profile, _, _ = mistake
    assert "restorable: " in run("backup", "--list", "--profile", profile).stdout
    assert "verified: " in run("backup", "--verify", "--profile", profile).stdout
    refused(run("backup", "--profile", profile), "missing directory", code=2)
    other = ("--server", f"localhost:{server.port}")
    for command in ("restore",), ("backup", "--list"):
        refused(run(*command, *other, env=os.environ | {"SENNIT_PROFILE": str(profile)}),
                "missing directory", code=2)
    for text in "10m", "-", " ago", "-10m ago", "30000d ago":
        refused(run("restore", "--profile", profile, "--to", text), "invalid --to", code=2)
