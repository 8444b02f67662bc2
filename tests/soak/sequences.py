# SPDX-License-Identifier: Apache-2.0
"""Clients whose writes show whether a standby or a restore is the source at one moment.

The models of data_models.py judge each key alone. Here, every write has new keys, so a copy of the
cluster shows exactly which writes it contains.
"""
import time
from dataclasses import dataclass

from clients import LEADER_MODES, Client
from data_models import UNKNOWN, is_refused
from retries import require
from wire import Error

LOCK_TTL_MS = 86400000
WRITES_PER_STEP = 4
# Only the servers' clocks order the writes to different shards, and they differ by a millisecond.
WRITE_PAUSE_S = 0.002


@dataclass
class Write:
    """INCR of each key in one transaction, or the acquisition of the lock keys[0]."""

    keys: list
    is_lock: bool
    sent_s: float
    replied_s: float = float("inf")
    reply: object = UNKNOWN

    @property
    def is_acknowledged(self):
        return not isinstance(self.reply, Error)

    def is_in(self, values, where):
        """Returns whether a copy contains the write. `values` has its counters and lock tokens."""
        found = [values.get(key) for key in self.keys]
        if not any(found):
            return False
        expected = self.reply if self.is_acknowledged else found[0] if self.is_lock else 1
        require(found == [expected] * len(found), f"{where} has {found} for {self}")
        require(not is_refused(self.reply), f"{where} has the refused {self}")
        return True


class SequenceWriter(Client):
    """Sends each write after the reply to the previous one. With a leader, the writes spread over
    all shards of `modes`. The other modes order only the writes of one hash slot."""

    def __init__(self, group, modes, number):
        super().__init__(group, f"{modes[0]}-sequence{number}")
        self.modes = modes
        self.writes = []

    def new_key(self, mode, part):
        owner = self.name if mode in LEADER_MODES else f"{{{self.name}}}"
        return f"{mode}:{owner}:{len(self.writes)}:{part}"

    def step(self):
        for _ in range(WRITES_PER_STEP):
            if self.conn is not None:
                self.write()
                time.sleep(WRITE_PAUSE_S)

    def write(self):
        is_lock = "raft" in self.modes and self.rng.random() < 0.2
        modes = ["raft"] if is_lock else self.rng.choices(self.modes, k=self.rng.choice((1, 1, 3)))
        write = Write([self.new_key(mode, i) for i, mode in enumerate(modes)], is_lock, time.time())
        self.writes.append(write)
        if is_lock:
            replies = self.send([("LOCK", "ACQUIRE", write.keys[0], LOCK_TTL_MS)])
        else:
            send = self.send if len(modes) == 1 else self.transaction
            replies = send([("INCR", key) for key in write.keys])
        write.reply, write.replied_s = replies[0], time.time()

    def compare(self, conn, locks, where, period):
        """Compares a copy with the writes. `locks` is None if the copy is meant to have none."""
        writes = [write for write in self.writes if locks is not None or not write.is_lock]
        keys = [key for write in writes if not write.is_lock for key in write.keys]
        values = dict(locks or {})
        for first in range(0, len(keys), 500):
            part = keys[first:first + 500]
            replies = conn.pipeline([("GET", key) for key in part])
            values.update(zip(part, (int(reply or 0) for reply in replies)))
        return check_prefix(writes, values, where, period)


def check_prefix(writes, values, where, period):
    """Raises WrongData unless a copy has a prefix of the acknowledged writes, which ends in the
    period (first, last). Returns the number of writes in the copy."""
    missing, count = None, 0
    for write in writes:
        if write.is_in(values, where):
            require(missing is None, f"{where} has {write}, but lacks the earlier {missing}")
            require(write.sent_s <= period[1], f"{where} has {write}, sent after {period[1]}")
            count += 1
        elif write.is_acknowledged:
            require(write.replied_s >= period[0],
                    f"{where} lacks {write}, acknowledged before {period[0]}")
            missing = missing or write
    return count


def add_sequence_writers(clients):
    """Starts the writers as members of `clients`, and returns them."""
    writers = [SequenceWriter(clients, modes, number) for number, modes in enumerate(
        (LEADER_MODES, LEADER_MODES, LEADER_MODES, ("multi",), ("paxos",)))]
    clients.clients += writers
    for writer in writers:
        writer.start()
    return writers
