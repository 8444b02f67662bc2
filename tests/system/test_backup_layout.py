# SPDX-License-Identifier: Apache-2.0
"""A backup succeeds although a keyspace is created or dropped while it lists the shards."""
import contextlib
import json
import select
import socket
import threading

import pytest

from cluster import free_port, run
from wire import encode

CREATE, DROP = ("KEYSPACE", "CREATE", "new", "MODE", "raft"), ("KEYSPACE", "DROP", "old")


class Interposer(threading.Thread):
    """A proxy that executes `change` just before it first forwards the command `trigger`."""

    def __init__(self, server, trigger, change):
        super().__init__(daemon=True)
        self.server, self.trigger, self.change = server, encode(*trigger), change
        self.reply = None
        self.port = free_port()
        self.listener = socket.create_server(("127.0.0.1", self.port))
        self.start()

    def run(self):
        with contextlib.suppress(OSError):
            while True:
                near = self.listener.accept()[0]
                threading.Thread(target=self.forward, args=(near,), daemon=True).start()

    def forward(self, near):
        with contextlib.suppress(OSError), near, \
                socket.create_connection(("127.0.0.1", self.server.port)) as far:
            while data := (source := select.select([near, far], [], [])[0][0]).recv(65536):
                if source is near and self.reply is None and self.trigger in data:
                    self.reply = self.server.ask(*self.change)
                (far if source is near else near).sendall(data)

    def close(self):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()


@pytest.mark.parametrize("trigger,change,expected", [
    (("KEYSPACE", "INFO", "old"), DROP, ["default"]),
    (("SHARD", "LIST"), DROP, ["default"]),
    (("SHARD", "LIST"), CREATE, ["default", "new", "old"]),
], ids=["drop-before-info", "drop-before-shards", "create-before-shards"])
def test_a_keyspace_changes_during_the_listing(make_cluster, tmp_path, trigger, change, expected):
    server = make_cluster(1)[0]
    assert server.ask("KEYSPACE", "CREATE", "old", "MODE", "raft") == "OK"
    with contextlib.closing(Interposer(server, trigger, change)) as proxy:
        done = run("backup", "--server", f"127.0.0.1:{proxy.port}", "--json", tmp_path / "backup",
                   timeout=120)
    assert proxy.reply == "OK"
    assert done.returncode == 0, done.stderr
    assert sorted(json.loads(done.stdout)["keyspaces"]) == expected
