# SPDX-License-Identifier: Apache-2.0
"""The limits on client buffers: maxmemory-clients and client-output-buffer-limit."""
import resource
import selectors
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from cluster import Cluster, run, wait_until
from wire import Conn, encode

MB = 1 << 20
MEMORY = 64 * MB
ANONYMOUS_MAX = MEMORY * 5 // 4 + 32 * MB
VALUE = b"x" * 900000
BULK = b"$900000\r\n" + VALUE + b"\r\n"
# GETRANGE copies the value for each client, whereas GET would share it.
READ = ("GETRANGE", "far:page", 0, -1)
ROLES = ["leader", "follower", "forwarder"]


def long(*values):
    return pytest.param(*values, marks=pytest.mark.long)


@pytest.fixture(scope="module")
def servers():
    """A cluster in which each server has a different role for the keyspace `far`."""
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with Cluster(3, args=["--memory", str(MEMORY)]) as cluster:
        assert cluster[0].ask("KEYSPACE", "CREATE", "far", "MODE", "raft", "REPLICAS", 2) == "OK"
        wait_until(lambda: cluster[0].ask("SET", "far:page", VALUE) == "OK")
        leader = cluster.wait_leader("far")
        replicas = {row["name"] for row in cluster.shard_rows(keyspace="far")}
        yield {"leader" if s is leader else "follower" if s.name in replicas else "forwarder": s
               for s in cluster.servers}


@pytest.fixture
def connect(servers):
    """Opens connections, and checks afterwards that closing them releases their buffers."""
    with ExitStack() as stack:
        yield lambda server, **options: stack.enter_context(Conn(server.port, **options))
    for s in servers.values():
        wait_until(lambda: number(s, "mem_clients_normal") < 100000)
        assert s.ask("CONFIG", "SET", "maxmemory-clients", "25%",
                     "client-output-buffer-limit", "normal 0 0 0 pubsub 32mb 0 0") == "OK"
        assert s.ask("CONFIG", "RESETSTAT") == "OK"


def number(server, field):
    return int(server.info()[field])


def assert_memory_is_limited(servers):
    for s in servers.values():
        assert s.rss_bytes() < ANONYMOUS_MAX
        assert number(s, "used_memory_peak") < MEMORY


def read_all(expected, servers):
    """Reads concurrently from the connections that are the keys of `expected`, and compares
    each connection's bytes with its value."""
    with selectors.DefaultSelector() as selector:
        for c, data in expected.items():
            selector.register(c.sock, selectors.EVENT_READ, [data, 0])
        while selector.get_map():
            ready = selector.select(30)
            assert ready, "the server has stopped sending"
            for key, _ in ready:
                data, at = key.data
                got = key.fileobj.recv(MB)
                assert got and data.startswith(got, at)
                key.data[1] += len(got)
                if key.data[1] == len(data):
                    selector.unregister(key.fileobj)
            assert max(s.rss_bytes() for s in servers.values()) < ANONYMOUS_MAX


@pytest.mark.parametrize("role", ROLES)
@pytest.mark.parametrize("clients", [100, long(300)])
def test_clients_that_do_not_read_are_evicted_and_others_are_served(servers, connect, role,
                                                                    clients):
    s = servers[role]
    good, exempt = connect(s), connect(s, receive_bytes=4096)
    assert exempt("CLIENT", "NO-EVICT", "ON") == "OK"
    exempt.send_raw(encode(*READ) * 8)
    for _ in range(clients):
        c = connect(s, receive_bytes=4096)
        c.send_raw(encode("CLIENT", "SETNAME", "sleeper") + encode(*READ) * 20)

    def is_served_until_evictions():
        assert good("SET", "far:small", 1) == "OK"
        assert good(*READ) == VALUE
        assert_memory_is_limited(servers)
        return number(s, "evicted_clients") >= (1 if clients == 100 else 100)

    wait_until(is_served_until_evictions, 120, every_s=0.1)
    assert "(maxmemory-clients)" in s.log_text() and "(name 'sleeper', " in s.log_text()
    exempt.sock.settimeout(60)
    assert [exempt.read() for _ in range(2)] == [VALUE] * 2


@pytest.mark.parametrize("role", ROLES)
@pytest.mark.parametrize("clients,reads", [(60, 2), long(300, 5)])
def test_clients_that_read_get_all_replies_in_order(servers, connect, role, clients, reads):
    """Each write follows a read that may have to wait, and must not overtake that read."""
    s = servers[role]
    expected, replies = {}, b"".join(
        BULK + b"$1\r\n%d\r\n:%d\r\n" % (n, n + 1) for n in range(reads))
    for i in range(clients):
        c = connect(s)
        assert c("SET", f"far:{i}", 0) == "OK"
        expected[c] = replies
    for i, c in enumerate(expected):
        c.send_raw((encode(*READ) + encode("GET", f"far:{i}") + encode("INCR", f"far:{i}")) * reads)
    read_all(expected, servers)
    assert_memory_is_limited(servers)
    assert (number(servers["leader"], "deferred_requests") > 0) >= (role == "forwarder")


@pytest.mark.parametrize("clients", [80, long(300)])
def test_reads_of_several_shards_wait_for_memory(servers, connect, clients):
    s, value = servers["forwarder"], VALUE[:400000]
    keys = ["far:part", "part"]
    assert [s.ask("SET", key, value) for key in keys] == ["OK", "OK"]
    expected = dict.fromkeys([connect(s) for _ in range(clients)], encode(value, value))
    for c in expected:
        c.send("MGET", *keys)
    read_all(expected, servers)
    assert_memory_is_limited(servers)


@pytest.mark.long
def test_a_client_that_reads_slowly_is_not_evicted(servers, connect):
    s = servers["leader"]
    slow = connect(s)
    slow.send_raw(encode(*READ) * 20)
    for _ in range(100):
        connect(s, receive_bytes=4096).send_raw(encode(*READ) * 20)
    received = 0
    while number(s, "evicted_clients") < 50:
        received += len(slow.sock.recv(32768))
        time.sleep(0.05)
    read_all({slow: (BULK * 20)[received:]}, servers)


def test_idle_transactions_are_evicted_and_active_ones_finish(servers, connect):
    s = servers["leader"]
    assert s.ask("CONFIG", "SET", "maxmemory-clients", "2mb") == "OK"
    queue = encode("MULTI") + encode("ECHO", "x" * 10000) * 30
    for _ in range(8):
        connect(s).send_raw(queue)
    wait_until(lambda: number(s, "mem_clients_normal") > MB)
    assert "for client buffers" in run("status", "--server", f"127.0.0.1:{s.port}").stdout
    assert connect(s, timeout=60).transaction(*[("ECHO", "y" * 10000)] * 30) == [b"y" * 10000] * 30
    wait_until(lambda: number(s, "evicted_clients") > 0)


@pytest.mark.parametrize("subscribers,size,messages,rounds", [
    (120, 1000000, 1, 1), (120, 300, 2000, 1), (30, 5000, 100, 1),
    long(3000, 1000000, 1, 1), long(100, 1000000, 4, 10), long(1000, 100, 5000, 1)])
def test_subscribers_share_a_message(servers, connect, subscribers, size, messages, rounds):
    """One copy of a round's messages fits into maxmemory-clients. A larger round would rightly
    disconnect subscribers whenever this process reads more slowly than the server sends."""
    kinds = [("SUBSCRIBE", "news", b"message"), ("PSUBSCRIBE", "n*", b"pmessage"),
             ("SSUBSCRIBE", "news", b"smessage")]
    payloads = [b"%*d" % (size, i) for i in range(messages)]
    streams, expected = {}, {}
    for i in range(subscribers):
        (command, name, kind), resp = kinds[i % 3], 2 + i // 3 % 2
        c = connect(servers["forwarder" if i % 5 == 0 else "leader"], resp=resp)
        assert c(command, name)[2] == 1
        if (kind, resp) not in streams:
            head = (kind, name, "news") if kind == b"pmessage" else (kind, "news")
            streams[kind, resp] = b"".join(
                (b"*" if resp == 2 else b">") + encode(*head, p)[1:] for p in payloads)
        expected[c] = streams[kind, resp]
    publisher = connect(servers["leader"], timeout=120)
    commands = [(command, "news", p) for p in payloads for command in ("PUBLISH", "SPUBLISH")]
    with ThreadPoolExecutor() as pool:
        for _ in range(rounds):
            counts = pool.submit(publisher.pipeline, commands)
            read_all(expected, servers)
            assert sum(counts.result()) == subscribers * messages
    assert_memory_is_limited(servers)


def test_subscribers_that_do_not_read_stay_within_the_total(servers, connect):
    s = servers["leader"]
    for i in range(10):
        assert connect(s, receive_bytes=4096)("SUBSCRIBE", i)[2] == 1
    good, publisher = connect(s), connect(s)
    assert good("SUBSCRIBE", "good")[2] == 1
    for _ in range(12):
        publisher.pipeline([("PUBLISH", i, VALUE) for i in range(10)])
        assert publisher("PUBLISH", "good", VALUE) == 1
        assert good.read()[2] == VALUE
    assert number(s, "evicted_clients") > 0
    assert_memory_is_limited(servers)


@pytest.mark.parametrize("limit,reason", [
    ("pubsub 2mb 0 0", "hard"), ("pubsub 0 1mb 0", "soft"),
    ("normal 1mb 0 0", "hard"), ("normal 0 512kb 0", "soft")])
def test_a_limit_applies_to_its_class_only(servers, connect, limit, reason):
    s = servers["leader"]
    assert s.ask("CONFIG", "SET", "client-output-buffer-limit", limit) == "OK"
    clients = {name: connect(s, receive_bytes=4096) for name in ("normal", "pubsub")}
    for name, c in clients.items():
        assert c("CLIENT", "SETNAME", name) == "OK"
    assert clients["pubsub"]("SUBSCRIBE", "news")[2] == 1
    clients["normal"].send("MGET", *["far:page"] * 8)
    for _ in range(8):
        s.ask("PUBLISH", "news", VALUE)
    wait_until(lambda: number(s, "client_output_buffer_limit_disconnections") == 1)
    listed = s.ask("CLIENT", "LIST").decode()
    assert [name for name in clients if f"name={name} " not in listed] == [limit.split()[0]]
    assert f"the {reason} limit of client-output-buffer-limit" in s.log_text()


def test_the_settings_have_the_syntax_of_redis(make_cluster, redis_port):
    name = "client-output-buffer-limit"
    s = make_cluster(1, args=["--memory", "100mb", "--maxmemory-clients", "10%",
                              f"--{name}", "pubsub 32mb 8mb 60"])[0]
    assert number(s, "maxmemory_clients") == 10 * MB
    with Conn(redis_port) as redis, s.conn() as c:
        for setting, value in [
                (name, "normal 1gb 2mb 3 REPLICA 4 5 6"), (name, "slave 0 0 0"),
                (name, "pubsub 1 2"), (name, "master 0 0 0"), (name, "normal 0 0 0 pubsub x 0 0"),
                (name, "normal 0 0 -1"), (name, "normal 0 0 0 replica 256mb 64mb 60"),
                ("maxmemory-clients", "5%"), ("maxmemory-clients", "1gb"),
                ("maxmemory-clients", "0")]:
            assert c("CONFIG", "SET", setting, value) == redis("CONFIG", "SET", setting, value)
            assert c("CONFIG", "GET", setting) == redis("CONFIG", "GET", setting)
        assert c("CONFIG", "SET", "maxmemory-clients", "101%").code == "ERR"
    assert number(s, "maxmemory_clients") == 0
