# SPDX-License-Identifier: Apache-2.0
"""The audit log records real results, and its file cannot harm the server."""
import itertools
import json
import os
import resource
import signal
import stat
import threading

import pytest

from cluster import Cluster, run, wait_until
from remedies import remedied

ALL = "connection,admin,write,read"

marks = itertools.count()


def parse(content):
    return [json.loads(line) for line in content.decode("utf-8").splitlines(keepends=True)
            if line.endswith("\n")]


class Audit:
    """Reads the new lines of a server's audit log."""

    def __init__(self, server):
        self.server, self.path = server, f"{server.data}.audit"
        self.n_read = len(self.lines())

    def lines(self):
        with open(self.path, "rb") as f:
            return parse(f.read())

    def new(self, conn=None):
        """Returns the lines since the last call; with `conn`, only those of that client."""
        mark = [str(next(marks)), "PING"]
        self.server.ask("ACL", "DRYRUN", *mark)
        wait_until(lambda: any(line.get("arguments") == mark for line in self.lines()))
        lines = self.lines()
        lines, self.n_read = lines[self.n_read:], len(lines)
        address = conn and "%s:%d" % conn.sock.getsockname()
        return [line for line in lines if line["address"] == address or not conn]

    def results(self, conn):
        return [(line["command"], line.get("error", line["result"]))
                for line in self.new(conn) if "command" in line]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(0) as made:
        for name in ("s1", "s2", "s3"):
            made.add(args=["--audit-file", f"{made.directory}/{name}.audit",
                           "--audit-events", ALL])
        made.wait_ready()
        yield made


def start(make_cluster, path):
    return make_cluster(1, args=["--audit-file", path, "--audit-events", "write"], http=True)[0]


def test_lines_have_the_real_results_on_the_leader_and_on_a_follower(cluster):
    for s in (cluster.wait_leader(), cluster.followers()[0]):
        audit = Audit(s)
        with s.conn() as c, s.conn() as other:
            c.pipeline([("SET", "a", "a value"), ("LPUSH", "a", "x"), ("PING",), ("GET", "a"),
                        ("GET",), ("INCR", "a"), ("SET", "big", "v" * 300000), ("GET", "big"),
                        ("HGET", "big", "f"), ("EVAL", "return {err='a value'}", 1, "a")])
            assert sorted(audit.results(c)) == sorted([
                ("set", "ok"), ("lpush", "WRONGTYPE"), ("get", "ok"), ("get", "ERR"),
                ("incr", "ERR"), ("set", "ok"), ("get", "ok"), ("hget", "WRONGTYPE"),
                ("eval", "ERR")])

            for extra in ((), (("CONFIG", "GET", "port"),)):
                c.transaction(("GET", "big"), ("PING",), ("LPUSH", "a", "x"), *extra,
                              ("DEL", "b"))
                assert audit.results(c) == [("get", "ok"), ("lpush", "WRONGTYPE"),
                                            *[("config|get", "ok")] * len(extra), ("del", "ok")]
            assert c("WATCH", "a") == "OK" and other("SET", "a", "changed") == "OK"
            assert c.transaction(("SET", "a", "1")) is None
            c.transaction(("SET", "a", "1"), ("SET", "a"))
            c.pipeline([("MULTI",), ("SET", "a", "1"), ("DISCARD",)])
            assert audit.results(c) == [("set", "aborted"), ("set", "ERR"), ("set", "EXECABORT")]

            c.send_raw(b"CLIENT REPLY OFF\r\nLPUSH a x\r\nGET a\r\nCONFIG SET a b\r\n")
            assert c("CLIENT", "REPLY", "ON") == "OK"
            assert sorted(audit.results(c)) == [("config|set", "ERR"), ("get", "ok"),
                                                ("lpush", "WRONGTYPE")]

            number = c("CLIENT", "ID")
            c.send("BLPOP", "queue", 0)
            wait_until(lambda: s.info()["blocked_clients"] == "1")
            assert audit.results(c) == []
            assert other("CLIENT", "UNBLOCK", number, "ERROR") == 1
            assert c.read().code == "UNBLOCKED"
            assert audit.results(c) == [("blpop", "UNBLOCKED")]
        assert not any("a value" in json.dumps(line) for line in audit.lines())


def test_a_keyspace_check_is_administrative(cluster):
    audit = Audit(cluster[0])
    with cluster[0].conn(timeout=120) as c:
        c("KEYSPACE", "INFO", "default")
        assert isinstance(c("KEYSPACE", "CHECK", "default"), list)
        assert [(line["event"], line["command"], line["arguments"], line["result"])
                for line in audit.new(c) if "command" in line] == [
                    ("admin", "keyspace|check", ["default"], "ok")]


def test_fields_and_odd_names(cluster):
    s = cluster[0]
    audit = Audit(s)
    with s.conn() as c:
        c("MSET", b'{k}"\\\n\xff\x00\xe2\x82\xac', 1, "{k}" + "x" * 2000, 2)
        c("DEL", *(f"{{k}}{i}" for i in range(20000)))
        c("PUBLISH", "news", "a value")
        connect, mset, delete, publish = audit.new(c)
        assert connect["event"] == "connect"
        assert mset.pop("time").endswith("Z") and mset == {
            "server": "s1", "event": "write", "user": "default", "address": connect["address"],
            "command": "mset", "db": 0, "result": "ok",
            "keys": ['{k}"\\\n\\xff\x00\u20ac', "{k}" + "x" * 1021 + "... (979 more bytes)"]}
        assert len(delete["keys"]) + delete["omitted"] == 20000 and delete["omitted"] > 0
        assert publish["channels"] == ["news"]
    wait_until(lambda: any(line["event"] == "disconnect" and line["address"] == connect["address"]
                           for line in audit.lines()))
    assert stat.S_IMODE(os.stat(audit.path).st_mode) == 0o600


def test_denials_and_failed_logins_are_always_recorded(cluster):
    s = cluster.followers()[0]
    audit = Audit(s)
    with s.conn() as c:
        assert c("ACL", "SETUSER", "app", "on", ">pw", "~app:*", "+@read", "+eval") == "OK"
        assert audit.new(c)[-1]["arguments"] == ["app", "on", "(redacted)", "~app:*", "+@read",
                                                 "+eval"]
    assert s.ask("CONFIG", "SET", "audit-events", "admin") == "OK"
    with s.conn() as c:
        c.pipeline([("AUTH", "app", "wrong"), ("AUTH", "pw", "app"), ("AUTH", "app", "pw")])
        c.pipeline([("GET", "app:1"), ("GET", "other"), ("SET", "app:1", "1"), ("FLUSHALL",)])
        assert [(line["event"], line["user"], line.get("command"), line.get("object"),
                 line["result"]) for line in audit.new(c)] == [
            ("login", "app", None, None, "denied"), ("login", None, None, None, "denied"),
            ("denial", "app", "get", "other", "denied"), ("denial", "app", "set", "set", "denied"),
            ("denial", "app", "flushall", "flushall", "denied"),
            ("admin", "app", "flushall", None, "denied")]
        c("EVAL", "redis.pcall('get', 'hidden')", 1, "app:1")
        wait_until(lambda: [line for server in cluster for line in Audit(server).lines()
                            if line.get("object") == "hidden" and line["user"] == "app"])
    assert s.ask("CONFIG", "SET", "audit-events", ALL) == "OK"


def test_a_write_without_a_quorum_has_an_unknown_result(cluster):
    leader, followers = cluster.wait_leader(), cluster.followers()
    audit = Audit(leader)
    with leader.conn() as c:
        assert c("CONFIG", "SET", "request-timeout", "200ms") == "OK" and c("SET", "a", 1) == "OK"
        audit.new()
        try:
            for s in followers:
                s.pause()
            codes = [reply.code for reply in c.pipeline([("SET", "a", 2), ("SET", "a", 3)])]
        finally:
            for s in followers:
                s.resume()
        assert [(line["error"], line["result"]) for line in audit.new(c)] == [
            (code, "unknown" if code == "UNCERTAIN" else "error") for code in codes]
        assert c("CONFIG", "SET", "request-timeout", "5s") == "OK"
    cluster.wait_ready()


def test_a_full_file_is_rotated_without_a_broken_or_lost_line(make_cluster, tmp_path):
    path, rotated = tmp_path / "audit.log", tmp_path / "audit.log.1"
    limit = 1 << 30  # The limit on the size of files applies to the data directory too.
    with open(path, "wb") as f:
        f.truncate(limit - 1000)
    s = start(make_cluster, path)
    resource.prlimit(s.pid, resource.RLIMIT_FSIZE, (limit, limit))
    with s.conn() as c:
        assert set(c.pipeline([("SET", i, 1) for i in range(100)])) == {"OK"}
        assert wait_until(lambda: s.info().get("audit_error")) == "File too large"
        assert "cannot write its audit log" in run("status", "--server",
                                                   f"127.0.0.1:{s.port}").stdout
        with remedied(s, "audit_log_failing"):
            path.rename(rotated)
            s.process.send_signal(signal.SIGHUP)
        c.pipeline([("SET", i, 1) for i in range(100, 200)])
    assert s.terminate() == 0
    with open(rotated, "rb") as f:
        f.seek(limit - 1000)
        tail = f.read()
    rotated.unlink()
    assert tail.startswith(b"\n") and tail.endswith(b"}\n")
    assert [line["keys"] for line in parse(tail[1:] + path.read_bytes())] == [
        [str(i)] for i in range(200)]
    assert "cannot write the audit log" in s.log_text() and "audit log resumed" in s.log_text()


def test_a_fifo_without_a_reader_loses_and_counts_lines(make_cluster, tmp_path):
    path = tmp_path / "fifo"
    os.mkfifo(path, 0o600)
    s = start(make_cluster, path)
    keys, n_sent = [f"{i:01000}" for i in range(60)], 400
    with s.conn() as c:
        assert c.pipeline([("DEL", *keys)] * n_sent) == [0] * n_sent
    lost = int(s.info()["audit_lines_lost"])
    assert 0 < lost < n_sent and s.info()["audit_error"] == "the pipe has no reader"
    assert f"sennit_audit_lines_lost_total {lost}\n" in s.http_get("/metrics").text

    content = []
    reader = threading.Thread(target=lambda: content.append(path.read_bytes()), daemon=True)
    reader.start()
    wait_until(lambda: int(s.info()["audit_lines_written"]) == n_sent - lost + 1)
    assert s.ask("SET", "after", 1) == "OK" and s.terminate() == 0
    reader.join(10)
    *written, loss, after = parse(content[0])
    assert len(written) == n_sent - lost and after["keys"] == ["after"]
    assert (loss["event"], loss["lines"], loss["server"]) == ("lost", lost, "s1")


@pytest.mark.long
def test_a_stalled_reader_does_not_prevent_a_stop(make_cluster, tmp_path):
    path = tmp_path / "fifo"
    os.mkfifo(path, 0o600)
    reader = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    s = start(make_cluster, path)
    with s.conn() as c:
        assert set(c.pipeline([("DEL", "k" * 1000)] * 500)) == {0}
    assert s.terminate() == 0
    received = len(parse(os.read(reader, 1 << 20)))
    os.close(reader)
    assert f"lost {500 - received} lines of the audit log" in s.log_text()


def test_a_bad_audit_setting_is_reported_before_the_start(tmp_path):
    (tmp_path / "password").write_text("x\n")
    common = ["--data", tmp_path / "data", "--password-file", tmp_path / "password"]
    for flag, value, cause in (("--audit-file", tmp_path / "no" / "log", "No such file"),
                               ("--audit-file", tmp_path, "is a directory"),
                               ("--audit-file", tmp_path / "password", "file of password-file"),
                               ("--audit-events", "admin,writes", "some of the words")):
        for command in (("config", "check"), ("server",)):
            done = run(*command, *common, flag, value)
            assert done.returncode != 0 and cause.lower() in done.stderr.lower(), done
    assert run("config", "check", *common, "--audit-file", tmp_path / "log").returncode == 0
    assert not (tmp_path / "log").exists()
