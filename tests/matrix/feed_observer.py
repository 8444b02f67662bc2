# SPDX-License-Identifier: Apache-2.0
"""Rebuilds every keyspace from the output of `sennit feed`."""
import json
import subprocess
import time

import state
from cluster import SENNIT
from feed_reader import Model
from observer import Observer
from state import Mismatch


class FeedCopy:
    """One process of `sennit feed`, and the keys that result from its lines."""

    def __init__(self, testbed, name, options):
        self.testbed, self.name = testbed, name
        self.model = Model(strict=options["mode"] not in ("multi", "paxos"))
        self.hides_expired_keys = options["mode"] == "multi"
        self.first_snapshots = options["shards"]
        self.snapshots = self.gaps = 0
        self.line = b""
        self.path = testbed.new_path(f"feed-{name}")
        with open(self.path, "wb") as lines, open(self.path + ".log", "wb") as log:
            self.process = subprocess.Popen(
                [SENNIT, "feed", name, "--resnapshot", *testbed.cli_flags()],
                stdin=subprocess.DEVNULL, stdout=lines, stderr=log)
        self.lines = open(self.path, "rb")

    def read(self):
        """Applies the new lines. A change that does not fit the keys ends the process."""
        self.model.strict &= self.name not in self.testbed.logical_copies
        for part in iter(self.lines.readline, b""):
            self.line += part
            if part.endswith(b"\n"):
                changes, self.line = json.loads(self.line)["changes"], b""
                self.snapshots += changes.count({"op": "snapshot_end"})
                try:
                    self.model.apply(changes)
                except AssertionError as error:
                    self.process.kill()
                    self.process.wait()
                    raise RuntimeError(f"{self.path}: {error}") from None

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

    def catch_up(self):
        with self.testbed.conn() as c:
            keyspaces = state.read_keyspaces(c)
        for name in self.copies.keys() - keyspaces.keys():
            if self.copies[name].snapshots:  # Otherwise the feed never worked.
                self.eventually(lambda: self.check_dropped(name))
            self.copies.pop(name).close()
        for name, options in keyspaces.items():
            if name not in self.copies and self.covers(options):
                self.copies[name] = FeedCopy(self.testbed, name, options)

        def has_snapshots():
            for name, copy in self.copies.items():
                copy.read()
                assert copy.has_ended or copy.snapshots >= copy.first_snapshots, name
        self.eventually(has_snapshots)

    def check_dropped(self, name):
        copy = self.copies[name]
        assert copy.process.poll() == 1, f"the feed of the dropped keyspace {name} continues"
        assert "NOKEYSPACE" in copy.log_text(), copy.log_text()

    def check(self):
        self.catch_up()
        for name, copy in self.copies.items():
            if copy.has_ended:
                raise Mismatch({"process": f"the feed of {name} has ended: {copy.log_text()}"})
        self.eventually(self.compare)
        had_fault, copied = self.take_fault(), self.take_logical_copies()
        for name, copy in self.copies.items():
            gaps, copy.gaps = copy.gaps, copy.log_text().count("after a gap")
            is_continuous = name in copied or copy.snapshots == copy.first_snapshots
            assert had_fault or is_continuous and gaps == copy.gaps, \
                f"the feed of {name} had a gap: {copy.log_text()}"
            copy.first_snapshots = copy.snapshots

    def compare(self):
        expected = state.keys_in(self.testbed.read_state(), self.copies)
        keys = {}
        for name, copy in self.copies.items():
            copy.read()
            # Only MODE multi leaves expired keys to the reader.
            now_ms = time.time() * 1000 if copy.hides_expired_keys else None
            keys.update({(name, key): value for key, value in copy.model.contents(now_ms).items()})
        state.assert_same(expected, {"keys": keys})

    def detach(self):
        for copy in self.copies.values():
            copy.close()
