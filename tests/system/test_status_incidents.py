# SPDX-License-Identifier: Apache-2.0
"""What `sennit status` and /api/status say during an incident: the headline, the remaining
tolerance, jobs that have stopped, and settings that differ."""
import base64
import json
import os
import re
import shlex
import subprocess

import pytest

from cluster import SENNIT, run, wait_until
from live_migration import Import, run_import
from mirror_process import Mirror
from redis_servers import DEBIAN, Redis
from releases import level_4
from retries import retry_unless
from test_metrics import Metrics
from test_regions import start


def screen(server, *args):
    return run("status", "--server", f"127.0.0.1:{server.port}", *args).stdout


def report(server):
    return json.loads(run("status", "--json", "--server", f"127.0.0.1:{server.port}").stdout)


def document(server):
    return json.loads(server.http_get("/api/status").text)


def named(items):
    return {item["name"]: item for item in items}


def wait_headline(server, pattern, within_s=40):
    """Waits until both the document and the first line of the command match."""
    wait_until(lambda: re.fullmatch(pattern, document(server)["health"]["headline"]) and
               re.fullmatch(pattern, screen(server).splitlines()[0]), within_s, pattern, 0.2)


def create(server, name, options):
    assert server.ask("KEYSPACE", "CREATE", name, *options.split()) == "OK"


def test_a_lost_region(make_cluster):
    cluster = start(make_cluster, ["us", "ap", "eu"], http=True)
    s = cluster[0]
    for name, options in {"home": "MODE raft REGIONS eu:1,us:1,ap:1", "px": "MODE paxos",
                          "cart": "MODE multi", "local": "MODE raft REGIONS us:1"}.items():
        create(s, name, options)

    def losses(keyspace):
        regions = named(document(s)["keyspaces"])[keyspace]["regions"]
        return {r["name"]: "down" if r["down"] else r["if_lost"] for r in regions}
    wait_until(lambda: losses("px") == dict.fromkeys(["us", "ap", "eu"], "no-effect"))
    assert cluster.wait_leader("home") is cluster[2]
    cluster[2].kill9()

    wait_headline(s, "region eu is down: reads and writes to home fail; default and px cannot "
                     "tolerate another failure; cart has fewer working replicas")
    for keyspace in ("default", "px", "(meta)"):
        assert losses(keyspace) == {"eu": "down", "us": "needs-recover", "ap": "needs-recover"}
    assert losses("cart")["us"] == "loses-recent-writes"
    assert losses("local") == {"eu": "down", "us": "loses-all-data", "ap": "no-effect"}
    assert Metrics(s)("sennit_survives_region_loss", keyspace="px", region="us") == 0
    shard = next(shard for shard in document(s)["shards"] if shard["keyspace"] == "px")
    assert {name: r["reachable"] for name, r in shard["replicas"].items()} == {
        "s1": True, "s2": True, "s3": False}

    text = wait_until(lambda: "failover home" in (text := screen(s)) and text)
    full = screen(s, "--all")
    assert full.index("  SERVER ") < full.index("  ! ") < full.index("  KEYSPACE ")
    assert re.search(r"^  home .* already fails$", text, re.M), text
    assert "majority of the cluster metadata" not in text
    assert "--server 127.0.0.1:" in document(s)["health"]["help"]
    command = re.search(r"sennit (cluster failover home .*)", text).group(1)
    done = run(*shlex.split(command), "--yes", timeout=60)
    assert done.returncode == 0, done.stderr


def test_a_leader_without_a_quorum_is_not_writable_before_it_steps_down(make_cluster):
    cluster = start(make_cluster, ["us", "us", "us"], http=True)
    leader = cluster.wait_leader("default")
    assert leader.ask("SET", "k", "v") == "OK"
    for i in range(3):
        if cluster[i] is not leader:
            cluster[i].kill9()

    screens = []

    def shows_both_failures():
        screens.append(screen(leader))
        return "1 of 3 servers connected" in screens[-1]
    wait_until(shows_both_failures)
    assert re.search(r"^  default +\w+ +(\w+)", screens[-1], re.M)[1] == "no", screens[-1]


def test_a_full_keyspace_is_not_blamed_on_its_leader(make_cluster):
    s = start(make_cluster, ["us", "us", "us"], http=True)[0]
    create(s, "small", "MODE raft MAXMEMORY 1mb")
    wait_until(lambda: "OOM" in str(s.ask("SET", f"small:{os.urandom(8).hex()}", "x" * 300_000)))
    wait_headline(s, "a keyspace has reached its MAXMEMORY: writes to small fail")


def assert_one_screen(server, problem):
    """Checks that only --all and --json have the details, which include `problem`."""
    text, full = screen(server), screen(server, "--all")
    assert len(text.splitlines()) <= 24 and "  ! " not in text, text
    for detail in ("APPLIED", "BACKLOG", "BALLOTS", f"  ! {problem}"):
        assert detail in full and detail not in text, full
    assert report(server)["attention"][0].startswith(problem)


def test_failing_writes_fit_on_one_screen(make_cluster):
    cluster = make_cluster(3, http=True)
    s = cluster[0]
    for name, options in {"multi": "multi", "paxos": "paxos", "all": "primary ACK all",
                          "small": "raft MAXMEMORY 4mb"}.items():
        create(s, name, f"MODE {options} SHARDS 4")
    cluster.wait_ready()
    wait_until(lambda: "OOM" in str(s.ask("SET", f"small:{os.urandom(8).hex()}", "x" * 300_000)))
    wait_headline(s, "a keyspace has reached its MAXMEMORY: writes to small fail")
    assert_one_screen(s, "Writes to small")

    assert s.ask("KEYSPACE", "DROP", "small") == "OK"
    cluster.wait_ready()
    cluster[2].kill9()
    wait_headline(s, "server s3 is unreachable: writes to all fail; default and paxos cannot .*")
    assert_one_screen(s, "Writes to all")


def test_the_clock_offset_excludes_the_link_delay(make_cluster):
    cluster = start(make_cluster, ["eu", "us", "ap"], rtt_ms=100, http=True)

    def offsets():
        return [abs(int(s.info()["clock_offset_ms"])) for s in cluster.servers]
    # The metric is absent until the clocks have been compared.
    wait_until(lambda: all(Metrics(s).values("sennit_clock_offset_seconds")
                           for s in cluster.servers), every_s=0.2)
    wait_until(lambda: max(offsets()) < 20, 30, every_s=0.2)


def test_the_timeline_omits_the_hidden_shards_of_a_resharding(make_cluster):
    s = make_cluster(1, http=True)[0]
    create(s, "events", "MODE raft")
    assert s.ask("SET", "events:a", 1) == "OK"
    assert s.ask("KEYSPACE", "ALTER", "events", "SHARDS", 3) == "OK"

    def events():
        return json.loads(s.http_get("/api/events").text)["events"]

    def has_later_election():
        """An event may cover several elections, so this creates keyspaces until one is named."""
        create(s, name := f"later{next(numbers)}", "MODE raft")
        retry_unless((reply := s.ask("SET", f"{name}:a", 1)) == "OK", reply)
        return any(e["kind"] == "election" and "later" in e["text"] for e in events())
    numbers = iter(range(1000))
    wait_until(has_later_election, every_s=0.6)
    assert not re.search(r"~\d|dropped keyspace", json.dumps(events()))


def test_settings_that_differ_are_noted(make_cluster):
    cluster = make_cluster(2, http=True)
    s = cluster[0]
    assert document(s)["differing_settings"] == report(s)["differing_settings"] == []
    assert cluster[1].ask("CONFIG", "SET", "replace-after", "90m", "audit-events", "admin,write",
                          "maxclients", 77) == "OK"
    wait_until(lambda: len(document(s)["differing_settings"]) == 2)
    differences = named(document(s)["differing_settings"])
    assert re.fullmatch(r"replace-after is \w+ on s1, but 90m on s2",
                        differences["replace-after"]["text"])
    assert differences["audit-events"]["text"].endswith("admin+write on s2")
    assert named(report(s)["differing_settings"]) == differences
    assert differences["replace-after"]["text"] in screen(s)


@pytest.mark.long
def test_settings_are_compared_among_the_servers_that_report_them(make_cluster):
    cluster = make_cluster(3, binary=level_4(), http=True)
    for server in cluster.servers[:2]:
        server.terminate()
        server.binary = SENNIT
        server.start()
        cluster.wait_writes(server)
    assert cluster[0].ask("CONFIG", "SET", "replace-after", "90m") == "OK"
    for server in cluster.servers:
        assert [d["name"] for d in report(server)["differing_settings"]] == ["replace-after"]
    wait_until(lambda: [d["name"] for d in document(cluster[0])["differing_settings"]] ==
               ["replace-after"])


@pytest.fixture
def redis():
    with Redis(DEBIAN) as server:
        assert server.conn()("SET", "a", 1) == "OK"
        yield server


def jobs(server):
    return [(job["kind"], job["name"], job["state"]) for job in report(server)["backups"]]


def test_a_live_import_appears_until_the_switch(make_cluster, redis):
    s = make_cluster(1, http=True)[0]
    with Import(redis, s, "--follow") as follower:
        wait_until(lambda: jobs(s) == [("import", f"127.0.0.1:{redis.port}", "running")])
        assert int(s.info()["wal_retained_bytes"]) == 0
        run_import(redis, s, "--switch", "--yes")
        assert follower.wait() == 0
    assert jobs(s) == []


def test_a_killed_file_import_stays_until_it_is_repeated(make_cluster, redis):
    s = make_cluster(1)[0]
    with redis.conn() as c:
        assert c("SAVE") == "OK"
        path = f"{c('CONFIG', 'GET', 'dir')[1].decode()}/dump.rdb"
    assert s.ask("BACKUP", "REPORT", "dump.rdb", "import", 0) == "OK"
    assert jobs(s) == [("import", "dump.rdb", "starting")]
    assert run("import", path, "--server", f"127.0.0.1:{s.port}").returncode == 0
    assert jobs(s) == []


def test_an_import_leaves_a_backup_with_the_same_name_registered(make_cluster, redis):
    s = make_cluster(1)[0]
    with redis.conn() as c:
        assert c("SAVE") == "OK"
        path = f"{c('CONFIG', 'GET', 'dir')[1].decode()}/dump.rdb"
    assert s.ask("BACKUP", "REPORT", "dump.rdb", "backup", 0) == "OK"
    assert run("import", path, "--server", f"127.0.0.1:{s.port}").returncode == 0
    assert [job[:2] for job in jobs(s)] == [("backup", "dump.rdb")]


def test_a_failing_backup_is_the_headline_and_imports_leave_it_space(make_cluster):
    s = make_cluster(1, http=True)[0]
    replies = [s.ask("BACKUP", "REPORT", f"i{i}", "import", 0) for i in range(13)]
    assert replies[:12] == ["OK"] * 12 and "at most 12" in str(replies[12])
    for i in range(12):
        assert s.ask("BACKUP", "UNREGISTER", f"i{i}") == 1
    assert s.ask("BACKUP", "REPORT", "daily", "backup", 0, "access denied") == "OK"
    wait_headline(s, "backup 'daily' is not working, but every keyspace is writable")
    assert document(s)["health"]["help"] == report(s)["help"] == ""  # Not "no action is required".
    problem, = document(s)["problems"]
    assert report(s)["problems"] == [problem]
    assert (problem["severity"], problem["kind"], problem["text"]) == (
        "error", "backup", f"backup 'daily' reports: access denied; {problem['remedy']}")


@pytest.mark.long
def test_a_killed_import_and_a_killed_mirror_are_problems(make_cluster, redis):
    source, target, importing = (make_cluster(1, http=True)[0] for _ in range(3))
    assert source.ask("SET", "a", 1) == "OK"
    for mode in ("multi", "paxos"):
        create(source, mode, f"MODE {mode}")
    with Mirror(source, target, "--all") as mirror, \
            Import(redis, importing, "--follow") as follower:
        wait_until(lambda: target.ask("GET", "a") == importing.ask("GET", "a") == b"1")
        follower.kill()
        wait_headline(importing, "import '.*' is not working, but the data .* is readable")
        # The mirror has been idle for as long as the import has been dead.
        assert document(target)["problems"] == report(target)["attention"] == []
        mirror.kill()
        wait_headline(target, "mirror 'default' and 2 more jobs are not working, but .*")
    wait_headline(source, "standby '.*' is not working, but every keyspace is writable")
    for server, kind in ((importing, "import"), (target, "mirror"), (source, "standby")):
        assert {p["kind"] for p in document(server)["problems"]} == {kind}
        assert report(server)["attention"][0].startswith(kind)
        print(screen(server))


def test_a_standby_does_not_claim_to_be_writable(make_cluster):
    cluster = make_cluster(3, http=True)
    s = cluster[0]
    create(s, "copy", "MODE raft SHARDS 1 MIRROR yes")
    wait_headline(s, "(healthy: )?all keyspaces except the mirrors are writable, and .*")
    assert s.ask("KEYSPACE", "ALTER", "default", "MIRROR", "yes") == "OK"
    wait_headline(s, "(healthy: )?every keyspace is a read-only mirror, and .*")
    assert re.search(r"^  default +yes +no ", screen(s), re.M)
    cluster[2].kill9()
    wait_headline(s, "server s3 is unreachable: .*")
    assert not re.search("writable|can be written", json.dumps(report(s)["attention"]))


@pytest.mark.slow
def test_a_standby_without_its_source_does_not_claim_to_follow(make_cluster):
    source = make_cluster(1)[0]
    s = make_cluster(1, args=["--mirror-from", f"127.0.0.1:{source.port}"], http=True)[0]
    wait_until(lambda: re.search(r"^  default +following +\d", screen(s), re.M), 60, every_s=0.2)
    source.kill9()
    wait_headline(s, "standby 'mirror-from' is not working, but the data received so far is "
                     "readable")
    assert re.search(r"^  MIRROR +STATE +OLDEST CONTACT\n  default +job failing ", screen(s), re.M)


def test_the_commands_of_the_document_work_on_a_cluster_with_users(make_cluster):
    cluster = make_cluster(3, http=True)
    s = cluster[0]
    create(s, "single", "MODE raft REPLICAS 1")
    assert s.ask("ACL", "SETUSER", "monitor", "on", ">secret", "+info", "+slowlog|get",
                 "%R~*") == "OK"
    assert s.ask("ACL", "SETUSER", "default", "off") == "OK"
    login = {"Authorization": "Basic " + base64.b64encode(b"monitor:secret").decode()}

    def shown():
        return json.loads(s.http_get("/api/status", headers=login).text)

    def paste(command):
        path = f"{os.path.dirname(os.path.abspath(SENNIT))}:{os.environ['PATH']}"
        return subprocess.run(command, shell=True, check=True, capture_output=True, text=True,
                              timeout=60, env={**os.environ, "PATH": path}).stdout
    paste(wait_until(lambda: "REPLICAS 3" in (c := shown()["health"]["command"] or "") and c,
                     every_s=0.2))
    wait_until(lambda: shown()["health"]["level"] == "healthy", every_s=0.2)
    assert paste(shown()["redis_cli"] + " KEYSPACE CREATE more MODE raft") == "OK\n"
