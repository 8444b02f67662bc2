# SPDX-License-Identifier: Apache-2.0
"""Compressed and encrypted backups, in a directory and on S3."""
import itertools
import json
import os
import random
import ssl
import subprocess
import threading

import pytest

import s3_servers
from cluster import SENNIT, Cluster, free_port, run, wait_until
from releases import level_4
from s3_servers import ACCESS_KEY, CUT_REPLY, CUT_REQUEST, LOSE_REPLY, SECRET_KEY, error
from test_backup import backup, everything, flip, good, restore, shard_file, told

KEY = "00112233445566778899aabbccddeeff" * 2
WORD = b"confidential"


@pytest.fixture(scope="module")
def source():
    """A server with a small keyspace, and one whose shard needs a multipart upload."""
    rng = random.Random(1)
    with Cluster(1) as cluster, cluster[0].conn(timeout=60) as c:
        assert c("KEYSPACE", "CREATE", "small", "MODE", "raft", "SHARDS", 2) == "OK"
        assert c("KEYSPACE", "CREATE", "large", "MODE", "raft", "SHARDS", 1) == "OK"
        assert c("FUNCTION", "LOAD", "#!lua name=f\nredis.register_function('f', "
                 "function() return 'confidential' end)") == b"f"
        c.pipeline([("SET", f"small:{i}", WORD * 50) for i in range(500)])
        for i in range(3):
            assert c("SET", f"large:{i}", rng.randbytes(3_000_000 + i)) == "OK"
        yield cluster[0]


@pytest.fixture(scope="module")
def empty_server():
    with Cluster(1) as cluster:
        yield cluster[0]


@pytest.fixture
def target(empty_server):
    assert empty_server.ask("FLUSHALL") == "OK"
    return empty_server


@pytest.fixture
def key(tmp_path):
    (tmp_path / "key").write_text(KEY + "\n")
    return tmp_path / "key"


def verify(path, *args, **kwargs):
    return run("backup", "--verify", *args, path, timeout=120, **kwargs)


def back_up_small(source, path, *args, **kwargs):
    return backup(source, path, "--keyspace", "small", *args, **kwargs)


# ---- compression and encryption ----

def test_backups_are_compressed_unless_asked_otherwise(source, target, tmp_path):
    good(back_up_small(source, tmp_path / "new"))
    good(back_up_small(source, tmp_path / "old", "--no-compress"))
    assert sorted(os.listdir(tmp_path / "new")) == sorted(os.listdir(tmp_path / "old"))
    assert (tmp_path / "new/manifest").read_text().startswith("sennit-backup 4\n")
    assert (tmp_path / "old/manifest").read_text().startswith("sennit-backup 1\n")
    old = shard_file(tmp_path / "old")
    new = tmp_path / "new" / os.path.basename(old)
    assert os.path.getsize(new) * 5 < os.path.getsize(old)
    assert len(subprocess.check_output(["zstd", "-dc", new])) == os.path.getsize(old)
    good(restore(target, tmp_path / "old"))
    assert json.loads(good(restore(target, tmp_path / "new", "--continue", "--json")).stdout)[
        "already_present"] == 500
    flip(old, 1000)
    told(verify(tmp_path / "old"), "is corrupt", "at byte")
    os.truncate(old, 1000)
    told(verify(tmp_path / "old"), "has 1000 bytes, but")


def test_an_encrypted_backup_needs_its_key(source, target, key, tmp_path):
    path = tmp_path / "backup"
    good(backup(source, path, "--key-file", key))
    for file in path.iterdir():
        assert not any(word in file.read_bytes() for word in (WORD, WORD.hex().encode(), b"small"))
    (tmp_path / "other").write_text(KEY[::-1])
    told(restore(target, path), "is encrypted", "--key-file")
    told(restore(target, path, "--key-file", tmp_path / "other"), "encrypted with another key")
    assert target.ask("DBSIZE") == 0
    good(restore(target, path, "--key-file", key))
    assert everything(target) == everything(source)
    good(restore(target, path, "--key-file", key, "--continue"))
    good(run("export", "--backup", path, "--key-file", key, tmp_path / "dump.rdb"))


def test_a_changed_encrypted_backup_is_refused(source, target, key, tmp_path):
    for name, args in ("a", ["--key-file", key]), ("plain", []):
        good(back_up_small(source, tmp_path / name, *args))
    told(verify(tmp_path / "plain", "--key-file", key), "is not encrypted")
    first, second = sorted((tmp_path / "a").glob("shard-*"))
    original = second.read_bytes()
    for content, words in [(first.read_bytes(), "was changed or renamed"),
                           ((tmp_path / "plain" / second.name).read_bytes(), "is not encrypted"),
                           (original[:-1], "is truncated"),
                           (original + b"\0", "is corrupt"),
                           (original[:99] + bytes([original[99] ^ 1]) + original[100:], "corrupt")]:
        second.write_bytes(content)
        told(restore(target, tmp_path / "a", "--key-file", key), words, "nothing was restored")
    assert target.ask("DBSIZE") == 0


def test_key_files_as_people_save_them(source, key, tmp_path):
    good(back_up_small(source, tmp_path / "backup", "--key-file", key))
    for text in [KEY.encode(), KEY.upper().encode() + b"\r\n\r\n", f" {KEY}\t".encode("utf-8-sig"),
                 f"{KEY}\r\n".encode("utf-16"), f"# backups\n{KEY[:60]}\n{KEY[60:]}\n".encode()]:
        key.write_bytes(text)
        good(verify(tmp_path / "backup", "--key-file", key))
    for text in [b"", KEY[1:].encode(), (KEY + "\n" + KEY).encode(), b"hunter2", bytes(32)]:
        key.write_bytes(text)
        done = told(back_up_small(source, tmp_path / "no", "--key-file", key), "64 hexadecimal")
        assert "hunter2" not in done.stderr and KEY[1:] not in done.stderr
    told(back_up_small(source, tmp_path / "no", "--key-file", tmp_path / "none"), "No such file")
    told(back_up_small(source, tmp_path / "no", "--key-file", key, "--no-compress"), code=2)
    assert not (tmp_path / "no").exists()


@pytest.mark.slow
def test_the_previous_release_restores_uncompressed_backups(source, make_cluster, tmp_path):
    old = make_cluster(1, binary=level_4())[0]

    def restore_with_old_release(name):
        return subprocess.run([level_4(), "restore", "--server", f"127.0.0.1:{old.port}",
                               "--continue", tmp_path / name], capture_output=True, text=True)

    good(back_up_small(source, tmp_path / "compressed"))
    told(restore_with_old_release("compressed"), "newer backup format")
    good(back_up_small(source, tmp_path / "plain", "--no-compress"))
    good(restore_with_old_release("plain"))
    good(back_up_small(old, tmp_path / "before the upgrade"))
    good(restore_with_old_release("before the upgrade"))
    assert old.ask("DBSIZE") == 500


# ---- S3 ----

@pytest.fixture(scope="module",
                params=["rclone", pytest.param("seaweedfs", marks=pytest.mark.long)])
def s3(request):
    with s3_servers.S3Server(request.param) as server:
        yield server


@pytest.fixture
def proxy(s3):
    with s3_servers.S3Proxy(s3) as running:
        yield running


@pytest.fixture
def prefix(request):
    return request.node.originalname + str(random.getrandbits(32))


def refused(done, *words):
    assert not any(secret in done.stdout + done.stderr for secret in (ACCESS_KEY, SECRET_KEY))
    return told(done, *words)


@pytest.mark.long_except("rclone")
@pytest.mark.parametrize("kind", s3_servers.KINDS)
def test_a_backup_on_s3_is_restored(source, target, key, kind):
    with s3_servers.S3Server(kind) as s3:
        url, env = s3.url("team a/größe+1&x/"), s3.env()
        good(backup(source, url, "--key-file", key, env=env))
        assert "team a/größe+1&x/manifest" in s3.keys() and s3.unfinished_uploads() == []
        good(verify(url, "--key-file", key, env=env))
        good(restore(target, url, "--key-file", key, env=env))
        assert everything(target) == everything(source)
        refused(backup(source, url, env=env), "already contains a backup")
        refused(backup(source, s3.url(""), env=env), "is not empty")
        refused(verify(s3.url("team"), env=env), "is not a backup")
        refused(backup(source, "s3://missing/a", env=env), "NoSuchBucket", "create the bucket")
        for wrong in {"AWS_SECRET_ACCESS_KEY": "wrong"}, {"AWS_ACCESS_KEY_ID": "wrong"}:
            refused(backup(source, s3.url("b"), env=s3.env(**wrong)), "check the S3 credentials")
        assert s3.keys("b") == []


def test_bad_settings_are_refused_without_a_request(source, proxy, s3):
    def attempt(url="s3://backups/x", **changes):
        return backup(source, url, env=proxy.env(**changes))

    no_keys = {"AWS_ACCESS_KEY_ID": None, "AWS_SECRET_ACCESS_KEY": None}
    refused(attempt(**no_keys), "there are no S3 credentials")
    refused(attempt(**no_keys, AWS_ENDPOINT_URL=None, AWS_REGION=None), "S3 server is unknown")
    refused(attempt(AWS_SECRET_ACCESS_KEY=None), "lack the secret access key")
    refused(attempt(AWS_SESSION_TOKEN="a\r\nb: c"), "invalid characters")
    refused(attempt(AWS_ENDPOINT_URL=f"127.0.0.1:{proxy.port}"), "invalid AWS_ENDPOINT_URL")
    refused(attempt(AWS_ENDPOINT_URL=f"http://{ACCESS_KEY}:x@127.0.0.1:{proxy.port}"), "invalid")
    refused(attempt(f"s3://{ACCESS_KEY}:{SECRET_KEY}@backups/x"), "invalid bucket name")
    refused(attempt("s3://"), "invalid bucket name")
    refused(attempt("s3://backups/a/../b"), "invalid prefix")
    refused(attempt("gs://backups/a"), "gs:// is not supported")
    assert proxy.requests == []
    refused(attempt(AWS_ENDPOINT_URL=f"http://127.0.0.1:{free_port()}", AWS_MAX_ATTEMPTS=2),
            "in 2 attempts", "the connection to http://127.0.0.1")


def test_credentials_from_profiles_and_processes(source, s3, proxy, prefix, tmp_path):
    good(back_up_small(source, s3.url(prefix), env=s3.env()))
    (tmp_path / ".aws").mkdir()
    (tmp_path / ".aws/credentials").write_bytes(
        "[default]\r\naws_access_key_id=wrong\r\naws_secret_access_key=wrong\r\n\r\n"
        f"[keys] # ours\r\naws_access_key_id = {ACCESS_KEY}\r\n"
        f"aws_secret_access_key = \"{SECRET_KEY}\"\r\n".encode("utf-8-sig"))
    (tmp_path / ".aws/config").write_text(
        f"[profile process]\ncredential_process = cat '{tmp_path}/keys.json'\n"
        f"[profile broken]\ncredential_process = echo {SECRET_KEY} | tee /dev/stderr; false\n"
        f"[profile text]\ncredential_process = echo {SECRET_KEY}\n")

    def with_profile(name):
        return verify(s3.url(prefix), env=proxy.env(
            AWS_ACCESS_KEY_ID=None, AWS_SECRET_ACCESS_KEY=None, AWS_SHARED_CREDENTIALS_FILE=None,
            AWS_CONFIG_FILE=None, HOME=tmp_path, AWS_PROFILE=name))

    def save_keys(**more):
        keys = {"Version": 1, "AccessKeyId": ACCESS_KEY, "SecretAccessKey": SECRET_KEY, **more}
        (tmp_path / "keys.json").write_text(json.dumps(keys, indent=1).replace("/", "\\/"))

    def expire_token(request):
        if request.headers["x-amz-security-token"] == "temporary":
            assert "x-amz-security-token" in request.headers["Authorization"]
            save_keys()
            return error(400, "ExpiredToken")

    good(with_profile("keys"))
    refused(with_profile(None), "check the S3 credentials")
    refused(with_profile("other"), "no S3 credentials", "profile 'other'")
    refused(with_profile("broken"), "credential_process of profile 'broken' has failed")
    refused(with_profile("text"), "has not printed JSON")
    save_keys(SessionToken="temporary")
    proxy.rule = expire_token
    good(with_profile("process"))
    assert "temporary" not in (tmp_path / "keys.json").read_text()
    proxy.rule = lambda request: error(403, "AccessDenied", f"{ACCESS_KEY} may not")
    refused(with_profile("keys"), "AccessDenied")


@pytest.mark.long_except("rclone-lost", "rclone-cut")
@pytest.mark.parametrize("fault", [
    pytest.param(LOSE_REPLY, id="lost"), pytest.param(CUT_REPLY, id="cut"),
    pytest.param(CUT_REQUEST, id="unsent"), pytest.param(error(503, "SlowDown"), id="slow-down"),
    pytest.param(error(500, "InternalError"), id="internal")])
def test_each_kind_of_request_fails_once(source, target, s3, proxy, prefix, fault):
    seen = set()

    def rule(request):
        kind = request.method, request.key, *request.query
        if kind not in seen:
            seen.add(kind)
            return fault

    proxy.rule = rule
    good(backup(source, s3.url(prefix), env=proxy.env()))
    good(restore(target, s3.url(prefix), env=proxy.env()))
    assert everything(target) == everything(source)
    assert any("partNumber" in request.query for request in proxy.requests)


def test_an_error_inside_a_200_reply_is_no_success(source, s3, proxy, prefix):
    replies = [error(200, "InternalError"), s3_servers.Reply(200, [], b" \n")]
    proxy.rule = lambda r: replies.pop() if r.method == "POST" and "uploadId" in r.query and \
        replies else None
    good(backup(source, s3.url(prefix), env=proxy.env()))
    good(verify(s3.url(prefix), env=s3.env()))
    assert replies == []
    proxy.rule = lambda r: s3_servers.Reply(200, [], b"<html>Welcome</html>")
    refused(verify(s3.url(prefix), env=proxy.env(AWS_MAX_ATTEMPTS=1)), "is not one of S3")


@pytest.mark.parametrize("fault,words", [(error(503, "SlowDown"), "in 3 attempts"),
                                         (error(403, "AccessDenied"), "AccessDenied")],
                         ids=["temporary", "permanent"])
def test_a_failed_upload_is_aborted(source, s3, proxy, prefix, fault, words):
    proxy.rule = lambda request: fault if request.query.get("partNumber") == "2" else None
    refused(backup(source, s3.url(prefix), env=proxy.env(AWS_MAX_ATTEMPTS=3)), words,
            "the partial files were removed")
    assert s3.keys(prefix) == []
    assert not any(name.startswith(prefix) for name in s3.unfinished_uploads())


def test_another_backups_object_is_neither_replaced_nor_deleted(source, s3, proxy, prefix):
    taken = []

    def rule(request):
        if request.method == "HEAD" and not taken:
            taken.append(request.key)
            s3.put(request.key, b"theirs")

    proxy.rule = rule
    refused(back_up_small(source, s3.url(prefix), env=proxy.env()), "already exists")
    assert s3.keys(prefix) == taken and s3.get(taken[0]) == b"theirs"


def test_the_certificate_of_the_server_is_verified(source, s3, prefix, tmp_path):
    cert, cert_key = tmp_path / "s3.crt", tmp_path / "s3.key"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=s3",
                    "-addext", "subjectAltName=IP:127.0.0.1", "-out", cert, "-keyout", cert_key],
                   check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(cert, cert_key)
    with s3_servers.S3Proxy(s3, tls) as proxy:
        env = proxy.env(AWS_ENDPOINT_URL=f"https://127.0.0.1:{proxy.port}")
        refused(back_up_small(source, s3.url(prefix), env=env), "certificate")
        assert proxy.requests == []
        good(back_up_small(source, s3.url(prefix), env={**env, "AWS_CA_BUNDLE": str(cert)}))


def test_a_server_without_conditional_writes(source, s3, proxy, prefix):
    proxy.rule = lambda r: error(501, "NotImplemented") if r.headers["If-None-Match"] else None
    good(back_up_small(source, s3.url(prefix), env=proxy.env()))
    good(verify(s3.url(prefix), env=s3.env()))


def test_a_changed_or_missing_object_is_refused(source, target, s3, prefix):
    good(back_up_small(source, s3.url(prefix), env=s3.env()))
    name = s3.keys(prefix + "/shard-")[-1]
    content = s3.get(name)
    for changed, words in (content[:80] + bytes(8) + content[88:], "corrupt"), (b"", "truncated"):
        s3.put(name, changed)
        refused(restore(target, s3.url(prefix), env=s3.env()), words, "nothing was restored")
    s3.delete(name)
    refused(restore(target, s3.url(prefix), env=s3.env()), "does not exist")
    assert target.ask("DBSIZE") == 0


@pytest.mark.long
def test_a_listing_with_several_pages(source, s3, proxy, prefix):
    good(back_up_small(source, s3.url(prefix), env=s3.env()))
    for i in range(1010):
        s3.put(f"{prefix}/a{i}", b"x")
    # The manifest must be on the second page, and rclone sorts by time instead of by name.
    s3.put(f"{prefix}/manifest", s3.get(f"{prefix}/manifest"))
    good(verify(s3.url(prefix), env=proxy.env()))
    assert any("continuation-token" in request.query for request in proxy.requests)


@pytest.mark.long
def test_a_backup_starts_again_when_its_server_restarts(make_cluster, s3, proxy, prefix):
    server, rng = make_cluster(1)[0], random.Random(2)
    assert server.ask("KEYSPACE", "CREATE", "two", "MODE", "raft", "SHARDS", 1) == "OK"
    with server.conn(timeout=60) as c:
        c.pipeline([("SET", f"two:{i}", rng.randbytes(200_000)) for i in range(400)])
    restarts = []

    def rule(request):
        if request.query.get("partNumber") == "1" and not restarts:
            restarts.append(server.kill9())
            server.start()

    proxy.rule = rule
    told(backup(server, s3.url(prefix), env=proxy.env()), "restarting the backup", code=0)
    assert json.loads(good(verify(s3.url(prefix), "--json", env=s3.env())).stdout)["keys"] == 400
    assert not any(name.startswith(prefix) for name in s3.unfinished_uploads())


def test_a_stalled_backup_shows_no_credentials_and_is_no_backup(source, s3, proxy, prefix):
    release, puts = threading.Event(), itertools.count()
    proxy.rule = lambda r: r.method == "PUT" and next(puts) > 0 and release.wait(60) and \
        CUT_REQUEST or None
    with subprocess.Popen([SENNIT, "backup", "--server", f"127.0.0.1:{source.port}", "--keyspace",
                           "small", s3.url(prefix)], env=proxy.env()) as process:
        try:
            wait_until(lambda: sum(r.method == "PUT" for r in proxy.requests) >= 2)
            assert SECRET_KEY not in open(f"/proc/{process.pid}/cmdline").read()
            assert "libcurl" in open(f"/proc/{process.pid}/maps").read()
            assert "libcurl" not in open(f"/proc/{source.process.pid}/maps").read()
        finally:
            process.kill()
            release.set()
    refused(verify(s3.url(prefix), env=s3.env()), "is an incomplete backup")
