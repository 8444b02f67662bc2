# SPDX-License-Identifier: Apache-2.0
"""The ACL rules max-clients and max-rate. A test of the rate asserts only minimum durations."""
import contextlib
import socket
import time

import pytest

from cluster import Cluster, free_port, run, wait_until
from test_metrics import Metrics
from test_users import FULL, address, as_admin, clients
from wire import encode, table

WAITED = "sennit_user_rate_wait_seconds_total"


@pytest.fixture(scope="module", name="shared")
def shared_server():
    with Cluster(1, http=True) as cluster:
        yield cluster[0]


@pytest.fixture(name="server")
def server_without_users(shared):
    yield shared
    assert as_admin(shared, "ACL", "SETUSER", "default", "reset", "nopass", *FULL) == "OK"
    shared.ask("ACL", "DELUSER", "none", *set(shared.ask("ACL", "USERS")) - {b"default"})
    assert shared.ask("FLUSHALL") == "OK"


def set_app(server, *rules):
    assert server.ask("ACL", "SETUSER", "app", ">p", *FULL, *rules) == "OK"


def app(server):
    return server.conn(user="app", password="p")


def refusal(user, limit):
    return (f"ERR max number of clients reached for user '{user}': at most {limit} on this "
            "server; close other connections or raise max-clients")


def wait_for_clients(server, user, n):
    wait_until(lambda: Metrics(server)("sennit_user_clients", user=user) == n)


def test_the_rules_are_shown_only_for_users_that_have_them(server):
    set_app(server)
    plain = server.ask("ACL", "LIST"), server.ask("ACL", "GETUSER", "app")
    assert list(table(plain[1])) == [
        "flags", "passwords", "commands", "keys", "channels", "selectors"]
    set_app(server, "max-clients=3", "MAX-RATE=1000000000", "db=2,1")
    line = server.ask("ACL", "LIST")[0]
    assert line.endswith(b" max-clients=3 max-rate=1000000000 ~* &* db=1,2 +@all")
    found = table(server.ask("ACL", "GETUSER", "app"))
    assert (found["max-clients"], found["max-rate"], found["databases"]) == (3, 10**9, b"db=1,2")
    assert server.ask("ACL", "SETUSER", "copy", *line.split()[2:]) == "OK"
    assert table(server.ask("ACL", "GETUSER", "copy")) == found
    assert server.ask("ACL", "DELUSER", "copy") == 1
    for rule in ("max-rate=", "max-rate=-1", "max-rate=1.5", "max-clients=1000000001"):
        assert f"'{rule}': the limit must be" in server.ask("ACL", "SETUSER", "app", rule)
    assert "Syntax error" in server.ask("ACL", "SETUSER", "app", "(max-rate=1)")
    for undo in (("max-clients=0", "max-rate=0", "alldbs"), ("reset", ">p", *FULL)):
        set_app(server, "max-clients=3", "max-rate=5", "resetdbs", *undo)
        assert (server.ask("ACL", "LIST"), server.ask("ACL", "GETUSER", "app")) == plain


def test_max_clients_refuses_logins_until_a_place_is_free(server):
    set_app(server)
    with app(server) as first, app(server) as second, server.conn() as third:
        set_app(server, "max-clients=1")
        assert first("PING") == second("PING") == "PONG"
        assert first("AUTH", "app", "p") == "OK"
        assert third("AUTH", "app", "p") == refusal("app", 1)
        assert third("AUTH", "app", "wrong").code == "WRONGPASS"
        assert first("RESET") == "RESET"
        assert third("HELLO", 3, "AUTH", "app", "p") == refusal("app", 1)
        assert third("ACL", "WHOAMI") == b"default"
        entry = table(third("ACL", "LOG", 1)[0])
        assert [entry[k] for k in ("reason", "object", "username")] == [
            b"max-clients", b"HELLO", b"app"]
        metrics = Metrics(server)
        assert [metrics(f"sennit_user_clients{suffix}", user="app")
                for suffix in ("", "_limit", "_rejected_total")] == [1, 1, 2]
        second.close()
        wait_for_clients(server, "app", 0)
        assert third("AUTH", "app", "p") == "OK"
        assert first("AUTH", "app", "p") == refusal("app", 1)
        assert first("ACL", "DELUSER", "app") == 1 and third.is_closed()
        set_app(server, "max-clients=1")
        assert first("AUTH", "app", "p") == "OK"


def test_a_full_default_user_keeps_out_neither_other_users_nor_the_admin_socket(server):
    set_app(server)
    with server.conn() as only:
        assert only("ACL", "SETUSER", "default", "max-clients=1") == "OK"
        with server.conn() as c:
            assert c("SET", "k", 1) == refusal("default", 1) and c.is_closed()
        with app(server) as c:
            assert c("GET", "k") is None and c("RESET") == "RESET"
            assert c("PING") == refusal("default", 1) and c.is_closed()
        assert as_admin(server, "ACL", "SETUSER", "default", "max-rate=1") == "OK"
        assert as_admin(server, "-r", "500", "PING").split() == ["PONG"] * 500
        with server.conn() as late:
            assert isinstance(late("HELLO", 2), list)
            only.close()
            wait_for_clients(server, "default", 0)
            assert late("PING") == "PONG"


def test_the_connections_of_a_user_share_its_rate(server):
    rate, n = 200, 100
    set_app(server, f"max-rate={rate}")
    start = time.monotonic()
    with app(server) as piped, app(server) as queued, app(server) as single:
        piped.send_raw(encode("INCR", "piped") * n)
        queued.send_raw(encode("MULTI") + encode("INCR", "queued") * n + encode("EXEC"))
        assert [single("ECHO", i) for i in range(n)] == [b"%d" % i for i in range(n)]
        assert [piped.read() for _ in range(n)] == list(range(1, n + 1))
        assert [queued.read() for _ in range(n + 2)][-1] == list(range(1, n + 1))
    assert time.monotonic() - start >= (3 * n - rate) / rate
    assert Metrics(server).values(WAITED) == [Metrics(server)(WAITED, user="app")]


def test_a_long_pipeline_starves_nobody_and_is_not_buffered(server):
    """The pipeline alone would take days, so each reply to another connection proves the point."""
    set_app(server, "max-rate=20")
    with app(server) as flood, app(server) as polite, server.conn() as other:
        assert flood("CLIENT", "SETNAME", "flood") == "OK"
        flood.sock.settimeout(0.5)
        with pytest.raises(socket.timeout):
            flood.send_raw(encode("INCR", "n") * 3_000_000)
        assert [polite("INCR", "m") for _ in range(5)] == [1, 2, 3, 4, 5]
        assert other.pipeline([("PING",)] * 20_000) == ["PONG"] * 20_000
        (row,) = [row for row in clients(other) if row["name"] == "flood"]
        assert 0 < int(row["qbuf"]) < 4 << 20
        assert Metrics(server)(WAITED, user="app") > 0
        assert other("CLIENT", "KILL", "ID", row["id"]) == 1
        assert polite("PING") == "PONG"


@pytest.mark.parametrize("change", ["max-rate=0", "max-rate=1000000", "deleted"])
def test_a_change_of_the_user_reaches_its_waiting_clients(server, change):
    set_app(server, "max-rate=1")
    with app(server) as c:
        c.send_raw(encode("PING") * 3000)
        assert c.read() == "PONG"
        if change == "deleted":
            assert server.ask("ACL", "DELUSER", "app") == 1 and c.is_closed(30)
            return
        set_app(server, change)
        deadline = time.monotonic() + 60
        assert all(c.read() == "PONG" and time.monotonic() < deadline for _ in range(2999))


def test_each_user_name_has_its_own_valid_label(server):
    names = [b'a"b\\', b"\xff\x01", b"\\xff\\x01", "é".encode()]
    for name in names:
        assert server.ask("ACL", "SETUSER", name, "max-clients=1", "max-rate=1") == "OK"
    metrics = Metrics(server)
    metrics.check_with_promtool()
    assert len({labels["user"] for labels, _ in metrics.samples[WAITED]}) == len(names)


def test_files_and_backups_keep_the_rules(server, make_cluster, tmp_path):
    (tmp_path / "users").write_text(
        "user default on nopass ~* &* +@all\n"
        "user app on >p ~* +@all db=3 max-clients=4 max-rate=9\n")
    source = make_cluster(1, args=["--initial-users-file", tmp_path / "users"])[0]
    expected = source.ask("ACL", "LIST")[0]
    assert expected.endswith(b"max-clients=4 max-rate=9 ~* resetchannels db=3 +@all")
    for tool, target in (("backup", source), ("restore", server)):
        done = run(tool, tmp_path / "backup", "--server", address(target))
        assert done.returncode == 0, done.stderr
    assert server.ask("ACL", "LIST")[0] == expected


def test_the_rules_need_feature_level_6(server, make_cluster, tmp_path):
    old = make_cluster(1, args=["--max-feature-level", "5"])[0]
    for rule in ("max-clients=1", "max-rate=1", "db=1", "(resetdbs)"):
        assert "until all servers" in old.ask("ACL", "SETUSER", "app", rule)
    set_app(server, "db=1")
    assert "until all servers" in old.ask("ACL", "RESTORE", server.ask("ACL", "DUMP"))
    set_app(old, "alldbs", "max-rate=0")
    (tmp_path / "users").write_text("user app on >p max-rate=9\n")
    done = run("server", "--data", tmp_path / "data", "--client", f"127.0.0.1:{free_port()}",
               "--peer", f"127.0.0.1:{free_port()}", "--http", "off", "--max-feature-level", 5,
               "--initial-users-file", tmp_path / "users")
    assert done.returncode != 0 and "cannot create the cluster" in done.stderr
    assert "need feature level 6" in done.stderr


def test_a_member_starts_with_rules_above_its_max_feature_level(make_cluster, tmp_path):
    (tmp_path / "users").write_text("user default on nopass ~* +@all\nuser app on >p db=1\n")
    member = make_cluster(1, args=["--initial-users-file", tmp_path / "users"])[0]
    member.terminate()
    member.args += ["--max-feature-level", "5"]
    member.start()
    wait_until(lambda: member.ask("ACL", "USERS") == [b"app", b"default"])


def test_limits_with_certificates_and_a_killed_leader(make_cluster):
    cluster = make_cluster(3, tls=True, args=["--tls-auth-clients-user", "CN"])
    context = cluster.authority.ssl_context(cluster.authority.issue("app", hosts=(), server=False))
    leader = cluster.leader()
    survivor = cluster.others(leader)[0]
    with leader.conn() as c:
        assert c.pipeline([("SELECT", 1), ("SET", "k", "v")]) == ["OK", "OK"]
    cluster.wait_ready()
    set_app(leader, "max-clients=1", "max-rate=50", "db=1")
    with contextlib.ExitStack() as stack:
        conns = {s: stack.enter_context(s.conn(ssl_context=context)) for s in cluster}
        assert all(c("SELECT", 1) == "OK" for c in conns.values())
        leader.kill9()
        c = conns[survivor]
        wait_until(lambda: c("SET", "k", "w") == "OK", 60)
        assert c("SELECT", 0).code == "NOPERM"
        with survivor.conn(ssl_context=context) as extra:
            assert extra("PING") == refusal("app", 1) and extra.is_closed()
        start = time.monotonic()
        assert c.pipeline([("PING",)] * 75) == ["PONG"] * 75
        assert time.monotonic() - start >= 0.5

        assert survivor.ask("CONFIG", "SET", "auth-timeout", "1s") == "OK"
        with survivor.conn(ssl_context=context) as idle:
            assert idle.read() == refusal("app", 1)
        assert c("PING") == "PONG"
