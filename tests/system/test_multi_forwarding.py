# SPDX-License-Identifier: Apache-2.0
"""MODE multi: a connection through a server without a replica never misses its own writes."""
from cluster import run, wait_until
from terminal import on_a_terminal
from wire import Error

WARNING = "writes that {} has acknowledged but not replicated will be lost"
DEPENDENT = [("GET", "m:k"), ("INCR", "m:k"), ("KEYS", "m:*"), ("SCAN", 0, "MATCH", "m:*"),
             ("EVAL", "return redis.call('GET', KEYS[1])", 1, "m:k")]


def start(make_cluster):
    """Returns a cluster of four, its three sites, and the server without a replica."""
    cluster = make_cluster(4, args=("--request-timeout", "1s"))
    wait_until(lambda: cluster[0].ask("KEYSPACE", "CREATE", "m", "MODE", "multi") == "OK")
    cluster.wait_ready()
    names = {row["name"] for row in cluster.shard_rows(keyspace="m")}
    return (cluster, [s for s in cluster if s.name in names],
            next(s for s in cluster if s.name not in names))


def strand(cluster, sites, act):
    """Calls `act` while only the first site runs, and then swaps it for the other two."""
    for site in sites[1:]:
        site.kill9()
    act()
    sites[0].kill9()
    for site in sites[1:]:
        cluster.restart(site)


def test_commands_fail_until_the_site_with_the_write_returns(make_cluster):
    cluster, sites, forwarder = start(make_cluster)
    with forwarder.conn() as writer, forwarder.conn() as reader:
        def write_and_read():
            wait_until(lambda: writer("SET", "m:k", 7) == "OK")
            assert reader("GET", "m:k") == b"7"

        strand(cluster, sites, write_and_read)
        wait_until(lambda: forwarder.ask("GET", "m:k") is None, what="a new connection is served")
        wait_until(lambda: reader("GET", "m:k").code == "STALE")
        for reply in [writer(*c) for c in DEPENDENT] + [writer.transaction(("GET", "m:k"))]:
            assert isinstance(reply, Error), reply
        cluster.restart(sites[0])
        for c in (writer, reader):
            wait_until(lambda c=c: c("GET", "m:k") == b"7")


def test_removing_the_site_warns_and_the_connection_learns_of_the_loss(make_cluster):
    cluster, sites, forwarder = start(make_cluster)
    remove = ("cluster", "remove", sites[0].name, "--server", f"127.0.0.1:{forwarder.port}")
    warning = WARNING.format(sites[0].name)
    assert warning not in on_a_terminal(*remove, typed="n\n")[0]
    with forwarder.conn() as c:
        strand(cluster, sites, lambda: wait_until(lambda: c("SET", "m:k", 7) == "OK"))
        cluster.wait_writes(forwarder)

        shown, code = on_a_terminal(*remove, typed="n\n")
        assert shown.index(warning) < shown.index("Continue?") and code == 1
        done = run(*remove, timeout=90)
        assert done.returncode == 0 and warning in done.stderr

        wait_until(lambda: c("GET", "m:k").code == "LOST")
        assert c("GET", "m:k") is None


def test_strict_refuses_a_write_with_a_request_id(one):
    with one[0].conn() as c:
        assert c("KEYSPACE", "CREATE", "strict", "MODE", "multi", "STRICT", "yes") == "OK"
        assert c("CLIENT", "REQUEST", "a") == "OK"
        assert c("INCR", "strict:n").code == "MODE"
        assert c("CLIENT", "REQUEST", "b") == "OK"
        assert c.transaction(("INCR", "strict:n")).code == "MODE"
        assert c("INCR", "strict:n") == 1
