# SPDX-License-Identifier: Apache-2.0
"""Operators see of keyspaces that every server writes what each has still to send to which other,
what waits to be forgotten, and conflicts; with a server that is really cut off."""
import json
import re
import time

import pytest

from cluster import Cluster, run, wait_until
from retries import retry_unless
from terminal import on_a_terminal
from test_status import WEAK, WELL, dict_of, health
from wire import text

WRITES = 30


@pytest.fixture(scope="module")
def three():
    with Cluster(3, partitions=True) as cluster:
        cluster.wait_ready()
        for name, conflict in (("cart", "crdt"), ("page", "lww")):
            assert cluster[0].ask("KEYSPACE", "CREATE", name, "MODE", "multi", "CONFLICT",
                                  conflict) == "OK"
        cluster.wait_ready()
        yield cluster


def told(server, *command):
    done = run(*command, "--json", "--server", f"127.0.0.1:{server.port}")
    retry_unless(done.stderr == "", done.stderr)
    return json.loads(done.stdout)


def screen(server, *command):
    return run(*command, "--server", f"127.0.0.1:{server.port}").stdout


def pairs(seen):
    return {(p["from"], p["to"]): p for p in seen["sites"]}


def sites(server, keyspace):
    """Rows of SHARD LIST by their servers' names."""
    return {text(r["name"]): r for r in map(dict_of, server.ask("SHARD", "LIST", keyspace))}


def info(server):
    lines = server.ask("INFO", "sites").decode().split("\r\n")
    return dict(line.split(":", 1) for line in lines if ":" in line)


def link(server, name):
    """Another server, as the first tells of it in INFO."""
    for key, value in info(server).items():
        fields = dict(f.split("=") for f in value.split(",") if "=" in f)
        if re.fullmatch(r"site\d+", key) and fields["name"] == name:
            return fields
    return None


def wait_all_sent(cluster):
    wait_until(lambda: [p["writes"] for p in told(cluster[0], "status")["sites"]] == [0] * 6, 20)


def test_a_site_is_no_leader_and_any_one_is_enough(three):
    rows = sites(three[0], "cart")
    assert {r["role"] for r in rows.values()} == {"site"} and len(rows) == 3
    assert not {"leader", "term", "epoch", "ack", "copies"} & set(rows["s1"])
    wait_until(lambda: health(three[1], "cart") == (WELL, 1, 1, 2))
    shown = screen(three[2], "status", "--all")
    assert re.search(r"cart +yes +yes +2 +multi +one server +fsync", shown)
    assert "leader of shard 2" not in three[0].log_text()


def test_a_server_that_is_cut_off(three):
    first, second, lone = three
    for i in range(WRITES):
        assert first.ask("SET", f"page:{i}", "old") == "OK"
    wait_all_sent(three)
    three.isolate(lone)
    for i in range(WRITES):
        assert first.ask("SET", f"cart:{i}", "1") == "OK"
        assert second.ask("DEL", f"page:{i}") == 1
    for i in range(WRITES // 2):
        assert lone.ask("SET", f"page:{i}", "mine") == "OK"

    # Each pair of servers, also by the word of the one that only its clients can reach.
    def all_tell():
        seen = told(first, "status")
        return pairs(seen) if seen["code"] == WEAK and len(seen["sites"]) == 6 else None
    at = wait_until(all_tell, 20)
    assert at["s1", "s2"]["writes"] == at["s2", "s1"]["writes"] == 0
    for name in "s1", "s2":
        assert at[name, "s3"]["writes"] == 2 * WRITES
        assert at["s3", name]["writes"] == WRITES // 2
        assert 0 < at[name, "s3"]["behind_ms"] < 60000 and at[name, "s3"]["bytes"] > 0
    assert re.search(r"s1 +s3 +60 +\d+ m?s", screen(first, "status"))

    rows = sites(first, "page")
    assert rows["s3"]["lag"] == WRITES and "did not answer" in rows["s3"]["trouble"]
    sends = {text(s["to"]): s["writes"] for s in map(dict_of, rows["s1"]["sends"])}
    assert sends == {"s2": 0, "s3": WRITES}
    assert link(first, "s3")["to_send"] == str(2 * WRITES)
    wait_until(lambda: link(first, "s3")["state"] == "down", 20)
    assert link(first, "s2")["state"] == "up"

    # It still writes, and so do the others; nobody forgets what it may not know.
    assert dict_of(lone.ask("KEYSPACE", "HEALTH", "cart")[0])["writable"] == 1
    assert health(first, "cart")[1:] == (1, 1, 1)
    wait_until(lambda: info(first)["to_forget_waits_for"] == "s3", 10)
    page = told(first, "keyspace", "info", "page")
    assert (page["to_forget"], page["waits_for"]) == (WRITES, "s3") and page["to_forget_ms"] > 0
    assert "removal waits for s3" in screen(first, "keyspace", "info", "page")

    three.heal()
    wait_all_sent(three)
    wait_until(lambda: info(first)["to_forget"] == "0", 20)
    wait_until(lambda: told(first, "status")["attention"] == [], 30)


def test_conflicts(three):
    first, _, lone = three
    assert first.ask("KEYSPACE", "CREATE", "side", "MODE", "multi", "CONFLICT", "siblings") == "OK"
    wait_until(lambda: health(lone, "side")[3] == 2, 20)
    before = int(info(first)["conflicts_siblings"])
    three.isolate(lone)
    for i in range(5):
        assert first.ask("SET", f"side:{i}", "theirs") == "OK"
    for i in range(5):
        assert lone.ask("SET", f"side:{i}", "mi\nne") == "OK"
    three.heal()
    wait_until(lambda: int(info(first)["conflicts_siblings"]) == before + 5, 20)
    seen = told(first, "keyspace", "info", "side")
    assert seen["conflicts"] == 5 and seen["conflicts_minute"] in range(6)
    assert re.search(r"side .* [0-5]/min", screen(first, "status"))

    newest = told(first, "keyspace", "conflicts", "side", "COUNT", "3")
    assert len(newest) == 3 and newest[0]["policy"] == "siblings"
    assert newest[0]["kept"] == {"server": "s3", "value": "mi\nne"}
    assert newest[0]["aside"] == [{"server": "s1", "value": "theirs"}]
    assert re.search(r"Z  side:\d +siblings +mi\?ne \(s3\) +theirs \(s1\)",
                     screen(first, "keyspace", "conflicts", "side"))
    assert "no conflicts" in screen(first, "keyspace", "conflicts", "cart")
    assert "MODE" in run("keyspace", "conflicts", "default", "--server",
                         f"127.0.0.1:{first.port}").stderr


def test_a_terminal_of_80_columns_shows_it_whole(make_cluster):
    cluster = make_cluster(2)
    s = cluster.new_server(name="a-long-name-of-a-server")
    s.start(join=cluster[0].advertised)
    wait_until(lambda: s.ask("PING") == "PONG", 30)
    name = "an-even-longer-name-of-a-keyspace"
    assert cluster[0].ask("KEYSPACE", "CREATE", name, "MODE", "multi", "CONFLICT", "lww") == "OK"
    cluster.wait_ready()
    assert cluster[0].ask("SET", f"{name}:a", "x" * 1000) == "OK"
    s.kill9()
    cluster[0].ask("DEL", f"{name}:a")
    wait_until(lambda: info(cluster[0])["to_forget"] == "1", 20)
    for command in (["status"], ["status", "--all"], ["keyspace", "info", name],
                    ["keyspace", "conflicts", name]):
        shown, _ = on_a_terminal(*command, "--server", f"127.0.0.1:{cluster[0].port}", columns=80,
                                 env={"NO_COLOR": "1"})
        lines = re.sub(r"\r|\033\[K", "", shown).splitlines()
        # A suggested command stays on one line, so that it can be copied.
        lines = [line for line in lines if not line.startswith("    run: ")]
        print(shown)
        assert max(map(len, lines)) <= 80, max(lines, key=len)


@pytest.mark.slow
def test_a_slow_link_is_seen_though_writes_go_through(make_cluster):
    """Each write comes half a second late: there is always one on its way, and always another."""
    cluster = make_cluster(2, partitions=True)
    assert cluster[0].ask("KEYSPACE", "CREATE", "m", "MODE", "multi") == "OK"
    cluster.wait_ready()
    cluster.network.delay(0.5, ("s1", "s2"))
    client, behind_ms = cluster[0].redis(), []
    for i in range(400):
        client.set(f"m:{i % 10}", i)
        time.sleep(0.005)
        if i >= 200 and i % 20 == 0:
            behind_ms.append(int(link(cluster[0], "s2")["behind_ms"]))
    print(behind_ms)
    assert min(behind_ms) >= 400


@pytest.mark.slow
def test_a_server_that_wrote_with_a_clock_far_ahead_is_told_in_the_log(make_cluster, wall_clock):
    """It had nobody to ask for the time, and its writes seem to come from the future."""
    cluster = make_cluster(2, partitions=True)
    late = cluster.new_server()
    clock = wall_clock(late)
    late.start(join=cluster[0].advertised)
    wait_until(lambda: late.ask("PING") == "PONG", 30)
    assert cluster[0].ask("KEYSPACE", "CREATE", "m", "MODE", "multi") == "OK"
    cluster.wait_ready()
    assert late.terminate() == 0
    cluster.isolate(late)
    clock.jump(5 * 3600)
    cluster.restart(late)
    wait_until(lambda: late.ask("SET", "m:a", "1") == "OK", 30)
    cluster.heal()
    line = "writes from server 's3' have timestamps far in the future"
    wait_until(lambda: line in cluster[0].log_text(), 30)
    time.sleep(3)
    assert cluster[0].log_text().count(line) == 1
