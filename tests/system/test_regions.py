# SPDX-License-Identifier: Apache-2.0
"""--region, the keyspace options REGIONS and SURVIVE, FAILOVER TO REGION, and what each policy
does when a server or a region fails."""
import pytest

from cluster import Cluster, run, wait_until
from load import Load
from releases import level_3
from wire import Error, table, text

SEVEN = ["eu", "eu", "eu", "us", "us", "us", "ap"]


def start(make, regions, **options):
    """Starts a server in each region. Cluster.wait_ready() expects the usual voters."""
    cluster = make(0, regions=regions, **options)
    for region in regions:
        cluster.add(region=region)
    wait_until(lambda: all(regions_of(s) == regions for s in cluster.servers), what="all join")
    wait_until(lambda: all(r["settled"] for r in cluster.shard_rows()), what="all shards settle")
    return cluster


def regions_of(server):
    return [text(table(row).get("region", b"")) for row in server.ask("SERVER", "LIST")]


def command(server, line):
    return server.ask(*line.split())


def cli(server, line):
    return run(*line.split(), "--server", f"{server.host}:{server.port}", timeout=60)


def info(server, keyspace):
    return {k: text(v) for k, v in table(server.ask("KEYSPACE", "INFO", keyspace)).items()}


def layout(cluster, keyspace):
    """Returns the sorted regions of the first shard's voters and of its learners."""
    region = {s.name: s.region for s in cluster.servers}
    rows = [r for r in cluster.shard_rows() if r["keyspace"] == keyspace]
    rows = [r for r in rows if r["shard"] == rows[0]["shard"]]
    return tuple(sorted(region[r["name"]] for r in rows if (r["role"] == "learner") == learns)
                 for learns in (False, True))


def wait_layout(cluster, keyspace, voters, learners=""):
    wait_until(lambda: layout(cluster, keyspace) == (voters.split(), learners.split()), 30,
               f"{keyspace} has the voters [{voters}] and the learners [{learners}]", 0.1)


def wait_led_from(cluster, keyspace, region, server=None):
    wait_until(lambda: getattr(cluster.leader(keyspace, server), "region", None) == region, 40,
               f"{keyspace} has its leader in {region}", 0.2)


def wait_value(server, key, value):
    wait_until(lambda: server.ask("GET", key) == value, what=f"{server.name} has {key}")


@pytest.fixture(scope="module")
def small():
    """One server in each of three regions."""
    with start(Cluster, ["eu", "us", "ap"]) as cluster:
        yield cluster


# ---- configuration ----

def test_a_server_reports_its_region(small):
    assert small[1].ask("CONFIG", "GET", "region") == [b"region", b"us"]
    assert small[1].info()["server_region"] == "us"
    lines = cli(small[0], "cluster list").stdout.splitlines()
    column = lines[0].split().index("REGION")
    assert [line.split()[column] for line in lines[1:4]] == ["eu", "us", "ap"]


def test_the_region_comes_from_a_file_or_the_environment(tmp_path, monkeypatch):
    (tmp_path / "sennit.conf").write_text("region = eu\n")
    check = ("config", "check", "--config", str(tmp_path / "sennit.conf"), "--print")
    assert "region eu " in " ".join(run(*check).stdout.split())
    monkeypatch.setenv("SENNIT_REGION", "us")
    assert "region us " in " ".join(run(*check).stdout.split())
    assert run(*check, "--region", "eu:1").returncode != 0


def test_invalid_commands_are_refused_and_change_nothing(small):
    assert command(small[0], "KEYSPACE CREATE kept MODE raft REGIONS eu:1,us:1") == "OK"
    before = info(small[0], "kept")
    assert (before["regions"], before["survive"]) == ("eu:1,us:1", "none")
    for words, reason in [
            (["KEYSPACE", "ALTER", "kept", "REGIONS", ""], "is not region:count"),
            (["KEYSPACE", "ALTER", "kept", "REGIONS", b"e\r\n\0u:1"], "invalid name"),
            (["KEYSPACE", "ALTER", "kept", "REGIONS", "x" * 100000 + ":1"], "invalid name"),
            ("KEYSPACE ALTER kept REGIONS eu:1,mars:1".split(), "unknown region 'mars'"),
            ("KEYSPACE ALTER kept REPLICAS 3".split(), "can't be used with REGIONS"),
            ("KEYSPACE ALTER kept SURVIVE region".split(), "3 or 5 replicas"),
            ("FAILOVER kept TO REGION ap FORCE".split(), "its REGIONS are eu:1,us:1"),
            ("FAILOVER kept TO REGION".split(), "syntax error"),
            ("FAILOVER kept TO REGION us TO s1".split(), "syntax error"),
            ("FAILOVER kept TO s2".split(), "use FAILOVER ... TO REGION"),
            ("FAILOVER default TO REGION us".split(), "has no REGIONS"),
            ("SERVER DRAIN s1 SHRINK".split(), "allow no other server")]:
        reply = small[1].ask(*words)
        assert isinstance(reply, Error) and reason in str(reply), (words[:4], reply)
    assert info(small[0], "kept") == before
    assert command(small[0], "KEYSPACE DROP kept") == "OK"


# ---- placement ----

@pytest.mark.long_except("raft", "multi")
@pytest.mark.parametrize("mode", ["raft", "primary", "paxos", "multi"])
def test_alter_moves_the_data_to_the_listed_region(small, mode):
    """The region us has too few servers, and the missing replicas go nowhere else."""
    assert command(small[2], f"KEYSPACE CREATE {mode} MODE {mode} REGIONS eu:1") == "OK"
    assert layout(small, mode) == (["eu"], [])
    assert small[2].ask("SET", f"{mode}:a", "1") == "OK"
    assert command(small[2], f"KEYSPACE ALTER {mode} REGIONS us:3") == "OK"
    wait_layout(small, mode, "us")
    wait_value(small[2], f"{mode}:a", b"1")


def test_a_planned_failover_to_a_learner_loses_nothing(small):
    assert command(small[0], "KEYSPACE CREATE move MODE raft SHARDS 2 REGIONS eu:1,us:1") == "OK"
    with Load(small.servers, threads=2, prefix="move:", pause_s=0.005) as load:
        load.wait_acked(10)
        done = cli(small[2], "cluster failover move --region us")
        assert done.returncode == 0, done.stderr
        assert [r["name"] for r in small.shard_rows(small[1], "move")
                if r["role"] == "leader"] == ["s2", "s2"]
        load.wait_acked(10)
    load.check(small[1])
    assert "us:1,eu:1" in cli(small[1], "keyspace list").stdout


def test_a_restore_keeps_regions_unless_told_otherwise(small, make_cluster, tmp_path):
    assert command(small[0], "KEYSPACE CREATE saved MODE raft REGIONS eu:1,us:1") == "OK"
    assert small[0].ask("SET", "saved:a", "1") == "OK"
    assert cli(small[0], f"backup --keyspace saved {tmp_path}/b").returncode == 0
    assert command(small[0], "KEYSPACE DROP saved") == "OK"
    assert cli(small[0], f"restore {tmp_path}/b").returncode == 0
    assert info(small[0], "saved")["regions"] == "eu:1,us:1"

    other = make_cluster(1)[0]
    refused = cli(other, f"restore {tmp_path}/b")
    assert refused.returncode == 1 and "region 'eu'" in refused.stderr
    assert other.ask("KEYSPACE", "LIST") == [b"default"]
    assert cli(other, f"restore --no-regions {tmp_path}/b").returncode == 0
    assert other.ask("GET", "saved:a") == b"1"


@pytest.mark.long
def test_an_unlisted_region_stores_no_key_or_value(make_cluster, tmp_path):
    cluster = start(make_cluster, ["eu", "us", "ap"])
    eu, us, ap = cluster.servers
    assert command(ap, "KEYSPACE ALTER default REGIONS eu:1") == "OK"
    assert command(ap, "KEYSPACE CREATE us MODE raft REGIONS us:1 SHARDS 2") == "OK"
    with ap.conn() as c:
        assert c("MSET", "private", "private", "us:1", "visible", "us:2", "visible") == "OK"
        assert c("SELECT", 5) == "OK" and c("SET", "private", "private") == "OK"

    def stores(server, needle):
        files = (tmp_path / server.data).rglob("*")
        return any(needle in path.read_bytes() for path in files if path.is_file())
    for server in cluster.servers:
        assert server.terminate() == 0
    assert [stores(s, b"private") for s in (eu, us, ap)] == [True, False, False]
    assert [stores(s, b"visible") for s in (eu, us, ap)] == [False, True, False]
    recovered = run("recover", "--data", ap.data, "--yes")
    assert "OUTSIDE the keyspace's REGIONS" in recovered.stdout + recovered.stderr


@pytest.mark.long
def test_a_restart_in_another_region_moves_the_replica(make_cluster):
    cluster = start(make_cluster, ["eu", "eu", "us"])
    assert command(cluster[0], "KEYSPACE CREATE k MODE raft REGIONS eu:2") == "OK"
    assert cluster[1].terminate() == 0
    cluster[1].region = "us"
    cluster.restart(cluster[1])
    wait_until(lambda: regions_of(cluster[0]) == ["eu", "us", "us"])
    wait_layout(cluster, "k", "eu")


@pytest.mark.long
def test_regions_are_recorded_after_a_rolling_upgrade(make_cluster):
    cluster = make_cluster(3, binary=level_3())
    new = make_cluster(0).binary
    for server, region in zip(cluster.servers, ["eu", "us", "ap"]):
        if server is not cluster[0]:
            assert regions_of(cluster[0]) == ["", "", ""]
            assert isinstance(command(cluster[0], "KEYSPACE ALTER default REGIONS eu:1"), Error)
        assert server.terminate() == 0
        server.binary, server.region = new, region
        cluster.restart(server)
        cluster.wait_ready()
    wait_until(lambda: regions_of(cluster[0]) == ["eu", "us", "ap"])
    assert command(cluster[0], "KEYSPACE ALTER default REGIONS eu:1") == "OK"


# ---- failures ----

def create_one_of_each(cluster, region_wide):
    for line in ["zone MODE raft REGIONS eu:3,us:2 READ any", region_wide,
                 "multi MODE multi REGIONS eu:2,us:2"]:
        assert command(cluster[0], f"KEYSPACE CREATE {line}") == "OK"
        assert cluster[0].ask("SET", f"{line.split()[0]}:old", "1") == "OK"
    for server in cluster.in_region("us"):
        wait_value(server, "zone:old", b"1")
        wait_value(server, "multi:old", b"1")


@pytest.fixture
def seven(make_cluster):
    cluster = start(make_cluster, SEVEN)
    create_one_of_each(cluster, "region MODE raft REGIONS eu:2,us:2,ap:1 SURVIVE region READ any")
    wait_layout(cluster, "(meta)", "ap eu eu us us", "eu us")
    return cluster


def holder(cluster, keyspace, region):
    """Returns a running server of the region that has a replica of the keyspace."""
    names = {r["name"] for r in cluster.shard_rows(keyspace=keyspace)}
    return next(s for s in cluster.in_region(region) if s.name in names and s.is_running)


@pytest.mark.long
def test_a_failed_server_and_partitioned_regions(seven):
    leader = seven.wait_leader("zone")
    leader.kill9()
    for keyspace in ("zone", "region", "multi"):
        seven.wait_writes(key=f"{keyspace}:a")
    wait_led_from(seven, "zone", "eu")
    wait_led_from(seven, "region", "eu")
    seven.restart(leader)

    us = {k: holder(seven, k, "us") for k in ("zone", "region", "multi")}
    eu = {k: holder(seven, k, "eu") for k in us}
    seven.net.isolate_region("us")
    for keyspace in us:
        seven.wait_writes(eu[keyspace], f"{keyspace}:b")
        assert us[keyspace].ask("GET", f"{keyspace}:old") == b"1"
    assert us["multi"].ask("SET", "multi:c", "1") == "OK"
    seven.heal()

    seven.net.isolate_region("eu")
    seven.wait_writes(eu["zone"], "zone:d")
    assert us["zone"].ask("GET", "zone:old") == b"1"
    seven.wait_writes(us["region"], "region:d", 40)
    wait_led_from(seven, "region", "us", us["region"])
    assert [side["multi"].ask("SET", "multi:d", "1") for side in (eu, us)] == ["OK", "OK"]
    seven.heal()
    wait_led_from(seven, "region", "eu", us["region"])


@pytest.mark.long
def test_the_home_region_is_lost(seven):
    us = holder(seven, "multi", "us")
    with Load([us], threads=2, prefix="region:", pause_s=0.005) as load:
        load.wait_acked(10)
        for server in seven.in_region("eu"):
            server.kill9()
        load.wait_acked(20, 40)
    wait_led_from(seven, "region", "us")
    load.check(seven.leader("region"))
    assert us.ask("SET", "multi:new", "1") == "OK"

    assert isinstance(us.ask("SET", "zone:refused", "1"), Error)
    assert "add FORCE" in str(command(us, "FAILOVER zone TO REGION us"))
    forced = cli(us, "cluster failover zone --region us --force --yes")
    assert "acknowledged writes may be lost" in forced.stdout, forced
    seven.wait_writes(us, "zone:new")
    assert us.ask("GET", "zone:old") == b"1"
    assert info(us, "zone")["regions"] == "us:2,eu:3"

    for server in seven.in_region("eu"):
        seven.restart(server)
    wait_layout(seven, "zone", "us", "eu eu eu us")
    assert command(us, "FAILOVER zone TO REGION eu") == "OK"
    wait_layout(seven, "zone", "eu eu eu", "us us")
    wait_value(seven[0], "zone:new", b"1")
    wait_led_from(seven, "region", "eu")


@pytest.mark.long
def test_shards_continue_without_the_meta_shard(make_cluster):
    cluster = start(make_cluster, ["eu", "eu", "us"])
    us = cluster[2]
    assert command(us, "KEYSPACE CREATE zone MODE raft REGIONS us:1,eu:1") == "OK"
    assert command(us, "KEYSPACE CREATE multi MODE multi REGIONS eu:1,us:1") == "OK"
    wait_layout(cluster, "(meta)", "eu eu us")
    for server in cluster.in_region("eu"):
        server.kill9()
    assert [us.ask("SET", key, "1") for key in ("zone:a", "multi:a")] == ["OK", "OK"]
    for line in ("KEYSPACE ALTER zone REGIONS us:1", "FAILOVER zone TO REGION us FORCE"):
        assert command(us, line).code in ("NOLEADER", "NOQUORUM", "UNCERTAIN")
