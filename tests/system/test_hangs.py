# SPDX-License-Identifier: Apache-2.0
"""Keepalives reveal a stopped process, and continue while only the event loop is blocked.

The simulator's plans `hangs` and `stalls` check the times.
"""

import contextlib
import ctypes
import os
import time

import pytest

from cluster import wait_until
from test_busy import steady_terms

HUNG = "treating it as hung"
PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207


@contextlib.contextmanager
def blocked_event_loop(server):
    """Stops the server's main thread. The other threads keep running."""
    def ptrace(request):
        return ctypes.CDLL(None).ptrace(request, server.pid, None, None)
    if ptrace(PTRACE_SEIZE) != 0:
        pytest.skip("ptrace is not permitted")
    assert ptrace(PTRACE_INTERRUPT) == 0
    os.waitpid(server.pid, 0)
    try:
        yield
    finally:
        assert ptrace(PTRACE_DETACH) == 0


def test_only_a_stopped_process_counts_as_hung(make_cluster):
    cluster = make_cluster(3, args=["--hang-timeout", "1s"])
    steady_terms(cluster)
    leader = cluster.wait_leader()
    follower = cluster.others(leader)[0]
    with blocked_event_loop(leader):
        time.sleep(1.5)
        cluster.wait_leader(server=follower, other_than=leader)
        assert HUNG not in follower.log_text()
    cluster.wait_writes(leader)

    leader.pause()
    wait_until(lambda: HUNG in follower.log_text(), 20, "the hang to be detected")
    cluster.wait_writes(follower)
    leader.resume()
    cluster.wait_writes(leader)
