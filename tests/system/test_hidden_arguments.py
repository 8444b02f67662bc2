# SPDX-License-Identifier: Apache-2.0
"""The audit log, SLOWLOG, MONITOR and the dashboard show only arguments known to be harmless.

Each row of the command table is called with a marked secret in every argument that is not a key.
"""
import json
import re

import pytest

from cluster import Cluster, wait_until
from test_permissions import all_calls
from wire import text

SECRET = "s3cret"

# Each command that Redis lacks must be in one of these three sets.
OWN_SHOWN = set("""
    backup|begin backup|hold client|import client|tunnel
    conflicts failover keyspace|alter keyspace|cancel
    keyspace|check keyspace|create keyspace|digest keyspace|drop keyspace|feed keyspace|flush
    keyspace|health keyspace|info lock|list mirror|reset mirror|status mirror|swapdb mirror|written
    mirror|claim keyspace|preview
    server|activate server|drain server|remove server|replace shard|list
    backup|unregister""".split())
OWN_HIDDEN = set("""
    acl|restore client|request fence lock|acquire lock|release lock|renew mirror|advance
    lock|attach mirror|apply mirror|store mirror|write
    session|resume txdump txfilter txresult vdel vset backup|report""".split())
OWN_WITH_ONLY_KEYS = set("""
    acl|dump backup|done backup|end backup|fix backup|next keyspace|list lock|info mirror|position
    mirror|fence mirror|load server|init server|list session|token txsize vget
    backup|list config|reload""".split())

# The commands of Redis whose arguments are in the audit log.
AUDITED = set("""
    acl|deluser acl|dryrun acl|getuser acl|log acl|setuser client|kill client|list client|no-evict
    client|pause client|unblock config|get config|set latency|histogram latency|history
    latency|reset sentinel|get-master-addr-by-name sentinel|master sentinel|replicas
    sentinel|sentinels sentinel|slaves shutdown slowlog|get hotkeys|start""".split())
CHANNELS = set("""publish spublish subscribe psubscribe ssubscribe unsubscribe punsubscribe
    sunsubscribe""".split())


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    path = tmp_path_factory.mktemp("audit") / "audit.log"
    with Cluster(1, http=True, args=[
            "--audit-file", str(path), "--audit-events", "admin,write,read",
            "--slowlog-log-slower-than", "0", "--slowlog-max-len", "10000"]) as cluster:
        cluster[0].audit_file = path
        yield cluster[0]


@pytest.fixture(scope="module")
def own(server):
    docs = server.conn(3)("COMMAND", "DOCS")
    return {text(name) for parent, doc in docs.items()
            for name, row in doc.get(b"subcommands", {parent: doc}).items()
            if row[b"since"].startswith(b"sennit") and not name.endswith(b"|help")}


@pytest.fixture(scope="module")
def calls(server):
    """Returns a call of each command, whose secrets name the command."""
    marked = {}
    for name, words in all_calls(server).items():
        parts, secret = name.split("|"), f"{SECRET}/{name}/"
        arguments = ["key" if word == "K" else secret for word in words[len(parts):]]
        marked[name] = parts + (arguments or [secret])
    for name in ("apply", "write", "store", "load", "fence"):
        marked[f"mirror|{name}"][2] = "key"
    return marked


def revealed(output):
    """Returns the names of the commands whose secrets are in the output."""
    return set(re.findall(SECRET + "/([^/]+)/", repr(output)))


def audit_lines(server):
    server.ask("ACL", "GETUSER", mark := f"mark{server.audit_file.stat().st_size}")
    wait_until(lambda: mark in server.audit_file.read_text())
    return [json.loads(line) for line in server.audit_file.read_text().splitlines()]


@pytest.fixture(scope="module")
def outputs(server, calls):
    """Executes every call, and returns what each observer has shown."""
    dashboard = []
    with server.conn() as monitor:
        assert monitor("MONITOR") == "OK"
        for name, words in calls.items():
            with server.conn() as c:
                c(*words)
            if name in OWN_HIDDEN | OWN_SHOWN:
                dashboard.append(server.http_get("/api/status").text)
        server.ask("ECHO", "last")
        lines = [monitor.read()]
        while '"last"' not in lines[-1]:
            lines.append(monitor.read())
    return {"monitor": lines, "slowlog": server.ask("SLOWLOG", "GET", -1), "dashboard": dashboard,
            "audit": audit_lines(server)}


def test_each_command_that_redis_lacks_has_a_decision(own):
    assert sorted(own) == sorted([*OWN_SHOWN, *OWN_HIDDEN, *OWN_WITH_ONLY_KEYS])


@pytest.mark.parametrize("observer", ["monitor", "slowlog", "dashboard"])
def test_own_commands_show_only_harmless_arguments(outputs, own, observer):
    assert revealed(outputs[observer]) & own <= OWN_SHOWN


def test_harmless_arguments_and_keys_are_shown(outputs):
    assert {"keyspace|info", "shard|list"} <= revealed(outputs["monitor"])
    assert {"client|import", "keyspace|info"} <= revealed(outputs["slowlog"])
    assert [b"vset", b"key", b"(redacted)", b"(redacted)"] in [e[3] for e in outputs["slowlog"]]
    assert {"keyspace|drop", "server|remove", "client|kill"} <= revealed(outputs["audit"])


def test_the_commands_of_redis_show_their_values_as_in_redis(outputs, calls, own):
    for observer in ("monitor", "slowlog"):
        shown = revealed(outputs[observer])
        assert {"set", "hset", "rpush", "zadd", "xadd", "restore", "echo", "publish"} <= shown
        assert shown & {"auth", "hello"} == set()
    assert [line for line in outputs["monitor"] if "(redacted)" in line and
            line.split('"')[1] not in {"auth", "hello", "command"} | {
                name.split("|")[0] for name in own}] == []


def test_the_audit_log_has_no_values(outputs):
    assert revealed(outputs["audit"]) - OWN_SHOWN - AUDITED - CHANNELS == set()


def test_a_command_inside_another_command_is_hidden_too(server, outputs, calls, own):
    n_before = len(audit_lines(server))
    with server.conn() as c:
        assert c("SLOWLOG", "RESET") == "OK"
        for words in [*calls.values(), ["unknown", f"{SECRET}/unknown/"]]:
            c.pipeline([("ACL", "DRYRUN", "default", *words), ("COMMAND", "GETKEYS", *words)])
        assert revealed(c("SLOWLOG", "GET", -1)) & own == OWN_SHOWN
    assert revealed(audit_lines(server)[n_before:]) - OWN_SHOWN - AUDITED == set()
