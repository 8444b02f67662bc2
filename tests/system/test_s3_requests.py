# SPDX-License-Identifier: Apache-2.0
"""The requests of backups and restores, as a strict bucket receives them."""
import collections
import json
import os
import random
import subprocess
import threading

import pytest

from cluster import Cluster, run, wait_until
from continuous_backup import PATIENCE_S, Follower, contents, moment, names, refused, write
from s3_mock import S3Mock
from s3_servers import CUT_REPLY, CUT_REQUEST, error, libcurl_8_14


@pytest.fixture(scope="module")
def source():
    """A server with a keyspace of many shards, and one that needs a multipart upload."""
    rng = random.Random(1)
    with Cluster(1) as cluster:
        write(cluster[0], "KEYSPACE CREATE small MODE raft SHARDS 4",
              "KEYSPACE CREATE large MODE raft SHARDS 1",
              *(f"SET small:{i} {i}" for i in range(50)),
              *(("SET", f"large:{i}", rng.randbytes(3_000_000)) for i in range(3)))
        yield cluster[0]


@pytest.fixture
def s3():
    with S3Mock() as bucket:
        yield bucket


def back_up(source, url, keyspace, env):
    return run("backup", "--server", f"127.0.0.1:{source.port}", "--keyspace", keyspace, url,
               env=env, timeout=120)


def check_restore(source, url, keyspace, env, *args):
    name = next(names)
    done = run("restore", "--server", f"127.0.0.1:{source.port}", "--keyspace", keyspace, "--as",
               name, *args, url, env=env, timeout=120)
    assert done.returncode == 0, done.stderr
    assert contents(source, name) == contents(source, keyspace)
    write(source, f"KEYSPACE DROP {name}")


def test_an_old_libcurl_is_refused(source, s3, tmp_path):
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", "libcurl.so.4"], input="""
        struct { int age; const char *text; unsigned number; } version = {0, "7.87.0", 0x075700};
        void *curl_version_info(int age) { return &version; }""", text=True, check=True,
                   cwd=tmp_path)
    refused(back_up(source, s3.url("old"), "small", s3.env(LD_LIBRARY_PATH=str(tmp_path))),
            "S3 needs libcurl", "version 7.87.0 is too old; install 7.88 or later")


@pytest.mark.parametrize("libcurl", ["system", "8.14"])
def test_requests_have_signatures_and_checksums(source, s3, libcurl):
    env = s3.env(AWS_SESSION_TOKEN="a+b/c=",
                 LD_LIBRARY_PATH=libcurl_8_14() if libcurl == "8.14" else None)
    for keyspace in "small", "large":
        url = s3.url(f"a b+größe&=~*/{keyspace}")
        done = back_up(source, url, keyspace, env)
        assert done.returncode == 0, done.stderr
        check_restore(source, url, keyspace, env)
    for parameter in "continuation-token", "uploadId":
        assert any("+" in request.query.get(parameter, "") for request in s3.requests)
    refused(run("backup", "--verify", url, env={**env, "AWS_SECRET_ACCESS_KEY": "wrong"}),
            "SignatureDoesNotMatch")


@pytest.mark.parametrize("code", ["ThrottlingException", "KMS.ThrottlingException", "BadDigest"])
def test_a_temporary_error_with_status_400_is_retried(source, s3, code):
    replies = [error(400, code)] * 2
    s3.rule = lambda request: replies.pop() if request.method == "PUT" and replies else None
    done = back_up(source, s3.url("b"), "small", s3.env())
    assert done.returncode == 0 and replies == [], done.stderr
    check_restore(source, s3.url("b"), "small", s3.env())


@pytest.mark.parametrize("config", [
    "[default]\nendpoint_url = {ours}\nsqs =\n  endpoint_url = {other}\n",
    "[default]\nendpoint_url = {other}\ns3 =\n\tendpoint_url = {ours}\n"
    "sqs =\n# queues\n\n\tendpoint_url = {other}\n",
    "[default]\n  sqs =\n    endpoint_url = {other}\n  endpoint_url = {ours}\n",
    "[default]\nendpoint_url = {other}\nservices = local\n"
    "[services local]\ns3 =\n  endpoint_url = {ours}\nsqs =\n  endpoint_url = {other}\n"],
    ids=["profile", "nested", "indented", "services"])
def test_the_endpoint_of_another_service_is_ignored(s3, tmp_path, config):
    with S3Mock() as other:
        (tmp_path / "config").write_text(config.format(ours=f"http://127.0.0.1:{s3.port}",
                                                       other=f"http://127.0.0.1:{other.port}"))
        # Without a region, a parser that finds no endpoint cannot fall back to Amazon's.
        env = s3.env(AWS_ENDPOINT_URL=None, AWS_REGION=None, AWS_CONFIG_FILE=tmp_path / "config")
        refused(run("backup", "--verify", s3.url("b"), env=env), "is not a backup")
        assert s3.requests and not other.requests


# ---- the downloads of a restore ----

def downloads(s3):
    return collections.Counter((request.key, request.headers["Range"]) for request in s3.requests[:]
                               if request.method == "GET" and request.key)


def hold_until_concurrent(s3, is_held):
    """Makes two of the chosen downloads wait for each other, and returns a check of that."""
    barrier, places = threading.Barrier(2, timeout=PATIENCE_S), [1, 2]

    def rule(request):
        with s3.lock:
            waits = request.method == "GET" and is_held(request) and places and places.pop()
        if waits:
            barrier.wait()

    s3.requests.clear()
    s3.rule = rule
    return lambda: not places and not barrier.broken


@pytest.mark.parametrize("keyspace", ["small", "large"])
def test_a_one_time_backup_is_downloaded_once_and_concurrently(source, s3, tmp_path, keyspace):
    assert back_up(source, s3.url("b"), keyspace, s3.env()).returncode == 0
    was_concurrent = hold_until_concurrent(s3, lambda request: "shard-" in request.key and (
        keyspace == "small" or not request.headers["Range"].startswith("bytes=0-")))
    check_restore(source, s3.url("b"), keyspace, s3.env(), "--work-dir", tmp_path)
    assert was_concurrent() and set(downloads(s3).values()) == {1}
    assert os.listdir(tmp_path) == []


def test_a_continuous_backup_is_downloaded_once_and_concurrently(source, s3, tmp_path):
    def write_until(condition, keyspace):
        def step():
            write(source, ("SET", f"{keyspace}:{next(names)}", os.urandom(5000)))
            return condition()
        wait_until(step, PATIENCE_S, every_s=0.05)

    def has_all_keys():
        listed = json.loads(run("backup", "--list", "--json", s3.url("b"), env=s3.env()).stdout)
        return listed["spans"][-1]["to_ms"] >= time_ms

    with Follower(source, s3.url("b"), "--keyspace", "small", "--keyspace", "default",
                  "--segment-size", "4kb", log=tmp_path / "log", env=s3.env()) as follower:
        write_until(lambda: len(s3.keys("segment-")) > 16 and "from" in follower.output(), "small")
        time_ms = moment(source)
        write_until(has_all_keys, "filler")
        follower.stop()
    middle = s3.keys("segment-")[8:10]
    was_concurrent = hold_until_concurrent(s3, lambda request: request.key in middle)
    check_restore(source, s3.url("b"), "small", s3.env())
    assert was_concurrent() and set(downloads(s3).values()) == {1}


@pytest.mark.parametrize("fault", [CUT_REPLY, CUT_REQUEST, error(503, "SlowDown")],
                         ids=["cut", "unsent", "slow-down"])
@pytest.mark.parametrize("has_space", [True, False])
def test_failed_downloads_are_repeated(source, s3, tmp_path, fault, has_space):
    assert back_up(source, s3.url("b"), "large", s3.env()).returncode == 0

    def fail_once_per_range(request):
        first = int((request.headers["Range"] or "bytes=1-")[6:].split("-")[0])
        is_new = downloads(s3)[request.key, request.headers["Range"]] == 1
        return fault if first % (4 << 20) == 0 and is_new else None

    s3.rule = fail_once_per_range
    check_restore(source, s3.url("b"), "large", s3.env(), "--work-dir",
                  tmp_path if has_space else tmp_path / "absent")
