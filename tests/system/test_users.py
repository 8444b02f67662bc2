# SPDX-License-Identifier: Apache-2.0
"""Users are the same on every server, survive failures and backups, and decide who logs in."""
import base64
import contextlib
import hashlib
import itertools
import json
import os
import pathlib
import shutil
import subprocess

import pytest
from redis.sentinel import Sentinel

from cluster import SENNIT, Cluster, copy_data, run, wait_until
from load import Workers
from releases import level_3
from test_bootstrap import listed, start
from test_upgrade import level_of
from wire import Closed, Conn, Error, encode

FULL = ("on", "~*", "&*", "+@all")
WRONGPASS = "WRONGPASS invalid username-password pair or user is disabled."


def prefix_of(password):
    return hashlib.sha256(password.encode()).hexdigest()[:8]


def clients(conn):
    lines = conn("CLIENT", "LIST").decode().splitlines()
    return [dict(field.split("=", 1) for field in line.split()) for line in lines]


def as_admin(server, *args):
    """Runs a command on the admin socket, and returns the output."""
    done = subprocess.run(["redis-cli", "-s", os.path.join(server.data, "admin.sock"), *args],
                          capture_output=True, text=True, timeout=30, check=True)
    return done.stdout.strip()


def http_status(server, user=None, password="", **headers):
    if user is not None:
        headers["Authorization"] = "Basic " + base64.b64encode(
            f"{user}:{password}".encode()).decode()
    return server.http_get("/api/events", headers=headers).status


def address(server):
    return f"{server.host}:{server.port}"


@pytest.fixture(scope="module", name="shared")
def shared_cluster():
    with Cluster(3, http=True) as cluster:
        yield cluster


@pytest.fixture(name="cluster")
def cluster_without_users(shared):
    yield shared
    assert as_admin(shared[0], "ACL", "SETUSER", "default", "reset", "nopass", *FULL) == "OK"
    names = [name for name in shared[0].ask("ACL", "USERS") if name != b"default"]
    if names:
        assert shared[0].ask("ACL", "DELUSER", *names) == len(names)


def test_every_server_enforces_a_change_as_soon_as_it_is_acknowledged(cluster):
    for n in range(6):
        assert cluster[n % 3].ask("ACL", "SETUSER", "app", "resetpass", f">p{n}", *FULL) == "OK"
        for server in cluster:
            assert server.ask("AUTH", "app", f"p{n}") == "OK"
            assert server.ask("AUTH", "app", f"p{n - 1}") == WRONGPASS


def test_a_change_is_atomic_and_passwords_reach_no_disk_or_log(cluster):
    server = cluster[1]
    assert server.ask("ACL", "SETUSER", "app", "on", ">clear-1", ">clear-2", "<clear-2") == "OK"
    before = server.ask("ACL", "LIST")
    for rules in ((">clear-3", "+no-such-command"), ("off", "<clear-4"), ("(~a", ">clear-5)")):
        assert server.ask("ACL", "SETUSER", "app", *rules).code == "ERR"
    assert server.ask("ACL", "DELUSER", "app", "default").code == "ERR"
    assert server.ask("AUTH", "clear-6", "clear-7") == WRONGPASS
    assert [s.ask("ACL", "LIST") for s in cluster] == [before] * 3
    for path in pathlib.Path(cluster.directory).rglob("*"):
        if path.is_file():
            with open(path, "rb") as f:
                assert b"clear-" not in f.read(16 << 20), path


def test_changes_apply_to_open_connections(cluster):
    assert cluster[0].ask("ACL", "SETUSER", "app", "on", ">secret", "~a:*", "+@all") == "OK"
    conns = [s.conn(user="app", password="secret") for s in cluster]
    assert [c("SET", "b:1", "x").code for c in conns] == ["NOPERM"] * 3
    assert cluster[0].ask("ACL", "SETUSER", "app", "~b:*", "off") == "OK"
    assert [c("SET", "b:1", "x") for c in conns] == ["OK"] * 3
    for credentials in (("app", "secret"), ("app", "wrong"), ("nobody", "secret")):
        assert conns[0]("AUTH", *credentials) == WRONGPASS
    assert conns[0]("ACL", "WHOAMI") == b"app"

    assert cluster[2].ask("CLIENT", "KILL", "USER", "app") == 1
    assert cluster[2].ask("CLIENT", "KILL", "USER", "nobody").code == "ERR"
    assert conns[2].is_closed()
    # A client that deletes its own user gets the reply, and executes nothing more.
    conns[0].send("ACL", "DELUSER", "app", "nobody")
    conns[0].send("SET", "b:1", "too late")
    assert conns[0].read() == 1
    assert conns[0].is_closed() and conns[1].is_closed()
    assert cluster[0].ask("GET", "b:1") == b"x"


def test_hello_reset_multi_and_sentinel_clients(cluster):
    server = cluster[0]
    with server.conn() as c:
        assert c.transaction(("ACL", "SETUSER", "app", ">secret", *FULL),
                             ("ACL", "SETUSER", "default", "off")) == ["OK", "OK"]
        assert c("PING") == "PONG"
    with server.conn() as c:
        assert c("GET", "a").code == c("HELLO", 3).code == "NOAUTH"
        assert c("HELLO", 3, "AUTH", "default", "any") == WRONGPASS
        assert c("HELLO", 3, "AUTH", "app", "secret")[b"proto"] == 3
        assert c("ACL", "WHOAMI") == b"app"
        assert c("RESET") == "RESET" and c("GET", "a").code == "NOAUTH"
    login = {"username": "app", "password": "secret"}
    sentinel = Sentinel([(server.host, server.port)], sentinel_kwargs=login, **login)
    assert sentinel.master_for("default").set("a", "1")


def test_requirepass_is_the_password_of_default_on_every_server(cluster):
    assert cluster[0].ask("CONFIG", "GET", "requirepass") == [b"requirepass", b""]
    assert cluster[0].ask("CONFIG", "SET", "requirepass", "a", "maxclients", 99).code == "ERR"
    assert cluster[0].ask("CONFIG", "SET", "requirepass", "secret") == "OK"
    assert [s.ask("GET", "a").code for s in cluster] == ["NOAUTH"] * 3
    with cluster[1].conn() as waiting, cluster[1].conn(password="secret") as c:
        name, shown = c("CONFIG", "GET", "requirepass")
        assert shown == b"(redacted)" and c("CONFIG", "SET", name, shown) == "OK"
        assert c("AUTH", shown) == WRONGPASS and c("AUTH", "secret") == "OK"
        assert c("CONFIG", "SET", "requirepass", "") == "OK"
        assert waiting("PING") == "PONG"


def test_the_admin_socket_is_the_way_in_after_a_lockout(cluster):
    assert cluster[0].ask("ACL", "SETUSER", "default", "reset") == "OK"
    assert cluster[1].ask("PING").code == "NOAUTH"
    assert as_admin(cluster[1], "SET", "a", "1") == "OK"
    assert as_admin(cluster[1], "ACL", "SETUSER", "root", ">new", *FULL) == "OK"
    assert cluster[2].ask("AUTH", "root", "new") == "OK"


def test_the_dashboard_needs_a_user_who_may_see_all_keys(cluster):
    server = cluster[0]
    viewer = ("on", ">secret", "+info", "+slowlog|get")
    assert server.ask("ACL", "SETUSER", "viewer", *viewer, "%R~*") == "OK"
    assert server.ask("ACL", "SETUSER", "app", *viewer, "~app:*") == "OK"
    assert server.ask("ACL", "SETUSER", "open", "nopass", *FULL) == "OK"
    assert http_status(server) == 200
    assert server.ask("ACL", "SETUSER", "default", "resetkeys") == "OK"
    assert http_status(server) == http_status(server, "app", "secret") == 401
    assert http_status(server, "viewer", "wrong") == 401
    assert http_status(server, "viewer", "secret") == http_status(server, "open") == 200
    assert http_status(server, "open", Host="rebound.example") == 401
    assert server.http_get("/metrics").status == 200


def test_limits_on_names_and_total_size(cluster):
    with cluster[0].conn() as c:
        assert "at most 256 bytes" in c("ACL", "SETUSER", "n" * 257)
        assert c("ACL", "SETUSER", "a b").code == c("ACL", "SETUSER", "a\n").code == "ERR"
        assert c("ACL", "SETUSER", "u") == "OK"
        dump = c("ACL", "DUMP")
        assert c("ACL", "RESTORE", dump[:-1]).code == c("ACL", "RESTORE", "junk").code == "ERR"
        header, rest = dump[:9], dump[dump.rindex(b"\x01u") + 2:]

        def many(n):
            return header + b"".join(b"\x05x%04d" % i + rest for i in range(n))
        assert "at most 4096 users" in c("ACL", "RESTORE", many(4096))
        assert len(c("ACL", "USERS")) == 2
        assert c("ACL", "RESTORE", many(4094)) == []
        assert "at most 4096 users" in c("ACL", "SETUSER", "one-more")
        assert len(cluster[2].ask("ACL", "USERS")) == 4096
        assert "too large" in c("ACL", "SETUSER", "u", "~" + "k" * (5 << 20))


def test_a_password_is_rotated_under_load_without_an_error(cluster):
    state = {"password": "old", "writes": 0}
    errors = []

    def work(server):
        for n in itertools.count():
            if load.stopping.wait(0.005):
                return
            with server.conn() as c:
                replies = c.pipeline([("AUTH", "app", state["password"]), ("SET", "app:k", n)])
            errors.extend(r for r in replies if r != "OK")
            state["writes"] += 1

    def wait_for_writes():
        goal = state["writes"] + 15
        wait_until(lambda: state["writes"] >= goal)

    def old_logins(c):
        return [x for x in clients(c) if x["password-hash"] == prefix_of("old")]

    assert cluster[0].ask("ACL", "SETUSER", "app", "on", ">old", "~app:*", "+@all", "-acl") == "OK"
    load = Workers(work, [(s,) for s in cluster])
    with load, cluster[0].conn() as admin:
        with cluster[0].conn(user="app", password="old") as slow:
            wait_for_writes()
            assert admin("ACL", "SETUSER", "app", ">new") == "OK"
            state["password"] = "new"
            wait_for_writes()
            wait_until(lambda: len(old_logins(admin)) == 1)
            assert {"user": "app", "auth": "password", "tls": "no"}.items() <= \
                old_logins(admin)[0].items()
            # A user who may not read password hashes sees only its own prefix.
            assert [x["password-hash"] for x in clients(slow) if x["password-hash"]] == \
                [prefix_of("old")]
        for server in cluster:
            with server.conn() as c:
                wait_until(lambda c=c: not old_logins(c))
        assert admin("ACL", "SETUSER", "app", "<old") == "OK"
        wait_for_writes()
    assert not errors
    assert cluster[1].ask("AUTH", "app", "old") == WRONGPASS


def test_backups_contain_the_users(cluster, make_cluster, tmp_path):
    def tool(name, server, user, password, *args):
        (tmp_path / "password").write_text(password)
        return run(name, "--server", address(server), "--user", user, "--password-file",
                   tmp_path / "password", *args, timeout=90)

    source = cluster[0]
    assert source.ask("SET", "saved", "1") == "OK"
    assert source.ask("ACL", "SETUSER", "root", ">source", *FULL) == "OK"
    assert source.ask("ACL", "SETUSER", "job", ">job", *FULL, "-acl") == "OK"
    assert source.ask("ACL", "SETUSER", "default", "-keys") == "OK"
    done = tool("backup", source, "root", "source", "--json", tmp_path / "full")
    assert json.loads(done.stdout)["has_users"], done
    assert b"source".hex() not in (tmp_path / "full" / "manifest").read_text()
    done = tool("backup", source, "job", "job", tmp_path / "data")
    assert done.returncode == 0 and "the backup has no users" in done.stderr
    assert "\nusers " not in (tmp_path / "data" / "manifest").read_text()

    target = make_cluster(1)[0]
    assert target.ask("ACL", "SETUSER", "root", ">target", *FULL) == "OK"
    assert target.ask("ACL", "SETUSER", "loader", ">loader", *FULL, "-acl") == "OK"
    assert target.ask("ACL", "SETUSER", "default", "off") == "OK"
    done = tool("restore", target, "loader", "loader", tmp_path / "full")
    assert done.returncode == 1 and "--no-users" in done.stderr
    assert as_admin(target, "DBSIZE") == "0"
    assert tool("restore", target, "loader", "loader", "--no-users",
                tmp_path / "full").returncode == 0
    assert target.ask("AUTH", "job", "job") == WRONGPASS

    done = tool("restore", target, "root", "target", "--continue", tmp_path / "full")
    assert done.returncode == 0 and "'root' differs" in done.stderr
    assert target.ask("AUTH", "job", "job") == target.ask("AUTH", "root", "target") == "OK"
    done = tool("restore", target, "root", "target", "--overwrite", "--yes", tmp_path / "full")
    assert done.returncode == 0 and "'default' differs" in done.stderr
    assert target.ask("GET", "saved").code == "NOAUTH"
    with target.conn(user="root", password="source") as c:
        assert c("GET", "saved") == b"1"
        assert c("ACL", "GETUSER", "job") == source.ask("ACL", "GETUSER", "job")


def test_logins_survive_the_loss_of_the_quorum_and_restarts(make_cluster):
    cluster = make_cluster(3, args=["--request-timeout", "1s"])
    survivor, absent = cluster[1], cluster[2]
    assert cluster[0].ask("ACL", "SETUSER", "app", ">first", *FULL) == "OK"
    absent.kill9()
    wait_until(lambda: cluster[0].ask("ACL", "SETUSER", "app", "resetpass", ">second") == "OK")
    for server in cluster.others(absent):
        server.kill9()
    cluster.restart(survivor)
    assert survivor.ask("AUTH", "app", "second") == "OK"
    assert survivor.ask("AUTH", "app", "first") == WRONGPASS
    assert survivor.ask("ACL", "SETUSER", "app", ">third").code == "NOQUORUM"

    cluster.restart(cluster[0])
    wait_until(lambda: cluster[0].ask("ACL", "SETUSER", "default", "off") == "OK")
    assert survivor.ask("AUTH", "app", "third") == WRONGPASS
    # A returning server and a new server have the change when they first reply.
    for server, join in ((absent, None), (cluster.new_server(), survivor.advertised)):
        server.start(join)
        assert wait_until(lambda s=server: s.ask("PING"), every_s=0.001).code == "NOAUTH"
        assert server.ask("AUTH", "app", "second") == "OK"


def test_a_login_from_before_the_users_arrived_is_checked_again(make_cluster):
    cluster = listed(make_cluster, 2)
    member, empty = cluster.servers
    start(cluster, empty)
    with empty.conn() as early:
        assert early("AUTH", "app", "secret").code == early("GET", "a").code == "LOADING"
        empty.pause()
        member.args = []
        cluster.restart(member)
        assert member.ask("SET", "a", "1") == "OK"
        assert member.ask("ACL", "SETUSER", "app", ">secret", *FULL) == "OK"
        assert member.ask("ACL", "SETUSER", "default", "off") == "OK"
        empty.resume()

        def ended_loading():
            reply = early("GET", "a")
            return [reply] if not (isinstance(reply, Error) and reply.code == "LOADING") else None
        assert wait_until(ended_loading, every_s=0.002)[0].code == "NOAUTH"
        wait_until(lambda: early("AUTH", "app", "secret") == "OK")


def test_password_file_and_client_certificates(make_cluster, tmp_path):
    (tmp_path / "password").write_text("from-file\n")
    cluster = make_cluster(1, tls=True, password="from-file", args=[
        "--password-file", tmp_path / "password", "--tls-auth-clients-user", "CN"])
    server = cluster[0]

    def certified(name):
        leaf = cluster.authority.issue(name, hosts=(), server=False)
        return server.conn(ssl_context=cluster.authority.ssl_context(leaf))

    with server.conn(password="from-file") as admin:
        for rule in (">other", "<from-file", "nopass", "resetpass", "#" + "0" * 64):
            assert "come from password-file" in admin("ACL", "SETUSER", "default", rule)
        assert "come from password-file" in admin("CONFIG", "SET", "requirepass", "other")
        assert admin("ACL", "SETUSER", "default", "reset", *FULL, "-keys") == "OK"
        assert server.ask("AUTH", "from-file") == "OK" and admin("KEYS", "*").code == "NOPERM"
        assert hashlib.sha256(b"from-file").hexdigest().encode() in admin("ACL", "LIST")[0]

        assert admin("ACL", "SETUSER", "app", "on", "~app:*", "+@all") == "OK"
        assert admin("ACL", "SETUSER", "disabled", "~*", "+@all") == "OK"
        with certified("app") as c:
            assert c("SET", "app:a", 1) == "OK" and c("GET", "b").code == "NOPERM"
            assert b"tls=yes auth=certificate" in c("CLIENT", "INFO")
            assert c("AUTH", "from-file") == "OK" and c("RESET") == "RESET"
            assert c("ACL", "WHOAMI") == b"app"
        assert server.ask("AUTH", "app", "") == WRONGPASS
        for name in ("disabled", "stranger"):
            with certified(name) as c:
                assert c("PING").code == "NOAUTH"


@pytest.mark.parametrize("flags, remote", [("", "WRONGPASS"), ("--insecure", "OK")])
def test_nopass_works_only_on_loopback_or_with_insecure(tmp_path, flags, remote):
    unshare = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child"]
    if subprocess.run([*unshare, "true"], check=False).returncode != 0:
        pytest.skip("needs network namespaces")
    done = subprocess.run([*unshare, "bash", "-ec", f"""
        ip link set lo up; ip address add 10.1.1.1/32 dev lo; echo secret > password
        {SENNIT} server --data d --client 0.0.0.0:6379 --advertise-client 10.1.1.1:6379 \
            --peer 127.0.0.1:16379 --http off --password-file password {flags} >&2 &
        until redis-cli -s d/admin.sock ACL SETUSER open on nopass | grep OK; do sleep 0.05; done
        redis-cli -h 127.0.0.1 AUTH open any
        redis-cli -h 10.1.1.1 AUTH open any
        """], cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False)
    assert done.stdout.split()[:3] == ["OK", "OK", remote], done


@pytest.mark.slow
def test_a_server_without_users_is_no_way_around_them(make_cluster):
    old = level_3()
    cluster = make_cluster(2, binary=old)
    first, last = cluster.servers
    wait_until(lambda: level_of(cluster, last) == 3)

    def upgrade(server):
        assert server.terminate() == 0
        copy_data(server.data, server.data + ".level-3")
        server.binary = SENNIT
        cluster.restart(server)

    def assert_locked_out(server, join=None, code=1, reason="version"):
        """The old program exits, and until then reads and forwards nothing."""
        server.binary = old
        server.start(join).process.expect_exit()

        def has_exited():
            if not server.is_running:
                return True
            # The server may exit at any moment, also between the two replies.
            with contextlib.suppress(OSError, Closed), Conn(server.port, timeout=0.3) as c:
                c.send_raw(encode("GET", "private") + encode("SET", "forwarded", 1))
                for _ in range(2):
                    if not isinstance(reply := c.read(), Error):
                        served.append(reply)
            return False
        served = []
        wait_until(has_exited, 30)
        assert not served and server.process.returncode == code
        assert reason in server.log_text().splitlines()[-1]

    upgrade(first)
    for command in (("ACL", "SETUSER", "app"), ("ACL", "DELUSER", "app"),
                    ("CONFIG", "SET", "requirepass", "secret")):
        assert "finish the upgrade" in first.ask(*command)
    assert first.ask("ACL", "DUMP") == b""
    upgrade(last)
    # After skipping a level, the servers reconnect. A change of users does not wait for that.
    wait_until(lambda: all(level_of(cluster, s) > 4 for s in cluster))
    cluster.wait_ready()
    wait_until(lambda: first.ask("ACL", "SETUSER", "root", ">secret", *FULL) == "OK")
    wait_until(lambda: first.ask("SET", "private", "data") == "OK")
    assert first.ask("ACL", "SETUSER", "default", "off") == "OK"
    assert last.ask("GET", "private").code == "NOAUTH"

    last.kill9()
    assert_locked_out(last, code=2, reason="format")  # With the directory that knows the users.
    shutil.rmtree(last.data)
    os.rename(last.data + ".level-3", last.data)
    assert_locked_out(last)  # With the directory from before the upgrade.
    assert_locked_out(cluster.new_server(), first.advertised)  # With an empty directory.
    with first.conn(user="root", password="secret") as c:
        assert c("GET", "forwarded") is None and len(c("SERVER", "LIST")) == 2
