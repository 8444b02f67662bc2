# SPDX-License-Identifier: Apache-2.0
"""Rebuilds every keyspace from the output of `sennit feed`."""
import json
import subprocess
import time

import state
from cluster import SENNIT
from exemptions import exempt
from feed_reader import Model
from observer import Observer
from retries import retry_unless
from state import Mismatch, checked, fields
from testbed import LEADER_MODES
from wire import text


def shard_of(stream):
    return int(text(stream).split(":")[2])


class FeedCopy:
    """One process of `sennit feed`, and the keys that result from its lines.

        mode, shards  the keyspace's current mode and shards, according to the cluster
        modes         the mode of each shard that the feed has reached
        incomplete    the shards whose first snapshot has not ended
        snapshots     the number of snapshots that have ended
        repeated      the number of those that were not the first of their shard
        restarts      the number of shards that a resharding has announced with a snapshot
    """

    def __init__(self, testbed, name, prefixes=()):
        self.testbed, self.name = testbed, name
        self.list_shards()
        self.modes = dict.fromkeys(self.shards, self.mode)
        self.incomplete = set(self.shards)
        self.model = Model()
        self.snapshots = self.repeated = self.restarts = self.gaps = 0
        self.line = b""
        self.path = testbed.new_path(f"feed-{name}")
        with open(self.path, "wb") as lines, open(self.path + ".log", "wb") as log:
            self.process = subprocess.Popen(
                [SENNIT, "feed", name, "--resnapshot", *testbed.cli_flags(),
                 *(f"--prefix={prefix}" for prefix in prefixes)],
                stdin=subprocess.DEVNULL, stdout=lines, stderr=log)
        self.lines = open(self.path, "rb")

    def list_shards(self):
        with self.testbed.conn() as c:
            streams = checked(c("KEYSPACE", "FEED", self.name))
            mode = fields(checked(c("KEYSPACE", "INFO", self.name)))["mode"]
            retry_unless(c("KEYSPACE", "FEED", self.name) == streams, f"{self.name} has new shards")
        self.mode, self.shards = mode, set(map(shard_of, streams))

    def apply(self, entry):
        shard = entry["shard"]
        # After a gap, the process may list the streams again, and so reach an unknown shard.
        self.repeated += shard not in self.modes
        self.modes[shard] = self.mode if shard in self.shards else self.modes.get(shard)
        self.model.strict = not exempt("feed_reports_states", self.modes[shard] not in LEADER_MODES)
        self.model.apply(entry["changes"])
        if {"op": "snapshot_end"} in entry["changes"]:
            self.snapshots += 1
            self.repeated += shard not in self.incomplete
            self.incomplete.discard(shard)
        for successor in entry.get("next", ()):
            if (new := shard_of(successor["stream"])) not in self.modes:
                self.modes[new] = successor.get("mode", self.modes[shard])
                if successor["id"] == "0":
                    self.incomplete.add(new)
                    self.restarts += 1

    def read(self):
        """Applies the new lines. A change that does not fit the keys ends the process."""
        for part in iter(self.lines.readline, b""):
            self.line += part
            if part.endswith(b"\n"):
                entry, self.line = json.loads(self.line), b""
                try:
                    self.apply(entry)
                except AssertionError as error:
                    self.process.kill()
                    self.process.wait()
                    raise RuntimeError(f"{self.path}: {error}") from None

    def follow(self):
        """Applies the new lines, and fails unless they have reached the current shards."""
        self.list_shards()
        self.read()
        missing = self.shards - (self.modes.keys() - self.incomplete)
        retry_unless(self.has_ended or not missing,
                     f"the feed of {self.name} lacks the shards {missing}")

    @property
    def has_ended(self):
        return self.process.poll() is not None

    def log_text(self):
        with open(self.path + ".log", errors="replace") as log:
            return log.read()

    def close(self):
        self.process.kill()
        self.process.wait()
        self.lines.close()


class Feed(Observer):
    """The feeds give the cluster's keys, without a second snapshot. A drop ends its feed."""

    name = "feed"
    copies = {}

    def attach(self):
        self.copies = {}

    def prefixes(self, name):
        return ()

    def read_expected(self):
        return state.keys_in(self.testbed.read_state(), self.copies)

    def catch_up(self):
        with self.testbed.conn() as c:
            keyspaces = state.read_keyspaces(c)
        for name in self.copies.keys() - keyspaces.keys():
            if self.copies[name].snapshots:  # Otherwise the feed never worked.
                self.eventually(lambda: self.check_dropped(name))
            self.copies.pop(name).close()
        for name, options in keyspaces.items():
            if name not in self.copies and self.covers(options):
                self.copies[name] = self.eventually(
                    lambda: FeedCopy(self.testbed, name, self.prefixes(name)))
        for copy in self.copies.values():
            self.eventually(copy.follow)

    def check_dropped(self, name):
        copy = self.copies[name]
        retry_unless(copy.process.poll() == 1, f"the feed of the dropped keyspace {name} continues")
        retry_unless("NOKEYSPACE" in copy.log_text(), copy.log_text())

    def check(self):
        self.catch_up()
        for name, copy in self.copies.items():
            if copy.has_ended:
                raise Mismatch({"process": f"the feed of {name} has ended: {copy.log_text()}"})
        self.eventually(self.compare)
        had_fault, copied = self.take_fault(), self.take_logical_copies()
        for name, copy in self.copies.items():
            gaps, copy.gaps = copy.gaps, copy.log_text().count("after a gap")
            repeated, restarts = copy.repeated, copy.restarts
            copy.repeated = copy.restarts = 0
            if exempt("snapshot_after_fault", had_fault):
                continue
            assert not repeated and gaps == copy.gaps, \
                f"the feed of {name} had a gap: {copy.log_text()}"
            assert not restarts or exempt("snapshot_after_logical_copy", name in copied), \
                f"the feed of {name} has new snapshots without a logical copy"

    def compare(self):
        expected = self.read_expected()
        keys = {}
        for name, copy in self.copies.items():
            copy.read()
            # Only MODE multi leaves expired keys to the reader.
            now_ms = time.time() * 1000 if copy.mode == "multi" else None
            keys.update({(name, key): value for key, value in copy.model.contents(now_ms).items()})
        state.retry_unless_same(expected, {"keys": keys})

    def detach(self):
        for copy in self.copies.values():
            copy.close()


class PrefixFeed(Feed):
    """The feeds with --prefix give exactly the keys with those prefixes."""

    name = "prefix_feed"

    def prefixes(self, name):
        """Selects the public keys, and those of the first writer of each group of clients."""
        return ("public", f"{name}:public", *(f"{name}:{tag}c{group}w0" for tag in ("", "{")
                                              for group in range(20)))

    def read_expected(self):
        return {"keys": {(name, key): value
                         for (name, key), value in super().read_expected()["keys"].items()
                         if key.startswith(tuple(map(str.encode, self.prefixes(name))))}}
