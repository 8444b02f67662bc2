# SPDX-License-Identifier: Apache-2.0
"""Damage to the files of one server's store causes no wrong reply and no crash, and other servers
repair the store without an operator.

STORE_DAMAGE_TRIALS and STORE_DAMAGE_SEED set the number and the seed of the random trials. With
`-s`, each trial prints one line."""
import collections
import concurrent.futures
import contextlib
import os
import pathlib
import random
import shutil
import time

import pytest

import store_files
from cluster import Cluster, is_retryable, run, wait_until
from retries import WrongData, require, retry_unless
from test_full import small_disk  # noqa: F401
from wire import Closed, Error, table, text

# Without a read cache, reads reach the storage engine. The low memory limit gives the engine small
# write buffers, so that it writes table files early.
ARGS = ("--read-cache-bytes-max", "0", "--memory", "128mb", "--wal-keep", "0")
POLICIES = {
    "raft": ("MODE", "raft", "SHARDS", 2),
    "primary": ("MODE", "primary", "ACK", 1),
    "paxos": ("MODE", "paxos"),
    "crdt": ("MODE", "multi"),
    "lww": ("MODE", "multi", "CONFLICT", "lww"),
    "siblings": ("MODE", "multi", "CONFLICT", "siblings"),
    "merge": ("MODE", "multi", "CONFLICT", "merge", "SCRIPT", "return values[1]"),
}
LINEARIZABLE = ("raft", "paxos")
WITH_ALL_TYPES = ("raft", "primary", "paxos", "crdt", "lww")
WITH_LARGE_VALUE = ("raft", "paxos", "crdt")
STRINGS, COUNTERS, ELEMENTS = 60, 30, 300
BULK_VALUE_BYTES = 100_000
MOMENTS = ("stopped", "killed", "running")
LOST_REPLY = Error("UNCERTAIN the connection was closed")


def send(server, commands):
    """Returns the replies to a pipeline. A server closes its connections to repair its store."""
    replies = []
    with contextlib.suppress(Closed, ConnectionError), server.conn() as c:
        for first in range(0, len(commands), 100):
            replies += c.pipeline(commands[first:first + 100])
    return replies + [LOST_REPLY] * (len(commands) - len(replies))


def comparable(command, reply):
    if not isinstance(reply, list):
        return reply
    if command[0] == "HGETALL":
        return dict(zip(reply[::2], reply[1::2]))
    return set(reply) if command[0] == "SMEMBERS" else reply


class Model:
    """Writes keys of each type, and knows which replies a read of each key may get.

    `values` maps a read command to its possible replies. There are several while a write is
    uncertain, or may not have reached every replica."""

    def __init__(self, keyspaces, rng, has_collections):
        self.keyspaces, self.rng, self.has_collections = keyspaces, rng, has_collections
        self.values = {}
        self.acknowledged = collections.Counter()  # The index of the last certain value.
        self.errors = collections.Counter()

    def token(self, length=40):
        return self.rng.randbytes(length // 2).hex().encode()

    def large_value(self):
        """The value compresses well, so that most of a table file holds other records."""
        return b"".join(self.token(16) * 4096 for _ in range(18))

    def initial_writes(self, keyspace):
        """Yields each write with a read command and the reply to that read."""
        for i in range(STRINGS):
            key, value = f"{keyspace}:s{i}", self.token(200)
            yield ("SET", key, value, *(("EX", 86400) if i % 4 == 0 else ())), ("GET", key), value
        yield ("DEL", f"{keyspace}:absent"), ("GET", f"{keyspace}:absent"), None
        if keyspace in WITH_LARGE_VALUE:
            key, value = f"{keyspace}:large", self.large_value()
            yield ("SET", key, value), ("GET", key), value
        if keyspace not in WITH_ALL_TYPES:
            return
        for i in range(COUNTERS):
            yield ("SET", f"{keyspace}:n{i}", 1000000), ("GET", f"{keyspace}:n{i}"), b"1000000"
        if not self.has_collections:
            return
        items = [self.token() for _ in range(ELEMENTS)]
        pairs = [x for i, item in enumerate(items) for x in (b"%d" % i, item)]
        key = f"{keyspace}:hash"
        yield ("HSET", key, *pairs), ("HGETALL", key), dict(zip(pairs[::2], items))
        key = f"{keyspace}:set"
        yield ("SADD", key, *items), ("SMEMBERS", key), set(items)
        key = f"{keyspace}:zset"
        yield ("ZADD", key, *pairs), ("ZRANGE", key, 0, -1), items
        key = f"{keyspace}:list"
        yield ("RPUSH", key, *items), ("LRANGE", key, 0, -1), items

    def fill(self, server):
        for keyspace in self.keyspaces:
            writes, reads, values = zip(*self.initial_writes(keyspace))
            errors = [reply for reply in send(server, writes) if isinstance(reply, Error)]
            assert not errors, (keyspace, errors[0])
            self.values.update((read, [value]) for read, value in zip(reads, values))

    def add_bulk(self, server, keyspace, count):
        """Adds incompressible values."""
        values = {f"{keyspace}:bulk{i}": self.rng.randbytes(BULK_VALUE_BYTES) for i in range(count)}
        assert send(server, [("SET", *pair) for pair in values.items()]) == ["OK"] * count
        self.values.update((("GET", key), [value]) for key, value in values.items())

    def note_error(self, server, command, reply):
        assert is_retryable(reply) or reply.code in ("UNCERTAIN", "CORRUPT"), \
            (server.name, command[:2], reply)
        self.errors["closed" if reply is LOST_REPLY else reply.code] += 1

    def write(self, server, writes):
        """Sends writes, each with its expected reply, a read command and the reply to that read."""
        for (command, expected, read, value), reply in zip(writes,
                                                           send(server, [w[0] for w in writes])):
            if isinstance(reply, Error):
                self.note_error(server, command, reply)
                if reply.code == "UNCERTAIN":
                    self.values[read].append(value)
                continue
            require(reply == expected,
                    f"{command[:2]} at {server.name} returned {reply!r}, not {expected!r}")
            if command[1].split(":")[0] in LINEARIZABLE:
                self.values[read].clear()
            self.acknowledged[read] = len(self.values[read])
            self.values[read].append(value)

    def change(self, server):
        """Overwrites or deletes some strings, and changes a field of each hash."""
        writes = []
        for keyspace in self.keyspaces:
            for i in self.rng.sample(range(STRINGS), 6):
                read, value = ("GET", f"{keyspace}:s{i}"), self.token(200)
                if self.values[read][0] is not None and self.rng.random() < 0.2:
                    writes.append((("DEL", read[1]), 1, read, None))
                else:
                    writes.append((("SET", read[1], value), "OK", read, value))
            if (read := ("HGETALL", f"{keyspace}:hash")) in self.values:
                field, value = b"%d" % self.rng.randrange(ELEMENTS), self.token()
                writes.append((("HSET", read[1], field, value), 0, read,
                               {**self.values[read][0], field: value}))
            if keyspace in WITH_LARGE_VALUE and self.rng.random() < 0.05:
                read, value = ("GET", f"{keyspace}:large"), self.large_value()
                writes.append((("SET", read[1], value), "OK", read, value))
        self.write(server, writes)

    def increment(self, server, numbers):
        """Increments the counters with these numbers, whose values must be known."""
        writes = []
        for read in (("GET", f"{keyspace}:n{i}") for keyspace in self.keyspaces for i in numbers
                     if keyspace in WITH_ALL_TYPES):
            value, = self.values[read]
            writes.append((("INCR", read[1]), int(value) + 1, read, b"%d" % (int(value) + 1)))
        self.write(server, writes)

    def read(self, server):
        """Reads all keys, and returns the replies. Each must be a possible value or an error."""
        reads = list(self.values)
        self.rng.shuffle(reads)
        replies = {read: comparable(read, r) for read, r in zip(reads, send(server, reads))}
        for read, reply in replies.items():
            if isinstance(reply, Error):
                self.note_error(server, read, reply)
            elif reply not in self.values[read]:
                require(False, f"{read} at {server.name} returned {reply!r:.300}, "
                               f"not one of {self.values[read]!r:.700}")
        return replies

    def settle(self, servers):
        """Waits until all servers return the same value for each key, and keeps only that value."""
        def agreed():
            first, *others = [self.read(server) for server in servers]
            is_complete = not any(isinstance(reply, Error) for reply in first.values())
            return is_complete and all(other == first for other in others) and first
        found = wait_for(servers, agreed, "all servers return the same values")
        for read, value in found.items():
            require(value in self.values[read][self.acknowledged[read]:],
                    f"the last acknowledged write of {read[1]} is lost")
            self.values[read] = [value]
        self.acknowledged.clear()


def concurrently(function, items):
    with concurrent.futures.ThreadPoolExecutor(len(items)) as pool:
        return list(pool.map(function, items))


def checkpoint(cluster, keyspaces):
    concurrently(cluster.wait_equal_digests, keyspaces)


def create_filled(cluster, policies, rng, has_collections=True):
    """Creates keyspaces whose data is in the store of every server, and returns their model."""
    for name, policy in policies.items():
        assert cluster[0].ask("KEYSPACE", "CREATE", name, *policy) == "OK"
    cluster.wait_ready()
    for name in policies:
        cluster.wait_writes(key=f"{name}:ready")
    model = Model(list(policies), rng, has_collections)
    model.fill(cluster[0])
    checkpoint(cluster, model.keyspaces)
    return model


def check(server, keyspace):
    """Returns the rows of KEYSPACE CHECK."""
    with server.conn(timeout=90) as c:
        try:
            reply = c("KEYSPACE", "CHECK", keyspace)
        except Closed:
            reply = LOST_REPLY
    retry_unless(isinstance(reply, list), reply)
    return [{name: text(value) for name, value in table(row).items()} for row in reply]


def status(server):
    return run("status", "--server", f"{server.host}:{server.port}")


def wait_healthy(cluster, model, server):
    """Waits until a check through `server` finds three healthy and equal replicas of each shard."""
    def passes(keyspace):
        rows = check(server, keyspace)
        require(all(row["found"] != "divergence" for row in rows), f"{keyspace} differs: {rows}")
        retry_unless(set(collections.Counter(row["shard"] for row in rows).values()) == {3}, rows)
        retry_unless(all(row["result"] == "healthy" for row in rows), rows)
        return True

    def is_healthy():
        done = status(server)
        retry_unless(done.returncode == 0, done.stdout)
        return True

    concurrently(lambda keyspace: wait_for(cluster, lambda: passes(keyspace),
                                           f"{keyspace} passes the check"),
                 ["(meta)", "default", *model.keyspaces])
    wait_for(cluster, is_healthy, "the status is healthy")
    wait_for(cluster, lambda: checkpoint(cluster, model.keyspaces) or True, "equal replicas")
    model.settle(cluster.servers)


def wait_for(cluster, condition, what):
    """Like wait_until(), but tolerates closed connections, and ends at wrong data or an exit."""
    wrong = []

    def holds():
        if not all(server.is_running for server in cluster):
            wrong.append(AssertionError("a server has exited"))
        try:
            return wrong or condition()
        except Closed:
            return False
        except WrongData as error:
            wrong.append(error)
            return True
    result = wait_until(holds, 60, what, 0.1)
    if wrong:
        raise wrong[0]
    return result


def start(cluster, server):
    server.start()
    wait_for(cluster, lambda: server.ask("PING") == "PONG", f"{server.name} serves again")


def exercise(cluster, model, victim):
    """Reads and increments through all servers, first through the one whose store is damaged."""
    if model.rng.random() < 0.5:  # The transfer may be refused, as the replica may be corrupt.
        send(cluster.others(victim)[0], [("FAILOVER", name, "TO", victim.name)
                                         for name in ("raft", "primary")])
    numbers = model.rng.sample(range(COUNTERS), COUNTERS)
    shares = (numbers[4:], numbers[:2], numbers[2:4])
    for server, share in zip((victim, *cluster.others(victim)), shares):
        steps = [lambda: model.increment(server, share), lambda: model.read(server)]
        for step in model.rng.sample(steps, 2):
            step()


def run_trial(cluster, model, victim, moment, damage):
    """Calls damage() at the given moment, and returns when the cluster is healthy again."""
    model.change(model.rng.choice(cluster.servers))
    if moment == "stopped":
        assert victim.terminate() == 0
    elif moment == "killed":
        victim.kill9()
    damage()
    if moment == "running":
        exercise(cluster, model, victim)
        wait_healthy(cluster, model, cluster.others(victim)[0])
        # Some files are read only at a start. Their damage must not remain for the next trial.
        assert victim.terminate() == 0
    start(cluster, victim)
    exercise(cluster, model, victim)
    wait_healthy(cluster, model, cluster.others(victim)[0])


def repairs_in(log):
    marks = {"salvaged": "copying the readable records", "replaced": "setting it aside"}
    return "+".join(name for name, mark in marks.items() if mark in log) or "unaffected"


def run_random_trials(cluster, model, trials):
    for trial in range(trials):
        victim, moment = model.rng.choice(cluster.servers), MOMENTS[trial % len(MOMENTS)]
        begin, log_length = time.monotonic(), len(victim.log_text())
        model.errors.clear()
        print(f"trial {trial}: {victim.name} {moment}", end="; ", flush=True)
        run_trial(cluster, model, victim, moment, lambda: print(
            store_files.damage(victim.data, model.rng), end="; ", flush=True))
        print(f"passed: {repairs_in(victim.log_text()[log_length:])}, errors {dict(model.errors)}, "
              f"{time.monotonic() - begin:.1f} s", flush=True)


@pytest.fixture(scope="module")
def filled():
    """Three servers with keyspaces of all modes, and the model of their data."""
    seed = int(os.environ.get("STORE_DAMAGE_SEED", random.randrange(10 ** 6)))
    print(f"STORE_DAMAGE_SEED={seed}")
    with Cluster(3, args=ARGS) as cluster:
        yield cluster, create_filled(cluster, POLICIES, random.Random(seed))


@pytest.mark.slow
def test_random_damage_to_one_store_is_repaired(filled):
    run_random_trials(*filled, int(os.environ.get("STORE_DAMAGE_TRIALS", len(MOMENTS))))


@pytest.mark.long
def test_many_repairs_in_one_cluster_keep_all_data(filled):
    run_random_trials(*filled, 12)


def delete_store(server):
    shutil.rmtree(os.path.join(server.data, "store", "db"))


@pytest.mark.slow
def test_a_deleted_store_is_rebuilt(filled):
    cluster, model = filled
    victim = cluster.wait_leader("primary")
    log_length = len(victim.log_text())
    run_trial(cluster, model, victim, "killed", lambda: delete_store(victim))
    assert repairs_in(victim.log_text()[log_length:]) == "replaced"


@pytest.mark.slow
def test_a_former_shard_goes_after_a_removal_and_a_lost_store(make_cluster):
    """A resharding's source gets no new voters, so it has no leader to repair the lost replica."""
    cluster = make_cluster(3)
    survivor, victim, removed = cluster.servers
    cluster.wait_writes()
    assert survivor.ask("KEYSPACE", "ALTER", "default", "SHARDS", 2) == "OK"
    wait_until(lambda: all(row["result"] == "healthy" for row in check(victim, "default")))
    cluster.add()
    removed.kill9()
    wait_until(lambda: survivor.ask("SERVER", "REMOVE", removed.name) == "OK")
    wait_until(lambda: removed.name not in status(survivor).stdout.split(), 60)
    assert victim.terminate() == 0
    delete_store(victim)
    survivor.kill9()  # The survivor may have been the shard's leader.
    survivor.start()
    cluster.restart(victim)
    wait_until(lambda: "removed the replica of shard 1 " in victim.log_text(), 40)
    wait_until(lambda: victim.info()["replicas_unhealthy"] == "0")


@pytest.mark.long_except("store")
@pytest.mark.parametrize("loss", ["block", "store", "store and restart", "store and drain"])
def test_multi_master_writes_that_no_other_server_has_survive(make_cluster, loss):
    cluster, policies = make_cluster(3, args=ARGS), {"crdt": POLICIES["crdt"]}
    model = create_filled(cluster, policies, random.Random(3))
    victim, *others = cluster.servers
    model.add_bulk(victim, "crdt", 30)
    checkpoint(cluster, ["crdt"])
    for server in others:
        assert server.terminate() == 0
    assert victim.ask("SET", "crdt:checkpointed", "sole") == "OK"
    assert isinstance(victim.ask("KEYSPACE", "DIGEST", "crdt"), list)
    assert victim.ask("SET", "crdt:logged", "sole") == "OK"
    victim.kill9()
    if loss == "block":
        change_stored_value(victim, model.values["GET", "crdt:bulk7"][0])
    else:
        delete_store(victim)
    if loss == "store and restart":
        victim.start()
        wait_until(lambda: "integrity problem" in victim.log_text())
        victim.kill9()
    for server in others:
        server.start()
    if loss == "store and drain":
        cluster.wait_leader("default")
        cluster.add()
        wait_until(lambda: others[0].ask("SERVER", "DRAIN", victim.name) == "OK")
    victim.start()
    model.values.update({("GET", f"crdt:{name}"): [b"sole", None]
                         for name in ("checkpointed", "logged")})
    if loss == "store and drain":
        wait_for(cluster, lambda: all(row["name"] != victim.name and row["settled"]
                                      for row in cluster.shard_rows(others[0], "crdt")), "a drain")
        model.settle(others)
    else:
        wait_healthy(cluster, model, others[0])
    for key in ("crdt:checkpointed", "crdt:logged"):
        require(model.values["GET", key] == [b"sole"], f"{key} is lost")
    assert victim.info()["rollback_files"] == "0"


def change_stored_value(server, value):
    """Changes one bit of an incompressible value in the table files."""
    changed = 0
    for path in store_files.files(server.data, "*.sst"):
        with open(path, "r+b") as f:
            if (at := f.read().find(value[400:432])) >= 0:
                changed += os.pwrite(f.fileno(), bytes([value[400] ^ 1]), at)
    assert changed, "the value is in no table file"


@pytest.mark.long
@pytest.mark.parametrize("logged", ["copying the readable records", "awaits repair"])
def test_a_repair_continues_after_a_kill(filled, logged):
    cluster, model = filled
    victim = model.rng.choice(cluster.servers)
    model.add_bulk(victim, "raft", 60)  # Each shard writes a table file.
    checkpoint(cluster, ["raft"])

    def damage_and_kill():
        change_stored_value(victim, model.values["GET", "raft:bulk7"][0])
        start(cluster, victim)
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            pool.submit(send, victim, [("KEYSPACE", "CHECK", "raft")] * 10)
            wait_until(lambda: logged in victim.process.output(), 30, logged, 0.002)
            victim.kill9()
    run_trial(cluster, model, victim, "stopped", damage_and_kill)


@pytest.mark.long
def test_a_compaction_finds_damage_to_deleted_records(make_cluster):
    cluster = make_cluster(3, args=ARGS)
    model = create_filled(cluster, POLICIES, random.Random(1))
    victim = cluster[0]
    assert victim.ask("KEYSPACE", "CREATE", "dropped", "MODE", "raft") == "OK"
    cluster.wait_writes(key="dropped:ready")
    values = [model.rng.randbytes(10_000) for _ in range(20)]
    for i, value in enumerate(values):
        assert victim.ask("SET", f"dropped:{{a}}{i:02}", value) == "OK"
    checkpoint(cluster, ["dropped"])
    assert victim.terminate() == 0  # Writes a table file.
    start(cluster, victim)
    wait_healthy(cluster, model, victim)
    assert victim.ask("KEYSPACE", "DROP", "dropped") == "OK"
    wait_for(cluster, lambda: "removed the replica" in victim.log_text(), "the drop")

    assert victim.terminate() == 0
    change_stored_value(victim, values[10])
    start(cluster, victim)
    wait_healthy(cluster, model, cluster[1])
    assert repairs_in(victim.log_text()) == "unaffected"

    def write_until_repaired():
        send(cluster[1], [("SET", f"filler{i}", model.rng.randbytes(BULK_VALUE_BYTES))
                          for i in range(60)])
        checkpoint(cluster, ["default"])
        return repairs_in(victim.log_text()) == "salvaged"
    wait_for(cluster, write_until_repaired, "the repair")
    wait_healthy(cluster, model, cluster[1])


def fill_disk(disk, free_mb):
    """Leaves only `free_mb` of free space, and returns the file that takes the rest."""
    filler = pathlib.Path(disk, "filler")
    with open(filler, "wb") as f:
        os.posix_fallocate(f.fileno(), 0, shutil.disk_usage(disk).free - (free_mb << 20))
    return filler


@pytest.mark.long
def test_a_repair_on_a_full_disk_continues_after_a_kill(make_cluster, small_disk):  # noqa: F811
    """Without space for a second store, the copy deletes the files that it has read."""
    cluster, disk = make_cluster(2), small_disk(500)
    victim = cluster.new_server()
    victim.data = os.path.join(disk, "data")
    victim.start(join=cluster[0].advertised)
    cluster.wait_ready()
    model = create_filled(cluster, {"raft": ("MODE", "raft", "SHARDS", 8)}, random.Random(2))
    model.add_bulk(cluster[0], "raft", 750)  # A store of up to 64 MB is never deleted early.
    checkpoint(cluster, ["raft"])
    assert victim.terminate() == 0
    change_stored_value(victim, model.values["GET", "raft:bulk7"][0])
    filler = fill_disk(disk, 30)
    start(cluster, victim)
    send(victim, [("KEYSPACE", "CHECK", "raft")])
    wait_until(lambda: any(line in victim.process.output() for line in
                           ("continues when there is space", "unreadable ranges")), 60)
    victim.kill9()
    filler.unlink()
    start(cluster, victim)
    wait_for(cluster, lambda: {row["result"] for row in check(cluster[0], "raft")} == {"healthy"},
             "the replica is repaired")
    assert repairs_in(victim.log_text()) == "salvaged"
    wait_for(cluster, lambda: send(cluster[0], [("FAILOVER", "raft", "TO", victim.name)]) == ["OK"],
             "the repaired server leads")
    model.settle([victim])


# ---- a single server ----

@pytest.fixture
def single(make_cluster):
    """A stopped server whose table file holds many keys, and the value of each key."""
    cluster, rng = make_cluster(1, args=ARGS), random.Random(1)
    values = {f"k{i}": rng.randbytes(1000) for i in range(3000)}
    cluster.wait_writes()
    assert send(cluster[0], [("SET", *pair) for pair in values.items()]) == ["OK"] * len(values)
    cluster.wait_equal_digests()
    assert cluster[0].terminate() == 0
    return cluster, values


def unreadable_keys(server, values):
    """Reads all keys. Returns those that fail with CORRUPT, or None if the server is restarting."""
    replies = dict(zip(values, send(server, [("GET", key) for key in values])))
    errors = {key: reply.code for key, reply in replies.items() if isinstance(reply, Error)}
    wrong = [key for key in values if key not in errors and replies[key] != values[key]]
    require(not wrong, f"{len(wrong)} keys are wrong or missing, such as {wrong[:3]}")
    return set(errors) if set(errors.values()) <= {"CORRUPT"} else None


def contents(directory):
    return {path: path.read_bytes() for path in pathlib.Path(directory).rglob("*")
            if path.is_file()}


@pytest.mark.slow
def test_a_single_server_returns_errors_for_a_corrupt_block_until_the_loss_is_accepted(single):
    cluster, values = single
    server, victim = cluster[0], "k1500"
    change_stored_value(server, values[victim])
    start(cluster, server)

    def lost_after_the_salvage():
        is_salvaged = "destroyed a range" in server.log_text()
        found = unreadable_keys(server, values)
        return is_salvaged and found
    lost = wait_for(cluster, lost_after_the_salvage, "the readable records are copied")
    assert victim in lost and len(lost) < 20
    for command in (("INCR", victim), ("EXISTS", victim), ("SETNX", victim, 1), ("KEYS", "*"),
                    ("EVAL", "return redis.call('GET', KEYS[1])", 1, victim)):
        reply = server.ask(*command)
        require(isinstance(reply, Error) and reply.code == "CORRUPT", f"{command}: {reply!r:.200}")
    row, = check(server, "default")
    assert (row["found"], row["result"]) == ("corruption", "unrepaired")
    wait_until(lambda: "corrupt" in status(server).stdout, every_s=0.1)

    # A lost key can be written again, and a restart does not turn the others into missing keys.
    values[victim] = b"new"
    assert server.ask("SET", victim, "new") == "OK"
    lost.remove(victim)
    accept = ("store", "accept-loss", "--data", server.data, "--shard", row["shard"])
    assert "in use" in run(*accept, "--yes").stderr
    server.kill9()
    refused = run(*accept)
    assert refused.returncode == 2 and "--yes" in refused.stderr
    start(cluster, server)
    assert wait_for(cluster, lambda: unreadable_keys(server, values), "the shard serves") == lost

    assert server.terminate() == 0
    accepted = run(*accept, "--yes")
    assert accepted.returncode == 0 and "count as deleted" in accepted.stdout, accepted
    assert "nothing was changed" in run(*accept, "--yes").stdout
    start(cluster, server)
    cluster.wait_writes()
    assert unreadable_keys(server, {**values, **dict.fromkeys(lost)}) == set()
    assert server.ask("DBSIZE") == len(server.ask("KEYS", "*")) == len(values) - len(lost) + 1
    assert check(server, "default")[0]["result"] == "healthy"
    assert "corrupt" not in status(server).stdout


def halve(path):
    os.truncate(path, os.path.getsize(path) // 2)


def test_a_single_server_refuses_a_store_that_cannot_be_opened_and_changes_nothing(single):
    cluster, values = single
    server = cluster[0]
    start(cluster, server)
    cluster.wait_writes(key="small")
    cluster.wait_equal_digests()  # This small commit stays in the engine's log.
    server.kill9()
    store = pathlib.Path(server.data, "store")
    for pattern in ("CURRENT", "MANIFEST-*", "*.log"):
        for damage in (halve, os.remove):
            path = pathlib.Path(max(store_files.files(server.data, pattern)))
            intact = path.read_bytes()
            damage(path)
            before = contents(store)
            assert server.start().process.wait(20) == 1, (pattern, damage)
            assert "the store cannot be read" in server.log_text().splitlines()[-1]
            after = contents(store)
            assert [x for x in {*before, *after} if before.get(x) != after.get(x)] == []
            path.write_bytes(intact)
    start(cluster, server)
    cluster.wait_writes()
    assert unreadable_keys(server, values) == set()
