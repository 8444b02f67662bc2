# SPDX-License-Identifier: Apache-2.0
"""`sennit status` says of a cluster what its clients meet: can it be written, how many more servers
may fail, and what is to be done.  tests/unit/admin/health_test.c has more cases, a line each."""
import json
import re
import time

import pytest

import walfile
from cluster import free_port, run, wait_until
from remedies import remedied
from retries import retry_unless
from terminal import on_a_terminal
from test_damage import group_of, write_some
from test_full import fill_up, small_disk, with_ballast  # noqa: F401 (a fixture)
from wire import Error

WELL, WEAK, REFUSES = 0, 1, 3


def look(server, *args):
    done = run("status", "--json", "--server", f"{server.host}:{server.port}", *args)
    seen = json.loads(done.stdout)
    assert seen["code"] == done.returncode
    return seen


def health(server, keyspace="default"):
    """(code of all, readable, writable, failures left) of a keyspace."""
    seen = look(server)
    one = next(k["health"] for k in seen["keyspaces"] if k["name"] == keyspace)
    return seen["code"], one["readable"], one["writable"], one["failures_left"]


def is_written(server, key):
    return server.ask("SET", key, "1") == "OK"


def test_losses_one_after_the_other(make_cluster):
    cluster = make_cluster(3, http=True)
    first, second, third = cluster.servers
    assert first.ask("KEYSPACE", "CREATE", "stale", "MODE", "raft", "READ", "any") == "OK"
    assert first.ask("SET", "stale:a", "1") == "OK"
    wait_until(lambda: first.ask("GET", "stale:a") == b"1")
    wait_until(lambda: health(second) == (WELL, 1, 1, 1), 20)
    assert "healthy: every keyspace is writable, and the cluster tolerates 1 more server failure" \
        in run("status", "--server", f"127.0.0.1:{second.port}").stdout

    third.kill9()
    wait_until(lambda: health(first) == (WEAK, 1, 1, 0), 20)
    assert is_written(first, "a")
    text = run("status", "--server", f"127.0.0.1:{first.port}").stdout
    assert "s3 is unreachable: default and stale cannot tolerate another failure" in text
    assert "server failure: 1 of 3 replicas is unreachable (s3)" in look(first)["summary"]
    assert "restart s3" in text and "healthy: " not in text
    assert re.search(r"^  to do: .*\n    run: env ", text, re.M), text

    second.kill9()
    wait_until(lambda: health(first) == (REFUSES, 0, 0, 0), 20)
    wait_until(lambda: health(first, "stale") == (REFUSES, 1, 0, 0))
    assert first.ask("GET", "stale:a") == b"1"
    seen = look(first)
    assert "partitioned" in seen["summary"] and seen["help"]
    wait_until(lambda: look(first)["members"]["writable"] == 0)  # The meta shard has its own timer.

    with remedied(first, "keyspace_unwritable"):
        second.start()
    wait_until(lambda: health(first) == (WEAK, 1, 1, 0), 20)
    with remedied(first, "keyspace_degraded"), remedied(first, "server_unreachable"):
        third.start()
    wait_until(lambda: health(first) == (WELL, 1, 1, 1) and look(first)["attention"] == [], 30)


def test_a_keyspace_that_refuses_writes_is_told_though_a_majority_is_there(make_cluster):
    cluster = make_cluster(3)
    s = cluster[0]
    assert s.ask("KEYSPACE", "CREATE", "p", "MODE", "primary", "ACK", "2") == "OK"
    wait_until(lambda: health(s, "p") == (WEAK, 1, 1, 0), 20)
    wait_until(lambda: look(s)["attention"] == [])  # that is as somebody wanted it
    victim = next(f for f in cluster.followers("p") if f is not s)
    victim.kill9()
    wait_until(lambda: health(s, "p")[:3] == (REFUSES, 1, 0), 20)
    wait_until(lambda: health(s)[1:] == (1, 1, 0))
    reply = s.ask("SET", "p:a", "1")  # the first may still have waited for it
    assert isinstance(reply, Error) and reply.code in ("NOQUORUM", "UNCERTAIN")
    text = run("status", "--server", f"127.0.0.1:{s.port}").stdout
    assert text.startswith(f"server {victim.name} is unreachable: writes to p fail; default cannot")
    text = run("status", "--all", "--server", f"127.0.0.1:{s.port}").stdout
    assert re.search(r"! Writes to p have failed since \d\d:\d\d UTC, but reads work: ", text)
    assert f"({victim.name})" in text


@pytest.mark.parametrize("servers,words", [
    (1, "only one server"), (2, "two servers, and only s1 votes")])
def test_too_few_servers_to_bear_a_loss_are_told_calmly(make_cluster, servers, words):
    cluster = make_cluster(servers)
    wait_until(lambda: health(cluster[0]) == (WEAK, 1, 1, 0), 20)
    seen = look(cluster[0])
    assert words in seen["summary"] and "no action is required" in seen["help"]
    wait_until(lambda: look(cluster[0])["attention"] == [], 20)
    member = re.search(r"--join (\S+)", seen["help"]).group(1)
    assert member == cluster[0].advertised


def test_who_can_not_be_dialled_from_here_is_not_dead(make_cluster):
    """Clients' addresses lead nowhere from here: one of IPv4, one of IPv6, one that is no name."""
    cluster = make_cluster(1)
    for address in (f"127.0.0.1:{free_port()}", f"[::1]:{free_port()}",
                    f"nowhere.invalid:{free_port()}"):
        s = cluster.new_server(args=["--advertise-client", address])
        s.start(join=cluster[0].advertised)
        wait_until(lambda s=s: s.ask("PING") == "PONG", 30)
    wait_until(lambda: health(cluster[0])[0] == WELL, 30)
    wait_until(lambda: look(cluster[0])["attention"] == [], 30)
    seen = look(cluster[0])
    assert [s["connected"] for s in seen["servers"]] == [True] * 4
    assert [s["dialled"] for s in seen["servers"]] == [True, False, False, False]
    text = run("status", "--server", f"127.0.0.1:{cluster[0].port}").stdout
    assert "4 of 4 servers connected" in text and "healthy: " in text
    assert "s2, s3, s4" in text and "[::1]:" in text


def test_who_is_cut_off_does_not_call_the_others_dead(make_cluster):
    cluster = make_cluster(3, partitions=True)
    lone = cluster.followers()[0]
    cluster.isolate(lone)
    told = wait_until(lambda: [r for r in map(dict_of, lone.ask("KEYSPACE", "HEALTH"))
                               if r["name"] == "default" and not r["writable"]], 30)
    assert f"{lone.name} (the server queried) cannot reach the other 2 servers: " \
        "it is partitioned" in told[0]["why"]
    # The others can be asked from here, and know better.
    seen = wait_until(lambda: look(lone) if look(lone)["code"] == WEAK else None, 20)
    assert f"1 of 3 replicas is unreachable ({lone.name})" in seen["summary"]
    assert any(f"{lone.name} is partitioned" in a for a in seen["attention"])
    assert seen["command"] == ""  # The server is running, so it cannot be started.
    assert "127.0.0.1:%d is unreachable or has no majority" % lone.port in \
        " ".join(run("status", "--server", f"127.0.0.1:{lone.port}").stdout.split())
    with remedied(lone, "server_partitioned"):
        cluster.heal()
    wait_until(lambda: health(lone)[0] == WELL, 30)


@pytest.mark.slow
@pytest.mark.parametrize("tls", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_hung_server_gets_a_start_command_only_after_its_exit(make_cluster, tls):
    cluster = make_cluster(3, tls=tls)
    s, hung = cluster[0], cluster[2]
    wait_until(lambda: look(s, *s.tls_cli_flags)["code"] == WELL)
    hung.pause()
    wait_until(lambda: look(s, *s.tls_cli_flags)["code"] == WEAK)
    # This outlasts the connection to the hung server, and the first attempt to replace it.
    until = time.monotonic() + 12
    while time.monotonic() < until:
        assert look(s, *s.tls_cli_flags)["command"] == ""
    hung.kill9()
    wait_until(lambda: "--name s3" in look(s, *s.tls_cli_flags)["command"], every_s=0.2)


@pytest.mark.slow
def test_a_server_behind_a_rejecting_firewall_gets_no_start_command(make_cluster, monkeypatch):
    cluster = make_cluster(3, partitions=True)
    s = cluster[0]
    wait_until(lambda: look(s)["code"] == WELL)
    monkeypatch.setattr(cluster.network, "_dialer", lambda _: None)  # Closes new connections.
    cluster.isolate(cluster[2])
    # To the other servers, s3 seems to have exited.
    wait_until(lambda: "--name s3" in dict_of(s.ask("KEYSPACE", "HEALTH")[0])["command"], 30)
    seen = look(s)
    assert seen["headline"].startswith("server s3 is partitioned") and seen["command"] == ""


def dict_of(row):
    names, values = row[::2], row[1::2]
    return {n.decode(): v.decode() if isinstance(v, bytes) else v for n, v in zip(names, values)}


@pytest.mark.long
def test_a_full_disk(make_cluster, small_disk):  # noqa: F811
    disk = small_disk(600)
    free_some = with_ballast(disk, 250)
    cluster = make_cluster(0, directory=disk)
    s = cluster.add()
    fill_up(s)
    wait_until(lambda: s.ask("SET", "more", b"x" * 1000000).code == "FULL", 20)
    seen = wait_until(lambda: look(s) if look(s)["code"] == REFUSES else None, 10)
    assert re.match("Writes to default have failed since .*, but reads work", seen["summary"]) and \
        "disk has no free space" in seen["summary"] and "free some space" in seen["help"]
    free_some()
    wait_until(lambda: health(s) == (WEAK, 1, 1, 0), 30)
    assert is_written(s, "later")


def test_a_damaged_server_that_is_alone(make_cluster):
    cluster = make_cluster(1)
    s = cluster[0]
    group = group_of(cluster)
    write_some(cluster)
    s.kill9()
    found = walfile.entries(s, group)
    walfile.flip(found[len(found) // 2].path, found[len(found) // 2].body_at + 3)
    cluster.restart(s, within_s=5)
    wait_until(lambda: health(s) == (REFUSES, 0, 0, 0), 10)
    seen = look(s)
    assert "damaged" in seen["summary"] and "sennit recover" in seen["help"]


def test_leads_are_those_of_who_leads(make_cluster):
    """A server that should lead has no lead while it is away, and none that it did not take back
    yet."""
    cluster = make_cluster(3)
    leader = cluster.leader()
    leader.pause()
    other = cluster.others(leader)[0]
    cluster.wait_leader(server=other, other_than=leader)

    def leads():
        seen = look(other)
        retry_unless({s["name"]: s["leads"] for s in seen["servers"]}[leader.name] == 0, seen)
        return sum(s["leads"] for s in seen["servers"]) == 1
    wait_until(leads, 20)


def test_a_manual_failover_leaves_the_choice(make_cluster):
    cluster = make_cluster(3)
    s = cluster[0]
    assert s.ask("KEYSPACE", "CREATE", "m", "MODE", "primary", "FAILOVER", "manual") == "OK"
    wait_until(lambda: health(s, "m") == (WEAK, 1, 1, 0), 20)
    primary = cluster.wait_leader("m")
    other = cluster.others(primary)[0]
    primary.kill9()
    wait_until(lambda: health(other, "m")[2:] == (0, 0) and health(other)[2] == 1, 20)
    seen = look(other)
    assert f"{primary.name}, the only server that can accept writes, is unreachable" in \
        seen["summary"]
    command = re.search(r"sennit (cluster failover m --force)", seen["help"]).group(1)
    assert run(*command.split(), "--server", f"127.0.0.1:{other.port}").returncode == 0
    wait_until(lambda: is_written(other, "m:a"), 20)
    wait_until(lambda: health(other, "m")[2] == 1, 20)


def test_a_command_in_the_advice_has_its_own_line_on_a_terminal(make_cluster):
    cluster = make_cluster(3)
    assert cluster[0].ask(*"KEYSPACE CREATE p MODE primary FAILOVER manual".split()) == "OK"
    at = ["--server", f"127.0.0.1:{cluster[0].port}"]
    wait_until(lambda: "primary: sennit cluster failover p" in run("status", *at).stdout, 20)
    text, _ = on_a_terminal("status", *at, columns=80, env={"NO_COLOR": "1"})
    assert "\n    run: sennit cluster failover p --force" in text


def test_a_terminal_of_80_columns_shows_it_whole(make_cluster):
    name = "a-long-name-of-a-server"
    cluster = make_cluster(2)
    s = cluster.new_server(name=name, zone="rack-17-by-the-window")
    s.start(join=cluster[0].advertised)
    cluster.wait_ready()
    keyspace = "an-even-longer-name-of-a-keyspace-with-sixty-four-characters-xyz"
    for policy in (["p", "MODE", "primary", "ACK", "2", "MAXLAG", "1500", "READ", "any"],
                   [keyspace, "MODE", "raft", "SHARDS", "3"]):
        assert s.ask("KEYSPACE", "CREATE", *policy) == "OK"
    cluster.wait_ready()
    cluster[1].kill9()
    at = ["--server", f"127.0.0.1:{s.port}"]
    wait_until(lambda: look(s)["code"] == REFUSES, 20)
    for command in (["status"], ["status", "--all"], ["keyspace", "list"], ["cluster", "list"],
                    ["keyspace", "info", keyspace],
                    ["bench", "--keyspace", f"{keyspace},default", "--requests", "100"],
                    ["bench", "--keyspace", "default", "--requests", "100", "--histogram"]):
        for columns in (80, 100):
            text, _ = on_a_terminal(*command, *at, columns=columns, env={"NO_COLOR": "1"})
            lines = re.sub(r"\r|\033\[K", "", text).splitlines()
            # A suggested command stays on one line, so that it can be copied.
            lines = [line for line in lines if not line.startswith("    run: ")]
            print(text)
            assert max(map(len, lines)) <= columns, max(lines, key=len)
            assert command[0] in ("cluster", "bench") or keyspace in text
    assert max(map(len, run("status", *at).stdout.splitlines())) > 100  # nothing is cut in a pipe
