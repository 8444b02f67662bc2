# SPDX-License-Identifier: Apache-2.0
"""The end of a server's write-ahead log is lost, together with the records that could show the
loss. The server notices it by the watermark file, so no acknowledged write vanishes silently."""
import os
import pathlib

import pytest

import walfile
from cluster import run, wait_until
from remedies import remedied
from test_one_voter import create, read, wait_repaired, write
from test_one_voter_log import kill_and_corrupt
from test_store_damage import status as run_status

MODES = {name: f"MODE {name}" for name in ("raft", "primary", "multi", "paxos")}


def is_in_watermark_file(server):
    """Returns whether the watermark file covers all entries of the log."""
    lsn = walfile.stored_watermark(server)
    return lsn > 0 and lsn > walfile.entries(server)[-1].lsn


def stop(server, how):
    if how == "terminate":
        assert server.terminate() == 0
    else:
        wait_until(lambda: is_in_watermark_file(server))
        server.kill9()


def zero_log_from(server, value):
    path = walfile.segments(server)[-1]
    walfile.zero_from(path, pathlib.Path(path).read_bytes().index(value))


@pytest.mark.parametrize("how", ["terminate", "kill"])
def test_a_single_server_reports_the_loss_and_can_be_recovered(make_cluster, how):
    server, = cluster = make_cluster(1)
    wait_until(lambda: is_in_watermark_file(server))
    kept, lost = write(server, ["plain"], "kept"), write(server, ["plain"], "lost")
    stop(server, how)
    zero_log_from(server, lost["plain:lost0"])
    server.start()
    wait_until(lambda: "corrupt write-ahead log" in server.log_text())
    status = wait_until(lambda: (done := run("status", "--server", f"{server.host}:{server.port}"))
                        and "sennit recover" in done.stdout and done)
    assert status.returncode != 0 and "reads work" not in status.stdout
    assert server.ask("GET", "plain:lost0").code == "CORRUPT"
    server.terminate()
    assert run("recover", "--data", server.data, "--yes").returncode == 0
    cluster.restart(server)
    assert read(cluster, server, [*kept, *lost]) == kept | dict.fromkeys(lost)


@pytest.mark.parametrize("loss", ["zeroed", "emptied", "removed"])
def test_the_server_elects_no_leader_that_lacks_its_writes(make_cluster, loss):
    """Only the victim and the leader have the writes, and the leader is down for a while."""
    cluster = make_cluster(3)
    create(cluster, {"raft": "MODE raft"})
    leader = cluster.wait_leader("raft")
    victim, lagging = cluster.others(leader)
    wait_until(lambda: is_in_watermark_file(victim))
    assert lagging.terminate() == 0
    values = write(leader, ["raft"], "key")
    leader.kill9()
    stop(victim, "kill")
    if loss == "zeroed":
        zero_log_from(victim, values["raft:key0"])
    elif loss == "emptied":
        walfile.zero_from(walfile.segments(victim)[-1], 0)
    else:
        os.remove(walfile.segments(victim)[-1])
    victim.start()
    cluster.restart(lagging)
    wait_until(lambda: "corrupt write-ahead log" in victim.log_text())
    assert lagging.ask("GET", "raft:key0").code in ("NOLEADER", "TIMEOUT")
    cluster.restart(leader, 60)
    wait_repaired(cluster, victim, ["raft"])
    for server in cluster:
        assert read(cluster, server, list(values)) == values


def test_the_other_replicas_repair_every_mode(make_cluster):
    cluster = make_cluster(3)
    victim = cluster[1]
    create(cluster, MODES)
    wait_until(lambda: is_in_watermark_file(victim))
    values = write(victim, MODES, "key")
    stop(victim, "terminate")
    zero_log_from(victim, values["raft:key3"])
    cluster.restart(victim, 60)
    assert "corrupt write-ahead log" in victim.log_text()
    wait_repaired(cluster, victim, MODES)
    for name in MODES:
        cluster.wait_equal_digests(name, within_s=60)
    assert read(cluster, victim, list(values)) == values


def wait_loss_reported(server, name):
    done = wait_until(lambda: (done := run_status(server)).stdout.startswith(
        f"acknowledged writes to {name} may be lost") and done)
    assert done.returncode != 0 and "no action is required" not in done.stdout


@pytest.mark.parametrize("loss", ["end", "last write"])
def test_unsent_writes_of_mode_multi_are_reported_as_lost(make_cluster, loss):
    victim, *others = cluster = make_cluster(3)
    create(cluster, {"multi": MODES["multi"]})
    wait_until(lambda: is_in_watermark_file(victim))
    for server in others:
        server.kill9()
    values = write(victim, ["multi"], "key")
    if loss == "end":
        stop(victim, "kill")
        zero_log_from(victim, values["multi:key7"])
    else:
        kill_and_corrupt(victim, values["multi:key19"])
    victim.start()
    wait_until(lambda: victim.ask("SET", "multi:later", "1") == "OK")
    victim.kill9()
    for server in cluster:
        server.start()
    wait_loss_reported(others[0], "multi")
    marker, = pathlib.Path(victim.data, "rollback").glob("*")
    with remedied(others[0], "writes_lost"):
        marker.unlink()
    wait_until(lambda: run_status(others[0]).stdout.startswith("healthy"), 30)


@pytest.mark.parametrize("name", ["multi", "paxos"])
def test_the_loss_is_still_reported_after_a_recovery(make_cluster, name):
    server, = cluster = make_cluster(1)
    create(cluster, {name: MODES[name]})
    wait_until(lambda: is_in_watermark_file(server))
    values = write(server, [name], "key")
    stop(server, "kill")
    zero_log_from(server, values[f"{name}:key7"])
    assert run("recover", "--data", server.data, "--yes").returncode == 0
    cluster.restart(server)
    wait_loss_reported(server, name)
