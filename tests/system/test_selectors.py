# SPDX-License-Identifier: Apache-2.0
"""One selector must allow both a command and the keys that the command reveals.

The keys "a" and "b" exist in each keyspace. A typical user may run the tested command on the first,
and has an unrelated permission for the second, whose name and value contain HIDDEN.
"""
import base64

import pytest

from cluster import Cluster, wait_until
from test_permissions import CALL, HIDDEN, MODES, key, login, new_user, put, read_until, scan
from wire import Error, text

A, B = "aaa", HIDDEN
ELSEWHERE = f"(+strlen ~*{B}*)"


@pytest.fixture(scope="module")
def cluster():
    """Two servers, one of which has no replica of the keyspaces and so forwards every command."""
    with Cluster(2, args=["--slowlog-log-slower-than", "0"]) as two:
        for mode in MODES:
            two.voters[mode] = 1
            assert two[0].ask("KEYSPACE", "CREATE", mode, "MODE", mode, "SHARDS", 1,
                              "REPLICAS", 1) == "OK"
        two.wait_ready()
        put(two, *[("SET", key(mode, name), name) for mode in MODES for name in (A, B)])
        yield two


def clients(cluster, *rules):
    user = new_user(cluster, *rules)
    for server in cluster:
        with login(server, user) as c:
            yield c


def feed_of(cluster, mode):
    return text(cluster[0].ask("KEYSPACE", "FEED", mode)[0])


def shows_only_a(reply):
    return A in repr(reply) and B not in repr(reply)


# ---- the change feed ----

@pytest.mark.parametrize("rules", [
    ["~*", "+@stream"], ["~*", "+xread", "+xinfo", "+info"], ["~*", "+@all", "-keyspace|feed"],
    ["~*", "+xread", "+xinfo", "(+keyspace|feed ~*)"]])
def test_the_feed_needs_its_own_permission(cluster, rules):
    for c in clients(cluster, *rules):
        for name in (feed_of(cluster, "raft"), feed_of(cluster, "multi"),
                     feed_of(cluster, "primary") + ":raw"):
            for command in (("XREAD", "STREAMS", name, 0), ("XINFO", "STREAM", name)):
                reply = c(*command)
                assert reply.code == "NOPERM" and "'keyspace|feed' command" in reply
        assert c("XREAD", "STREAMS", "ordinary", 0) is None
    entry = cluster[0].ask("ACL", "LOG", 1)[0]
    assert b"keyspace|feed" in entry
    user = entry[entry.index(b"username") + 1]
    assert b"keyspace|feed" in cluster[0].ask("ACL", "DRYRUN", user, *command)


@pytest.mark.parametrize("mode", ["raft", "primary", "multi"])
def test_the_feed_shows_only_the_keys_of_its_selector(cluster, mode):
    name = feed_of(cluster, mode)
    for other in ("(+strlen ~*)", "(+xread ~*)", "(+keyspace|feed ~*)"):
        for c in clients(cluster, other, f"(+xread +keyspace|feed %R~*{A})"):
            assert shows_only_a(c("XREAD", "STREAMS", name, 0))
            if mode != "multi":
                assert c("XREAD", "STREAMS", name + ":raw", 0).code == "NOPERM"


def test_the_feed_user_of_the_manual_reads_until_the_permission_is_revoked(cluster):
    name, server = feed_of(cluster, "raft"), cluster[0]
    user = new_user(cluster, "%R~raft:*", "+xread", "+keyspace|feed")
    with login(server, user) as c:
        assert c("KEYSPACE", "FEED", "raft") == [name.encode()]
        assert B in repr(c("XREAD", "STREAMS", name, 0))
        [[_, [[cursor, _]]]] = c("XREAD", "STREAMS", name, "$")
        c.send("XREAD", "BLOCK", 0, "STREAMS", name, cursor)
        wait_until(lambda: b"blocked_clients:1" in server.ask("INFO", "clients"))
        assert server.ask("ACL", "SETUSER", user, "-keyspace|feed") == "OK"
        assert c.read().code == "NOPERM"


# ---- keys that are not arguments ----

@pytest.mark.parametrize("command", [("KEYS", "*"), ("SCAN", 0, "COUNT", 1000), ("RANDOMKEY",)])
def test_a_listing_has_only_the_keys_of_its_selector(cluster, command):
    rules = ["+multi", "+exec", "+eval", "+get", f"~*{A}", f"+{command[0]}"]
    others = {"+keys", "+scan", "+randomkey"} - {f"+{command[0].lower()}"}
    for c in clients(cluster, *rules, f"({' '.join(others)} ~*{B})"):
        assert shows_only_a(scan(c) if command[0] == "SCAN" else c(*command))
        for mode in ("raft", "primary"):
            if command[0] != "RANDOMKEY":
                listing = ("KEYS", f"{mode}:*") if command[0] == "KEYS" else (
                    *command, "MATCH", f"{mode}:*")
                assert shows_only_a(c("EVAL", CALL, 1, key(mode, A), *listing))
                assert shows_only_a(c.transaction(("GET", key(mode, A)), listing)[1])


def test_lock_list_has_only_the_locks_of_its_selector(cluster):
    put(cluster, *[("LOCK", "ACQUIRE", key("raft", name), 600_000) for name in (A, B)])
    for c in clients(cluster, "+lock|list", f"~*{A}", ELSEWHERE):
        assert shows_only_a(c("LOCK", "LIST"))


@pytest.mark.parametrize("mode", MODES)
def test_sort_reads_only_the_keys_of_its_selector(cluster, mode):
    source, pattern = key(mode, "list"), key(mode, "*")
    put(cluster, ("SADD", source, B))
    sort = ("SORT", source, "ALPHA", "GET", pattern)
    for other in (ELSEWHERE, f"(+sort ~*{B})"):
        for c in clients(cluster, "+sort", "+eval", "+multi", "+exec", "~*list", other):
            for reply in (c(*sort), c.transaction(sort)[0], c("EVAL", CALL, 1, source, *sort)):
                assert isinstance(reply, Error) and "denied" in reply
    for c in clients(cluster, f"(+sort ~*list ~*{B})"):
        assert c(*sort) == [B.encode()]


def test_observers_see_only_the_keys_of_their_selector(cluster):
    server = cluster[0]
    user = new_user(cluster, "+monitor", "+slowlog", "+subscribe", "+psubscribe", "+pubsub",
                    "+acl|log", "&*", f"~*{A}", "(+strlen ~*)")
    assert server.ask("CONFIG", "SET", "notify-keyspace-events", "KEA") == "OK"
    with (login(server, user) as monitor, login(server, user) as events, login(server, user) as c,
          login(server, new_user(cluster, "+get")) as stranger, server.conn() as admin):
        assert monitor("MONITOR") == "OK"
        events("PSUBSCRIBE", "__key*")
        for name in (B, A):
            assert server.ask("SET", key("raft", name), name) == "OK"
            assert stranger("GET", key("raft", name)).code == "NOPERM"
            admin("SUBSCRIBE", "__keyspace@0__:" + key("raft", name))
        for output in (read_until(monitor, A), read_until(events, A), c("SLOWLOG", "GET", -1),
                       c("ACL", "LOG"), c("PUBSUB", "CHANNELS")):
            assert shows_only_a(output)


def test_the_dashboard_needs_all_keys_in_the_selector_of_the_slow_log(make_cluster):
    one = make_cluster(1, http=True)
    users = [new_user(one, "+info", "+slowlog|get", keys) for keys in ("%R~*", "(+strlen ~*)")]
    assert one[0].ask("ACL", "SETUSER", "default", "off") == "OK"
    logins = [base64.b64encode(f"{user}:pw".encode()).decode() for user in users]
    assert [one[0].http_get("/api/status", headers={"Authorization": f"Basic {credentials}"}).status
            for credentials in logins] == [200, 401]


def test_commands_on_all_keys_need_them_in_their_selector(cluster):
    commands = ["BACKUP BEGIN 1", "BACKUP HOLD 1", "MIRROR APPLY a 1 1 1", "MIRROR RESET raft",
                "MIRROR SWAPDB 0 1 default", "KEYSPACE FLUSH raft", "KEYSPACE DIGEST raft",
                "KEYSPACE DROP raft", "FLUSHALL", "SWAPDB 0 1"]
    for c in clients(cluster, "+@all", "~a*", "(+strlen ~*)"):
        assert [command for command in commands
                if not str(c(*command.split())).startswith("NOPERM")] == []


# ---- categories ----

def own_admin_commands(server):
    docs = server.conn(3)("COMMAND", "DOCS")
    rows = {name: row for parent, doc in docs.items()
            for name, row in [(parent, doc), *doc.get(b"subcommands", {}).items()]}
    return {name for name in server.ask("ACL", "CAT", "admin")
            if rows[name][b"since"].startswith(b"sennit")}


def test_only_admin_categories_grant_the_administrative_commands_of_sennit(cluster):
    server = cluster[0]
    own = own_admin_commands(server) - {b"keyspace|flush"}  # As FLUSHDB, it is in @write.
    assert {b"client|import", b"mirror|swapdb", b"txdump"} <= own
    for category in set(server.ask("ACL", "CAT")) - {b"admin", b"dangerous", b"slow"}:
        assert own & set(server.ask("ACL", "CAT", category)) == set(), category
    for c in clients(cluster, "~*", "+@read", "+@write", "+@connection"):
        for command in ("CLIENT IMPORT ON", "MIRROR SWAPDB 0 1 default", "MIRROR ADVANCE a 1 2"):
            assert c(*command.split()).code == "NOPERM"
        assert c("KEYSPACE", "FLUSH", "absent").code == "NOKEYSPACE"


def test_a_user_without_writes_cannot_write_with_an_administrative_command(cluster):
    for c in clients(cluster, "~*", "+@all", "-@write"):
        for command in ("KEYSPACE FLUSH raft", "MIRROR SWAPDB 0 1 default", "MIRROR APPLY a 1 1 1"):
            assert c(*command.split()).code == "NOPERM"
