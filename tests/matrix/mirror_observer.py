# SPDX-License-Identifier: Apache-2.0
"""Compares the target of `sennit mirror --all` with its source."""
import collections
import re

import state
from cluster import Cluster
from exemptions import exempt
from observer import Background, Observer, address_of
from retries import retry_unless
from state import Mismatch, checked, fields
from testbed import LEADER_MODES


class Mirror(Observer):
    """Whatever an operation changes must reach the standby without an operator."""

    name = "mirror"
    target = process = None
    options = ()

    def attach(self):
        self.target = Cluster(2)  # An operation may give a keyspace ACK 1.
        flags = ["--from-" + word[2:] if word.startswith("--") else word
                 for word in self.testbed.cli_flags()[2:]]
        self.process = Background(
            "mirror", "--from", address_of(self.testbed.running_members()[0]), *flags,
            "--to", address_of(self.target[0]), "--resnapshot", "--all", *self.options)
        self.counts = {}
        self.catch_up()
        self.take_keyspaces("copying a snapshot")

    def catch_up(self):
        self.eventually(self.is_following)

    def take_keyspaces(self, message):
        """Returns the keyspaces for which the mirror has printed a message since the last call."""
        before = self.counts.get(message, collections.Counter())
        self.counts[message] = collections.Counter(
            re.findall(rf"^(\S+): {message}", self.process.text, re.M))
        return set(self.counts[message] - before)

    def is_following(self):
        with self.testbed.conn() as source:
            keyspaces = state.read_keyspaces(source)
        for name, options in keyspaces.items():
            retry_unless(f"{name}: " in self.process.text, self.process.text)
            if options["mode"] in LEADER_MODES:
                shards = checked(self.target[0].ask("MIRROR", "STATUS", name))
                retry_unless({fields(row)["state"] for row in shards} == {"following"},
                             self.process.text)

    def read_target(self):
        with self.target[0].conn() as c:
            return state.read_state(c)

    def check(self):
        def has_caught_up():
            if not self.process.has_ended:
                self.is_following()
                state.retry_unless_same(self.testbed.read_state(), self.read_target())
        self.eventually(has_caught_up)
        if self.process.has_ended:
            raise Mismatch({"process": f"the mirror has ended: {self.process.text}"})
        had_fault, copied = self.take_fault(), self.take_logical_copies()
        snapshots = self.take_keyspaces("copying a snapshot")
        causes = self.take_keyspaces("comparing all keyspaces") & copied
        with self.testbed.conn() as c:
            dropped = causes - state.read_keyspaces(c).keys()
        if exempt("snapshot_after_fault", had_fault) or exempt("mirror_compares_all", dropped):
            return
        wrong = {name for name in snapshots
                 if not exempt("snapshot_after_logical_copy", name in copied)}
        assert not wrong, f"new snapshots of {sorted(wrong)}: {self.process.text}"

    def detach(self):
        if self.process is not None:
            self.process.close()
        if self.target is not None:
            self.target.close()
