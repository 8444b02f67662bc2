# SPDX-License-Identifier: Apache-2.0
"""--io-threads, with and without TLS. The phase `threads` runs this file under ThreadSanitizer.

To run any other system test with four threads, set SENNIT_IO_THREADS=4.
"""
import contextlib
import os
import random
import re
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster import Cluster, run, wait_until
from wire import Closed, encode

THREADS = ["--io-threads", "4"]
LARGE = random.Random(1).randbytes(6 << 20)  # This is more than a socket accepts at once.


@pytest.fixture(scope="module", params=["plain", "tls"])
def cluster(request):
    with Cluster(1, args=THREADS, tls=request.param == "tls", http=True) as made:
        assert made[0].ask("SET", "large", LARGE) == "OK"
        yield made
        with made[0].conn() as idle, made[0].conn(receive_bytes=4096) as blocked:
            blocked.send("GET", "large")
            assert idle("PING") == "PONG"
            assert made[0].terminate() == 0


@pytest.fixture
def server(cluster):
    wait_until(lambda: clients(cluster[0]) == [0, 0, 0])
    return cluster[0]


@pytest.fixture
def connect(server):
    with contextlib.ExitStack() as stack:
        yield lambda **options: stack.enter_context(server.conn(**options))


def read_to_end(sock):
    return b"".join(iter(lambda: sock.recv(1 << 20), b""))


def threads(server):
    """Returns the clients and the CPU seconds of each I/O thread. The admin socket belongs to the
    event loop, so the query does not change the result."""
    with socket.socket(socket.AF_UNIX) as sock:
        sock.settimeout(30)
        sock.connect(os.path.join(server.data, "admin.sock"))
        sock.sendall(b"INFO cpu\r\nQUIT\r\n")
        info = read_to_end(sock).decode()
    lines = re.findall(r"(?m)^io_thread_\d+:clients=(\d+),cpu_seconds=([\d.]+)", info)
    return [(int(n), float(seconds)) for n, seconds in lines[1:]]


def clients(server):
    return [n for n, _ in threads(server)]


def test_clients_are_spread_evenly_and_each_thread_reports_its_time(server, connect):
    before = threads(server)
    conns = [connect() for _ in range(9)]
    assert [c("PING") for c in conns] == ["PONG"] * 9
    after = threads(server)
    assert [n for n, _ in after] == [3, 3, 3]
    assert all(new > old for (_, new), (_, old) in zip(after, before))
    metrics = server.http_get("/metrics").text
    assert re.findall(r'sennit_thread_cpu_seconds_total{thread="(\d)"}', metrics) == list("0123")


def test_threads_with_idle_clients_use_no_cpu_time(server, connect):
    assert [connect()("PING") for _ in range(3)] == ["PONG"] * 3

    def is_asleep():
        before = threads(server)
        time.sleep(0.3)
        return threads(server) == before
    wait_until(is_asleep)


def test_concurrent_pipelines_get_their_own_replies_in_order(connect):
    def work(number, c):
        rng = random.Random(number)
        for _ in range(5):
            values = [rng.randbytes(rng.choice([1, 100, 100, 16384, 70000])) for _ in range(20)]
            replies = c.pipeline([command for value in values
                                  for command in (("SET", number, value), ("GET", number))])
            assert replies == [reply for value in values for reply in ("OK", value)]

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(work, range(6), [connect() for _ in range(6)]))


def test_quit_closes_the_connection_after_a_large_reply(connect):
    c = connect(receive_bytes=65536)
    c.send_raw(encode("GET", "large") + encode("QUIT"))
    assert read_to_end(c.sock) == b"$%d\r\n%s\r\n+OK\r\n" % (len(LARGE), LARGE)


def test_commands_before_the_end_of_the_input_get_their_replies(connect):
    c = connect()
    c.send_raw(encode("PING") * 100)
    socket.socket.shutdown(c.sock, socket.SHUT_WR)  # SSLSocket.shutdown() would end TLS.
    assert [c.read() for _ in range(100)] == ["PONG"] * 100


def test_clients_that_leave_or_are_killed_during_a_reply_release_everything(server, connect):
    operator = connect()
    conns = [connect(receive_bytes=4096) for _ in range(6)]
    ids = [c("CLIENT", "ID") for c in conns]
    for c in conns:
        c.send("GET", "large")
        assert c.sock.recv(1) == b"$"
    for c in conns[:3]:
        c.close()
    assert [operator("CLIENT", "KILL", "ID", i) for i in ids[3:]] == [1, 1, 1]
    wait_until(lambda: sum(clients(server)) == 1)
    assert b"connected_clients:1\r" in operator("INFO", "clients")


def test_input_that_arrives_during_a_pause_is_executed_afterwards(connect):
    operator, writer = connect(), connect()
    assert operator("CLIENT", "PAUSE", 60000, "WRITE") == "OK"
    with ThreadPoolExecutor(1) as pool:
        lengths = pool.submit(writer.pipeline, [("APPEND", "log", "x")] +
                              [("ECHO", b"%1000d" % i) for i in range(1000)])
        wait_until(lambda: b"blocked_clients:1\r" in operator("INFO", "clients"))
        assert operator("CLIENT", "UNPAUSE") == "OK"
        assert lengths.result() == [1] + [b"%1000d" % i for i in range(1000)]


def test_a_protocol_error_is_reported_before_the_close(connect):
    c = connect()
    c.send_raw(b"*1\r\n$-5\r\n")
    assert c.read().startswith("ERR Protocol error")
    with pytest.raises(Closed):
        c.read()


@pytest.mark.parametrize("cluster", ["tls"], indirect=True)
def test_every_thread_presents_a_reloaded_certificate(cluster, server, connect):
    old = [connect() for _ in range(3)]
    new = cluster.authority.issue("renewed")
    assert old[0]("CONFIG", "SET", "tls-cert-file", new.cert, "tls-key-file", new.key) == "OK"
    serials = [int(connect().sock.getpeercert()["serialNumber"], 16) for _ in range(3)]
    assert serials == [new.serial] * 3
    assert clients(server) == [2, 2, 2]
    assert [c("PING") for c in old] == ["PONG"] * 3


@pytest.mark.parametrize("number", ["0", "129"])
def test_a_number_outside_the_range_is_refused(tmp_path, number):
    result = run("server", "--data", tmp_path, "--io-threads", number)
    assert result.returncode == 2 and "--io-threads" in result.stderr and "128" in result.stderr


def test_a_server_that_cannot_start_its_threads_exits_with_the_reason(make_cluster):
    s = make_cluster(0).new_server(args=["--io-threads", "128"])
    command = s.command()
    s.command = lambda join: ["prlimit", "--nofile=100", *command]
    assert s.start().process.wait(30) == 1
    assert "cannot start an I/O thread: Too many open files; lower --io-threads" in s.log_text()
