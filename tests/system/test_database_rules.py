# SPDX-License-Identifier: Apache-2.0
"""The ACL rules db=, alldbs and resetdbs work as in Valkey, and hide all other databases."""
import itertools

import pytest

from cluster import Cluster, run, wait_until
from feed_reader import Reader
from redis_servers import Redis
from test_users import FULL, clients
from wire import Error, table

DENIED = "NOPERM No permissions to access database"
MODES = {1: "raft", 2: "raft", 3: "multi", 4: "paxos", 5: "primary"}


@pytest.fixture(scope="module", name="cluster")
def cluster_with_databases():
    with Cluster(3) as cluster:
        for number, mode in MODES.items():
            assert cluster[0].ask("KEYSPACE", "CREATE", f"db{number}", "MODE", mode,
                                  "DATABASE", number) == "OK"
        cluster.wait_ready()
        cluster.wait_metadata()
        yield cluster


@pytest.fixture(scope="module", name="valkey")
def valkey_server():
    with Redis("valkey-9.1") as server:
        yield server


def set_tenant(server, *rules):
    assert server.ask("ACL", "SETUSER", "tenant", "reset", "on", ">p", *rules) == "OK"


def tenant(server, database=None, resp=2):
    c = server.conn(resp=resp)
    assert c("AUTH", "tenant", "p") == "OK"
    assert database is None or c("SELECT", database) == "OK"
    return c


def run_in(server, database, *command):
    with server.conn() as c:
        selected, reply = c.pipeline([("SELECT", database), command])
    assert selected == "OK" and not isinstance(reply, Error), reply
    return reply


# ---- compared with Valkey ----

@pytest.mark.parametrize("rules", [
    "db=1", "DB=3,1,1", "db=1 db=2", "resetdbs", "db=1 alldbs", "db=1 reset", "db=", "db=1,",
    "db=,1", "db=1,,2", "db=a", "db=-1", "db=99999999999", "~a &b db=15 +get (db=2,3 +set) (+del)",
    "(resetdbs)"])
def test_rules_are_parsed_and_shown_as_in_valkey(cluster, valkey, rules):
    def outcome(server):
        server.ask("ACL", "DELUSER", "u")
        reply = server.ask("ACL", "SETUSER", "u", *rules.split())
        lines = [line for line in server.ask("ACL", "LIST") if line.startswith(b"user u ")]
        user = server.ask("ACL", "GETUSER", "u")
        is_limited = any(b"db=" in line or b"resetdbs" in line for line in lines)
        return reply, [line.replace(b" alldbs", b"") for line in lines], is_limited and user
    assert outcome(cluster[0]) == outcome(valkey)


SESSION = """
    GET a; DBSIZE; KEYS *; FLUSHDB; WATCH a; EVAL return(1) 0; FUNCTION FLUSH; PING; PUBLISH c m;
    SELECT 0; SELECT 3; SELECT 16; SELECT x; MULTI; GET a; EXEC; MULTI; SELECT 1; GET a; EXEC;
    SET a 1; MOVE a 0; MOVE a 99; MOVE a x; COPY a b DB 0; COPY a b DB 2; COPY a b DB 77;
    COPY a b DB 0 DB 2; COPY a b; MOVE a 2; SWAPDB 1 0; SWAPDB 0 1; SWAPDB 1 x; FLUSHALL;
    MULTI; SELECT 0; GET a; EXEC; MULTI; SELECT 2; SET c 1; GET a; EXEC; GET b; FLUSHDB; SELECT 1;
    EVAL return(redis.acl_check_cmd('select','0')) 0; EVAL return(redis.call('set',KEYS[1],2)) 1 a;
    GET a; FLUSHDB; RESET; AUTH tenant p; GET a"""


@pytest.mark.parametrize("rules", [
    "~* &* +@all db=1,2", "~* &* +@all resetdbs",
    "~a +get +select +@transaction db=1 (db=2 +set +select ~c)"])
def test_commands_get_the_replies_of_valkey(cluster, valkey, rules):
    # Valkey lets MOVE and COPY read from a denied database.
    commands = [command for command in map(str.split, SESSION.split(";"))
                if "db=1,2" in rules or command[0] not in ("MOVE", "COPY")]
    outcomes = []
    for server in (cluster[1], valkey):
        assert server.ask("FLUSHALL") == server.ask("ACL", "LOG", "RESET") == "OK"
        set_tenant(server, *rules.split())
        with tenant(server) as c:
            replies = [(command, c(*command)) for command in commands]
        log = sorted({(e["reason"], e["context"], e["object"])
                      for e in map(table, server.ask("ACL", "LOG", 100))
                      if e["reason"] == b"database"})
        with server.conn() as c:
            assert c("SELECT", 2) == "OK"
            replies += [(command, c("ACL", "DRYRUN", "tenant", *command)) for command in commands]
        outcomes.append(replies + log)
    assert not [f"{a} != {b}" for a, b in itertools.zip_longest(*outcomes) if a != b]


# ---- other ways to the data ----

def test_commands_that_span_or_name_databases_are_denied(cluster):
    set_tenant(cluster[0], *FULL, "db=1")
    before = int(cluster[0].info()["acl_access_denied_db"])
    commands = [command.split() for command in (
        "MOVE k 1", "COPY k k DB 1", "LOCK INFO k", "MSET" + " k v" * 20_000, "SELECT 1",
        "COPY k k DB 1 DB 2", "COPY k k REPLACE DB 2", "SYNC", "BACKUP BEGIN 1", "BACKUP HOLD 1",
        "MONITOR", "KEYSPACE FLUSH db2", "KEYSPACE DROP db2", "KEYSPACE DIGEST db2",
        "KEYSPACE ALTER db2 MAXMEMORY 1mb", "KEYSPACE CREATE k MODE raft", "FAILOVER db2",
        "MIRROR SWAPDB 1 2 db1", "MIRROR STATUS db2")]
    with tenant(cluster[0]) as c:
        assert [c(*command) for command in commands] == [
            "OK" if command[0] == "SELECT" else DENIED for command in commands]
    assert int(cluster[0].info()["acl_access_denied_db"]) == before + len(commands) - 1


@pytest.mark.parametrize("number", [0, 1, 3, 4, 5])
def test_no_server_shows_the_keys_of_another_database(cluster, number):
    assert cluster[0].ask("FLUSHALL") == "OK"
    set_tenant(cluster[0], *FULL, f"db={number}", "(db=2 ~public +@all)")
    run_in(cluster[0], 2, "SET", "secret", "secret")
    run_in(cluster[0], 2, "LOCK", "ACQUIRE", f"secret{number}", 600_000)
    run_in(cluster[0], number, "SET", "own", "v")
    read = "return redis.call('GET', ARGV[1])"
    for server in cluster:
        with tenant(server, number) as c:
            wait_until(lambda: c("KEYS", "*") == [b"own"])
            assert c("EVAL", "return redis.call('GET', KEYS[1])", 1, "own") == b"v"
            assert [c("GET", key) for key in ("secret", "db2:secret", "{db2:}secret")] == [None] * 3
            assert c("KEYS", "db2:*") == c("LOCK", "LIST") == c("LOCK", "LIST", "db2") == []
            assert c("SELECT", 2) == "OK" and c("KEYS", "*") == [] and c("RANDOMKEY") is None
            for reply in (c("EVAL", read, 0, "secret"),
                          c.transaction(("EVAL", read, 0, "secret"))[0],
                          c.transaction(("SELECT", 2), ("EVAL", read, 0, "secret"))[1]):
                assert "No permissions to access a key" in reply
            assert c("EVAL", read, 0, "public") is None


def test_reports_hide_keys(cluster):
    server = cluster[0]
    set_tenant(server, *FULL, "db=1")
    assert server.ask("ACL", "SETUSER", "other", "on", ">p", "+@all") == "OK"
    assert server.ask("CONFIG", "SET", "slowlog-log-slower-than", 0) == "OK"
    run_in(server, 2, "SET", "secret", "secret")
    assert server.ask("CONFIG", "SET", "slowlog-log-slower-than", 10_000) == "OK"
    with server.conn(user="other", password="p") as c:
        assert c("GET", "secret").code == "NOPERM"
    with tenant(server, 1) as c:
        for report in (("SLOWLOG", "GET", 100), ("ACL", "LOG", 100)):
            assert "secret" in str(server.ask(*report)) and "secret" not in str(c(*report))


def test_a_feed_needs_the_database_of_its_keyspace(cluster):
    assert cluster[0].ask("FLUSHALL") == "OK"
    set_tenant(cluster[0], *FULL, "db=1")
    run_in(cluster[0], 1, "SET", "own", "v")
    for server in cluster:
        with tenant(server) as c:
            reader = Reader(c, "db1")
            reader.catch_up()
            assert list(reader.model.keys) == [b"own"]
            for keyspace in ("db2", "default"):
                stream = c("KEYSPACE", "FEED", keyspace)[0]
                assert c("XREAD", "STREAMS", stream, 0) == c("XINFO", "STREAM", stream) == DENIED
                assert b"access database" in server.ask(
                    "ACL", "DRYRUN", "tenant", "XREAD", "STREAMS", stream, 0)

    server = cluster[0]
    with tenant(server) as c, server.conn() as admin:
        stream = c("KEYSPACE", "FEED", "db1")[0]
        c.send("XREAD", "BLOCK", 0, "STREAMS", stream, "$")
        wait_until(lambda: any(row["cmd"] == "xread" for row in clients(admin)))
        assert admin("SWAPDB", 1, 2) == "OK"
        try:
            cluster.wait_metadata()
            run_in(server, 2, "SET", "secret", "secret")
            # An entry without changes may have ended the read before the swap.
            assert "secret" not in str(c.read())
            assert c("XREAD", "STREAMS", stream, 0) == DENIED
        finally:
            assert admin("SWAPDB", 1, 2) == "OK"
            cluster.wait_metadata()


def test_events_and_invalidations_name_no_key_of_another_database(cluster):
    server = cluster[1]
    set_tenant(server, *FULL, "db=1")
    assert server.ask("CONFIG", "SET", "notify-keyspace-events", "KEA") == "OK"
    with tenant(server) as events, tenant(server, 1, 3) as bcast, tenant(server, 1, 3) as cache:
        events("PSUBSCRIBE", "__key*")
        assert bcast("CLIENT", "TRACKING", "ON", "BCAST") == "OK"
        assert cache("CLIENT", "TRACKING", "ON") == "OK"
        cache("GET", "own")
        run_in(server, 2, "SET", "secret", "secret")
        assert list(bcast.read()) == [b"invalidate", None]
        run_in(server, 1, "SET", "own", "v")
        assert list(bcast.read()) == [b"invalidate", None]
        assert list(cache.read()) in ([b"invalidate", [b"own"]], [b"invalidate", None])
        assert [events.read()[2:] for _ in range(2)] == [
            [b"__keyspace@1__:own", b"set"], [b"__keyevent@1__:set", b"own"]]
    assert server.ask("CONFIG", "SET", "notify-keyspace-events", "") == "OK"


def test_a_change_applies_to_queued_and_blocked_commands(cluster):
    server = cluster[2]
    assert server.ask("FLUSHALL") == "OK"
    set_tenant(server, *FULL, "db=1,2")
    with tenant(server, 2) as queued, tenant(server, 2) as blocked, server.conn() as admin:
        blocked.send("BLPOP", "list", 0)
        wait_until(lambda: any(row["cmd"] == "blpop" for row in clients(admin)))
        queued.pipeline([("MULTI",), ("SET", "a", 1), ("SELECT", 1), ("SET", "b", 1)])
        assert admin("ACL", "SETUSER", "tenant", "db=1") == "OK"
        assert blocked.read() == DENIED
        assert [isinstance(reply, Error) for reply in queued("EXEC")] == [True, False, False]
    assert run_in(server, 2, "KEYS", "*") == []
    assert run_in(server, 1, "KEYS", "*") == [b"b"]


@pytest.mark.parametrize("command", [("FLUSHDB",), ("DEL", "live")])
def test_no_command_runs_after_a_queued_select_that_is_now_denied(cluster, command):
    server = cluster[2]
    set_tenant(server, *FULL, "db=1,2")
    with tenant(server, 1) as c:
        assert c.pipeline([("SET", "live", 1), ("MULTI",), ("SELECT", 2), command])[0] == "OK"
        assert server.ask("ACL", "SETUSER", "tenant", "db=1") == "OK"
        assert c("EXEC").code == "NOPERM"
        assert c("GET", "live") == b"1"


def test_a_tool_names_the_database_rule(make_cluster, tmp_path):
    server = make_cluster(1)[0]
    assert server.ask("KEYSPACE", "CREATE", "one", "MODE", "raft", "DATABASE", 1) == "OK"
    assert server.ask("ACL", "SETUSER", "web", ">p", *FULL, "db=1") == "OK"
    (tmp_path / "password").write_text("p")
    done = run("backup", tmp_path / "backup", "--keyspace", "one", "--user", "web",
               "--password-file", tmp_path / "password", "--server", f"127.0.0.1:{server.port}")
    assert done.returncode != 0 and "ACL SETUSER web alldbs" in done.stderr
    assert "key pattern" not in done.stderr
