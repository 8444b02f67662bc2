# SPDX-License-Identifier: Apache-2.0
"""bench/stalls.py covers every command, measures CPU time, and rejects wrong replies."""
import os
import subprocess
import sys

import pytest

from cluster import SENNIT
from wire import Conn

BENCH = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "bench")
sys.path.append(BENCH)

import loop_trace  # noqa: E402
import stall_cases  # noqa: E402
import stalls  # noqa: E402

needs_tracing = pytest.mark.skipif(not loop_trace.is_available(), reason="needs root and tracefs")

# An event loop whose iterations sleep for the first number of seconds and work for the second.
LOOP = """
import select, sys, time
outer, nested = select.epoll(), select.epoll()
outer.register(0, select.EPOLLIN)
outer.register(nested, select.EPOLLIN)
print(flush=True)
while outer.poll():
    sleep_s, work_s = map(float, input().split())
    time.sleep(sleep_s)
    end = time.thread_time() + work_s
    while time.thread_time() < end:
        nested.poll(0)
    print(flush=True)
"""


def test_every_command_has_a_case_or_a_reason_for_none(one):
    names = set()
    for row in Conn(one[0].port)("COMMAND"):
        names |= {stalls.text(command[0]) for command in row[9] or [row]}
    names = {name for name in names if not name.endswith("|help")}
    measured = {name for data in stall_cases.DATA_SETS for case in data.cases()
                for name in case.names()}
    excused = set(stall_cases.CONSTANT).union(*stall_cases.UNMEASURED.values())
    assert not names - measured - excused, "add these commands to bench/stall_cases.py"
    assert not excused - names, "these commands do not exist"
    assert not excused & measured


@pytest.mark.parametrize("commands, reply", [("NOSUCH", "+OK"), ("SMEMBERS {t}", "*{n}"),
                                             ("SCARD {t}", ":?"),
                                             ("MULTI; PING; LPOP {t} x; EXEC", "*2 +PONG")])
def test_a_wrong_reply_is_not_a_result(one, commands, reply):
    with pytest.raises(stalls.WrongReply):
        stalls.check_reply(stall_cases.Case("", commands, reply, ()), range(10),
                           stalls.execute(one[0], commands))


@needs_tracing
def test_an_iteration_counts_its_work_and_not_its_sleep():
    with subprocess.Popen([sys.executable, "-c", LOOP], stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE, text=True, bufsize=1) as loop:
        try:
            loop.stdout.readline()
            trace = loop_trace.LoopTrace(loop.pid)
            for line in ("0 0", "1 0.05", "0 0"):
                print(line, file=loop.stdin)
                loop.stdout.readline()
            assert 45 < trace.longest_ms() < 1000
            trace.close()
        finally:
            loop.kill()


@needs_tracing
@pytest.mark.slow
def test_the_benchmark_runs():
    done = subprocess.run([sys.executable, os.path.join(BENCH, "stalls.py"), SENNIT, "--size",
                           "200", "--modes", "raft", "--at", "follower", "--states", "deleted",
                           "--commands", "spop", "--redis", "none"], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
