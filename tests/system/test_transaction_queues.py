# SPDX-License-Identifier: Apache-2.0
"""A request that has waited for a transaction's keys, and then waits for a client, does not delay
later transactions."""
import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster import wait_until

HOUR_MS = 3_600_000


def start(make_cluster, mode):
    """Returns the only replica of keyspace a, the only replica of b, and a third server."""
    cluster = make_cluster(3, args=["--request-timeout", "10s",
                                    "--client-output-pause-bytes", "20mb"])
    for name in "ab":
        assert cluster[0].ask("KEYSPACE", "CREATE", name, "MODE", mode, "REPLICAS", 1) == "OK"
        cluster.voters[name] = 1
    cluster.wait_ready()
    a, b = map(cluster.wait_leader, "ab")
    third, = set(cluster.servers) - {a, b}
    assert a.ask("MSET", "a:key", "old", "b:key", "old") == "OK"
    wait_until(lambda: a.info()["transactions_prepared"] == "0")
    return a, b, third


@contextlib.contextmanager
def prepared_transaction(a, b, command):
    """Keeps the keys of `command` locked on server `a`, by delaying the vote of server `b`."""
    with a.conn() as c:
        assert c.pipeline([("MULTI",), command, ("SET", "b:key", 1)]) == ["OK", "QUEUED", "QUEUED"]
        b.pause()
        c.send("EXEC")
        wait_until(lambda: a.info()["transactions_prepared"] == "1")
        yield
        b.resume()
        c.read()  # After a long pause, the reply is UNCERTAIN.


@pytest.mark.parametrize("mode", ["raft", "primary"])
def test_a_client_that_does_not_read_delays_no_transaction(make_cluster, mode):
    a, b, _ = start(make_cluster, mode)
    large = bytes(16 << 20)
    with a.conn(receive_bytes=65536) as slow:
        with prepared_transaction(a, b, ("SET", "a:key", 1)):
            # The second reply to ECHO exceeds the limit while GET waits for the transaction.
            slow.send("ECHO", large)
            slow.send("GET", "a:key")
            slow.send("ECHO", large)
            wait_until(lambda: b"cmdstat_echo:calls=2," in a.ask("INFO", "commandstats"))
        wait_until(lambda: a.info()["clients_waiting_for_buffers"] == "1")

        assert a.ask("MSET", "a:key", "new", "b:key", "new") == "OK"
        assert [len(slow.read()), slow.read(), len(slow.read())] == [len(large), b"new", len(large)]


@pytest.mark.parametrize("route", ["local", "forwarded"])
def test_a_lock_waiter_delays_no_transaction_of_the_owner(make_cluster, route):
    a, b, third = start(make_cluster, "raft")
    token = a.ask("LOCK", "ACQUIRE", "a:lock", HOUR_MS)
    fence = ("FENCE", "a:lock", token)
    server = a if route == "local" else third
    with server.conn() as waiter, a.conn() as owner:
        assert waiter("GET", "a:key") == b"old"
        with prepared_transaction(a, b, fence):
            waiter.send("LOCK", "ACQUIRE", "a:lock", HOUR_MS, "WAIT", HOUR_MS)
            assert server.ask("GET", "a:key") == b"old"  # This request arrives after ACQUIRE.
            assert a.info()["locks_waiting"] == "0"
        wait_until(lambda: a.info()["locks_waiting"] == "1")

        assert owner.transaction(fence, ("SET", "b:key", "new")) == ["OK", "OK"]
        assert owner("LOCK", "RELEASE", "a:lock", token) == 1
        assert waiter.read() > token


@pytest.mark.slow
def test_contenders_for_a_lock_commit_all_their_transactions(make_cluster):
    servers = start(make_cluster, "raft") * 3
    n_turns, n_transactions = 20, 3

    def contend(server):
        with server.conn(timeout=60) as c:
            for _ in range(n_turns):
                token = c("LOCK", "ACQUIRE", "a:lock", HOUR_MS, "WAIT", HOUR_MS)
                for _ in range(n_transactions):
                    n = int(c("GET", "b:count") or 0)
                    assert c.transaction(("FENCE", "a:lock", token),
                                         ("SET", "b:count", n + 1)) == ["OK", "OK"]
                assert c("LOCK", "RELEASE", "a:lock", token) == 1

    with ThreadPoolExecutor(len(servers)) as pool:
        list(pool.map(contend, servers))
    assert int(servers[0].ask("GET", "b:count")) == len(servers) * n_turns * n_transactions
