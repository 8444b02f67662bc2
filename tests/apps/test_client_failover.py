# SPDX-License-Identifier: Apache-2.0
"""Client libraries keep writing through the Cluster and Sentinel ports when the leader is killed.

A program in writers/ gets a mode and the ports as arguments, with the leader's port first. For each
line of its input, the program sets the key of that name, reads the key back and prints the line. It
repeats a failed command with the same client object. Sentinel clients read from a replica if the
library can."""
import contextlib
import os
import subprocess
import sys
import threading
import urllib.request

import pytest

from cluster import free_port, slowdown, wait_until
from extra_ports import MASTER_NAME, start
from outage import SERVER_FLAGS
from s3_servers import program_of
from test_node import HERE, run

PROGRAMS = {"js": "node", "php": "php", "rb": "ruby", "py": sys.executable}
WRITERS = {f"{library}-{kind}": script for script, libraries, kinds in [
    ("php.php", ["phpredis", "predis"], ["cluster", "sentinel"]),
    ("node.js", ["ioredis", "node-redis"], ["cluster", "sentinel"]),
    ("node.js", ["glide"], ["cluster"]),
    ("ruby.rb", ["redis-rb"], ["cluster", "sentinel"]),
    ("python.py", ["redis-py"], ["cluster", "sentinel"]),
    ("replayed.py", ["lettuce", "rueidis"], ["sentinel"]),
] for library in libraries for kind in kinds}


@pytest.fixture
def cluster(make_cluster):
    return start(make_cluster(0, args=SERVER_FLAGS))


def ports_of(cluster, kind):
    leader = cluster.wait_leader()
    return [s.ports[kind] for s in [leader, *cluster.others(leader)]]


@contextlib.contextmanager
def running(command, **options):
    """Runs a program. A program that hangs is killed, so that reading its output ends."""
    with subprocess.Popen(list(map(str, command)), text=True, **options) as process:
        watchdog = threading.Timer(60 * slowdown(), process.kill)
        watchdog.start()
        try:
            yield process
        finally:
            watchdog.cancel()
            process.kill()


def write_across_kill(cluster, mode, kind):
    script = WRITERS[mode]
    command = [PROGRAMS[script.split(".")[1]], os.path.join(HERE, "writers", script), mode,
               *ports_of(cluster, kind)]
    keys = [f"key{i}" for i in range(200)]
    with running(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as writer:
        leader = cluster.wait_leader()
        print(*keys[:150], sep="\n", file=writer.stdin, flush=True)
        for i, key in enumerate(keys):
            assert writer.stdout.readline() == key + "\n"
            if i == 20:
                leader.kill9()
                print(*keys[150:], sep="\n", file=writer.stdin, flush=True)
    assert cluster.any_running().ask("MGET", *keys) == [key.encode() for key in keys]


@pytest.mark.parametrize("mode", WRITERS)
@pytest.mark.long_except("phpredis-cluster", "lettuce-sentinel")
def test_writes_continue_on_an_extra_port(cluster, mode):
    write_across_kill(cluster, mode, mode.rsplit("-", 1)[1])


@pytest.mark.long
@pytest.mark.parametrize("library", ["phpredis", "predis", "node-redis", "redis-py", "lettuce"])
def test_sentinel_clients_continue_on_the_main_port(cluster, library):
    write_across_kill(cluster, f"{library}-sentinel", "main")


@pytest.mark.long
@pytest.mark.parametrize("adapter", ["ioredis", "sharded"])
def test_socket_io_finds_all_sockets_with_a_cluster_client(cluster, adapter):
    run(cluster, "chat_cluster.js", adapter, port_of=lambda s: s.ports["cluster"])


@contextlib.contextmanager
def seaweedfs_filer(directory, store):
    """Runs a SeaweedFS filer, which keeps small files in Redis with go-redis. Yields its URL."""
    (directory / "filer.toml").write_text(store)
    ports = {name: free_port() for name in
             ("master.port", "master.port.grpc", "filer.port", "filer.port.grpc")}
    command = [program_of("seaweedfs"), "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1",
               "-master.telemetry=false", "-master.peers=none", "-volume=false", "-filer",
               "-filer.localSocket=filer.sock", "-filer.saveToFilerLimit=1024",
               *(f"-{name}={port}" for name, port in ports.items())]
    try:
        with running(command, cwd=directory, env={"HOME": str(directory)}):
            yield f"http://127.0.0.1:{ports['filer.port']}"
    finally:
        for role in ("master", "filer"):
            with contextlib.suppress(FileNotFoundError):
                os.remove(f"/tmp/seaweedfs-{role}-grpc-{ports[role + '.port.grpc']}.sock")


@pytest.mark.long
@pytest.mark.parametrize("kind,store", [("cluster", "redis_cluster2"),
                                        ("sentinel", "redis2_sentinel")])
def test_go_redis_continues_in_seaweedfs(cluster, tmp_path, kind, store):
    addresses = [f"127.0.0.1:{port}" for port in ports_of(cluster, kind)]
    config = f"[{store}]\nenabled = true\naddresses = {addresses}\nmasterName = '{MASTER_NAME}'\n"
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def request(url, method, body=None):
        with opener.open(urllib.request.Request(url, body, method=method), timeout=30) as reply:
            return reply.read()

    with seaweedfs_filer(tmp_path, config) as url:
        def write(i):
            wait_until(lambda: request(f"{url}/files/{i}", "PUT", b"%d" % i), 40)
        for i in range(20):
            write(i)
        assert cluster[0].ask("EXISTS", "/files/0") == 1
        killer = threading.Thread(target=cluster.wait_leader().kill9)
        killer.start()
        for i in range(20, 40):
            write(i)
        killer.join()
        for i in range(40, 60):
            write(i)
        assert [int(request(f"{url}/files/{i}", "GET")) for i in range(60)] == list(range(60))
