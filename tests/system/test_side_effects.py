# SPDX-License-Identifier: Apache-2.0
"""An administrative command keeps regions, locks and users safe, or warns of its side effects."""
import itertools
import json
import pathlib

import pytest

from cluster import Cluster, run, wait_until
from mirror_process import Mirror
from retries import retry_unless
from terminal import on_a_terminal
from test_regions import command, info, start, wait_layout

numbers = itertools.count()


@pytest.fixture
def name():
    return f"k{next(numbers)}"


@pytest.fixture(scope="module")
def cluster():
    """One server in each of three regions. Keyspace `default` is stored only in eu."""
    with Cluster(0, regions=["eu", "us", "ap"], http=True) as made:
        start(lambda *_, **__: made, ["eu", "us", "ap"])
        assert command(made[0], "KEYSPACE ALTER default REGIONS eu:1") == "OK"
        wait_layout(made, "default", "eu")
        yield made


def words(server, line):
    return [*line.split(), "--server", f"{server.host}:{server.port}"]


def cli(server, line):
    return run(*words(server, line), timeout=90)


def warnings(server, line):
    reply = command(server, f"{line} DRYRUN")
    retry_unless(isinstance(reply, list), reply)
    return [warning.decode() for warning in reply]


def assert_warns(server, line, *texts):
    """Checks that the command has one warning for each of the texts, and no others."""
    found = warnings(server, line)
    assert len(found) == len(texts) and all(t in w for t, w in zip(texts, found)), found


def wait_event(server, text):
    def is_logged():
        events = json.loads(server.http_get("/api/events").text)["events"]
        return any(text in e["text"] and e["severity"] == "warning" for e in events)
    wait_until(is_logged, what=f"an event with '{text}'", every_s=0.1)


def acquire(server, lock):
    def attempt():
        reply = server.ask("LOCK", "ACQUIRE", lock, 600000)
        return isinstance(reply, int) and reply
    return wait_until(attempt, what="the lock")


def stores(server, value):
    def search():  # Fails, and is repeated, if the server renames a file meanwhile.
        files = (path for path in pathlib.Path(server.data).rglob("*") if path.is_file())
        return [any(value in path.open("rb").read(64 << 20) for path in files)]
    return wait_until(search)[0]


# ---- regions ----

@pytest.mark.parametrize("options, texts", [("", []), ("REPLICAS 3", ["are ignored"])])
def test_adopt_keeps_the_keys_in_their_regions(cluster, name, options, texts):
    secret = f"resident-of-eu-{name}".encode()
    assert cluster[0].ask("SET", f"{name}:1", secret) == "OK"
    create = f"KEYSPACE CREATE {name} MODE raft {options} ADOPT"
    assert_warns(cluster[0], create, *texts)
    assert command(cluster[0], create) == "OK"
    assert info(cluster[0], name)["regions"] == "eu:1"
    wait_layout(cluster, name, "eu")
    assert cluster[0].ask("GET", f"{name}:1") == secret
    assert [stores(server, secret) for server in cluster] == [True, False, False]


def test_adopt_refuses_options_that_need_other_regions(cluster, name):
    reply = command(cluster[0], f"KEYSPACE CREATE {name} MODE primary ACK 1 ADOPT")
    assert reply.code == "BADPOLICY" and "ADOPT uses those of keyspace 'default'" in reply


def test_commands_that_allow_other_regions_warn(cluster, name):
    server, outside = cluster[0], "regions outside eu:1"
    assert_warns(server, f"KEYSPACE CREATE {name} MODE raft", outside)
    assert_warns(server, f"KEYSPACE CREATE {name} MODE raft REGIONS none ADOPT", outside)
    assert_warns(server, "KEYSPACE ALTER default REGIONS eu:1,us:1", outside)
    assert_warns(server, f"KEYSPACE CREATE {name} MODE raft REGIONS us:1")
    assert command(server, f"KEYSPACE CREATE {name} MODE raft REGIONS us:1") == "OK"
    assert_warns(server, f"KEYSPACE DROP {name}", "regions outside us:1")


def test_swapdb_logs_a_change_of_regions(cluster, name):
    assert command(cluster[0], f"KEYSPACE CREATE {name} MODE raft REGIONS us:1 DATABASE 3") == "OK"
    assert command(cluster[0], "SWAPDB 3 4") == "OK"
    wait_event(cluster[0], "database 3 can be stored in regions outside us:1")


# ---- the command line ----

def test_a_terminal_is_asked_and_a_script_is_warned(cluster, name):
    server = cluster[1]
    assert command(server, f"KEYSPACE CREATE {name} MODE raft REGIONS eu:1") == "OK"
    alter, warning = f"keyspace alter {name} REGIONS", f"{name} can be copied to regions outside"
    shown, code = on_a_terminal(*words(server, f"{alter} eu:1,us:1"), typed="n\n")
    assert code == 1 and shown.index(warning) < shown.index("Continue?")
    assert info(server, name)["regions"] == "eu:1" and warning not in server.log_text()

    shown, code = on_a_terminal(*words(server, f"{alter} eu:1,us:1 --yes"))
    assert code == 0 and warning in shown and "Continue?" not in shown
    wait_until(lambda: warning in server.log_text())
    wait_event(cluster[2], warning)
    done = cli(server, f"{alter} eu:1,ap:1")
    assert (done.returncode, done.stdout) == (0, "OK\n") and warning in done.stderr
    shown, code = on_a_terminal(*words(server, f"{alter} eu:1"))
    assert (shown.strip(), code) == ("OK", 0)


def test_a_dry_run_reports_errors_and_changes_nothing(one, name):
    server = one[0]
    assert warnings(server, f"KEYSPACE CREATE {name} MODE raft") == []
    assert command(server, f"KEYSPACE INFO {name}").code == "NOKEYSPACE"
    assert cli(server, f"keyspace create {name} MODE raft ADOPT DRYRUN").returncode == 2
    for line in ("KEYSPACE DROP default", f"KEYSPACE DROP {name}", "KEYSPACE ALTER default ACK 1",
                 "KEYSPACE ALTER default READ any MODE", "KEYSPACE DROP default now",
                 "SERVER DRAIN s1", "SERVER REMOVE nobody"):
        assert command(server, f"{line} DRYRUN").code
        assert command(server, f"{line} DRYRUN") == command(server, line)


# ---- locks ----

def test_a_new_prefix_does_not_grant_a_held_lock_again(one, name):
    server = one[0]
    token = acquire(server, f"{name}:job")
    assert command(server, f"KEYSPACE CREATE {name} MODE raft").code == "KEYSEXIST"
    assert command(server, f"KEYSPACE CREATE {name} MODE raft ADOPT") == "OK"
    assert command(server, f"KEYSPACE FLUSH {name}") == "OK"
    assert server.ask("LOCK", "ACQUIRE", f"{name}:job", 1000) is None
    assert server.ask("LOCK", "RELEASE", f"{name}:job", token) == 1


def test_commands_that_end_locks_warn_on_any_server(cluster, name):
    remote, primary = cluster[2], "MODE primary ACK async READ any"
    token = acquire(remote, f"{name}:job")
    assert_warns(remote, f"KEYSPACE CREATE other {primary} ADOPT")
    assert_warns(remote, f"KEYSPACE CREATE {name} {primary} ADOPT", "has 1 held lock")
    assert command(remote, f"KEYSPACE CREATE {name} MODE raft ADOPT") == "OK"
    assert remote.ask("LOCK", "RENEW", f"{name}:job", token, 600000) == "OK"
    assert_warns(remote, f"KEYSPACE ALTER {name} {primary}", "has 1 held lock")
    assert_warns(remote, f"KEYSPACE DROP {name}", "other clients can acquire")
    assert remote.ask("LOCK", "RELEASE", f"{name}:job", token) == 1
    assert_warns(remote, f"KEYSPACE DROP {name}")
    assert command(remote, f"KEYSPACE ALTER {name} {primary}") == "OK"
    wait_event(cluster[0], f"clients of keyspace {name} have used locks")


# ---- guarantees, limits and scripts ----

def test_weaker_default_values_warn(one, name):
    server = one[0]
    for line in ("KEYSPACE CREATE other MODE primary ADOPT", f"KEYSPACE ALTER {name} MODE primary"):
        command(server, f"KEYSPACE CREATE {name} MODE raft")
        assert_warns(server, line, "ACK async by default", "READ any by default")
        assert_warns(server, f"{line} ACK async READ any")
        assert_warns(server, f"{line} ACK 1 READ lease", "will refuse all writes")


def test_size_limits_warn(make_cluster):
    server = make_cluster(1)[0]
    assert_warns(server, "KEYSPACE ALTER default MAXMEMORY 1000 EVICT lru")
    assert server.ask("SET", "a:1", "x" * 5000) == "OK"
    wait_until(lambda: warnings(server, "KEYSPACE ALTER default MAXMEMORY 1000"))
    assert_warns(server, "KEYSPACE ALTER default MAXMEMORY 1000", "writes fail with OOM")
    assert command(server, "KEYSPACE ALTER default MAXMEMORY 1mb EVICT lru REPLICAS 5") == "OK"
    wait_until(lambda: info(server, "default")["data_size"] == 5067)
    assert_warns(server, "KEYSPACE ALTER default MAXMEMORY 6000")
    assert_warns(server, "KEYSPACE ALTER default MAXMEMORY 1000", "holds 5067 bytes")
    assert_warns(server, "KEYSPACE ALTER default MAXMEMORY 0", "its share of --memory")
    assert_warns(server, "KEYSPACE ALTER default MAXMEMORY 0 EVICT none")
    adopt = "KEYSPACE CREATE a MODE raft ADOPT"
    assert_warns(server, adopt, "REPLICAS 3 by default", "its size is unlimited")


def test_separating_the_keys_of_scripts_warns(cluster, name):
    user, operator = cluster[1], cluster[2]
    assert user.ask("EVAL", "return 1", 2, f"{name}:a", f"{name}:b") == 1
    assert user.ask("EVAL", "return 1", 2, f"{name}x:{{t}}", "{t}") == 1
    assert_warns(operator, "KEYSPACE ALTER default SHARDS 2", "1 script or blocking command")
    assert_warns(operator, f"KEYSPACE CREATE {name} MODE raft ADOPT")
    assert_warns(operator, f"KEYSPACE CREATE {name} MODE raft SHARDS 2 ADOPT", "hash tags")
    assert_warns(operator, f"KEYSPACE CREATE {name}x MODE raft ADOPT", "inside and outside")
    assert_warns(operator, "KEYSPACE CREATE other MODE raft SHARDS 2 ADOPT")
    assert command(user, f"KEYSPACE CREATE {name}x MODE raft ADOPT") == "OK"
    assert user.ask("EVAL", "return 1", 2, f"{name}x:{{t}}", "{t}").code == "CROSSSLOT"


def test_adopt_warns_of_mirrors(make_cluster):
    source, target = make_cluster(1), make_cluster(1)
    assert source[0].ask("SET", "a:1", 1) == "OK"
    with Mirror(source[0], target[0], "default"):
        wait_until(lambda: target[0].ask("EXISTS", "a:1") == 1, 60)
    assert_warns(source[0], "KEYSPACE CREATE a MODE raft ADOPT", "moved keys as deleted")
    assert_warns(target[0], "KEYSPACE CREATE a MODE raft MIRROR yes ADOPT", "has MIRROR yes")


# ---- servers ----

def test_a_drain_that_leaves_too_few_followers_warns(make_cluster):
    server = make_cluster(2)[0]
    for keyspace, ack in (("a", "1"), ("b", "all"), ("c", "async")):
        assert command(server, f"KEYSPACE CREATE {keyspace} MODE primary ACK {ack}") == "OK"
    warning = "keyspace a will refuse all writes"
    assert_warns(server, "SERVER REMOVE s2 SHRINK", warning)
    shown, code = on_a_terminal(*words(server, "cluster drain s2 --shrink"), typed="n\n")
    assert code == 1 and warning in shown
    wait_until(lambda: server.ask("SET", "a:1", 1) == "OK")  # The follower may still be starting.
    done = cli(server, "cluster drain s2 --shrink --no-wait")
    assert (done.returncode, done.stdout) == (0, "OK\n") and warning in done.stderr
    wait_until(lambda: warning in server.log_text())


# ---- restore ----

@pytest.fixture(scope="module")
def backup(tmp_path_factory):
    """A backup in which the user `default` is disabled and keyspace `people` is stored in eu."""
    folder = tmp_path_factory.mktemp("side-effects")
    (folder / "password").write_text("secret")
    with Cluster(0, regions=["eu"]) as source:
        server = start(lambda *_, **__: source, ["eu"])[0]
        for line in ("KEYSPACE CREATE people MODE raft REGIONS eu:1", f"SET people:1 {'x' * 5000}",
                     "ACL SETUSER admin on >secret ~* &* +@all", "ACL SETUSER default off"):
            assert command(server, line) == "OK"
        done = cli(server, f"backup --user admin --password-file {folder}/password {folder}/backup")
        assert done.returncode == 0, done
    return folder


def test_a_restore_keeps_a_default_user_that_has_a_password_file(make_cluster, backup):
    login = f"--password-file {backup}/password"
    server = make_cluster(1, args=login.split(), password="secret")[0]
    done = cli(server, f"restore {login} --no-regions {backup}/backup")
    assert done.returncode == 0 and "'default' differs from the backup and was kept" in done.stderr
    assert "disables" not in done.stderr
    assert server.ask("AUTH", "secret") == server.ask("AUTH", "admin", "secret") == "OK"
    done = cli(server, f"restore {login} --no-regions --overwrite {backup}/backup")
    assert done.returncode == 0 and "disables the user 'default'" in done.stderr


def test_a_restore_warns_of_users(make_cluster, backup):
    server = make_cluster(1)[0]
    shown, code = on_a_terminal(*words(server, f"restore --no-regions {backup}/backup"),
                                typed="n\n")
    assert code == 1 and server.ask("DBSIZE") == 0
    assert shown.index("disables the user 'default'") < shown.index("Continue?")

    done = cli(server, f"restore --no-regions {backup}/backup")
    assert done.returncode == 0 and "disables the user 'default'" in done.stderr
    assert server.ask("GET", "people:1").code == "NOAUTH"


def test_a_restore_warns_of_new_options_for_default(make_cluster, tmp_path):
    server = start(make_cluster, ["eu", "us"])[0]
    assert command(server, "KEYSPACE ALTER default REGIONS us:1") == "OK"
    assert cli(server, f"backup {tmp_path}/us").returncode == 0
    assert command(server, "KEYSPACE ALTER default REGIONS eu:1") == "OK"
    shown, code = on_a_terminal(*words(server, f"restore {tmp_path}/us"), typed="n\n")
    assert code == 1 and "can be copied to regions outside eu:1" in shown
    assert info(server, "default")["regions"] == "eu:1"
