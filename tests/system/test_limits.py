# SPDX-License-Identifier: Apache-2.0
"""Many connections, long pipelines, slow readers: bounded, and told."""
import resource
import socket
import subprocess
import threading
import time
from collections import deque

import pytest

from cluster import IO_THREAD_FILES, SENNIT, run, wait_until
from load import fill, wait_idle_shards
from wire import Conn, Error, encode

MB = 1 << 20


@pytest.mark.parametrize("where,entry", [("one", 0), ("three", 0), ("three", 1), ("three", 2)])
def test_a_pipeline_of_10000_whose_answers_are_read_late(request, where, entry):
    s = request.getfixturevalue(where)[entry]
    with Conn(s.port, timeout=60) as c:
        c.send_raw(b"".join(encode("SET", f"p{i}", i) + encode("GET", f"p{i}")
                            for i in range(5000)))
        time.sleep(1)
        for i in range(5000):
            assert c.read() == "OK"
            assert c.read() == str(i).encode()


def test_a_pipeline_larger_than_all_buffers(one):
    """The client goes on sending without reading: the server pauses it, and loses nothing."""
    s = one[0]
    s.ask("SET", "value", b"x" * 10000)
    n = 20000
    with Conn(s.port, timeout=60) as c:
        data = encode("GET", "value") * n
        c.sock.setblocking(False)
        sent, received, rss = 0, 0, 0
        deadline = time.monotonic() + 60
        while received < n * 10010 and time.monotonic() < deadline:
            try:
                sent += c.sock.send(data[sent:sent + 65536]) if sent < len(data) else 0
            except BlockingIOError:
                pass
            try:
                received += len(c.sock.recv(1 << 20))
            except BlockingIOError:
                time.sleep(0.001)
            rss = max(rss, s.rss_bytes()) if received % 50 == 0 else rss
    assert received == n * (len(b"$10000\r\n\r\n") + 10000)


@pytest.mark.slow
@pytest.mark.parametrize("entry", [0, 1, 2])
@pytest.mark.long_except("1")
def test_a_pipeline_of_200000_that_is_sent_before_any_answer_is_read(three, entry):
    """As many clients do; their answers are far more than sockets and the server hold."""
    s = three[entry]
    key, value, n = "k" * 80, b"x" * 500, 200000
    assert s.ask("SET", key, value) == "OK"
    with Conn(s.port, timeout=30) as c:
        c.send_raw(encode("GET", key) * n)
        for i in range(n):
            assert c.read() == value, i


def test_what_is_sent_before_answers_are_read_takes_a_part_of_memory(make_cluster):
    """One that never reads is read from no more before it takes what others need."""
    s = make_cluster(1, args=["--memory", "128mb"])[0]
    assert s.ask("SET", "value", b"x" * 10000) == "OK"
    with Conn(s.port, receive_bytes=4096, timeout=2) as c:
        with pytest.raises(TimeoutError):
            for _ in range(1000):  # The timeout applies to each call.
                c.send_raw(encode("GET", "value") * 10000)
        kept = int(s.info()["client_recent_max_input_buffer"])
        print(f"{kept / MB:.0f} MB are kept")
        assert 20 * MB < kept < 64 * MB
        assert s.ask("SET", "other", b"x" * MB) == "OK"
    wait_until(lambda: int(s.info()["used_memory"]) < 20 * MB, 10)


def test_a_slow_reader_does_not_fill_memory(one):
    """It asks for 2 GB and reads nothing: its requests are no longer read, memory is bounded,
    and other clients are served."""
    s = one[0]
    s.ask("SET", "big", b"x" * MB)
    before = s.rss_bytes()
    with Conn(s.port, receive_bytes=4096, timeout=5) as c:
        data = encode("GET", "big") * 2000
        c.sock.setblocking(False)
        sent, most = 0, 0
        deadline = time.monotonic() + 3
        while time.monotonic() < deadline:
            try:
                sent += c.sock.send(data[sent:sent + 65536]) if sent < len(data) else 0
            except BlockingIOError:
                pass
            most = max(most, s.rss_bytes())
            time.sleep(0.005)
            assert s.ask("PING") == "PONG"
        print(f"{(most - before) / MB:.0f} MB for the slow reader")
        assert most < before + 200 * MB


def test_a_reader_that_is_owed_too_much_is_disconnected_with_the_reason_in_the_log(one):
    """A single command can owe more than the bound: KEYS of many long names."""
    s = one[0]
    assert s.ask("CONFIG", "SET", "client-output-bytes-max", str(20 * MB)) == "OK"
    try:
        s.ask("SET", "big", b"x" * (30 * MB))
        with Conn(s.port, receive_bytes=4096, timeout=10) as c:
            c.send_raw(encode("GET", "big") * 3)
            wait_until(lambda: "its unsent replies exceed" in s.log_text(), 10)
    finally:
        s.ask("CONFIG", "SET", "client-output-bytes-max", str(1024 * MB))
        s.ask("DEL", "big")


@pytest.mark.long
def test_an_answer_longer_than_memory_is_refused_before_it_is_built(make_cluster):
    """A request of a few KB asks for GB: an error, and others are not held up for long."""
    s = make_cluster(1, args=["--memory", "200mb"])[0]
    value = b"x" * (4 * MB)
    assert s.ask("SET", "k", value) == "OK"
    asked = [("MGET", *["k"] * 250), ("GETRANGE", "k", 0, -1)]
    with s.conn(timeout=60) as c, s.conn(timeout=60) as d:
        c.send(*asked[0])
        began = time.monotonic()
        assert d("PING") == "PONG"
        print(f"another client waited {time.monotonic() - began:.2f} s")
        assert c.read().code == "FULL"
        assert s.rss_bytes() < 300 * MB
        assert c.transaction(*asked[1:] * 250)[-1].code == "FULL"
        assert s.rss_bytes() < 500 * MB
        c("DEL", "none")
        wait_until(lambda: c("MGET", "k", "k") == [value, value], 20)
    with s.conn(timeout=60) as c:
        names = ["get"] * 1000000
        assert c("COMMAND", "INFO", *names).code == "ERR"
        assert c("COMMAND", "DOCS", *names).code == "ERR"
    assert s.ask("PING") == "PONG"


@pytest.mark.long
def test_an_answer_between_servers_is_bounded_too(three):
    """One that were too long for a message would end the connection, or the leader."""
    leader = three.leader()
    value = b"x" * (60 * MB)
    with three.others(leader)[0].conn(timeout=60) as c:
        assert c("SET", "{k}1", value) == "OK"
        reply = c("MGET", *["{k}1"] * 10)
        assert reply.code in ("ERR", "FULL"), reply
        assert c("GET", "{k}1") == value
        assert c("DEL", "{k}1") == 1
    assert leader.is_running


@pytest.mark.slow
def test_what_is_watched_and_queued_is_bounded(make_cluster):
    """Keys of 64 KB, watched by the thousand; EXEC would send them all in one request."""
    s = make_cluster(1, args=["--memory", "128mb"])[0]
    with s.conn(timeout=60) as c:
        assert c("CONFIG", "SET", "client-query-buffer-limit", 8 * MB) == "OK"
        keys = [f"{i:04}" + "k" * 65000 for i in range(200)]
        replies = [c("WATCH", f"{{a}}{key}") for key in keys]
        assert replies[0] == "OK"
        assert "client-query-buffer-limit" in replies[-1]
        assert c("MULTI") == "OK"
        assert c("GET", "{a}1") == "QUEUED"
        assert "client-query-buffer-limit" in c("GET", "{a}" + keys[0])
        assert c("EXEC").code == "EXECABORT"
        assert c("WATCH", "{a}1") == "OK"
        assert c.transaction(("GET", "{a}1"),) == [None]
    assert s.ask("CONFIG", "SET", "client-query-buffer-limit", 1024 * MB) == "OK"
    assert s.ask("CONFIG", "SET", "maxmemory-clients", 0) == "OK"
    conns = [s.conn(timeout=60) for _ in range(4)]
    codes = set()
    for c in conns:
        for _ in range(20):
            reply = c("WATCH", *[f"{{a}}{key}" for key in keys[:60]])
            codes.add(reply if reply == "OK" else reply.code)
    assert codes == {"OK", "FULL"}
    assert s.rss_bytes() < 400 * MB
    for c in conns:
        assert c("UNWATCH") == "OK"
        c.close()
    wait_until(lambda: s.ask("SET", "after", 1) == "OK", 20)


@pytest.mark.long
def test_connections_to_the_peer_port_do_not_use_up_descriptors(make_cluster):
    """Anybody who reaches it can connect, before any secret is asked for.  The log still gets its
    files, members still connect, and a server still joins."""
    cluster = make_cluster(1)
    s = cluster[0]
    resource.prlimit(s.pid, resource.RLIMIT_NOFILE, (640, 640))
    held = deque(maxlen=640)
    ended = threading.Event()

    def knock():
        while not ended.is_set():
            try:
                held.append(socket.create_connection(("127.0.0.1", s.peer_port), timeout=5))
            except OSError:
                time.sleep(0.01)
            if len(held) == 640:
                time.sleep(0.002)
    knocker = threading.Thread(target=knock)
    knocker.start()
    try:
        wait_until(lambda: len(held) == 640, 30)
        most = 0
        with s.conn(timeout=60) as c:
            for i in range(160):
                assert c("SET", f"k{i}", b"x" * MB) == "OK"
                most = max(most, s.sockets())
        print(f"{most} sockets at most")
        assert most < 400
        cluster.add()
        cluster.wait_ready(within_s=60)
    finally:
        ended.set()
        knocker.join()
    for c in held:
        c.close()
    assert s.is_running


def connections(s, n):
    conns = []
    try:
        for _ in range(n):
            c = socket.create_connection(("127.0.0.1", s.port), timeout=30)
            conns.append(c)
        for rounds in range(3):
            for i, c in enumerate(conns):
                c.sendall(encode("SET", f"c{i}", rounds))
            for c in conns:
                assert c.recv(100) == b"+OK\r\n"
        wait_until(lambda: s.info()["connected_clients"] == str(n + 1))
    finally:
        for c in conns:
            c.close()
    wait_until(lambda: s.info()["connected_clients"] == "1", 20)


def test_1000_connections(one):
    connections(one[0], 1000)


@pytest.mark.long
def test_9000_connections(make_cluster):
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, 20000), hard))
    try:
        connections(make_cluster(1)[0], 9000)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


FULL = "ERR max number of clients reached"


def test_maxclients(make_cluster):
    s = make_cluster(1, args=["--maxclients", "20"])[0]
    wait_until(lambda: s.info()["connected_clients"] == "1", 5)
    conns = [s.conn() for _ in range(20)]
    for c in conns:
        assert c("PING") == "PONG"
    before = int(s.info()["rejected_connections"])
    with s.conn() as c:  # it says nothing
        assert c.read() == FULL
        assert c.is_closed()
    for command in (("PING",), ("GET", "a"), ("DBSIZE",), ("FLUSHALL",)):
        with s.conn() as c:
            c("CLIENT", "SETINFO", "LIB-NAME", "x")
            assert c(*command) == FULL, command
            assert c.is_closed()
    with s.conn() as c:
        assert c.pipeline([("MULTI",), ("SET", "a", "1")]) == ["OK", FULL]
    assert int(s.info()["rejected_connections"]) == before + 6
    for c in conns:
        assert c("PING") == "PONG"
        c.close()
    wait_until(lambda: s.ask("PING") == "PONG", 5)


def test_an_operator_gets_in_at_maxclients(make_cluster):
    """A client that asks about the server is answered, and can make room, however many others try
    to."""
    s = make_cluster(1, args=["--maxclients", "20"])[0]
    wait_until(lambda: s.info()["connected_clients"] == "1", 5)
    conns = [s.conn() for _ in range(20)]
    crowd = [s.conn() for _ in range(100)]
    status = run("status", "--server", f"127.0.0.1:{s.port}")
    assert status.returncode == 1 and "default can be written" in status.stdout, status
    cli = subprocess.run(["redis-cli", "-p", str(s.port), "info", "clients"],
                         capture_output=True, text=True, timeout=10, check=True)
    assert "maxclients:20" in cli.stdout
    assert int(s.info()["connected_clients"]) <= 20 + 16
    with s.conn() as c:
        assert c("CONFIG", "SET", "maxclients", "40") == "OK"
        assert c("SET", "a", "1") == "OK"
    for c in conns + crowd:
        c.close()


def limited(tmp_path, files):
    """The program, with no more than so many descriptors."""
    program = tmp_path / "sennit"
    program.write_text(f"#!/bin/sh\nulimit -n {files}\nexec {SENNIT} \"$@\"\n")
    program.chmod(0o755)
    return str(program)


def test_an_operator_gets_in_when_descriptors_are_few(make_cluster, tmp_path):
    s = make_cluster(1, binary=limited(tmp_path, 552 + IO_THREAD_FILES))[0]
    assert "at most 40 clients instead of 10000" in s.log_text()
    conns = [s.conn() for _ in range(150)]
    wait_until(lambda: s.info()["maxclients"] == "40", 5, "the crowd is sent away")
    assert int(s.info()["rejected_connections"]) >= 90
    # Told to take more than there are, it says what it takes, and keeps what it needs itself.
    assert s.ask("CONFIG", "SET", "maxclients", "1000") == "OK"
    conns += [s.conn() for _ in range(150)]
    wait_until(lambda: s.info()["maxclients"] == "40", 5, "it says what it takes")
    assert "lowered maxclients to 40: this process cannot open more files" in s.log_text()
    for c in conns:
        c.close()
    wait_until(lambda: s.ask("SET", "a", "1") == "OK", 5)


def test_maxclients_can_be_raised(make_cluster):
    """Past what the start had opened the way for."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(2200, hard), hard))
    try:
        s = make_cluster(1, args=["--maxclients", "50"])[0]
        assert s.ask("CONFIG", "SET", "maxclients", "3000") == "OK"
        conns = [s.conn() for _ in range(2000)]
        for c in conns:
            assert c("PING") == "PONG"
            c.close()
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_an_operator_gets_in_when_memory_is_full(make_cluster):
    """Also of commands that are half sent; and can send their clients away."""
    s = make_cluster(1, args=["--memory", "64mb"])[0]
    hogs = [s.conn(timeout=2) for _ in range(6)]
    for c in hogs:
        try:
            c.send_raw(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$30000000\r\n" + b"x" * 20 * MB)
        except OSError:
            pass  # no more is taken
    assert s.ask("CONFIG", "SET", "maxmemory", "1") == "OK"
    assert s.ask("SET", "a", "1").startswith("FULL ")
    assert int(s.info()["used_memory"]) > 1
    assert s.ask("CLIENT", "KILL", "TYPE", "normal") >= 1
    assert s.ask("CONFIG", "SET", "maxmemory", "64mb") == "OK"
    wait_until(lambda: s.ask("SET", "a", "1") == "OK", 5)
    for c in hogs:
        c.close()


def test_a_transaction_of_10000_commands(three):
    for s in three.servers:
        with s.conn(timeout=60) as c:
            replies = c.pipeline([("MULTI",)] + [("INCR", "t10000")] * 10000 + [("EXEC",)])
            result = replies[-1]
            assert isinstance(result, list) and len(result) == 10000, result
            assert result == list(range(result[0], result[0] + 10000))


def test_mset_of_many_keys(three):
    """One command, one entry, atomic; larger than what one message holds."""
    with three.followers()[0].conn(timeout=60) as c:
        args = [x for i in range(50000) for x in (f"many{i}", b"x" * 100)]
        assert c("MSET", *args) == "OK"
        assert c("EXISTS", *args[::2]) == 50000
        assert c("DEL", *args[::2]) == 50000


@pytest.mark.slow
def test_flushall_and_dbsize_of_many_keys(three):
    fill(three[0], 100000)
    with three[1].conn(timeout=60) as c:
        n = c("DBSIZE")
        assert n >= 100000
        assert len(c("KEYS", "f*")) == 100000
        began = time.monotonic()
        assert c("FLUSHALL") == "OK"
        print(f"FLUSHALL of {n} keys: {time.monotonic() - began:.2f} s")
        assert c("DBSIZE") == 0
    three.wait_equal_digests()


def test_large_parts_of_an_answer_come_through_every_server(three):
    """Where the leader alone may read, the others ask it for what they put together."""
    keys = [f"led:{i:06}" + "x" * 80 for i in range(6000)]
    assert three[0].ask("KEYSPACE", "CREATE", "led", "MODE", "raft", "READ", "leader") == "OK"
    with three[0].conn(timeout=60) as c:
        wait_until(lambda: c("SET", "led:first", "v") == "OK", what="it is served")
        assert c.pipeline([("SET", k, "v") for k in keys]) == ["OK"] * len(keys)
    watched = [f"led:{i}{{a}}" for i in range(33000)]  # 8 bytes of answer each
    for s in three.servers:
        with s.conn(timeout=60) as c:
            assert len(c("KEYS", "led:*")) == len(keys) + 1
            found = c("SCAN", "0", "MATCH", "led:*", "COUNT", "5000")
            assert not isinstance(found, Error), found
            assert c("WATCH", *watched) == "OK"
            assert c.transaction(("DEL", watched[0])) == [0]
    assert three[0].ask("KEYSPACE", "DROP", "led") == "OK"


def test_many_keys_that_are_due_at_once_go_in_batches(one):
    """Written faster than they were removed, keys with deadlines once grew without bound."""
    s = one[0]
    with s.conn(timeout=60) as c:
        before = c("DBSIZE")
        sets = [("SET", f"due{i}", "x", "PX", "3000") for i in range(50000)]
        assert set(c.pipeline(sets)) == {"OK"}
        first = one.shard_rows(keyspace="default")[0]["commit"]
        wait_until(lambda: c("DBSIZE") <= before, 60, "the last goes")
    entries = one.shard_rows(keyspace="default")[0]["commit"] - first
    print(f"{len(sets)} keys were removed by {entries} log entries")
    assert entries < len(sets) / 10


@pytest.mark.long
def test_many_shards(make_cluster):
    """Hundreds of groups on three servers: they all get leaders, and idle ones cost little."""
    cluster = make_cluster(3)
    assert cluster[0].ask("KEYSPACE", "CREATE", "wide", "MODE", "raft", "SHARDS", "256") == "OK"
    cluster.wait_ready(60)
    with cluster[1].conn(timeout=30) as c:
        replies = c.pipeline([("SET", f"wide:{i}", i) for i in range(2000)])
        assert set(replies) == {"OK"}
        assert c("DBSIZE") == 2000
    wait_idle_shards(cluster.servers, 257)
    cluster[0].kill9()
    cluster.wait_writes(cluster[1], key="wide:after")
    with cluster[1].conn(timeout=30) as c:
        wait_until(lambda: not any(isinstance(r, Error) for r in c.pipeline(
            [("GET", f"wide:{i}") for i in range(2000)])), 30, "all shards have leaders")
