# SPDX-License-Identifier: Apache-2.0
"""The write-ahead log stays limited while a checkpoint makes no progress."""
import pathlib

import pytest

from cluster import wait_until
from preload import build_preload

LIMIT_MB = 18  # In multiples of --log-bytes-checkpoint.
VALUE = b"x" * (1 << 18)


def test_writes_wait_for_a_stalled_checkpoint(make_cluster, tmp_path_factory):
    server = make_cluster(0, args=["--log-bytes-checkpoint", "1mb"]).new_server()
    blocked = pathlib.Path(server.log + ".blocked")
    server.env.update(LD_PRELOAD=build_preload(tmp_path_factory, "slow_disk"),
                      SLOW_DISK_FILE=str(blocked), SLOW_DISK_ONLY="store/db")
    server.start()
    wait_until(lambda: server.ask("SET", "key", "first") == "OK")
    blocked.touch()
    with server.conn(timeout=2) as writer:
        # Overwrites use no further memory, so only the length of the log can stop them.
        with pytest.raises(TimeoutError):
            for _ in range(4 * LIMIT_MB):
                assert writer("SET", "key", VALUE) == "OK"
        assert server.ask("GET", "key") == VALUE
    blocked.unlink()
    with server.conn() as writer:
        for _ in range(8 * LIMIT_MB):
            assert writer("SET", "key", VALUE) == "OK"


@pytest.mark.slow
def test_a_follower_with_a_stalled_checkpoint_stops_taking_entries(make_cluster, tmp_path_factory):
    cluster = make_cluster(2, args=["--log-bytes-checkpoint", "1mb"])
    follower = cluster.new_server()
    blocked = pathlib.Path(follower.log + ".blocked")
    follower.env.update(LD_PRELOAD=build_preload(tmp_path_factory, "slow_disk"),
                        SLOW_DISK_FILE=str(blocked), SLOW_DISK_ONLY="store/db")
    follower.start(join=cluster[0].advertised)
    cluster.wait_ready()
    leader = cluster.wait_leader()
    assert leader is not follower
    blocked.touch()
    with leader.conn() as writer:
        for _ in range(16 * LIMIT_MB):
            assert writer("SET", "key", VALUE) == "OK"

    # A read would not show this, because a follower that is far behind forwards it to the leader.
    def applied_mb():
        rows = cluster.shard_rows(follower, "default")
        return next(r["applied"] for r in rows if r["name"] == follower.name) * len(VALUE) >> 20
    wait_until(lambda: applied_mb() > LIMIT_MB // 2)
    assert applied_mb() < 2 * LIMIT_MB
    blocked.unlink()
    cluster.wait_writes()
    cluster.wait_equal_digests()
