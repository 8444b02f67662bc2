# SPDX-License-Identifier: Apache-2.0
"""/api/status and /api/events describe the cluster, also while it fails.

The commands that the health summary offers are run as printed, in a shell."""
import concurrent.futures
import contextlib
import datetime
import json
import os
import pathlib
import re
import signal
import subprocess
import time

import pytest

import sites
from cluster import SENNIT, Cluster, free_port, run, wait_until
from retries import retry_unless
from test_full import fill_up, small_disk, with_ballast  # noqa: F401 (a fixture)
from test_upgrade_level_3 import old  # noqa: F401 (a fixture)
from wire import Error

MODES = {"orders": "MODE raft SHARDS 4", "cache": "MODE primary ACK async DURABILITY memory",
         "carts": "MODE multi CONFLICT lww", "config": "MODE paxos"}
NASTY = b"<img src=x onerror=alert(1)>\"'\\\x1b[31m\r\n\xff\xc2\x9b\xe2\x80\xae \xc3\xa9"
NASTY_AS_TEXT = NASTY.decode(errors="backslashreplace")


def get(server, path):
    response = server.http_get(path)
    assert response.status == 200, response
    assert not re.search(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e<]", response.text[:-1])
    return json.loads(response.text)


def status(server):
    return get(server, "/api/status")


def wait_status(server, condition, within_s=30):
    def met():
        seen = status(server)
        retry_unless(condition(seen), seen["health"])
        return seen
    return wait_until(met, within_s, every_s=0.2)


def wait_level(server, level):
    return wait_status(server, lambda seen: seen["health"]["level"] == level)


def named(rows):
    return {row["name"]: row for row in rows}


def events(server, after=0):
    return get(server, f"/api/events?after={after}")["events"]


def wait_event(server, kind, pattern, after=0):
    def found():
        all_events = events(server, after)
        matches = [e for e in all_events if e["kind"] == kind and re.search(pattern, e["text"])]
        retry_unless(matches, [e["text"] for e in all_events])
        return matches[-1]
    return wait_until(found, 30, every_s=0.2)


def cli_status(server, *args):
    return run("status", "--server", f"{server.host}:{server.port}", *args).stdout


def shell(command):
    """Starts a command as an operator would, with sennit in the PATH."""
    path = f"{os.path.dirname(SENNIT)}:{os.environ['PATH']}"
    return subprocess.Popen(["sh", "-c", command], env={**os.environ, "PATH": path}, cwd="/",
                            stdin=subprocess.DEVNULL, start_new_session=True)


@contextlib.contextmanager
def running(command):
    process = shell(command)
    try:
        yield
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def create_modes(cluster):
    for name, options in MODES.items():
        assert cluster[0].ask("KEYSPACE", "CREATE", name, *options.split()) == "OK"
    cluster.wait_ready()


@pytest.fixture(scope="module")
def modes():
    with Cluster(3, zones=["a", "b", "c"], http=True, partitions=True) as cluster:
        create_modes(cluster)
        yield cluster


def test_all_four_modes(modes):
    for name in MODES:
        with modes[1].conn() as c:  # A follower may lag for any other connection.
            assert c("SET", f"{name}:a", "1") == "OK"
            assert c("GET", f"{name}:a") == b"1"
        assert modes[1].ask("LPUSH", f"{name}:a", "1").code == "WRONGTYPE"
    seen = wait_status(modes[0], lambda seen: all(
        k["keys"] == 1 and k["traffic"]["s2"]["errors"] == 1
        for k in seen["keyspaces"] if k["name"] in MODES) and seen["health"]["level"] == "healthy")
    assert seen["server"] == "s1" and abs(seen["time_ms"] / 1000 - time.time()) < 60
    assert seen["health"]["summary"] == json.loads(cli_status(modes[0], "--json"))["summary"]
    assert seen["health"]["command"] is None and len(seen["bucket_limits_us"]) == 18
    assert f"dashboard: {modes[2].http_url}/\n" in cli_status(modes[2])
    for server, zone, row in zip(modes, "abc", seen["servers"]):
        assert (row["name"], row["zone"], row["reachable"]) == (server.name, zone, True)
        assert f"http://{row['http']}" == server.http_url and sum(row["wal_sync"]) > 0
        assert row["info"]["run_id"] == server.info()["run_id"]

    keyspaces = named(seen["keyspaces"])
    assert {name: (k["mode"], k["guarantee"], k["health"]["failures_tolerated"])
            for name, k in keyspaces.items() if name in MODES} == {
        "orders": ("raft", "on 2 disks before OK", 1),
        "cache": ("primary", "in the memory of 1 server before OK", 1),
        "carts": ("multi", "on 1 disk before OK", 2),
        "config": ("paxos", "on 2 disks before OK", 1)}
    assert keyspaces["cache"]["policy"]["ack"] == "async"
    assert keyspaces["orders"]["policy"]["shards"] == 4
    for name, role, count in (("orders", "leader", 4), ("orders", "follower", 8),
                              ("carts", "replica", 3), ("config", "replica", 3)):
        assert sum(p[role] for p in keyspaces[name]["placement"].values()) == count
    for name in MODES:
        traffic = keyspaces[name]["traffic"]
        assert (sum(traffic["s2"]["reads"]), sum(traffic["s2"]["writes"])) == (1, 2)
        assert sum(traffic["s3"]["writes"]) == 0
    assert (len(seen["shards"]), seen["shards_omitted"], seen["keyspaces_omitted"]) == (9, 0, 0)


def test_concurrent_requests_share_a_query(modes):
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        times = sorted(set(pool.map(lambda _: status(modes[0])["time_ms"], range(40))))
    assert all(later - earlier >= 190 for earlier, later in zip(times, times[1:]))


def test_keyspace_changes_are_events_on_every_server(modes):
    # One event has the elections of a second, and names only two keyspaces.
    wait_event(modes[2], "election", "orders")
    for command in ("CREATE k MODE raft SHARDS 12", "ALTER k READ any"):
        assert modes[0].ask("KEYSPACE", *command.split()) == "OK"
    wait_event(modes[2], "election", r"became the leader of .*\b\d+ shards of k\b")
    assert modes[0].ask("KEYSPACE", "DROP", "k") == "OK"
    for server in modes:
        dropped = wait_event(server, "keyspace", "^Keyspace k was dropped$")
        wait_event(server, "keyspace", "^Keyspace k was created with MODE raft .*SHARDS 12")
        wait_event(server, "keyspace", "^Keyspace k was changed to .*READ any")
        assert all(e["id"] > dropped["id"] for e in events(server, dropped["id"]))
    # s3 was not running when s2 joined.
    assert wait_event(modes[2], "join", "^s2 joined")["server"] == "s2"


def test_names_stay_text_and_passwords_stay_secret(modes):
    server = modes[1]
    with server.conn() as c:
        assert c("CONFIG", "SET", "slowlog-log-slower-than", "0") == "OK"
        c("EVAL", "redis.log(redis.LOG_WARNING, ARGV[1])", 0, NASTY)
        assert c("SET", NASTY, "x" * 10000) == "OK"
        for command in ("AUTH hunter2", "AUTH default hunter2", "HELLO 2 AUTH default hunter2",
                        "CONFIG SET requirepass hunter2", "CONFIG SET masterauth hunter2",
                        "ACL SETUSER u >hunter2", "MIGRATE h 1 k 0 1 AUTH hunter2",
                        "SENTINEL SET default auth-pass hunter2"):
            c(*command.split())
        assert c("CONFIG", "SET", "requirepass", "") == "OK"
        assert c("CONFIG", "SET", "slowlog-log-slower-than", "10000000") == "OK"
        assert isinstance(c("KEYSPACE", "CREATE", NASTY, "MODE", "raft"), Error)
        assert isinstance(c("CLIENT", "SETNAME", NASTY), Error)
    slow = wait_status(modes[0], lambda seen: any(
        NASTY_AS_TEXT in s["command"] and s["command"][0] == "SET" and s["server"] == "s2"
        for s in seen["slow_commands"]))["slow_commands"]
    assert "hunter2" not in str(slow) and len(str(slow)) < 5000
    assert [s["time_ms"] for s in slow] == sorted((s["time_ms"] for s in slow), reverse=True)
    lines = [line for s in modes
             for line in pathlib.Path(s.log).read_bytes().decode().split("\n")[:-1]]
    assert all(re.match(r"\d{4}-", line) and line.isprintable() for line in lines)
    assert any(line.endswith(r"\x1b[31m\x0d\x0a\xff\xc2\x9b\xe2\x80\xae é") for line in lines)


@pytest.mark.parametrize("flag", ["--name", "--zone", "--advertise-client"])
def test_a_server_cannot_have_a_name_with_markup(tmp_path, flag):
    done = run("server", "--data", tmp_path, "--client", f"127.0.0.1:{free_port()}",
               flag, "<b>\x1b[31m:1")
    assert done.returncode == 2 and flag in done.stderr


def test_a_partition(modes):
    lone, other = modes[2], modes[0]
    after = events(other)[-1]["id"]
    modes.isolate(lone)
    for server in (lone, other):
        assert server.ask("SET", b"carts:" + NASTY, server.name) == "OK"
    alone = wait_level(lone, "unavailable")
    assert "s3 (the server queried) cannot reach the other 2" in alone["health"]["summary"]
    assert named(alone["keyspaces"])["carts"]["health"]["writable"]
    assert alone["keyspaces"][0]["health"]["level"] == "unavailable"
    seen = wait_level(other, "at-risk")
    assert [s["reachable"] for s in seen["servers"]] == [True, True, False]
    wait_event(other, "server-down", "^s3 is unreachable from s1$", after)

    modes.heal()
    sites.meet(modes, ["carts"])
    seen = wait_status(other, lambda s: s["conflicts"] and s["health"]["level"] == "healthy")
    assert [(c["keyspace"], c["key"]) for c in seen["conflicts"]] == \
        [("carts", "carts:" + NASTY_AS_TEXT)]
    assert named(seen["keyspaces"])["carts"]["conflicts"] == 1
    wait_event(other, "server-up", "^s3 is reachable", after)


def test_a_killed_leader_and_a_lost_quorum(make_cluster, tmp_path):
    directory = tmp_path / "it's $(a) directory"
    directory.mkdir()
    cluster = make_cluster(3, http=True, directory=str(directory))
    leader = cluster.wait_leader()
    survivor, second = cluster.others(leader)
    after = wait_event(survivor, "election", "default")["id"]

    # Nobody asks for the status when the failures begin.
    leader.kill9()
    elected = wait_event(survivor, "election", f"^(?!{leader.name})s. .*default", after)
    assert elected["server"] == cluster.wait_leader(server=survivor).name
    wait_event(survivor, "health", f"is unreachable \\({leader.name}\\); at risk since", after)
    killed_ms = time.time() * 1000
    second.kill9()
    wait_event(survivor, "health", "^Reads and writes to default have failed since", after)
    asked_ms = time.time() * 1000

    seen = status(survivor)
    health = seen["health"]
    assert health["level"] == "unavailable" and killed_ms - 100 < health["since_ms"] < asked_ms
    since = datetime.datetime.fromtimestamp(health["since_ms"] / 1000, datetime.timezone.utc)
    assert f"have failed since {since:%H:%M} UTC: " in health["summary"]
    text = cli_status(survivor)
    assert text.startswith(health["headline"] + "\n") and f" run: {health['command']}\n" in text
    lines = text.splitlines()
    names = sorted((leader.name, second.name))
    assert sorted(re.findall(r"^    run: .* --name (s\d) ", text, re.M)) == names
    assert sorted(re.match(r"  to do: restart (s\d), (s\d);", lines[1]).groups()) == names
    assert "cannot reach" not in text and "\n" not in health["command"]
    assert "keyspace_unwritable" in [p["code"] for p in seen["problems"]]
    down = named(seen["servers"])[leader.name]
    assert (down["reachable"], down["info"]) == (False, None) and down["last_seen_ms"] < killed_ms
    assert f"http://{down['http']}" == leader.http_url
    assert named(seen["keyspaces"])["default"]["placement"][leader.name]["lost"] == 1
    assert not any(shard["healthy"] or not shard["problem"] for shard in seen["shards"])

    with running(health["command"]):
        cluster.wait_writes(survivor)
        command = wait_level(survivor, "at-risk")["health"]["command"]
        assert lines[3] == f"    run: {command}"
        with running(command):
            wait_level(survivor, "healthy")
            wait_event(survivor, "restart", f"^{leader.name} restarted$")
            # The restarted server shows what happened while it was down.
            wait_event(second, "health", "have failed since")
            wait_event(leader, "election", re.escape(elected["text"]))


def test_a_hung_server(make_cluster):
    cluster = make_cluster(2, http=True)
    wait_status(cluster[0], lambda seen: seen["servers"][1]["http"])
    cluster[1].pause()
    seen = wait_status(cluster[0], lambda seen: not seen["servers"][1]["reachable"])
    assert seen["servers"][0]["info"] and seen["servers"][1]["info"] is None
    # The process still exists, so starting it again would not help.
    assert "--name s2" not in (seen["health"]["command"] or "")


def test_the_command_for_full_memory(make_cluster):
    cluster = make_cluster(3, http=True)
    server = cluster[0]
    for full in cluster:
        assert full.ask("CONFIG", "SET", "maxmemory", "50kb") == "OK"
    for full in cluster:
        wait_event(server, "memory", f"^{full.name} reached its memory limit")
    assert server.ask("SET", "a", "1").code == "FULL"
    assert shell(wait_level(server, "unavailable")["health"]["command"]).wait() == 0
    wait_level(server, "healthy")
    assert server.ask("SET", "a", "1") == "OK"
    wait_event(server, "memory", "below its memory limit")


def test_the_command_for_a_server_that_is_gone(make_cluster):
    cluster = make_cluster(4, http=True, args=["--replace-after", "1s"])
    cluster[2].kill9()
    seen = wait_status(cluster[0], lambda seen: "remove" in (seen["health"]["command"] or ""), 60)
    command = f"sennit cluster remove s3 --server 127.0.0.1:{cluster[0].port}"
    assert seen["health"]["command"] == command and "no longer be used" in seen["health"]["help"]
    assert shell(command).wait() == 0
    wait_event(cluster[3], "leave", "^s3 was removed")
    wait_status(cluster[0], lambda seen: len(seen["servers"]) == 3 and not seen["health"]["help"])


def test_waiting_for_cluster_init(make_cluster):
    cluster = make_cluster(0, http=True)
    servers = [cluster.new_server() for _ in range(2)]
    for server in servers:
        server.start(join=",".join(s.advertised for s in servers))
    seen = wait_status(servers[1], lambda seen: seen["health"]["command"])
    assert (seen["health"]["level"], seen["cluster_id"], seen["keyspaces"]) == \
        ("unavailable", None, [])
    assert seen["servers"][0]["name"] == "s2" and events(servers[1]) == []
    assert shell(seen["health"]["command"]).wait() == 0
    wait_level(servers[1], "at-risk")


@pytest.mark.long
def test_discarded_writes(make_cluster):
    cluster = make_cluster(3, http=True, partitions=True)
    assert cluster[0].ask("KEYSPACE", "CREATE", "p", "MODE", "primary", "ACK", "async") == "OK"
    cluster.wait_ready()
    primary = cluster.wait_leader("p")
    other = cluster.others(primary)[0]
    cluster.isolate(primary)
    assert primary.ask("SET", "p:lost", "1") == "OK"
    cluster.wait_leader("p", other, other_than=primary)
    cluster.wait_writes(other, "p:kept")
    cluster.heal()
    event = wait_event(other, "discarded-writes", "rollback/")
    assert (event["server"], event["keyspace"], event["severity"]) == (primary.name, "p", "error")


@pytest.mark.long
def test_a_full_disk(make_cluster, small_disk):  # noqa: F811
    # If checkpoints lag, the log fills the disk, and the store then needs as much space again.
    disk = small_disk(800)
    free_some = with_ballast(disk, 450)
    server = make_cluster(1, directory=disk, http=True)[0]
    fill_up(server)
    assert wait_event(server, "disk", "cannot write")["severity"] == "error"
    command = wait_level(server, "unavailable")["health"]["command"]
    assert command == f"df -h {server.data}" and shell(command).wait() == 0
    free_some()
    wait_level(server, "at-risk")
    assert wait_event(server, "disk", "again")["severity"] == "info"


@pytest.mark.long
def test_a_mixed_cluster(make_cluster, old):  # noqa: F811
    cluster = make_cluster(2, binary=old)
    cluster.binary, cluster.http = SENNIT, True
    new = cluster.add()
    cluster.wait_ready()
    create_modes(cluster)
    seen = wait_level(new, "healthy")
    assert seen["feature_level"] == 3
    assert [(s["reachable"], s["info"] is None) for s in seen["servers"]] == \
        [(True, True), (True, True), (True, False)]
    assert all(list(k["traffic"]) == ["s3"] and len(k["placement"]) == 3
               for k in seen["keyspaces"])
    wait_event(new, "election", "^s[12] became the leader of")
    assert cli_status(cluster[0]).startswith("healthy: " + seen["health"]["summary"])
    assert not any("malformed" in server.log_text() for server in cluster)


def cpu_ms_per_document(cluster, n=5):
    """Returns the CPU time of two servers' event loops for one document of the first server."""
    def used_ms():
        return [int(pathlib.Path(f"/proc/{s.pid}/schedstat").read_text().split()[0]) / 1e6
                for s in cluster[:2]]
    samples = []
    for _ in range(n):
        time.sleep(1.8)  # The last document is no longer reused.
        before = used_ms()
        status(cluster[0])
        samples.append([round(now - then, 1) for now, then in zip(used_ms(), before)])
    return samples


@pytest.mark.long
def test_ten_thousand_shards(make_cluster):
    cluster = make_cluster(3, http=True)
    for i in range(10):
        with cluster[0].conn(timeout=120) as c:
            assert c("KEYSPACE", "CREATE", f"k{i}", "MODE", "raft", "SHARDS", 1000) == "OK"
    wait_status(cluster[0], lambda seen: seen["health"]["level"] == "healthy", 300)
    for level in ("healthy", "at-risk"):
        seen = wait_status(cluster[0], lambda seen, level=level: seen["health"]["level"] == level,
                           300)
        assert len(json.dumps(seen)) < 150_000
        print(level, "CPU ms per document at s1 and s2:", cpu_ms_per_document(cluster))
        assert len(seen["shards"]) + seen["shards_omitted"] == 10_002
        cluster[2].end()
    assert len(seen["shards"]) == 200
    assert len([e for e in events(cluster[0]) if e["kind"] == "election"]) <= 3 * 16
    wait_event(cluster[0], "join", "^s2 joined")
