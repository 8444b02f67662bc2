# SPDX-License-Identifier: Apache-2.0
"""Keeps HOTKEYS tracking during the operations, and then looks for a planted hot key."""
from observer import Observer
from retries import retry_unless
from state import checked
from wire import encode, table

START = ("HOTKEYS", "START", "METRICS", 2, "CPU", "NET", "COUNT", 64)
READS = 20


class HotKeys(Observer):
    """Every member reports the bytes of the reads that it has received for a key."""

    name = "hot_keys"

    def attach(self):
        for server in self.testbed.running_members():
            with self.testbed.conn(server) as c:
                self.restart_tracking(c)

    def restart_tracking(self, c):
        checked(c("HOTKEYS", "STOP"))
        checked(c(*START))

    def check(self):
        for server in self.testbed.members:
            for keyspace in self.client_keyspaces():
                self.eventually(lambda: self.compare(server, f"{keyspace}:hot-{server.name}"))

    def compare(self, server, key):
        with self.testbed.conn(server) as c:
            self.restart_tracking(c)
            replies = c.pipeline([("EXISTS", key)] * READS)
            retry_unless(replies == [0] * READS, replies)
            found = table(table(checked(c("HOTKEYS", "GET"))[0])["by-net-bytes"])
        retry_unless(found.get(key) == READS * len(encode("EXISTS", key) + b":0\r\n"), found)
