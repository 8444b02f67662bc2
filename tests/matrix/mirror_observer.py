# SPDX-License-Identifier: Apache-2.0
"""Compares the target of `sennit mirror` with its source."""
import state
from observer import LEADER_MODES, Background, Observer, address_of
from state import Mismatch, checked, fields


class Mirror(Observer):
    """Runs one process for each keyspace. Without `is_strict`, mirrors only the clients' keyspaces
    and compares only their keys.

    With `is_strict`, catch_up() prepares a complete standby as the manual describes. Whatever the
    operation changes after that must reach the standby without an operator.
    """

    name = "mirror"
    modes = LEADER_MODES
    target = None
    processes = {}

    def attach(self):
        self.processes = {}
        self.target = self.new_target()

    def catch_up(self):
        names = self.client_keyspaces()
        if self.is_strict:
            with self.testbed.conn() as source, self.target[0].conn() as c:
                names = list(state.read_keyspaces(source))
                for user, rules in state.read_users(source).items():
                    checked(c("ACL", "SETUSER", user, "reset", *rules))
        # The target refuses a new keyspace after `default` has received keys with its prefix.
        for name in sorted(names, key=lambda name: name == "default"):
            if name not in self.processes:
                self.start(name)
        self.eventually(self.is_following)

    def start(self, name):
        flags = ["--from-" + word[2:] if word.startswith("--") else word
                 for word in self.testbed.cli_flags()[2:]]
        self.processes[name] = Background(
            "mirror", "--from", address_of(self.testbed.running_members()[0]), *flags,
            "--to", address_of(self.target[0]), "--resnapshot", name)

    def is_following(self):
        for name, process in self.processes.items():
            if not process.has_ended:
                shards = checked(self.target[0].ask("MIRROR", "STATUS", name))
                assert {fields(shard)["state"] for shard in shards} == {"following"}, process.text

    def read_target(self):
        with self.target[0].conn() as c:
            return state.read_state(c)

    def check(self):
        existing = {name.decode() for name in self.testbed.ask("KEYSPACE", "LIST")}
        followed = self.processes.keys() & existing

        def has_caught_up():
            if any(self.processes[name].has_ended for name in followed):
                return None
            self.is_following()
            expected, found = self.testbed.read_state(), self.read_target()
            state.assert_same(state.keys_in(expected, followed), state.keys_in(found, followed))
            for name in followed:
                assert found["keyspaces"][name]["shards"] == expected["keyspaces"][name]["shards"]
            return expected, found
        states = self.eventually(has_caught_up)
        for name in followed:
            if self.processes[name].has_ended:
                raise Mismatch({"process": f"the mirror has ended: {self.processes[name].text}"})
        if not self.take_fault():
            for process in self.processes.values():
                assert process.text.count("copying a snapshot") <= 1, process.text
        if self.is_strict:
            state.assert_same(*states)

    def detach(self):
        for process in self.processes.values():
            process.close()
        if self.target is not None:
            self.target.close()
