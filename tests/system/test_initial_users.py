# SPDX-License-Identifier: Apache-2.0
"""The setting initial-users-file: a cluster has its users before it serves the first client."""
import hashlib
import shutil

import pytest

from cluster import Cluster, run, wait_until

USERS = "# The first users\r\nuser admin on >first ~* +@all\n\n  user app on >a (~app:* +get)"


def reply(server, user, password, *command):
    with server.conn() as c:
        login = c("AUTH", user, password)
        return c(*command) if login == "OK" else login


def check_default_is_refused(server):
    assert server.ask("PING").code == "NOAUTH"
    assert reply(server, "default", "x", "PING").code == "WRONGPASS"


def test_the_users_apply_from_the_start_and_the_cluster_overrides_them(tmp_path):
    (tmp_path / "users").write_text(USERS)
    (tmp_path / "password").write_text("first")
    with Cluster(0, args=["--initial-users-file", str(tmp_path / "users")]) as cluster:
        # The server whose address sorts first creates the cluster, so it must have the file.
        a, b, c = servers = sorted((cluster.new_server() for _ in range(3)),
                                   key=lambda s: s.advertised)
        join = ",".join(s.advertised for s in servers)
        c.args = []  # A server without the file receives the users too.
        b.args += ["--backup-to", str(tmp_path / "backup")]
        a.args += ["--backup-to", str(tmp_path / "backup")]
        for s in servers:
            s.start(join)
        wait_until(lambda: reply(a, "admin", "first", "PING") == "PONG")
        check_default_is_refused(a)
        assert reply(a, "app", "a", "SHUTDOWN").code == "NOPERM"
        assert "initial-users-file" in reply(a, "admin", "wrong", "PING")

        done = run("cluster", "init", "--wait", "--server", f"{a.host}:{a.port}",
                   "--user", "admin", "--password-file", tmp_path / "password", timeout=90)
        assert done.returncode == 0, done.stderr
        for s in servers:
            wait_until(lambda: reply(s, "app", "a", "GET", "app:1") is None)
            check_default_is_refused(s)
            assert "job failed" not in open(s.log).read()

        # Neither a restart nor a lost disk brings back an old password or a deleted user.
        wait_until(lambda: reply(a, "admin", "first", "ACL", "DELUSER", "app") in (0, 1))
        wait_until(lambda: reply(a, "admin", "first", "ACL", "SETUSER", "admin", ">second") == "OK")
        wait_until(lambda: reply(a, "admin", "second", "ACL", "SETUSER", "admin", "resetpass",
                                 ">second") == "OK")
        a.kill9()
        a.start(join)
        wait_until(lambda: reply(a, "admin", "second", "GET", "x") is None)
        b.kill9()
        shutil.rmtree(b.data)
        b.start(join)
        wait_until(lambda: reply(b, "admin", "first", "PING") == "PONG")
        with b.conn(user="admin", password="first") as stale:
            assert stale("GET", "x").code == "LOADING"
            done = run("cluster", "replace", b.name, "--server", f"{a.data}/admin.sock",
                       "--no-wait")
            assert done.returncode == 0, done.stderr
            wait_until(lambda: reply(b, "admin", "second", "GET", "x") is None, 60)
            assert stale("GET", "x").code == "NOAUTH"
        for s in (a, b):
            assert reply(s, "admin", "first", "PING").code == "WRONGPASS"
            assert reply(s, "app", "a", "PING").code == "WRONGPASS"


def test_an_existing_cluster_without_users_ignores_the_file(make_cluster, tmp_path):
    (tmp_path / "users").write_text(USERS)
    cluster = make_cluster(1)
    server = cluster[0]
    cluster.wait_writes()
    assert server.terminate() == 0
    server.args = [*server.args, "--initial-users-file", str(tmp_path / "users")]
    cluster.restart(server)
    assert reply(server, "admin", "first", "PING").code == "WRONGPASS"
    assert "initial-users-file ignored" in server.log_text()


@pytest.mark.parametrize("text, complaint", [
    ("# nobody\n", "has no users"),
    ("admin on >hunter2\n", "users:1: expected `user NAME RULE...`"),
    ("\nuser admin on hunter2\n", "users:2: Error in ACL SETUSER"),
    ("user admin" + " on" * 3000, "too many rules"),
    ("".join(f"user {i}{'x' * 200} on\n" for i in range(400)), "too many users"),
    ("user a on >x +@all\nuser b on\nuser a >hunter2\n",
     "users:3: the user 'a' is also defined on line 1"),
    ("user default off\nuser default on nopass\n", "users:2: the user 'default' is also defined"),
    (f"user a on #{'a' * 63} +get", "users:1: Error in ACL SETUSER"),
    (f"user a on #{'a' * 63}x", "users:1: Error in ACL SETUSER"),
    ("user a on +@all #hunter2 -flushall", "users:1: a word that begins with # is followed by"),
    ("user a # on", "users:1: expected `user NAME RULE...`"),
], ids=range(11))
def test_a_bad_file_is_refused_without_showing_a_password(tmp_path, text, complaint):
    (tmp_path / "users").write_text(text)
    done = run("config", "check", "--initial-users-file", tmp_path / "users", cwd=tmp_path)
    assert done.returncode == 2 and complaint in done.stderr and "hunter2" not in done.stderr


def test_a_user_that_is_named_twice_stops_a_reload_and_a_start(make_cluster, tmp_path):
    users = tmp_path / "users"
    users.write_text("user default on nopass ~* &* +@all\nuser app on >a +get\n")
    server = make_cluster(1, args=["--initial-users-file", str(users)])[0]
    assert server.ask("CONFIG", "RELOAD") == "OK"
    users.write_text(users.read_text() + "user app on >b +@all\n")
    complaint = "users:3: the user 'app' is also defined on line 2"
    assert complaint in server.ask("CONFIG", "RELOAD")
    assert reply(server, "app", "b", "PING").code == "WRONGPASS"
    users.rename(tmp_path / "removed")
    assert server.ask("CONFIG", "RELOAD") == "OK"
    (tmp_path / "removed").rename(users)
    assert server.terminate() == 0
    n_logged = server.log_text().count(complaint)
    assert server.start().process.wait(20) == 2
    assert server.log_text().count(complaint) == n_logged + 1


def test_comments_and_other_spaces_change_no_user(make_cluster, tmp_path):
    digest = hashlib.sha256(b"first").hexdigest()
    lines = [("user default on nopass ~* &* +@all", "# no password yet"),
             (f"user a on #{digest} ~a#1 +get", f"# was +@all and #{'b' * 64}"),
             ("user b on >x#y (+get ~b#1)", "#added by Kim"), ("user c off", "#"),
             ("user d off", "## +@all")]
    (tmp_path / "users").write_text("".join(
        "\t" + line.replace(" ", "\u00a0 ", 2) + f"\t{comment}\r\n" for line, comment in lines),
        encoding="utf-16")
    server = make_cluster(1, args=["--initial-users-file", str(tmp_path / "users")])[0]
    loaded = server.ask("ACL", "LIST")
    for line, _ in lines[1:]:
        _, name, *rules = line.split()
        assert server.ask("ACL", "DELUSER", name) == 1
        assert server.ask("ACL", "SETUSER", name, *rules) == "OK"
    assert len(loaded) == len(lines) and server.ask("ACL", "LIST") == loaded
