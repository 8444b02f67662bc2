# SPDX-License-Identifier: Apache-2.0
"""Each part of each file of a store with several levels is corrupted, or cannot be read for a
while. Each read returns the right value or an error, and SCAN lists every key or fails.

Each trial starts from a copy of the same data directories. STORE_DAMAGE_SEED sets the seed that
chooses the bytes. With `-s`, each trial prints one line."""
import collections
import contextlib
import errno
import os
import pathlib
import random
import shutil
import struct
import subprocess

import pytest

import store_files
from cluster import Cluster, wait_until
from preload import build_preload
from retries import require
from table_parts import table_parts
from test_store_damage import ARGS, LOST_REPLY, check, checkpoint, comparable, repairs_in, send
from wire import Closed, Error

# With READ any, each server reads its own store.
POLICIES = {"raft": ("MODE", "raft", "READ", "any", "SHARDS", 2), "multi": ("MODE", "multi")}
STRINGS, FIELDS, VALUE_BYTES = 500, 100, 500
OTHER_FILES = ("MANIFEST-*", "*.log", "CURRENT", "OPTIONS-*", "IDENTITY")
# The long test has GROUPS cases for each number of servers, with this many trials in each.
GROUPS, TRIALS = 10, {1: 40, 3: 20}
SALVAGED, REFUSED = "copying the readable records", "the store cannot be read"

Part = collections.namedtuple("Part", "path name offsets")


def copy_sparsely(source, target):
    """Most of a data directory is preallocated space."""
    subprocess.run(["cp", "-a", "--sparse=always", source, target], check=True)


class Sample:
    """A stopped cluster, a copy of its data directories, and the right reply to each read."""

    def __init__(self, cluster, size, library):
        self.cluster, self.library, self.replies = cluster, library, {}
        rng = random.Random(1)
        for _ in range(size):
            server = cluster.new_server()
            server.env["LD_PRELOAD"] = library
            server.start(join=cluster[0].advertised if len(cluster) > 1 else None)
            wait_until(lambda: server.ask("PING") == "PONG", 30)
        cluster.wait_ready()
        for name, policy in {**POLICIES, "dropped": ("MODE", "raft")}.items():
            assert cluster[0].ask("KEYSPACE", "CREATE", name, *policy) == "OK"
        cluster.wait_ready()
        cluster.wait_writes(key="dropped:key")
        checkpoint(cluster, ["dropped"])
        self.restart()  # RocksDB only moves its first table file, and does not split that file.
        # The first two rounds fill two levels, the third one stays in level 0 with a range
        # deletion, and the last one stays in RocksDB's log.
        for count in (STRINGS, STRINGS // 4):
            self.write(rng, count)
            self.restart()
            wait_until(lambda: all(s.info()["store_unmerged_files"] == "0" for s in cluster))
        for server in cluster:
            server.env.clear()
        self.restart()
        assert cluster[0].ask("KEYSPACE", "DROP", "dropped") == "OK"
        wait_until(lambda: all("removed the replica" in s.log_text() for s in cluster))
        self.write(rng, STRINGS // 20)
        self.restart()
        self.write(rng, STRINGS // 20)
        for server in cluster:
            server.kill9()
        for server in cluster:
            copy_sparsely(server.data, server.data + ".intact")
            assert len(store_files.files(server.data, "*.sst")) >= 10

    def write(self, rng, count):
        """Writes or deletes `count` strings and some fields of a hash in each keyspace."""
        writes = []
        for keyspace in POLICIES:
            for i in rng.sample(range(STRINGS), count):
                key, value = f"{keyspace}:{i}", rng.randbytes(VALUE_BYTES)
                deletes = rng.random() < 0.1
                ttl = ("EX", 86400) if i % 4 == 0 else ()
                writes.append(("DEL", key) if deletes else ("SET", key, value, *ttl))
                self.replies["GET", key] = None if deletes else value
            for i in rng.sample(range(FIELDS), count * FIELDS // STRINGS):
                key, field, value = f"{keyspace}:hash", b"%d" % i, rng.randbytes(VALUE_BYTES)
                writes.append(("HSET", key, field, value))
                self.replies.setdefault(("HGETALL", key), {})[field] = value
            wait_until(lambda: not isinstance(self.cluster[0].ask("DEL", f"{keyspace}:no"), Error))
        assert not [reply for reply in send(self.cluster[0], writes) if isinstance(reply, Error)]
        checkpoint(self.cluster, POLICIES)

    def restart(self):
        """Makes each server write a table file."""
        for server in self.cluster:
            assert server.terminate() == 0
        for server in self.cluster:
            server.start()
        self.cluster.wait_ready()

    def restore(self):
        for server in self.cluster:
            server.end()
        for server in self.cluster:
            server.env.clear()
            shutil.rmtree(server.data)
            copy_sparsely(server.data + ".intact", server.data)

    def parts(self, server):
        found = [Part(path, *part) for path in store_files.files(server.data, "*.sst")
                 for part in table_parts(path).items()]
        return found + [Part(path, pattern, range(size)) for pattern in OTHER_FILES
                        for path, size in store_files.files(server.data, pattern).items()]

    def scan(self, server):
        """Returns the errors of a complete SCAN."""
        cursor, listed = None, set()
        while cursor != b"0":
            reply, = send(server, [("SCAN", cursor or 0, "COUNT", 300)])
            if isinstance(reply, Error):
                return [reply]
            cursor = reply[0]
            listed.update(key.decode() for key in reply[1])
        wrong = listed ^ {read[1] for read, reply in self.replies.items() if reply is not None}
        require(not wrong, f"SCAN is wrong about {len(wrong)} keys, such as {sorted(wrong)[:3]}")
        return []

    def read(self, server):
        """Lists and reads all keys, fails at a wrong reply, and returns the codes of the errors."""
        errors, replies = self.scan(server), [LOST_REPLY]
        # In one pipeline, all requests to a halted shard time out together.
        with contextlib.suppress(Closed, ConnectionError), server.conn(timeout=60) as c:
            replies = c.pipeline(list(self.replies))
        for (read, right), reply in zip(self.replies.items(), replies):
            if isinstance(reply, Error):
                errors.append(reply)
            elif comparable(read, reply) != right:
                require(False, f"{read} returned {reply!r:.100}, not {right!r:.100}")
        return {error.code for error in errors}


@pytest.fixture(scope="module")
def samples(tmp_path_factory):
    """Returns the Sample with a given number of servers, in its original state."""
    library, made = build_preload(tmp_path_factory, "engine_faults"), {}
    with contextlib.ExitStack() as stack:
        def sample(size):
            if size not in made:
                # A stopped cluster would delete its own directory after each test.
                cluster = Cluster(0, args=ARGS, directory=str(tmp_path_factory.mktemp("sample")))
                made[size] = Sample(stack.enter_context(cluster), size, library)
            made[size].restore()
            return made[size]
        yield sample


@pytest.fixture
def rng():
    seed = int(os.environ.get("STORE_DAMAGE_SEED", random.randrange(10 ** 6)))
    print(f"STORE_DAMAGE_SEED={seed}")
    return random.Random(seed)


# ---- corrupt files ----

def corrupt(part, rng):
    """Changes one bit, or less often a whole byte or the rest of the part."""
    at, kind = rng.choice(part.offsets), rng.choice(("bit", "bit", "bit", "byte", "rest"))
    data = bytearray(pathlib.Path(part.path).read_bytes())
    data[at] ^= 1 << rng.randrange(8) if kind == "bit" else rng.randrange(1, 256)
    if kind == "rest":
        data[at + 1:part.offsets.stop] = bytes(part.offsets.stop - at - 1)
    pathlib.Path(part.path).write_bytes(data)
    print(f"{kind} at {at} of {os.path.basename(part.path)} ({part.name})", end=": ", flush=True)


def has_refused(server):
    """Returns whether the server has exited because it cannot read its store."""
    if server.is_running:
        return False
    output = server.process.output()
    require(server.process.poll() == 1 and REFUSED in output, output[-2000:])
    server.process.expect_exit()
    return True


def read_alone(sample, server):
    """Reads until the server has no error, has salvaged its store or has refused it."""
    def outcome():
        if has_refused(server):
            return "refused"
        log = server.process.output()
        errors = sample.read(server)
        if "halted" in log.partition(SALVAGED)[2]:
            return "halted"
        if SALVAGED in log and errors <= {"CORRUPT"}:
            return "salvaged"
        return not errors and "unaffected"
    return wait_until(outcome, 60, "the outcome of the damage")


def read_with_peers(sample, victim):
    """Reads until the victim has a healthy replica of each shard, and then reads those."""
    def is_healthy(keyspace):
        rows = check(victim, keyspace)
        require(all(row["found"] != "divergence" for row in rows), rows)
        replicas = collections.Counter(row["shard"] for row in rows if row["result"] == "healthy")
        return all(replicas[row["shard"]] == 3 for row in rows)
    wait_until(lambda: not sample.read(victim), 60, "all reads succeed")
    for keyspace in POLICIES:
        wait_until(lambda: is_healthy(keyspace), 60, f"{keyspace} is healthy", 0.1)
    wait_until(lambda: not sample.read(victim), 60, "all reads succeed after the repair")
    return repairs_in(victim.process.output())


def run_trial(sample, victim, part, rng):
    sample.restore()
    corrupt(part, rng)
    for server in sample.cluster:
        server.start()
    outcome = (read_alone if len(sample.cluster) == 1 else read_with_peers)(sample, victim)
    print(outcome, flush=True)
    if part.path.endswith(".sst") and "block" not in part.name:
        wait_until(lambda: not sample.read(victim), 60, "a corrupt tail costs no key")
    assert "incomplete copy" not in victim.process.output(), "an iterator has skipped records"
    return outcome


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 3])
def test_a_corrupt_start_of_a_file_hides_no_key(samples, rng, size):
    """RocksDB before 8.5.1 can skip the rest of a level there, without an error."""
    sample = samples(size)
    victim = sample.cluster[0]
    starts = [part for part in sample.parts(victim) if part.name == "first block"]
    for part in starts[2:5]:
        assert run_trial(sample, victim, part, rng) in ("salvaged", "halted")


@pytest.mark.slow
def test_each_kind_of_part_may_be_corrupt(samples, rng):
    sample = samples(1)
    parts = sample.parts(sample.cluster[0])
    for part in {part.name: part for part in rng.sample(parts, len(parts))}.values():
        run_trial(sample, sample.cluster[0], part, rng)


@pytest.mark.long
@pytest.mark.parametrize("group", range(GROUPS))
@pytest.mark.parametrize("size", TRIALS)
def test_each_part_of_each_file_may_be_corrupt(samples, rng, size, group):
    sample = samples(size)
    victim = sample.cluster[0]
    parts = sample.parts(victim)
    random.Random(1).shuffle(parts)  # Each group gets parts of different kinds.
    parts = parts[group::GROUPS]
    outcomes = collections.Counter(run_trial(sample, victim, parts[i % len(parts)], rng)
                                   for i in range(max(TRIALS[size], len(parts))))
    assert outcomes["salvaged"] > 0, outcomes


# ---- failing reads ----

def start_with_fault(sample, call, error, numbers, path="store/db/", offset=-1):
    """Starts the only server. The calls with these numbers fail (engine_faults.c). Returns the
    server, and a function that counts the selected calls."""
    sample.restore()
    server = sample.cluster[0]
    fault = pathlib.Path(server.log + ".fault")
    fault.write_bytes(struct.pack("=5q8s48s", 0, numbers.start, numbers.stop, error, offset,
                                  call.encode(), path.encode()))
    server.env.update(LD_PRELOAD=sample.library, READ_FAULT_FILE=str(fault))
    return server.start(), lambda: struct.unpack_from("=q", fault.read_bytes())[0]


def read_despite_fault(sample, call, error, numbers):
    """Expects all values and no repair. Returns the number of calls."""
    print(f"{call} fails with {errno.errorcode[error]} in {numbers}", flush=True)
    server, count_calls = start_with_fault(sample, call, error, numbers)
    log_start = server.process.log_offset

    def reads_everything():
        if has_refused(server):  # A server does not wait for descriptors while it starts.
            require(error == errno.EMFILE and "open files" in server.process.output(),
                    server.process.output())
            server.start()
        errors = sample.read(server)
        require("CORRUPT" not in errors, "a temporary error was taken for corruption")
        return not errors
    wait_until(reads_everything, 60, "all reads succeed")
    log = pathlib.Path(server.log).read_bytes()[log_start:].decode()
    assert "corrupt" not in log, log
    return count_calls()


@pytest.mark.parametrize("trials", [pytest.param(4, marks=pytest.mark.slow),
                                    pytest.param(40, marks=pytest.mark.long)])
@pytest.mark.parametrize("call, error", [("pread", errno.EIO), ("fread", errno.EIO),
                                         ("open", errno.EIO), ("open", errno.EMFILE)])
def test_a_temporary_error_is_neither_corruption_nor_absence(samples, rng, call, error, trials):
    """The error hits the start of the server, a compaction, a scan or a lookup."""
    sample = samples(1)
    calls = read_despite_fault(sample, call, error, range(0))
    assert calls > 0
    for first in rng.sample(range(calls), min(trials, calls)):
        read_despite_fault(sample, call, error, range(first, first + rng.choice((1, 3))))


def wait_for_startup_reads(sample, count_calls):
    """A new leader reads its system items. Those reads cannot be deferred, so they would block the
    event loop."""
    sample.cluster.wait_ready()
    counts = [None]
    wait_until(lambda: counts.append(count_calls()) or counts[-1] == counts[-2], 30,
               "the server reads no more", 1.5)


@pytest.mark.slow
@pytest.mark.parametrize("error", [errno.EIO, errno.ENOMEM])
@pytest.mark.parametrize("command", [
    ("KEYS", "raft:*"), ("KEYS", "multi:*"), ("EVAL", "return redis.call('HGETALL', KEYS[1])", 1,
                                              "raft:hash")], ids=["raft", "multi", "script"])
def test_a_read_that_waits_for_the_disk_delays_no_other_client(samples, command, error):
    """The reads fail until another client has been served."""
    sample = samples(1)
    server, count_calls = start_with_fault(sample, "pread", error, range(0))
    wait_for_startup_reads(sample, count_calls)
    assert server.ask("EXISTS", "raft:hash") == 1
    with server.conn() as reader, server.conn() as other, \
            open(server.log + ".fault", "r+b", buffering=0) as fault:
        os.pwrite(fault.fileno(), struct.pack("=q", 1 << 40), 16)
        calls = count_calls()
        reader.send(*command)
        wait_until(lambda: count_calls() > calls)
        assert other.pipeline([("PING",), ("EXISTS", "raft:hash")]) == ["PONG", 1]
        os.pwrite(fault.fileno(), struct.pack("=q", 0), 16)
        reply = reader.read()
    if command[0] == "KEYS":
        assert {key.decode() for key in reply} == {
            read[1] for read, value in sample.replies.items()
            if value is not None and read[1].startswith(command[1][:-1])}
    else:
        assert dict(zip(reply[::2], reply[1::2])) == sample.replies["HGETALL", "raft:hash"]
    assert not sample.read(server) and "corrupt" not in server.process.output()


@pytest.mark.slow
def test_a_write_that_cannot_read_fails_and_changes_nothing(samples):
    sample = samples(1)
    server, count_calls = start_with_fault(sample, "pread", errno.EIO, range(0))
    wait_for_startup_reads(sample, count_calls)
    assert server.ask("EXISTS", "raft:hash") == 1
    script = "redis.call('HSET', KEYS[1], '0', 'new'); return redis.call('HGETALL', KEYS[1])"
    with open(server.log + ".fault", "r+b", buffering=0) as fault:
        assert server.ask("HEXISTS", "raft:hash", 0) == 1
        assert server.ask("CONFIG", "SET", "request-timeout", 1000) == "OK"
        os.pwrite(fault.fileno(), struct.pack("=q", 1 << 40), 16)
        reply = server.ask("EVAL", script, 1, "raft:hash")
        os.pwrite(fault.fileno(), struct.pack("=q", 0), 16)
    assert isinstance(reply, Error) and "the disk has not returned the data" in str(reply), reply
    wait_until(lambda: not sample.read(server))


@pytest.mark.long
def test_a_sector_that_stays_unreadable_is_salvaged(samples):
    sample = samples(1)
    part = [part for part in sample.parts(sample.cluster[0]) if part.name == "middle blocks"][3]
    server, _ = start_with_fault(sample, "pread", errno.EIO, range(1 << 40),
                                 "db/" + os.path.basename(part.path), part.offsets[10_000])
    assert read_alone(sample, server) == "salvaged"
    assert "unreadable ranges" in server.process.output()
