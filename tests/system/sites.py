# SPDX-License-Identifier: Apache-2.0
"""Multi-master keyspaces: made, cut apart, brought together again."""
from cluster import wait_until

# The log is kept in files of 64 MB; this much with them.
ARGS = ("--wal-keep", "1mb", "--request-timeout", "2s")


def create(cluster, name, *options):
    assert cluster[0].ask("KEYSPACE", "CREATE", name, "MODE", "multi", *options) == "OK"
    meet(cluster, [name])


def alone(cluster):
    """Each server, cut off from all others."""
    for server in cluster:
        cluster.isolate(server)


def let_time_pass(servers):
    """Until it is later at each than it is at any now."""
    def times_ms():
        return [int(s) * 1000 + int(us) // 1000 for s, us in (x.ask("TIME") for x in servers)]
    latest = max(times_ms())
    wait_until(lambda: min(times_ms()) > latest + 10)


def outlive_logs(cluster, keyspaces):
    """Their logs no longer have what they wrote before this."""
    for server in cluster:
        with server.conn(timeout=60) as c:
            for keyspace in keyspaces:
                for _ in range(160 // len(keyspaces)):
                    c.pipeline([("SET", f"{keyspace}:much", "x" * 100_000)] * 10)
                c("KEYSPACE", "DIGEST", keyspace)  # makes a checkpoint


def meet(cluster, keyspaces, within_s=30):
    """Until each server has all that the others had when this began.  Writes of a server come in
    order, so a last key from each tells."""
    keys = [f"{keyspace}:last-of-{server.name}" for keyspace in keyspaces for server in cluster]
    conns = [server.conn(timeout=within_s) for server in cluster]
    number = 1 + max(int(value or 0) for c in conns for value in c.pipeline(gets(keys)))
    for server, c in zip(cluster, conns):
        c.pipeline([("SET", key, number) for key in keys if key.endswith(f"-{server.name}")])
    for c in conns:
        wait_until(lambda c=c: c.pipeline(gets(keys)) == [b"%d" % number] * len(keys), within_s,
                   "all have heard all", 0.005)
        c.close()


def gets(keys):
    return [("GET", key) for key in keys]
