# SPDX-License-Identifier: Apache-2.0
"""The ACL rules of docs/operations/security.md allow what each program needs, and little else.

The rules come from the page, and those of `monitor` from `sennit cluster setup`. After each test,
the ACL logs must be empty, so a program cannot pass by ignoring a denial.
"""
import base64
import json
import pathlib
import re
import secrets
import shlex
import subprocess
import urllib.request

import pytest

from cluster import ROOT, SENNIT, Cluster, free_port, run, wait_until
from live_migration import Import, run_import
from redis_servers import DEBIAN, Redis
from wire import Error

PAGE = pathlib.Path(ROOT, "docs/operations/security.md")
MODES = ("raft", "primary", "paxos", "multi")
LIBRARY = "#!lua name=one\nredis.register_function('one', function() return 1 end)"


def documented_rules(setup_directory):
    """Returns the list of rules for each user."""
    page = PAGE.read_text()
    rules = {"app": shlex.split(re.search(r'ACL SETUSER shop on ">.*?" (.*)', page)[1])}
    for user, title in {"backup": "sennit backup", "restore": "sennit restore",
                        "insight": "Redis Insight"}.items():
        rules[user] = re.search(rf"(?m)^# {title}.*\n((?:[%~+].*\n)+)", page)[1].split()
    done = run("cluster", "setup", "db1", "--dir", setup_directory)
    assert done.returncode == 0, done.stderr
    users = (setup_directory / "shared/users.acl").read_text()
    rules["monitor"] = re.search(r"(?m)^user monitor on #\w+ (.*)", users)[1].split()
    return rules


class Hardened:
    """A cluster with the users of the page."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.server = cluster[-1]
        self.directory = pathlib.Path(cluster.directory)
        for user, rules in documented_rules(self.directory / "setup").items():
            password = secrets.token_hex(32)
            (self.directory / f"{user}.password").write_text(password + "\n")
            assert self.server.ask("ACL", "SETUSER", user, "on", f">{password}", *rules) == "OK"

    def password(self, user):
        return (self.directory / f"{user}.password").read_text().strip()

    def conn(self, user):
        c = self.server.conn()
        assert c("AUTH", user, self.password(user)) == "OK"
        return c

    def sennit(self, user, *args):
        done = run(*args, "--server", f"127.0.0.1:{self.server.port}", "--user", user,
                   "--password-file", self.directory / f"{user}.password")
        assert (done.returncode, self.denials()) == (0, []), done.stdout + done.stderr
        return done.stdout

    def denials(self):
        return [entry[:10] for s in self.cluster for entry in s.ask("ACL", "LOG")]


@pytest.fixture(scope="module")
def source():
    with Cluster(3, http=True) as cluster, cluster[0].conn() as c:
        for name, mode in [("orders", "raft"), *zip(MODES, MODES)]:
            assert c("KEYSPACE", "CREATE", name, "MODE", mode, "SHARDS", 2) == "OK"
        cluster.wait_ready()
        for mode in MODES:
            assert c.pipeline([("SET", f"{mode}:text", 1, "EX", 9999),
                               ("HSET", f"{mode}:hash", "f", 1)]) == ["OK", 1]
        assert c.pipeline([("FUNCTION", "LOAD", LIBRARY), ("SELECT", 3), ("SET", "k", 1)]) == [
            b"one", "OK", "OK"]
        cluster.wait_ready()
        yield Hardened(cluster)


@pytest.fixture
def hardened(source):
    for server in source.cluster:
        server.ask("ACL", "LOG", "RESET")
    yield source
    assert source.denials() == []


def test_an_application_with_redis_py(hardened):
    r = hardened.server.redis(username="app", password=hardened.password("app"), client_name="shop")
    with r.pipeline() as transaction:
        transaction.watch("orders:1")
        transaction.multi()
        assert transaction.set("orders:1", "paid").rpush("{orders:1}:items", 7).execute() == [1, 1]
    assert r.register_script("return redis.call('GET', KEYS[1])")(["orders:1"]) == b"paid"
    assert r.blpop("{orders:1}:items", 1) == (b"{orders:1}:items", b"7")
    with r.lock("orders:lock", timeout=5):
        assert sorted(r.scan_iter()) == [b"orders:1", b"orders:lock"]
    with r.pubsub(ignore_subscribe_messages=True) as subscriber:
        subscriber.psubscribe("orders:*")
        wait_until(lambda: r.publish("orders:new", 1))
        assert next(subscriber.listen())["data"] == b"1"
    assert r.fcall("one", 0) == 1 and r.info()["redis_version"]
    r.close()


def test_the_dashboard(hardened):
    def status(user):
        credentials = base64.b64encode(f"{user}:{hardened.password(user)}".encode()).decode()
        return hardened.server.http_get("/api/status",
                                        headers={"Authorization": f"Basic {credentials}"}).status
    with hardened.server.conn() as admin:
        assert admin("ACL", "SETUSER", "default", "off") == "OK"
        try:
            assert (status("monitor"), status("app")) == (200, 401)
        finally:
            assert admin("ACL", "SETUSER", "default", "on") == "OK"


@pytest.mark.parametrize("user, commands", [
    ("monitor", ["CLIENT SETNAME redis_exporter", "CONFIG GET *", "INFO ALL", "LATENCY LATEST",
                 "LATENCY HISTOGRAM", "SLOWLOG LEN", "SLOWLOG GET 1", "CLUSTER INFO", "PING"]),
    ("insight", ["CLIENT SETNAME insight", "INFO", "CONFIG GET databases", "MODULE LIST", "DBSIZE",
                 "CLUSTER INFO", "COMMAND INFO get", "SCAN 0 MATCH * COUNT 500", "TYPE raft:hash",
                 "TTL raft:hash", "MEMORY USAGE raft:hash", "HSCAN raft:hash 0", "SLOWLOG GET 5"]),
])
def test_the_commands_of_a_tool(hardened, user, commands):
    with hardened.conn(user) as c:
        replies = c.pipeline([command.split() for command in commands])
        assert [reply for reply in replies if isinstance(reply, Error)] == []


@pytest.mark.long
def test_the_real_redis_exporter(hardened):
    address = f"127.0.0.1:{free_port()}"
    with subprocess.Popen(["prometheus-redis-exporter", "-web.listen-address", address,
                           "-redis.addr", f"127.0.0.1:{hardened.server.port}",
                           "-redis.user", "monitor",
                           "-redis.password", hardened.password("monitor")]) as exporter:
        try:
            with wait_until(lambda: urllib.request.urlopen(f"http://{address}/metrics")) as reply:
                metrics = reply.read().decode()
        finally:
            exporter.kill()
    assert "\nredis_up 1\n" in metrics and "\nredis_commands_total{" in metrics


def test_sennit_status(hardened):
    assert all(s.name in hardened.sennit("monitor", "status") for s in hardened.cluster)


def test_backup_and_restore(hardened, make_cluster, tmp_path):
    result = json.loads(hardened.sennit("backup", "backup", "--json", tmp_path / "monday"))
    assert result["has_users"]
    target = Hardened(make_cluster(3))
    for option in ((), ("--continue",), ("--overwrite",)):
        target.sennit("restore", "restore", "--no-users", *option, tmp_path / "monday")
    with target.server.conn() as c:
        for mode in MODES:
            wait_until(lambda m=mode: c("GET", f"{m}:text") == c("HGET", f"{m}:hash", "f") == b"1")
        assert c.pipeline([("FCALL", "one", 0), ("SELECT", 3), ("GET", "k")]) == [1, "OK", b"1"]


def test_the_backup_user_exports_and_keeps_a_continuous_backup(hardened, tmp_path):
    hardened.sennit("backup", "export", tmp_path / "dump.rdb")
    with subprocess.Popen([SENNIT, "backup", "--follow", tmp_path / "archive", "--user", "backup",
                           "--password-file", hardened.directory / "backup.password",
                           "--server", f"127.0.0.1:{hardened.server.port}"]) as backup:
        try:
            wait_until(lambda: "restorable: " in
                       run("backup", "--list", tmp_path / "archive").stdout, every_s=0.2)
        finally:
            backup.terminate()


def test_the_restore_user_imports_a_file_and_with_admin_follows_redis(make_cluster):
    from_file, live = Hardened(make_cluster(1)), Hardened(make_cluster(1))
    assert live.server.ask("ACL", "SETUSER", "restore", "+@admin") == "OK"
    login = ["--user", "restore", "--password-file", live.directory / "restore.password"]
    with Redis(DEBIAN) as redis:
        assert redis.ask("SET", "k", 1) == "OK"
        done = run("import", redis.save(), "--server", f"127.0.0.1:{from_file.server.port}",
                   "--user", "restore", "--password-file", from_file.directory / "restore.password")
        assert done.returncode == 0, done.stderr
        with Import(redis, live.server, "--follow", *login):
            wait_until(lambda: live.server.ask("GET", "k") == b"1")
            assert redis.ask("SWAPDB", 0, 1) == "OK"
            run_import(redis, live.server, "--switch", *login)
    assert from_file.server.ask("GET", "k") == b"1"
    assert from_file.denials() == live.denials() == []
    with live.server.conn() as c:
        assert c.pipeline([("SELECT", 1), ("GET", "k")]) == ["OK", b"1"]


def test_no_user_of_the_page_can_do_more_than_its_job(hardened):
    harmful = ["FLUSHALL", "KEYSPACE DROP orders", "KEYSPACE FLUSH orders", "SHUTDOWN", "MONITOR",
               "CONFIG SET maxclients 1", "ACL SETUSER x", "ACL RESTORE x", "CLIENT KILL ID 1",
               "CLIENT PAUSE 1", "SERVER REMOVE s1", "SCRIPT FLUSH", "FAILOVER orders"]
    writes, reads = ["SET raft:text 2", "FUNCTION FLUSH"], ["GET raft:text"]
    for user, more in {"app": writes + reads, "monitor": writes + reads, "insight": writes,
                       "backup": writes, "restore": []}.items():
        for command in harmful + more:
            reply = hardened.server.ask("ACL", "DRYRUN", user, *command.split())
            assert b"has no permissions" in reply, (user, command)
