# SPDX-License-Identifier: Apache-2.0
"""Servers go: drained, removed, replaced, lost; and those that must not come back."""
import json
import re
import shutil
import subprocess
import time

import pytest

from cluster import SENNIT, copy_data, free_port, run, wait_until
from load import Load
from retries import retry_unless
from wire import Closed, Error, table, text


def servers(cluster, asked=None):
    """name -> row of SERVER LIST."""
    reply = (asked or cluster.any_running()).ask("SERVER", "LIST")
    retry_unless(isinstance(reply, list), reply)
    rows = [{k: text(v) for k, v in table(row).items()} for row in reply]
    return {r["name"]: r for r in rows}


def holders(cluster, keyspace="default"):
    """The servers that hold a voter, as the replicas tell themselves."""
    return {r["name"] for rows in cluster.own_shards(keyspace).values() for r in rows
            if r["own"] and r["role"] in ("leader", "follower")}


def sennit(cluster, *args, asked=None):
    server = asked or cluster.any_running()
    return run(*args, "--server", f"127.0.0.1:{server.port}", timeout=90)


@pytest.fixture(name="four")
def four_servers(make_cluster):
    cluster = make_cluster(4)
    assert cluster[0].ask("KEYSPACE", "CREATE", "wide", "MODE", "raft", "SHARDS", "4") == "OK"
    cluster.wait_ready()
    return cluster


def check_all(cluster, load):
    for s in cluster.servers:
        if s.is_running:
            load.check(s)


@pytest.mark.slow
def test_a_server_drains_under_load_and_takes_replicas_again(four):
    leader = four.leader()
    with Load([s for s in four.servers if s is not leader], threads=3, prefix="wide:") as load:
        load.wait_acked(100)
        done = sennit(four, "cluster", "drain", leader.name)
        assert done.returncode == 0, done
        assert f"{leader.name} is drained" in done.stdout
        load.wait_acked(100)
    assert not load.errors, load.errors
    check_all(four, load)
    row = servers(four)[leader.name]
    assert (row["state"], int(row["replicas"]), int(row["leads"])) == ("drained", 0, 0)
    for keyspace in ("default", "wide"):  # what nobody needs any more goes within seconds
        wait_until(lambda k=keyspace: leader.name not in holders(four, k), 10)
    screen = sennit(four, "status").stdout
    assert re.search(rf"^\s*{leader.name} .*\bdrained\b", screen, re.M), screen
    rows = json.loads(sennit(four, "status", "--json").stdout)["servers"]
    assert {r["name"]: (r["state"], r["to_go"]) for r in rows}[leader.name] == ("drained", 0)
    assert leader.ask("SET", "a", "1") == "OK"  # it still serves, by others' hands
    assert sennit(four, "cluster", "activate", leader.name).returncode == 0
    wait_until(lambda: int(servers(four)[leader.name]["replicas"]) >= 3, 30)


@pytest.mark.long
def test_who_leaves_under_load_puts_nothing_aside(four):
    """Entries that it never heard to be committed are committed where its replicas went."""
    assert four[0].ask("KEYSPACE", "CREATE", "quick", "MODE", "primary", "SHARDS", "4") == "OK"
    four.wait_ready()
    with Load(four.servers, threads=4, prefix="quick:") as load:
        for s in four.servers[:3]:
            load.wait_acked(100)
            assert sennit(four, "cluster", "drain", s.name).returncode == 0
            wait_until(lambda s=s: s.name not in holders(four, "quick"), 20)
            assert sennit(four, "cluster", "activate", s.name).returncode == 0
    assert not load.errors, load.errors
    check_all(four, load)
    assert [s.info()["rollback_files"] for s in four.servers] == ["0"] * 4
    assert "discarded" not in sennit(four, "status").stdout


@pytest.mark.slow
def test_a_removed_server_ends_and_can_not_come_back(four):
    """R93: it is told, and says so; nobody else is disturbed; nothing is lost."""
    gone = four.leader()
    asked = four.others(gone)[0]
    with Load(four.others(gone), threads=3, prefix="wide:") as load:
        load.wait_acked(100)
        done = sennit(four, "cluster", "remove", gone.name, asked=asked)
        assert done.returncode == 0, done
        assert f"{gone.name} was removed from the cluster" in done.stdout
        assert gone.process.wait(10) == 1
        load.wait_acked(100)
        assert "was removed from the cluster" in gone.log_text()
        gone.start()
        assert gone.process.wait(20) == 1
        load.wait_acked(50)
    assert not load.errors, load.errors
    check_all(four, load)
    assert gone.name not in servers(four, asked)
    shutil.rmtree(gone.data)  # its name is free again, its number is not
    gone.start(join=asked.advertised)
    wait_until(lambda: gone.ask("PING") == "PONG", 20)
    assert int(servers(four, asked)[gone.name]["id"]) == 5
    four.wait_ready()
    check_all(four, load)


@pytest.mark.slow
def test_a_dead_server_is_removed_and_told_when_it_returns(four):
    dead = four.followers("wide")[0]
    asked = four.others(dead)[0]
    with Load(four.others(dead), threads=3, prefix="wide:") as load:
        load.wait_acked(100)
        dead.kill9()
        done = sennit(four, "cluster", "remove", dead.name, asked=asked)
        assert done.returncode == 0, done
        load.wait_acked(100)
    assert dead.name not in servers(four, asked)
    check_all(four, load)
    dead.start()
    assert dead.process.wait(20) == 1
    assert "was removed from the cluster" in dead.log_text()
    four.servers.remove(dead)
    four.wait_ready()


@pytest.mark.slow
def test_a_server_takes_the_place_of_a_dead_one(make_cluster):
    cluster = make_cluster(5)
    rows, = cluster.own_shards("default").values()
    held = {r["name"] for r in rows if r["own"]}
    old = next(s for s in cluster.servers if s.name in held and s is not cluster.leader())
    new = [s for s in cluster.servers if s.name not in held][1]
    with Load(cluster.others(old), threads=3) as load:
        load.wait_acked(100)
        old.kill9()
        done = sennit(cluster, "cluster", "replace", old.name, new.name)
        assert done.returncode == 0, done
        load.wait_acked(50)
    check_all(cluster, load)
    cluster.servers.remove(old)
    wait_until(lambda: holders(cluster) == held - {old.name} | {new.name}, 10)


def test_who_held_it_before_takes_the_place_of_a_dead_one(make_cluster):
    cluster = make_cluster(4)
    assert cluster[0].ask("SET", "a", "1") == "OK"
    back = next(s for s in cluster.servers if s.name in holders(cluster) and s is not cluster[0])
    assert sennit(cluster, "cluster", "drain", back.name).returncode == 0
    wait_until(lambda: back.name not in holders(cluster), 10)
    assert sennit(cluster, "cluster", "activate", back.name).returncode == 0
    dead = next(s for s in cluster.servers[1:] if s is not back)
    dead.kill9()
    done = sennit(cluster, "cluster", "remove", dead.name)
    assert done.returncode == 0, done
    assert back.name in holders(cluster)
    other = next(s for s in cluster.servers[1:] if s not in (back, dead))
    other.kill9()
    assert wait_until(lambda: back.ask("SET", "a", "2") == "OK", 10)


@pytest.mark.slow
def test_fewer_voters_are_said_or_refused(make_cluster):
    """3 to 2: one voter and a learner, if the operator says so; then 2 to 1."""
    cluster = make_cluster(3)
    gone = cluster.followers()[0]
    rest = cluster.others(gone)
    done = sennit(cluster, "cluster", "remove", gone.name, asked=rest[0])
    assert done.returncode == 1 and "SHRINK" in done.stderr, done
    with Load(rest, threads=2) as load:
        load.wait_acked(50)
        done = sennit(cluster, "cluster", "remove", gone.name, "--shrink", asked=rest[0])
        assert done.returncode == 0, done
        load.wait_acked(50)
    assert not load.errors, load.errors
    gone.process.wait(10)
    cluster.servers.remove(gone)
    cluster.wait_ready()
    check_all(cluster, load)
    last = cluster.leader()
    done = sennit(cluster, "cluster", "remove", cluster.others(last)[0].name, asked=last)
    assert done.returncode == 0, done
    assert last.ask("SET", "a", "1") == "OK"
    load.check(last)
    done = sennit(cluster, "cluster", "remove", last.name, asked=last)
    assert done.returncode == 1 and "last server" in done.stderr, done


def test_errors_of_server_commands_say_what_to_do(four):
    for s in four.servers:
        for command, words in ((("DRAIN", "nobody"), "SERVER LIST"),
                               (("REPLACE", "s1", "s1"), "take over"),
                               (("REMOVE", "s1", "now"), "syntax"),
                               (("REMOVE",), "arguments"), (("NOSUCH",), "unknown")):
            reply = s.ask("SERVER", *command)
            assert isinstance(reply, Error) and words in reply, reply


@pytest.mark.slow
def test_a_lost_server_is_replaced_by_itself(make_cluster):
    """--replace-after; when it returns it is a member like any other, without its replicas."""
    cluster = make_cluster(4, args=["--replace-after", "3s"])
    rows, = cluster.own_shards("default").values()
    held = {r["name"] for r in rows if r["own"]}
    lost = next(s for s in cluster.servers if s.name in held and s is not cluster.leader())
    spare = next(s for s in cluster.servers if s.name not in held)
    with Load(cluster.others(lost), threads=3) as load:
        load.wait_acked(100)
        lost.kill9()
        wait_until(lambda: spare.name in holders(cluster), 30)
        load.wait_acked(50)
    check_all(cluster, load)
    cluster.restart(lost)
    cluster.wait_ready()
    wait_until(lambda: holders(cluster) == held - {lost.name} | {spare.name}, 10)
    load.check(lost)


def test_a_server_that_is_asked_to_remove_itself_is_seen_to_go(make_cluster):
    cluster = make_cluster(4)
    leaves = cluster[3]
    done = sennit(cluster, "cluster", "remove", leaves.name, asked=leaves)
    assert done.returncode == 0 and "was removed from the cluster" in done.stdout, done
    assert leaves.process.wait(10) == 1
    cluster.servers.remove(leaves)


def test_the_way_out_is_named_where_a_dead_server_held_the_only_copy(make_cluster):
    cluster = make_cluster(4)
    assert cluster[0].ask("KEYSPACE", "CREATE", "one", "MODE", "raft", "REPLICAS", "1") == "OK"
    holder = cluster.wait_leader("one")
    holder.kill9()
    asked = cluster.others(holder)[0]
    with subprocess.Popen([SENNIT, "cluster", "remove", holder.name, "--server",
                           f"127.0.0.1:{asked.port}"], stdout=subprocess.PIPE,
                          stderr=subprocess.PIPE, text=True) as removal:
        line = removal.stderr.readline()
        command = re.search(r"sennit (cluster failover one --force)", line)
        assert command, line
        assert sennit(cluster, *command.group(1).split(), asked=asked).returncode == 0
        out, _ = removal.communicate(timeout=30)
        assert removal.returncode == 0 and "was removed from the cluster" in out
    cluster.servers.remove(holder)
    wait_until(lambda: asked.ask("SET", "one:a", "1") == "OK", 10)


# ---- a lost disk ----

def lose_disk(server):
    server.kill9()
    shutil.rmtree(server.data)


def told_command(log):
    """The one that takes it in, as a log names it."""
    wait_until(lambda: "sennit cluster replace" in log(), 15, "the command is told")
    return re.search(r"sennit (cluster replace \S+ --server \S+)", log()).group(1).split()


@pytest.mark.slow
@pytest.mark.parametrize("n, lost", [(3, 0), (3, 1), (3, 2), (5, 1)])
@pytest.mark.long_except("3-0")
def test_a_server_with_a_lost_disk_is_back_by_one_command(make_cluster, n, lost):
    """The same name, addresses and flags; no other server is needed, and no second start."""
    cluster = make_cluster(n)
    s = cluster[lost]
    others = cluster.others(s)
    assert others[0].ask("KEYSPACE", "CREATE", "wide", "MODE", "raft", "SHARDS", "4") == "OK"
    cluster.wait_ready()
    before = servers(cluster, others[0])
    with Load(others, threads=3, prefix="wide:") as load:
        load.wait_acked(100)
        lose_disk(s)
        s.start(join=others[0].advertised)
        command = told_command(s.log_text)
        assert told_command(others[0].log_text) == command
        load.wait_acked(50)
        assert s.is_running and servers(cluster, others[0]).keys() == before.keys()
        done = run(*command, timeout=60)
        assert done.returncode == 0 and "has rejoined the cluster" in done.stdout, done
        load.wait_acked(50)
    cluster.wait_ready()
    check_all(cluster, load)
    after = servers(cluster, others[0])
    assert after.keys() == before.keys()
    assert int(after[s.name]["id"]) == n + 1
    cluster.wait_equal_digests()
    others[0].kill9()  # it votes
    cluster.wait_writes(s)
    load.check(s)


def test_the_command_may_come_first_and_twice_and_be_interrupted(make_cluster):
    cluster = make_cluster(3)
    s, other = cluster[1], cluster[0]
    assert other.ask("SET", "a", "1") == "OK"
    done = sennit(cluster, "cluster", "replace", s.name, asked=other)
    assert done.returncode == 1 and "is reachable" in done.stderr, done
    lose_disk(s)
    wait_until(lambda: sennit(cluster, "cluster", "replace", s.name, "--no-wait",
                              asked=other).returncode == 0, 10)
    with subprocess.Popen([SENNIT, "cluster", "replace", s.name, "--server",
                           f"127.0.0.1:{other.port}"], stdout=subprocess.PIPE,
                          text=True) as waits:
        assert "start it with an empty data directory and --join" in waits.stdout.readline()
        waits.kill()
    s.start(join=other.advertised)
    done = sennit(cluster, "cluster", "replace", s.name, asked=other)
    assert done.returncode == 0 or "is reachable" in done.stderr, done
    cluster.wait_ready()
    assert s.ask("GET", "a") == b"1"


def test_a_disk_that_is_found_again_is_a_member_or_told(make_cluster):
    """Before another life has come it stays what it was.  After that it ends, and says why."""
    cluster = make_cluster(3)
    s, other = cluster[1], cluster[0]
    s.kill9()
    wait_until(lambda: sennit(cluster, "cluster", "replace", s.name, "--no-wait",
                              asked=other).returncode == 0, 10)
    s.start()
    cluster.wait_ready()
    wait_until(lambda: int(servers(cluster, other)[s.name]["successor"]) == 0, 5)
    s.kill9()
    shutil.move(s.data, s.data + ".found")
    s.start(join=other.advertised)  # the word from before does not hold any more
    assert run(*told_command(s.log_text), timeout=60).returncode == 0
    cluster.wait_ready()
    s.kill9()
    shutil.move(s.data, s.data + ".new")
    shutil.move(s.data + ".found", s.data)
    s.start()
    assert s.process.wait(20) == 1
    assert "was removed from the cluster" in s.log_text()
    shutil.rmtree(s.data)
    shutil.move(s.data + ".new", s.data)
    s.start()
    cluster.wait_ready()


@pytest.mark.slow
def test_the_old_process_may_run_on_somewhere(make_cluster):
    """It stands still, and is taken for lost; its successor comes at another address.  When it
    wakes it counts for nothing, and ends."""
    cluster = make_cluster(3)
    old, other = cluster[1], cluster[0]
    with Load([other], threads=2) as load:
        load.wait_acked(50)
        old.pause()
        new = cluster.new_server(name=old.name)
        new.data += ".new"
        new.log += ".new"

        def start_new():  # It is refused, and exits, while the old process seems to be alive.
            new.start(join=other.advertised).process.expect_exit()
        start_new()
        wait_until(lambda: new.is_running and "sennit cluster replace" in new.log_text() or
                   not new.is_running and start_new(), 20,
                   "it is not heard any more, and so may be replaced", 0.3)
        cluster.servers.remove(old)
        assert run(*told_command(new.log_text), timeout=60).returncode == 0
        cluster.wait_ready()
        load.wait_acked(50)
        old.resume()
        assert old.process.wait(20) == 1
        assert "was removed from the cluster" in old.log_text()
        load.wait_acked(50)
    cluster.wait_ready()
    check_all(cluster, load)


@pytest.mark.slow
def test_what_only_a_lost_disk_could_go_on_with_is_named(make_cluster):
    """FAILOVER manual has one voter: nobody takes its place without a word about what is lost."""
    cluster = make_cluster(3)
    assert cluster[0].ask("KEYSPACE", "CREATE", "hand", "MODE", "primary", "FAILOVER",
                          "manual") == "OK"
    cluster.voters["hand"] = 1
    cluster.wait_ready()
    assert cluster[0].ask("SET", "hand:a", "1") == "OK"
    s = cluster.leader("hand")
    other = cluster.others(s)[0]
    lose_disk(s)
    s.start(join=other.advertised)
    command = told_command(s.log_text)
    with subprocess.Popen([SENNIT, *command], stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                          text=True) as renewal:
        line = renewal.stderr.readline()
        force = re.search(r"sennit (cluster failover hand --force)", line)
        assert force and "loses acknowledged writes" in line, line
        assert sennit(cluster, *force.group(1).split(), asked=other).returncode == 0
        out, _ = renewal.communicate(timeout=60)
        assert renewal.returncode == 0 and "has rejoined the cluster" in out, out
    cluster.wait_ready()
    wait_until(lambda: s.ask("GET", "hand:a") == b"1")


# ---- identities ----

@pytest.mark.parametrize("secret", [False, True])
def test_a_founder_without_a_disk_finds_its_cluster(make_cluster, tmp_path, secret):
    """Started as always, without --join, it would found a second cluster under the old name and
    address.  Its old one tells it in time, and it joins that as any other whose disk is lost.
    Until then it answers nothing about keys."""
    (tmp_path / "secret").write_text("a secret\n")
    cluster = make_cluster(3, args=["--cluster-secret-file", tmp_path / "secret"] * secret)
    founder = cluster[0]
    assert cluster[1].ask("SET", "a", "1") == "OK"
    lose_disk(founder)
    time.sleep(2)  # the others dial it less often by now
    founder.start()
    # The old cluster may be there before clients are.
    wait_until(lambda: "asking to rejoin" in founder.log_text() or founder.ask("PING") == "PONG",
               10, every_s=0.002)
    for command in (("SET", "a", "2"), ("GET", "a")):
        with pytest.raises((OSError, Closed)):
            print(founder.ask(*command))
    command = told_command(founder.log_text)
    founder.kill9()
    founder.start()  # it has not forgotten where
    wait_until(lambda: founder.log_text().count("asking to rejoin the cluster") == 2, 10)
    assert run(*command, timeout=60).returncode == 0
    cluster.wait_ready()
    assert founder.ask("GET", "a") == b"1"


def test_a_founder_that_has_served_keys_is_an_operators_to_judge(make_cluster):
    """Nobody of its old cluster was there in time.  It ends when they are, and started again it
    ends at once; sennit recover makes its directory a cluster that nobody has claimed yet."""
    cluster = make_cluster(3)
    founder = cluster[0]
    for s in cluster.servers:
        s.kill9()
    shutil.rmtree(founder.data)
    founder.start()
    wait_until(lambda: founder.ask("SET", "b", "1") == "OK", 10)
    for s in cluster.others(founder):
        s.start()
    assert founder.process.wait(30) == 1
    log = founder.log_text()
    assert "a server of another cluster" in log and "--join OTHER" in log, log
    founder.start(join=cluster[1].advertised)
    assert founder.process.wait(5) == 1
    assert "--join OTHER" in founder.log_text()[len(log):]
    assert run("recover", "--data", founder.data, "--yes").returncode == 0
    founder.peer_port = free_port()
    founder.start()
    wait_until(lambda: founder.ask("GET", "b") == b"1", 10)


def test_a_new_server_answers_at_once_and_keys_soon(make_cluster):
    cluster = make_cluster(0)
    s = cluster.new_server()
    s.start()
    wait_until(lambda: s.ask("PING") == "PONG", 10, every_s=0.002)
    assert s.ask("SET", "a", "1") == "OK"


@pytest.mark.slow
def test_a_copied_data_directory_does_not_run_twice(make_cluster, tmp_path):
    cluster = make_cluster(3)
    original = cluster.followers()[0]
    original.terminate()
    copy = cluster.new_server(name=original.name)
    copy.data = str(tmp_path / "copy")
    copy.log = str(tmp_path / "copy.log")
    copy_data(original.data, copy.data)
    cluster.restart(original)
    cluster.servers.remove(copy)
    cluster.wait_ready()
    with Load(cluster.servers, threads=2) as load:
        copy.start()
        assert copy.process.wait(40) == 1
        load.wait_acked(50)
    assert "another process with this server's identity" in copy.log_text()
    assert original.is_running
    check_all(cluster, load)
    cluster.wait_ready()
