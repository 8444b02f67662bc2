# SPDX-License-Identifier: Apache-2.0
"""Compares `sennit status` with the servers, keyspaces and keys that the cluster has."""
import collections
import datetime
import json
import re

import state
from exemptions import exempt
from observer import Observer
from retries import retry_unless
from state import fields


class Status(Observer):
    """Every member reports a healthy cluster, and the true members, options and key counts."""

    name = "status"

    def check(self):
        actual = self.testbed.read_state()
        for server in self.testbed.members:
            self.eventually(lambda: self.compare(server, actual))

    def compare(self, server, actual):
        report = json.loads(self.testbed.cli_output("status", "--json", server=server))
        state.retry_unless_same(self.expected(actual), self.reported(report))
        retry_unless(all(map(self.is_expected_gap, report["attention"])), report["attention"])
        retry_unless(not [row for row in report["shards"] if row["problem"]], report["shards"])
        words = self.testbed.cli_output("status", server=server).split()
        names = [*actual["keyspaces"], *(s.name for s in self.testbed.members)]
        retry_unless(set(names) <= set(words), " ".join(words))

    def is_expected_gap(self, text):
        """Status shows a backup's last warning for an hour. The warning names no keyspace."""
        match = re.search(r"warns: gap in the backup: times between (\S+) and (\S+)", text)
        if not match:
            return False
        times_ms = [datetime.datetime.fromisoformat(t).timestamp() * 1000 for t in match.groups()]
        return (exempt("backup_gap_after_fault", self.testbed.has_fault_in_gap(*times_ms))
                or exempt("backup_gap_of_logical_copy", self.testbed.copied_in_gap(*times_ms)))

    def expected(self, actual):
        """Each server is asked only for the roles of its own replicas."""
        roles = {(row["shard"], s.name): row["role"] for s in self.testbed.members
                 for row in map(fields, self.testbed.ask("SHARD", "LIST", server=s))
                 if row["name"] == s.name}
        counts = collections.Counter(keyspace for keyspace, _ in actual["keys"])
        return {"servers": {s.name: (f"{s.host}:{s.port}", "active", True)
                            for s in self.testbed.members},
                "keyspaces": actual["keyspaces"], "roles": roles,
                "key counts": {name: counts[name] for name in actual["keyspaces"]}}

    @staticmethod
    def reported(report):
        keys_of_shard = {(row["keyspace"], row["shard"]): row["keys"] for row in report["shards"]
                         if row["role"] in ("leader", "site", "acceptor")}
        return {"servers": {s["name"]: (s["address"], s["state"], s["connected"])
                            for s in report["servers"]},
                "keyspaces": {k["name"]: {option: value for option, value in k["policy"].items()
                                          if option in state.OPTIONS}
                              for k in report["keyspaces"]},
                "roles": {(row["shard"], row["name"]): row["role"] for row in report["shards"]},
                "key counts": {k["name"]: sum(keys for (name, _), keys in keys_of_shard.items()
                                              if name == k["name"])
                               for k in report["keyspaces"]}}
