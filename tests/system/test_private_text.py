# SPDX-License-Identifier: Apache-2.0
"""Key names and values reach only the users who may read them.

The fixture plants a marked name and a marked value in each place that stores text for other
clients. Restricted users then run every command and request every HTTP path.
"""
import base64
import contextlib
import json
import re

import pytest

import permission_cases as cases
from cluster import Cluster, run, wait_until
from test_permissions import all_calls, login, new_user, read_until, with_keys
from wire import Error, table, text

NAME, VALUE = "c4naryname", "CANARYVALUE"  # A value in capitals can become an error code.
# These rules keep the planted texts in place, and remove a permitted read of the functions.
HARMLESS = ("-slowlog|reset", "-config|resetstat", "-function")
PATHS = ("/", "/metrics", "/livez", "/readyz", "/api/status", "/api/events", "/api/history")
WRITES = [
    ("SET", f"{NAME}1", VALUE), ("HSET", f"{NAME}2", VALUE, VALUE), ("RPUSH", f"{NAME}3", VALUE),
    ("SADD", f"{NAME}4", VALUE), ("ZADD", f"{NAME}5", "1", VALUE),
    ("XADD", f"{NAME}6", "*", VALUE, VALUE), ("JSON.SET", f"{NAME}7", "$", f'"{VALUE}"'),
    ("MSET", *[f"{NAME}1", VALUE] * 20), ("SET", NAME * 20, VALUE * 20), ("PUBLISH", "news", VALUE),
    ("EVAL", f"return redis.call('SET', KEYS[1], '{VALUE}')", "1", f"{NAME}1", VALUE),
    ("FUNCTION", "LOAD", "REPLACE", f"#!lua name=f\nredis.register_function('f', print)--{VALUE}"),
    ("EVAL", "return redis.error_reply(redis.call('GET', KEYS[1]) .. ' x')", "1", f"{NAME}1"),
]


def http_get(server, user, path):
    credentials = base64.b64encode(f"{user}:pw".encode()).decode()
    return server.http_get(path, headers={"Authorization": f"Basic {credentials}"})


def rules_of_monitor(folder):
    assert run("cluster", "setup", "a", "b", "c", "--dir", folder / "prod").returncode == 0
    lines = (folder / "prod/shared/users.acl").read_text().splitlines()
    return next(line for line in lines if line.startswith("user monitor ")).split()[4:]


def plant_stored_errors(cluster, admin, stranger):
    assert admin("KEYSPACE", "CREATE", "m", "MODE", "multi", "SHARDS", 1, "CONFLICT", "merge",
                 "SCRIPT", "error(values[1])") == "OK"
    assert admin("KEYSPACE", "CREATE", "s", "MODE", "multi", "SHARDS", 1, "CONFLICT",
                 "siblings") == "OK"
    cluster.wait_ready()
    with cluster[1].conn() as other:
        def merge_fails():
            for number, c in enumerate((admin, other)):
                c.send("SET", f"m:{NAME}", f"{VALUE}{number}")
            assert [admin.read(), other.read()] == ["OK", "OK"]
            admin("GET", f"m:{NAME}")
            return VALUE in json.dumps(
                json.loads(cluster[0].http_get("/api/status").text)["conflicts"])
        wait_until(merge_fails)
    # An RDB file cannot have siblings, and the error names the key.
    admin.pipeline([("VSET", f"s:{NAME}", "", VALUE + end) for end in "12"])
    assert NAME in admin("SAVE")
    assert admin("BACKUP", "REPORT", "job", "backup", 0, f"key {NAME}", f"key {NAME}") == "OK"
    assert not isinstance(admin("LOCK", "ACQUIRE", NAME, 3_600_000, "OWNER", VALUE), Error)
    with login(cluster[0], stranger) as c:
        assert c("GET", f"{NAME}1").code == "NOPERM"


def plant_commands(admin):
    """Executes each command on keys with the value in all its other arguments, and then WRITES."""
    for name, words in cases.calls(cases.WITH_KEYS).items():
        # The name of a function and the hash of a script are not values.
        n_kept = 2 if "|" in name or name.startswith(("fcall", "evalsha")) else 1
        admin(*words[:n_kept], *[NAME if word == "K" else VALUE for word in words[n_kept:]])
    admin("UNWATCH")
    assert admin.transaction(*WRITES[:2]) == ["OK", 1]
    for command in WRITES:
        admin(*command)
    assert admin("SET", "mine", "last") == "OK"


def shows_last_command(server, user):
    status = json.loads(http_get(server, user, "/api/status").text)
    return ["SET", "mine", "last"] in [entry["command"] for entry in status["slow_commands"]]


@pytest.fixture(scope="module")
def planted(tmp_path_factory):
    """Returns the cluster, its users by role, and what each user's open connections received."""
    folder = tmp_path_factory.mktemp("private")
    with Cluster(0, http=True) as cluster, contextlib.ExitStack() as stack:
        flags = ["--slowlog-log-slower-than", "0", "--slowlog-max-len", "10000"]
        server = cluster.add(args=[*flags, "--audit-file", str(folder / "audit"),
                                   "--audit-events", "admin,write,read"])
        cluster.add(args=flags)
        cluster.wait_ready()
        users = {"admin": new_user(cluster, "~*", "+@all"),
                 "monitor": new_user(cluster, *rules_of_monitor(folder)),
                 "names": new_user(cluster, "%R~*", "&__*", "+@all", "-@read", "-@write",
                                   *HARMLESS),
                 "stranger": new_user(cluster, "~mine", "&__*", "+@all", *HARMLESS)}
        admin = stack.enter_context(server.conn())
        assert admin("CONFIG", "SET", "notify-keyspace-events", "KEA") == "OK"
        plant_stored_errors(cluster, admin, new_user(cluster, "+get"))
        listeners = []
        for role in ("admin", "names", "stranger"):
            for command in (("MONITOR",), ("CLIENT", "TRACKING", "ON", "BCAST"),
                            ("PSUBSCRIBE", "__*"))[:1 if role == "admin" else 3]:
                listeners.append((role, stack.enter_context(login(server, users[role], 3))))
                assert not isinstance(listeners[-1][1](*command), Error)
        cluster.calls = all_calls(server)
        plant_commands(admin)
        received = dict.fromkeys(users, "")
        for role, c in listeners:
            received[role] += repr(read_until(c, "mine"))
            c.close()
        # Without a password for `default`, the dashboard would ask for no login.
        assert admin("ACL", "SETUSER", "default", "off") == "OK"
        wait_until(lambda: all(shows_last_command(s, users["admin"]) for s in cluster))
        cluster.pages = {role: [http_get(s, user, path) for s in cluster for path in PATHS]
                         for role, user in users.items()}
        assert admin("ACL", "SETUSER", "default", "on") == "OK"
        cluster.users, cluster.received, cluster.audit_file = users, received, folder / "audit"
        yield cluster


def status_documents(cluster, role):
    return [json.loads(page.text) for page in cluster.pages[role][PATHS.index("/api/status")::7]]


def test_an_administrator_finds_the_planted_texts(planted):
    with login(planted[0], planted.users["admin"]) as c:
        assert f"errorstat_{VALUE}" in repr(c("INFO", "errorstats"))
        for command in (("INFO", "persistence"), ("BACKUP", "LIST"), ("ACL", "LOG")):
            assert NAME in repr(c(*command)), command
        for command in (("SLOWLOG", "GET", -1), ("CONFLICTS",), ("LOCK", "LIST")):
            assert NAME in repr(c(*command)) and VALUE in repr(c(*command)), command
    assert f'lua] "SET" "{NAME}1" "{VALUE}"' in planted.received["admin"]
    for status in status_documents(planted, "admin"):
        assert list(WRITES[1]) in [entry["command"] for entry in status["slow_commands"]]
        assert VALUE in repr(status["conflicts"])


@pytest.mark.parametrize("role, forbidden", [
    ("monitor", [VALUE]), ("names", [VALUE]), ("stranger", [VALUE, NAME])])
def test_no_output_has_what_the_user_may_not_read(planted, role, forbidden):
    outputs = {"open connections": planted.received[role], "HTTP": repr(planted.pages[role])}
    key = "mine" if role == "stranger" else f"{NAME}1"
    for name, words in planted.calls.items():
        # These commands return or change all data, and other tests check their permissions.
        if name not in cases.calls(cases.ON_ALL_KEYS) or role != "names":
            with login(planted[0], planted.users[role]) as c:
                outputs[name] = repr(c(*with_keys(words, [key] * 3)))
    assert "SET" in outputs["slowlog|get"] and "errorstat_ERR" in outputs["info"]
    assert [(name, found) for name, output in outputs.items() for text in forbidden
            for found in re.findall(f".{{0,60}}{text}", output)] == []


def test_a_user_without_values_still_sees_commands_and_names(planted):
    expected = [["HSET", f"{NAME}2", "(redacted)", "(redacted)"],
                ["EVAL", "(redacted)", "1", f"{NAME}1", "(redacted)"]]
    with login(planted[0], planted.users["monitor"]) as c:
        logged = [[word.decode() for word in entry[3]] for entry in c("SLOWLOG", "GET", -1)]
        assert NAME in repr(c("BACKUP", "LIST")) and NAME in repr(c("INFO", "persistence"))
    assert all(command in logged for command in expected)
    assert f'"SET" "{NAME}1" "(redacted)"' in planted.received["names"]
    for status in status_documents(planted, "monitor"):
        shown = [entry["command"] for entry in status["slow_commands"]]
        assert all(command in shown for command in expected)
        assert (f"m:{NAME}", "the merge script failed: (redacted)") in [
            (conflict["key"], conflict["resolution"]) for conflict in status["conflicts"]]
    assert [page.status for page in planted.pages["stranger"][:7]] == [401, *[200] * 3, *[401] * 3]


@pytest.mark.parametrize("rules, shown", [
    (["+get"], {b"SET"}), (["+hgetall"], {b"HSET"}), (["+@read"], {b"SET", b"HSET", b"EVAL"}),
    ([f"(+get ~{NAME}1)"], {b"SET"}), ([f"(+get %W~{NAME}1)"], set()), (["+get|other"], set())])
def test_a_value_needs_the_command_that_reads_its_type(planted, rules, shown):
    with login(planted[0], new_user(planted, "%R~*", "+slowlog|get", *rules)) as c:
        commands = [entry[3] for entry in c("SLOWLOG", "GET", -1)]
    assert {words[0] for words in commands
            if VALUE.encode() in words} & {b"SET", b"HSET", b"EVAL"} == shown


def test_the_logs_have_no_values(planted):
    wait_until(lambda: '"mine"' in planted.audit_file.read_text())
    assert VALUE not in planted.audit_file.read_text()
    assert all(VALUE not in server.log_text() for server in planted)


def test_a_password_that_is_sent_as_the_user_name_is_not_logged(make_cluster, tmp_path):
    cluster = make_cluster(1, http=True, args=[
        "--slowlog-log-slower-than", "0", "--audit-file", str(tmp_path / "audit")])
    server, user = cluster[0], new_user(cluster, "~*", "+@all")
    with login(server, user) as admin, login(server, user) as monitor, server.conn() as c:
        assert admin("ACL", "SETUSER", "default", "off") == "OK" and monitor("MONITOR") == "OK"
        for words in (("AUTH", VALUE, user), ("HELLO", 3, "AUTH", VALUE, user),
                      ("AUTH", user, VALUE)):
            assert c(*words).code == "WRONGPASS"
        assert http_get(server, VALUE, "/api/status").status == 401
        entries = admin("ACL", "LOG")
        assert [text(table(e)["username"]) for e in entries] == ["(redacted)", user,
                                                                 "(redacted)", "(redacted)"]
        assert admin("SET", "mine", 1) == "OK"
        wait_until(lambda: (tmp_path / "audit").read_text().count('"denied"') == 4)
        assert VALUE not in repr([entries, admin("SLOWLOG", "GET", 100), admin("INFO", "all"),
                                  admin("CLIENT", "LIST"), read_until(monitor, "mine"),
                                  (tmp_path / "audit").read_text(), server.log_text()])
