# SPDX-License-Identifier: Apache-2.0
"""The twelve changes of mode, and clients whose counters must be exact after these changes."""
import collections
import threading

from wire import Closed, Error

# Each change from one mode to another occurs once, including that from the last to the first.
CYCLE = ("raft primary multi paxos raft multi raft paxos multi primary paxos primary").split()


def cycle_from(mode):
    """Returns the twelve modes through which a keyspace of `mode` goes, ending with `mode`."""
    first = CYCLE.index(mode) + 1
    return CYCLE[first:] + CYCLE[:first]


class CounterLoad:
    """Runs one client for each function in `connectors`, which returns a new connection. Each
    client increments a string and a hash field of its own, and a string that all clients share.
    Use the object as a context."""

    def __init__(self, prefix, connectors, pause_s=0.005):
        self.prefix, self.pause_s = prefix, pause_s
        self.acknowledged, self.unknown = collections.Counter(), collections.Counter()
        self.errors = []
        self.lock = threading.Lock()
        self.must_stop = threading.Event()
        self.threads = [threading.Thread(target=self.run, args=pair)
                        for pair in enumerate(connectors)]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.must_stop.set()
        for thread in self.threads:
            thread.join()

    def run(self, client, connect):
        string, fields = (f"{self.prefix}public-{name}{client}" for name in ("string", "hash"))
        shared = f"{self.prefix}public-shared"
        writes = [(("INCR", string), ("GET", string)), (("INCR", shared), ("GET", shared)),
                  (("HINCRBY", fields, "n", 1), ("HGET", fields, "n"))]
        while not self.must_stop.wait(self.pause_s):
            try:
                with connect() as c:
                    while not self.must_stop.wait(self.pause_s):
                        for write, read in writes:
                            self.increment(c, write, read)
            except (OSError, Closed) as error:
                self.errors.append(error)

    def increment(self, c, write, read):
        with self.lock:
            self.unknown[read] += 1
        reply = c(*write)
        with self.lock:
            if isinstance(reply, Error):
                self.errors.append(reply)
                self.unknown[read] -= reply.code != "UNCERTAIN"
            else:
                self.acknowledged[read] += 1
                self.unknown[read] -= 1

    @property
    def summary(self):
        return (f"{sum(self.acknowledged.values())} writes were acknowledged, and "
                f"{sum(self.unknown.values())} have an unknown outcome")

    def find_wrong_counters(self, c):
        """Returns the counters that lack an acknowledged write or have too many writes."""
        wrong = []
        for read, n_unknown in self.unknown.items():
            reply, lowest = c(*read), self.acknowledged[read]
            if isinstance(reply, Error) or not lowest <= int(reply or 0) <= lowest + n_unknown:
                wrong.append((read, reply, lowest, n_unknown))
        return wrong
