# SPDX-License-Identifier: Apache-2.0
"""sennit bench tells what happened at the servers, sennit and Redis alike."""
import itertools
import json
import os
import pty
import re
import signal
import socketserver
import subprocess
import threading
import time

import pytest

from cluster import SENNIT, free_port, run, wait_until
from wire import Conn


@pytest.fixture(scope="module", params=["sennit", "redis"])
def port(request):
    """Of a server of either kind."""
    if request.param == "redis":
        return request.getfixturevalue("redis_port")
    return request.getfixturevalue("one")[0].port


def command(port, *args):
    return ["bench", "--server", f"127.0.0.1:{port}", *map(str, args)]


def bench(port, *args, code=0):
    """The only measurement of a run."""
    done = run(*command(port, "--json", *args), timeout=60)
    assert done.returncode == code, (done.returncode, done.stdout, done.stderr)
    assert done.stderr == ""
    measurements = json.loads(done.stdout)
    assert len(measurements) == 1
    return measurements[0]


class Running:
    """A run, while something happens to it."""

    def __init__(self, port, *args):
        self.process = subprocess.Popen([SENNIT, *command(port, "--json", *args)],
                                        stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def end(self, code=0):
        out, errors = self.process.communicate(timeout=60)
        assert self.process.returncode == code, (self.process.returncode, out, errors)
        assert errors == ""
        return json.loads(out)[0]


def wait_commands(port, more):
    """Waits until the server has executed `more` further commands, apart from these polls."""
    with Conn(port) as c:
        def executed():
            return int(re.search(rb"total_commands_processed:(\d+)", c("INFO", "stats"))[1])
        goals = itertools.count(executed() + more + 1)
        wait_until(lambda: executed() >= next(goals), 60)


KEYS = 50


def counted(port):
    """The sum of what INCR has counted."""
    with Conn(port) as c:
        values = c("MGET", *[f"num:{i:012}" for i in range(KEYS)])
    return sum(int(v) for v in values if v is not None)


@pytest.mark.parametrize("how", [
    ["--seconds", "500ms"],
    ["--seconds", "500ms", "--threads", 3, "--pipeline", 7, "--clients", 10],
    ["--requests", 1234, "--threads", 3, "--pipeline", 50, "--clients", 7],
    ["--requests", 3],
    ["--rate", 300, "--seconds", 1, "--threads", 2, "--pipeline", 4],
    ["--rate", 3000, "--requests", 1001, "--clients", 3, "--threads", 2, "--open-loop"],
])
def test_each_request_that_is_told_was_carried_out_once(port, how):
    before = counted(port)
    told = bench(port, "--mix", "incr", "--keys", KEYS, *how)
    assert told["errors"] == 0 and told["complete"]
    assert counted(port) - before == told["requests"] > 0
    if "--requests" in how:
        assert told["requests"] == how[how.index("--requests") + 1]
    assert told["rate"] == pytest.approx(told["requests"] / told["seconds"], rel=0.1)


def test_fill_writes_each_key_once(port):
    told = bench(port, "--keyspace", "default", "--keys", 3001, "--value", "7-9", "--fill",
                 "--threads", 3, "--mix", "get", "--requests", 500)
    assert told["fill"]["requests"] == 3001 and told["fill"]["complete"]
    assert told["requests"] == 500 and told["misses"] == 0
    with Conn(port) as c:
        names = [f"default:key:{i:012}" for i in range(3002)]
        values = c("MGET", *names)
        assert {len(v) for v in values[:-1]} == {7, 8, 9}
        assert values[-1] is None
        c("DEL", *names)
    assert bench(port, "--mix", "get", "--keyspace", "default", "--requests", 5)["misses"] == 5


def test_commands_are_carried_out_as_one_request(port):
    text = "MULTI; INCR {own}__key__; SET {own}last __data__; EXEC"
    told = bench(port, "--commands", text, "--keyspace", "default", "--keys", 50, "--pipeline", 3,
                 "--requests", 1000, "--value", 7)
    assert (told["mix"], told["requests"], told["errors"]) == (text, 1000, 0)
    with Conn(port) as c:
        names = [f"default:{{own}}key:{i:012}" for i in range(50)]
        assert sum(int(v) for v in c("MGET", *names) if v is not None) == 1000
        assert len(c("GET", "{own}last")) == 7
        c("DEL", "{own}last", *names)
    failed = bench(port, "--commands", "PING; GET; PING", "--requests", 10, code=1)
    assert (failed["requests"], failed["errors"]) == (0, 10)


def test_json_tells_what_was_asked_for(port):
    told = bench(port, "--mix", "get=3,set=1", "--clients", 4, "--threads", 2, "--pipeline", 3,
                 "--keys", 70, "--value", "10-20", "--distribution", "zipf:0.8", "--rate", 100,
                 "--requests", 20)
    wanted = {"mix": "get=3,set=1", "clients": 4, "threads": 2, "pipeline": 3, "keys": 70,
              "value_bytes_min": 10, "value_bytes_max": 20, "distribution": "zipf:0.8",
              "rate_wanted": 100, "requests": 20, "errors": 0, "error_kinds": [], "fill": None}
    assert {k: told[k] for k in wanted} == wanted
    latency = [told["latency_us"][k] for k in ("p50", "p90", "p99", "p999", "max")]
    assert latency == sorted(latency) and latency[0] > 0 and told["latency_us"]["mean"] > 0


def test_a_rate_is_kept(port):
    def keeps_the_rate():
        """A run during which the machine stalls rightly reports that it did not."""
        told = bench(port, "--rate", 200, "--seconds", 1, "--threads", 2)
        return told if told["rate_kept"] else None
    assert 190 <= wait_until(keeps_the_rate, 60)["requests"] <= 200


def test_a_rate_that_cannot_be_kept_is_told(port):
    told = bench(port, "--rate", 100000000, "--seconds", 1, "--clients", 1)
    assert not told["rate_kept"] and told["rate"] < 100000000
    done = run(*command(port, "--rate", 100000000, "--seconds", 1, "--clients", 1))
    assert "the target rate was not reached" in done.stdout


def test_a_pause_is_charged_to_all_requests_that_were_due_in_it(make_cluster):
    """A second of silence: a closed loop of 4 clients sees 4 slow requests, a rate 200."""
    server = make_cluster(1)[0]
    running = Running(server.port, "--rate", 200, "--seconds", 1000, "--clients", 4,
                      "--mix", "get")
    wait_commands(server.port, 50)
    server.pause()
    time.sleep(1)
    server.resume()
    wait_until(lambda: int(server.info()["keyspace_misses"]) >= 300)
    running.process.send_signal(signal.SIGINT)
    told = running.end()
    assert told["requests"] >= 250
    assert told["latency_us"]["p90"] > 300000


def test_an_open_loop_sends_without_waiting_for_replies():
    """The server here replies only after it has received all requests."""
    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            gets = 0
            for line in self.rfile:
                if line in (b"PING\r\n", b"KEYSPACE\r\n"):
                    self.wfile.write(b"+OK\r\n")
                gets += line == b"GET\r\n"
                if gets == 50:
                    self.wfile.write(b"$-1\r\n" * gets)
                    gets = 0

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            told = bench(server.server_address[1], "--mix", "get", "--clients", 1, "--rate", 100,
                         "--requests", 50, "--open-loop")
        finally:
            server.shutdown()
    assert told["open_loop"] and told["requests"] == told["misses"] == 50
    # The requests were due over 490 ms, and each is charged from its own due time.
    latency = told["latency_us"]
    assert latency["max"] >= 480000 and latency["p50"] <= latency["max"] - 200000


@pytest.mark.parametrize("args, message", [
    (["--open-loop"], "needs --rate"),
    (["--open-loop", "--rate", 10, "--pipeline", 2], "cannot be combined with --pipeline"),
])
def test_an_open_loop_needs_a_rate_and_no_pipeline(args, message):
    done = run(*command(free_port(), *args))
    assert done.returncode == 2 and message in done.stderr


def test_errors_are_counted_by_kind(port):
    with Conn(port) as c:
        assert c("SET", "num:000000000000", "text") == "OK"
        told = bench(port, "--mix", "incr", "--keys", 1, "--requests", 100, code=1)
        c("DEL", "num:000000000000")
    assert told["requests"] == 0 and told["errors"] == 100
    assert [(k["code"], k["count"]) for k in told["error_kinds"]] == [("ERR", 100)]
    assert "not an integer" in told["error_kinds"][0]["text"]


def test_ctrl_c_ends_it_with_the_result_so_far(port):
    running = Running(port, "--seconds", 1000)
    wait_commands(port, 2000)
    running.process.send_signal(signal.SIGINT)
    told = running.end()
    assert told["requests"] > 0 and not told["complete"]
    assert 0 < told["seconds"] < 1000


def test_a_lost_connection_is_told_and_opened_again(make_cluster):
    cluster = make_cluster(1)
    running = Running(cluster[0].port, "--seconds", 1000, "--clients", 5, "--pipeline", 100)
    wait_commands(cluster[0].port, 2000)
    cluster[0].kill9()
    cluster.restart(cluster[0])
    wait_commands(cluster[0].port, 100)
    running.process.send_signal(signal.SIGINT)
    told = running.end(code=1)
    assert told["connections_lost"] >= 5
    assert "LOST" in [kind["code"] for kind in told["error_kinds"]]


@pytest.mark.slow
def test_keyspaces_are_compared(make_cluster):
    cluster = make_cluster(3)
    for name, *policy in (("fast", "primary", "ACK", "async"), ("safe", "raft")):
        assert cluster[0].ask("KEYSPACE", "CREATE", name, "MODE", *policy) == "OK"
    servers = ",".join(f"127.0.0.1:{s.port}" for s in cluster.servers)
    args = ["bench", "--server", servers, "--keyspace", "fast,safe", "--seconds", "500ms",
            "--keys", 100, "--fill"]
    told = json.loads(run(*args, "--json").stdout)
    assert [t["keyspace"] for t in told] == ["fast", "safe"]
    assert [t["policy"]["mode"] for t in told] == ["primary", "raft"]
    assert all(t["requests"] > 0 and t["errors"] == 0 for t in told)
    for name in ("fast", "safe"):
        assert cluster[1].ask("EXISTS", f"{name}:key:{42:012}") == 1
    text = run(*args, "--histogram").stdout
    assert "fast" in text and "async" in text and "PER SECOND" in text and "####" in text
    assert "\033" not in text


def test_a_password_is_needed_and_given(make_cluster, tmp_path):
    (tmp_path / "password").write_text("secret\n")
    (tmp_path / "wrong").write_text("other\n")
    server = make_cluster(1, args=["--password-file", str(tmp_path / "password")],
                          password="secret")[0]
    without = run(*command(server.port))
    assert without.returncode == 1 and "--password-file" in without.stderr
    wrong = run(*command(server.port, "--password-file", tmp_path / "wrong"))
    assert wrong.returncode == 1 and "refused" in wrong.stderr
    told = bench(server.port, "--password-file", tmp_path / "password", "--requests", 100)
    assert told["requests"] == 100


def test_progress_is_shown_on_a_terminal(one):
    ours, theirs = pty.openpty()
    with subprocess.Popen([SENNIT, *command(one[0].port, "--seconds", 3)], stderr=theirs,
                          stdout=subprocess.DEVNULL) as process:
        os.close(theirs)
        seen = b""
        while b"p99" not in seen:
            seen += os.read(ours, 1000)
        process.send_signal(signal.SIGTERM)
        assert process.wait(30) == 0
    os.close(ours)


def test_no_server_is_told():
    port = free_port()
    done = run(*command(port))
    assert done.returncode == 1 and done.stdout == ""
    assert f"127.0.0.1:{port}" in done.stderr and "refused" in done.stderr


def test_an_unknown_keyspace_is_told(one):
    done = run(*command(one[0].port, "--keyspace", "nosuch"))
    assert done.returncode == 1 and done.stdout == ""
    assert "NOKEYSPACE" in done.stderr and "sennit keyspace list" in done.stderr


@pytest.mark.parametrize("args,words", [
    (["x"], ["unknown argument 'x'"]),
    (["--client", "5"], ["did you mean --clients?"]),
    (["--clients", "0"], ["--clients", "from 1 to 10000", "'0'"]),
    (["--clients", "10001"], ["from 1 to 10000"]),
    (["--threads", "4", "--clients", "3"], ["4 threads"]),
    (["--mix", "lpush"], ["get, set, incr, del", "'lpush'"]),
    (["--commands", "MULTI; ; EXEC"], ["--commands", "';'", "'MULTI; ; EXEC'"]),
    (["--commands", "PING", "--mix", "set"], ["not both"]),
    (["--distribution", "zipf:0"], ["zipf:THETA"]),
    (["--value", "5-2"], ["--value", "'5-2'"]),
    (["--seconds", "1x"], ["500ms", "'1x'"]),
    (["--seconds", "0"], ["more than 0"]),
    (["--seconds", "5", "--requests", "5"], ["not both"]),
    (["--keyspace", "a,,b"], ["--keyspace", "''"]),
    (["--keyspace", "a:b"], ["--keyspace", "'a:b'"]),
    (["--server", "nowhere"], ["HOST:PORT"]),
    (["--value", "100000000", "--pipeline", "100"], ["must be at most 2 GB"]),
    (["--json", "--histogram"], ["cannot be combined with --json"]),
    (["--password-file", "/nonexistent"], ["/nonexistent"]),
])
def test_wrong_use_ends_with_2_and_says_how(args, words):
    done = run("bench", *args)
    assert done.returncode == 2 and done.stdout == ""
    for word in words:
        assert word in done.stderr, done.stderr
