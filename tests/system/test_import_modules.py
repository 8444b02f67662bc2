# SPDX-License-Identifier: Apache-2.0
"""`sennit import` with a Redis that has a module loaded, and with gzip files and zipmaps."""
import gzip
import json
import os
import struct
import subprocess

import pytest

from cluster import SENNIT, run, wait_until
from live_migration import Import, address, run_import
from redis_data import run_all
from redis_servers import DEBIAN, Redis

SKIP = "--skip-module-keys"
RELEASES = ["redis-8.8", *(pytest.param(release, marks=pytest.mark.long)
                           for release in ("redis-6.2", DEBIAN, "valkey-9.1"))]


@pytest.fixture(scope="module")
def module(tmp_path_factory):
    path = tmp_path_factory.mktemp("module") / "example.so"
    source = os.path.join(os.path.dirname(__file__), "example_module.c")
    subprocess.run(["cc", "-w", "-shared", "-fPIC", "-o", path, source], check=True)
    return path


@pytest.fixture
def sennit(make_cluster):
    return make_cluster(1)[0]


@pytest.fixture(params=RELEASES)
def redis(request, module):
    with Redis(request.param, "--loadmodule", module) as server:
        yield server


def keys(server):
    return sorted(key.decode() for key in server.ask("KEYS", "*"))


def test_an_unused_module_stops_nothing_until_its_first_command(sennit, redis):
    redis.ask("SET", "a", 1)
    with Import(redis, sennit, "--follow") as follower:
        follower.wait_for("following: lag")
        assert "warning: the state of the module type 'example-1'" in follower.text
        with redis.conn() as c:
            run_all(c, [["SET", "b", 1], ["EXSET", "m"], ["SET", "c", 1]])
        assert follower.wait() == 1 and "'EXSET'" in follower.text and SKIP in follower.text
    assert keys(sennit) == ["a", "b"]
    with Import(redis, sennit, "--follow", SKIP):
        wait_until(lambda: keys(sennit) == ["a", "b", "c"])


def test_all_module_keys_are_listed_and_skipped_only_on_request(sennit, redis):
    names = [f"m{i}" for i in range(30)]
    with redis.conn() as c:
        run_all(c, [["SET", "a", 1], *(["EXSET", name] for name in names), ["EXPIRE", "m0", 9999]])
    from_file = ["import", "--server", address(sennit), redis.save()]
    refusal = run(*from_file)
    assert refusal.returncode == 1
    for text in (refusal.stderr, run_import(redis, sennit, code=1)):
        assert all(f"key '{name}' in database 0: the module type 'example-1'" in text
                   for name in names)
        assert "30 keys have" in text and SKIP in text and keys(sennit) == []
    done = run(*from_file, SKIP, "--json")
    result = json.loads(done.stdout)
    assert (result["imported"], result["skipped_module_keys"]) == (1, 30)
    assert done.stderr.count("is skipped") == 30
    assert keys(sennit) == ["a"] and sennit.ask("TTL", "a") == -1


def test_a_live_import_skips_the_commands_and_keys_of_modules(sennit, redis):
    redis.ask("EXSET", "old")
    with Import(redis, sennit, "--follow", SKIP) as follower, redis.conn() as c:
        follower.wait_for("following: lag")
        run_all(c, [["MSET", "renamed", 1, "restored", 1, "from", 1], ["EXPIRE", "from", 9999],
                    ["EX.INDEX"], ["EXSET", "m"], ["EXSET", "m"], ["EXPIRE", "m", 9999],
                    ["RENAME", "old", "renamed"], ["RENAMENX", "m", "n"], ["RENAME", "from", "to"],
                    ["MOVE", "n", 1]])
        run_all(c, [["RESTORE", "restored", 0, c("DUMP", "renamed"), "REPLACE"],
                    ["MULTI"], ["EXSET", "x"], ["INCR", "end"], ["EXEC"]])
        wait_until(lambda: keys(sennit) == ["end", "to"])
        assert sennit.ask("TTL", "to") > 0
        assert follower.text.count("skipping the module command 'EXSET'") == 1

        # A module can write an ordinary key, and a module's key can replace one.
        run_all(c, [["EX.STRING", "end", "new"], ["APPEND", "end", "er"], ["EX.STRING", "s", 1],
                    ["SET", "copy1", 1], ["SET", "copy2", 1], ["COPY", "x", "copy1", "REPLACE"],
                    ["SELECT", 1], ["COPY", "n", "copy2", "DB", 0, "REPLACE"], ["SELECT", 0],
                    ["EX.STRING", "x", 1], ["EXSET", "x"]])
        wait_until(lambda: keys(sennit) == ["end", "s", "to"])
        wait_until(lambda: sennit.ask("GET", "end") == b"newer")
        assert "different: 0" in run_import(redis, sennit, "--compare", SKIP)
        assert "'renamed': missing in sennit" in run_import(redis, sennit, "--compare", code=1)


@pytest.mark.long
def test_a_scan_treats_module_keys_as_a_snapshot_does(sennit, redis):
    with redis.conn() as c:
        run_all(c, [["SET", "a", 1], ["EXSET", "m1"], ["EXSET", "m2"]])
    text = run_import(redis, sennit, "--method", "scan", code=1)
    assert "'m1'" in text and "'m2'" in text and SKIP in text and keys(sennit) == []
    run_import(redis, sennit, "--method", "scan", SKIP)
    assert keys(sennit) == ["a"]


def zipmap_file(fields):
    def length(text):
        return bytes([len(text)]) if len(text) < 254 else b"\xfe" + struct.pack("<I", len(text))
    body = b"".join(length(k) + k + length(v) + b"\x01" + v + b"?" for k, v in fields.items())
    body = bytes([min(len(fields), 254)]) + body + b"\xff"
    return b"REDIS0003\xfe\x00\x09\x01h\x80" + struct.pack(">I", len(body)) + body + b"\xff"


@pytest.mark.parametrize("n_fields", [3, 5000])
def test_zipmaps_in_gzip_files_and_pipes(one, tmp_path, n_fields):
    fields = {b"f%d" % i: os.urandom((252 + i) % 300) for i in range(n_fields)}
    data = zipmap_file(fields)
    members = gzip.compress(data[:3]) + gzip.compress(b"") + gzip.compress(data[3:]) + bytes(700)
    path = tmp_path / "dump.rdb.gz"
    for content, name in [(gzip.compress(data), path), (members, path), (members, "-")]:
        path.write_bytes(content)
        assert one[0].ask("FLUSHALL") == "OK"
        subprocess.run([SENNIT, "import", "--server", address(one[0]), name], check=True,
                       input=content if name == "-" else b"")
        flat = one[0].ask("HGETALL", "h")
        assert dict(zip(flat[::2], flat[1::2])) == fields


def test_redis_reads_a_zipmap_as_sennit_does(one, tmp_path):
    path = tmp_path / "dump.rdb"
    path.write_bytes(zipmap_file({b"short": b"v", b"": b"", b"n" * 253: b"w" * 253}))
    assert one[0].ask("FLUSHALL") == "OK"
    assert run("import", "--server", address(one[0]), path).returncode == 0
    with Redis(DEBIAN, load=path) as redis:
        assert sorted(one[0].ask("HGETALL", "h")) == sorted(redis.ask("HGETALL", "h"))


@pytest.mark.long
def test_an_import_without_psync_skips_module_keys_only_on_request(sennit, redis):
    scan = ["--method", "scan"]
    with redis.conn() as c:
        run_all(c, [["MSET", "a", 1, "b", 1], ["EXSET", "m"]])
        assert SKIP in run_import(redis, sennit, *scan, code=1) and keys(sennit) == []
        assert "different: 0" in run_import(redis, sennit, *scan, SKIP)
        assert "different: 1" in run_import(redis, sennit, "--compare", code=1)
        with Import(redis, sennit, "--follow", "--overwrite", *scan, SKIP) as follower:
            follower.wait_for("following: lag")
            assert c("RENAME", "m", "b") == "OK"
            wait_until(lambda: keys(sennit) == ["a"])
            run_import(redis, sennit, "--compare", SKIP)
    assert SKIP in run_import(redis, sennit, "--follow", code=1)
