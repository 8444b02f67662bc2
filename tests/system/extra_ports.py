# SPDX-License-Identifier: Apache-2.0
"""Starts servers with extra client ports, and connects to those ports."""
from cluster import free_port, wait_until
from wire import Conn, table

KINDS = ("standalone", "replica", "cluster", "sentinel")
MASTER_NAME = "mymaster"


def give_ports(server, kinds=KINDS):
    """Adds the flags for the ports to a server. `server.ports` maps each kind to its port."""
    server.ports = {"main": server.port, **{kind: free_port() for kind in kinds}}
    server.args += ["--sentinel-master-name", MASTER_NAME]
    for kind in kinds:
        server.args += [f"--{kind}-client", f"{server.host}:{server.ports[kind]}"]


def connect(server, kind, **options):
    options.setdefault("ssl_context", server.ssl_context)
    return Conn(server.ports[kind], host=server.host, **options)


def ask(server, kind, *command, **options):
    with connect(server, kind, **options) as c:
        return c(*command)


def cluster_ports(server, **options):
    """Returns the ports in the reply of the server's Cluster port to CLUSTER NODES."""
    lines = ask(server, "cluster", "CLUSTER", "NODES", **options).decode().splitlines()
    return sorted(int(line.split()[1].split("@")[0].split(":")[1]) for line in lines)


def listed_ports(reply):
    """Returns the ports in a reply to SENTINEL REPLICAS or SENTINEL SENTINELS."""
    return sorted(int(table(row)["port"]) for row in reply)


def wait_announced(cluster):
    """Waits until the servers with a Cluster port know each other's extra ports."""
    servers = [s for s in cluster if "cluster" in s.ports]
    wanted = sorted(s.ports["cluster"] for s in servers)
    wait_until(lambda: all(cluster_ports(s, password=cluster.password) == wanted for s in servers),
               what="the servers know each other's ports")


def start(cluster, kinds_by_server=(KINDS,) * 3):
    """Adds servers with the given ports to an empty cluster, and returns the cluster."""
    for kinds in kinds_by_server:
        server = cluster.new_server()
        give_ports(server, kinds)
        server.start(join=cluster[0].advertised if len(cluster) > 1 else None)
        wait_until(lambda s=server: cluster.ask(s, "PING") == "PONG", 30)
    cluster.wait_ready()
    wait_announced(cluster)
    return cluster
