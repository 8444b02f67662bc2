# SPDX-License-Identifier: Apache-2.0
"""The observers to which the servers push messages: keyspace events and client tracking."""
import collections
import contextlib
import socket
import threading

import state
from exemptions import exempt
from observer import Observer
from retries import retry_unless
from state import checked
from wire import Closed

REMOVALS = {b"del", b"expired", b"evicted", b"rename_from"}


class Subscriber:
    """A subscribed connection. A thread passes each message's channel and content to receive()."""

    def __init__(self, testbed, server, command, receive):
        self.server, self.receive = server, receive
        self.conn = testbed.conn(server)
        self.client_id = checked(self.conn("CLIENT", "ID"))
        checked(self.conn(*command))
        self.conn.sock.settimeout(None)
        self.thread = threading.Thread(target=self.read, daemon=True)
        self.thread.start()

    def read(self):
        with contextlib.suppress(OSError, Closed):
            while True:
                self.receive(*self.conn.read()[-2:])

    @property
    def is_connected(self):
        return self.thread.is_alive()

    def close(self):
        with contextlib.suppress(OSError):
            socket.socket.shutdown(self.conn.sock, socket.SHUT_RDWR)
        self.thread.join()
        self.conn.close()


class Events(Observer):
    """Each key that has changed has a keyspace event, and the sample keys that no command has
    changed have none. Afterwards, a write through any member has exactly one event."""

    name = "events"
    subscriber = None

    def catch_up(self):
        self.detach()
        self.take_fault()
        for server in self.testbed.running_members():
            self.testbed.ask("CONFIG", "SET", "notify-keyspace-events", "EA", server=server)
        self.events = collections.defaultdict(list)
        self.subscriber = Subscriber(self.testbed, None, ("PSUBSCRIBE", "__keyevent@*"),
                                     self.receive)
        self.before = self.testbed.dump()

    def receive(self, channel, key):
        database, event = channel.removeprefix(b"__keyevent@").split(b"__:")
        self.events[state.qualified(int(database), key)].append(event)

    def check(self):
        if exempt("fault_ends_connections", self.take_fault()):
            self.catch_up()
        assert self.subscriber.is_connected, "the server has disconnected the subscriber"
        self.eventually(self.compare)
        self.check_new_writes()
        self.catch_up()

    def compare(self):
        after, unannounced = self.testbed.dump(), tuple(self.testbed.bulk_changes)
        for key in self.before.keys() | after.keys():
            events = self.events.get(key, [])
            if self.before.get(key) == after.get(key):
                retry_unless(not events or b"sample-" not in key,
                             f"unchanged {key} has events: {events}")
            elif not exempt("bulk_change_has_no_events", key.startswith(unannounced)):
                retry_unless(events, f"{key} has changed without an event")
                retry_unless(key in after or REMOVALS & set(events),
                             f"{key} is gone after {events}")

    def check_new_writes(self):
        keys = [f"{name}:event-{i}" for name in self.testbed.keyspaces
                for i in range(len(self.testbed.members))]
        value = next(self.testbed.numbers)
        expected = {key: self.events.get(key.encode(), []) + [b"set"] for key in keys}
        for key, server in zip(keys, self.testbed.members * len(keys)):
            self.testbed.execute("SET", key, value, server=server)

        def has_events():
            retry_unless({key: self.events.get(key.encode()) for key in keys} == expected,
                         f"expected {expected}, but the events are {self.events}")
        self.eventually(has_events)
        self.testbed.wait_visible()
        has_events()

    def detach(self):
        if self.subscriber is not None:
            self.subscriber.close()


class Cache:
    """A client-side cache of all keys, filled through one server."""

    def __init__(self, testbed, server):
        self.server = server
        self.invalid = set()
        self.is_flushed = False
        self.subscriber = Subscriber(testbed, server, ("SUBSCRIBE", "__redis__:invalidate"),
                                     self.invalidate)
        self.conn = testbed.conn(server)
        checked(self.conn("CLIENT", "TRACKING", "ON", "REDIRECT", self.subscriber.client_id))
        self.values = state.dump(self.conn)

    def invalidate(self, _channel, keys):
        self.is_flushed |= keys is None
        self.invalid.update(keys or ())

    def valid_values(self):
        """An invalidation names a key without its database. A broken connection ends the cache."""
        if self.is_flushed or not self.subscriber.is_connected:
            return {}
        return {key: value for key, value in self.values.items()
                if key not in self.invalid and key.split(b"/", 1)[-1] not in self.invalid}

    def close(self):
        self.subscriber.close()
        self.conn.close()


class Tracking(Observer):
    """Each member has a client that caches all keys. No cache keeps an outdated value, also
    after another write."""

    name = "tracking"
    caches = ()

    def catch_up(self):
        self.detach()
        self.caches = [Cache(self.testbed, server) for server in self.testbed.running_members()]

    def check(self):
        self.eventually(self.compare)
        self.write_to_each_keyspace()  # An operation may have emptied the caches.
        self.catch_up()
        self.write_to_each_keyspace()
        self.eventually(self.compare)

    def write_to_each_keyspace(self):
        self.testbed.execute_all([("INCR", f"{name}:cached") for name in self.testbed.keyspaces])
        self.testbed.wait_visible()

    def compare(self):
        current = self.testbed.dump()
        for cache in self.caches:
            stale = [key for key, value in cache.valid_values().items()
                     if current.get(key) != value]
            retry_unless(not stale,
                         f"the cache at {cache.server.name} has outdated keys: {stale[:5]}")

    def detach(self):
        for cache in self.caches:
            cache.close()
