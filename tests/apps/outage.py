# SPDX-License-Identifier: Apache-2.0
"""The part that the applications in Python share: work goes on while the leader is killed."""
import time
from concurrent.futures import ThreadPoolExecutor

import redis

SERVER_FLAGS = ["--disconnect-on-outage", "yes"]  # as docs/guides/clients.md has it


def retry(action):
    """For what may be done twice."""
    end = time.monotonic() + 30
    while True:
        try:
            return action()
        except redis.ConnectionError:
            if time.monotonic() > end:
                raise
        time.sleep(0.02)


def across_kill(leader, users, rounds, step):
    """Repeats step(user) for all users side by side: `rounds` times each, on while the leader is
    killed, and `rounds` times more."""
    warm = []

    def use(user):
        try:
            for _ in range(rounds):
                step(user)
        finally:
            warm.append(user)
        while leader.is_running:
            step(user)
        for _ in range(rounds):
            step(user)

    with ThreadPoolExecutor(len(users)) as threads:
        ends = threads.map(use, users)
        while len(warm) < len(users):
            time.sleep(0.005)
        leader.kill9()
        list(ends)
