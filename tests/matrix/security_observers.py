# SPDX-License-Identifier: Apache-2.0
"""A user with few permissions, and the audit log."""
import collections
import json
import os

import state
from exemptions import exempt
from feed_reader import Reader
from observer import Observer
from retries import retry_unless
from state import checked
from testbed import SECRET, Executed
from wire import Error


class RestrictedUser(Observer):
    """A user may read the keys that have `public` in their names. Through every member, the user
    gets exactly those keys, both on a new connection and on one from before the operation."""

    name = "restricted_user"
    user = "restricted"
    conns = {}

    def attach(self):
        self.testbed.execute("ACL", "SETUSER", self.user, "reset", "on", f">{SECRET}",
                             "%R~*public*", "+@read", "+@write", "+@connection", "+keyspace|info")

    def connect(self, server):
        return self.testbed.conn(server, user=self.user, password=SECRET)

    def catch_up(self):
        self.detach()
        self.conns = {s.process: self.connect(s) for s in self.testbed.running_members()}

    def check(self):
        had_fault = exempt("fault_ends_connections", self.take_fault())
        with self.testbed.conn() as c:
            everything = state.read_state(c)
            numbers = state.database_numbers(everything["keyspaces"])
            public = state.dump(c, numbers, "*public*")
        for server in self.testbed.members:
            with self.connect(server) as new:
                old = None if had_fault else self.conns.get(server.process)
                for c in filter(None, (old, new)):
                    state.assert_same({"keys": public}, {"keys": state.dump(c, numbers)})
                    self.check_denials(c, everything)
        self.check_feeds(everything)
        self.catch_up()

    def check_denials(self, c, everything):
        commands = [("FLUSHALL",), ("SWAPDB", 0, 1)]
        commands += [("KEYSPACE", "FLUSH", name) for name in everything["keyspaces"]]
        commands += [("DEL" if b"public" in key else "DUMP", key) for _, key in everything["keys"]]
        for command, reply in zip(commands, c.pipeline(commands)):
            assert isinstance(reply, Error) and reply.code == "NOPERM", (command, reply)
        cursor = 0
        while cursor != b"0":
            cursor, keys = checked(c("SCAN", cursor, "COUNT", 1000))
            assert all(b"public" in key for key in keys), keys

    def check_feeds(self, everything):
        for name in everything["keyspaces"]:
            with self.connect(None) as c:
                reader = Reader(c, name)
                reader.catch_up()
            expected = {key for keyspace, key in everything["keys"]
                        if keyspace == name and b"public" in key}
            assert expected <= reader.model.keys.keys(), name
            assert all(b"public" in key for key in reader.model.keys), name

    def detach(self):
        for c in self.conns.values():
            c.close()


class Audit(Observer):
    """The audit logs have each command of the operations with its result, each denial, and no
    value or password. The servers must come from add_server()."""

    name = "audit"

    def attach(self):
        self.offsets = {}
        self.logged = collections.Counter()
        self.checked_count = len(self.testbed.executed)
        self.read()
        self.logged.clear()

    def read(self):
        """Counts the successful commands in the new lines, by command and by client address."""
        for server in self.testbed.cluster.servers:
            path = server.data + ".audit"
            if not os.path.exists(path):
                continue
            with open(path, "rb") as file:
                file.seek(self.offsets.get(path, 0))
                *lines, rest = file.read().split(b"\n")
                self.offsets[path] = file.tell() - len(rest)
            for line in lines:
                if SECRET.encode() in line:
                    raise RuntimeError(f"the audit log has a value or a password: {line}")
                if line.endswith(b"}") or not exempt("audit_loses_lines", self.testbed.faults):
                    self.count(json.loads(line))

    def count(self, entry):
        if entry.get("result") == "ok":
            self.logged[Executed(entry.get("command"), entry["address"])] += 1
            self.logged[Executed(entry.get("command"), None)] += 1
        elif entry["event"] == "denial":
            self.logged[Executed("denied " + entry["command"], entry["address"])] += 1

    def check(self):
        if exempt("audit_loses_lines", self.take_fault()):
            self.checked_count = len(self.testbed.executed)
        expected = collections.Counter()
        self.testbed.execute("ACL", "SETUSER", "restricted", "on", f">{SECRET}")
        for server in self.testbed.members:
            for name in self.testbed.keyspaces:
                self.testbed.execute("SET", f"{name}:audited", SECRET, server=server)
            with self.testbed.conn(server, user="restricted", password=SECRET) as c:
                assert c("SET", "forbidden", SECRET).code == "NOPERM"
                expected[Executed("denied set", "%s:%d" % c.sock.getsockname())] += 1
        expected.update(self.testbed.executed[self.checked_count:])
        self.checked_count = len(self.testbed.executed)

        def has_lines():
            self.read()
            retry_unless(not expected - self.logged,
                         f"not in the audit log: {expected - self.logged}")
        self.eventually(has_lines)
        self.logged.clear()
        self.testbed.wait_visible()
