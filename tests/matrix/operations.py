# SPDX-License-Identifier: Apache-2.0
"""The operations of the feature matrix and the soak test.

Each operation checks its own effect, and can be repeated on one cluster. An operation that
destroys data uses a *scratch keyspace*, so that the models of the clients stay valid. After it
has prepared that keyspace, the operation calls catch_up_observers().
"""
import collections
import functools
import itertools
import json
import re
import time

import state
import store_damage
from corrupt import flip_stored_byte
from data_models import WrongData
from mode_changes import CounterLoad, cycle_from
from retries import retry_unless
from state import fields
from testbed import MODES, SECRET, add_server, eventually, mode_options, sample_writes

# `why_not` maps each mode in which the operation has no meaning to the reason.
# During a planned operation, no client may see an error.
Operation = collections.namedtuple("Operation", "name run is_planned modes why_not")
OPERATIONS = []

NO_LEADER = {mode: f"MODE {mode} has no leader" for mode in ("multi", "paxos")}
SWITCHED_OPTIONS = {"raft": ("read", "linearizable", "lease"),
                    "primary": ("durability", "fsync", "memory"),
                    "multi": ("durability", "fsync", "memory")}


def operation(is_planned=True, why_not={}):
    def register(run):
        modes = tuple(mode for mode in MODES if mode not in why_not)
        OPERATIONS.append(Operation(run.__name__, run, is_planned, modes, why_not))
        return run
    return register


def drop_scratch(testbed):
    existing = testbed.ask("KEYSPACE", "LIST")
    for name in testbed.scratch:
        if name.encode() in existing:
            testbed.administer("keyspace", "drop", name, "--yes")
    testbed.scratch.clear()


def new_scratch_name(testbed, keyspace):
    testbed.scratch.append(f"{keyspace.name}-{next(testbed.numbers)}")
    return testbed.scratch[-1]


def prepare_scratch(testbed, keyspace, *options):
    """Replaces the scratch keyspaces with a new one that has sample keys. Returns its name."""
    drop_scratch(testbed)
    name = new_scratch_name(testbed, keyspace)
    testbed.create_keyspace(name, keyspace.mode, "SHARDS", 2, *options)
    writes = sample_writes(f"{name}:", keyspace.mode)
    testbed.execute_all(writes)
    wait_keys(testbed, f"{name}:", [command[1] for command in writes])
    testbed.catch_up_observers()
    return name


def read_prefix(testbed, prefix):
    with testbed.conn() as c:
        return state.dump(c, [0], f"{prefix}*")


def wait_keys(testbed, prefix, expected):
    """Waits, because a write in MODE multi reaches the other servers later."""
    def check():
        retry_unless(set(read_prefix(testbed, prefix)) == {key.encode() for key in expected},
                     f"the keys of {prefix} differ")
    eventually(check)


def replicas(testbed, name):
    return [fields(row) for row in testbed.ask("SHARD", "LIST", name)]


def leaders(testbed, name):
    return {row["name"] for row in replicas(testbed, name) if row["role"] == "leader"}


def member_named(testbed, name):
    return next(s for s in testbed.members if s.name == name)


def choose_holder(testbed, keyspace):
    """Returns a member other than the first that has a replica of the keyspace."""
    names = {row["name"] for row in replicas(testbed, keyspace.name)}
    return testbed.rng.choice([s for s in testbed.members[1:] if s.name in names])


# ---- keyspaces ----

@operation()
def create(testbed, keyspace):
    drop_scratch(testbed)
    testbed.catch_up_observers()
    name = new_scratch_name(testbed, keyspace)
    testbed.create_keyspace(name, keyspace.mode, "SHARDS", 3)
    writes = sample_writes(f"{name}:", keyspace.mode)
    testbed.execute_all(writes)
    assert testbed.keyspace_info(name)["mode"] == keyspace.mode
    wait_keys(testbed, f"{name}:", [command[1] for command in writes])


@operation()
def alter(testbed, keyspace):
    """Changes the number of replicas and back. Also switches an option, if the mode has one."""
    def set_option(option, value):
        testbed.administer("keyspace", "alter", keyspace.name, option, value)
        testbed.wait_healthy()
        assert testbed.keyspace_info(keyspace.name)[option] == value
    info = testbed.keyspace_info(keyspace.name)
    if keyspace.mode in SWITCHED_OPTIONS:
        option, first, second = SWITCHED_OPTIONS[keyspace.mode]
        set_option(option, second if info[option] == first else first)
    if "regions" not in info:
        set_option("replicas", 5 if keyspace.mode == "paxos" and len(testbed.members) >= 5 else 4)
        set_option("replicas", 3)


@operation()
def drop(testbed, keyspace):
    """Afterwards, a new key with the keyspace's prefix belongs to `default`."""
    name = prepare_scratch(testbed, keyspace)
    testbed.bulk_changes.add(f"{name}:".encode())
    drop_scratch(testbed)
    testbed.execute("SET", f"{name}:public-after", 1)
    assert name.encode() not in testbed.ask("KEYSPACE", "LIST")
    wait_keys(testbed, f"{name}:", [f"{name}:public-after"])


@operation()
def adopt(testbed, keyspace):
    drop_scratch(testbed)
    name = new_scratch_name(testbed, keyspace)
    testbed.execute_all(sample_writes(f"{name}:", keyspace.mode))
    before = read_prefix(testbed, f"{name}:")
    testbed.catch_up_observers()
    with testbed.resharding(name, "raft", keyspace.mode):
        testbed.create_keyspace(name, keyspace.mode, "SHARDS", 2, "ADOPT")
    assert read_prefix(testbed, f"{name}:") == before
    assert testbed.keyspace_info(name)["mode"] == keyspace.mode


@operation()
def reshard(testbed, keyspace):
    before = testbed.keyspace_info(keyspace.name)["shards"]
    shards = testbed.rng.choice([n for n in (1, 2, 3, 5) if n != before])
    with testbed.resharding(*keyspace):
        testbed.administer("keyspace", "alter", keyspace.name, "SHARDS", shards)
    assert len({row["shard"] for row in replicas(testbed, keyspace.name)}) == shards


@operation()
def change_mode(testbed, keyspace):
    """The clients' keyspace returns to its mode, and the scratch keyspace keeps the new mode."""
    other = "primary" if keyspace.mode == "raft" else "raft"
    scratch = prepare_scratch(testbed, keyspace)
    for name, mode in (keyspace.name, other), (scratch, other), keyspace:
        with testbed.resharding(name, keyspace.mode, other):
            testbed.administer("keyspace", "alter", name, *mode_options(name, mode))
        assert testbed.keyspace_info(name)["mode"] == mode
    testbed.execute("SET", f"{scratch}:public-after", 1)


def change_mode_despite_faults(testbed, name, mode, faults_before):
    """Repeats a change that fails after a fault, so that the keyspace omits no change."""
    def change():
        testbed.administer("keyspace", "alter", name, *mode_options(name, mode),
                           "SHARDS", testbed.rng.randint(1, 3))
    try:
        change()
    except AssertionError as error:
        if len(testbed.faults) == faults_before:
            raise
        testbed.log(f"repeating the change to MODE {mode}: {str(error)[-200:].strip()}")
        eventually(change)
    eventually(lambda: require_mode(testbed, name, mode))
    testbed.log(f"{name} is in MODE {mode}")


def require_mode(testbed, name, mode):
    retry_unless(testbed.keyspace_info(name)["mode"] == mode, f"{name} is not in MODE {mode}")


@operation()
def cycle_modes(testbed, keyspace):
    """Takes a scratch keyspace through all twelve changes of mode, while clients count."""
    faults_before = len(testbed.faults)
    drop_scratch(testbed)
    name = new_scratch_name(testbed, keyspace)
    testbed.create_keyspace(name, keyspace.mode, "SHARDS", 2)
    testbed.execute_all(sample_writes(f"{name}:", "paxos"))
    testbed.catch_up_observers()
    testbed.mode_cycles += 1
    connectors = [functools.partial(testbed.conn, server) for server in testbed.members]
    with CounterLoad(f"{name}:", connectors, pause_s=0.05) as load:
        for old, mode in itertools.pairwise([keyspace.mode, *cycle_from(keyspace.mode)]):
            with testbed.resharding(name, old, mode):
                change_mode_despite_faults(testbed, name, mode, faults_before)
    assert testbed.faults or not load.errors, load.errors

    def check():
        for server in testbed.members:
            with testbed.conn(server) as c:
                retry_unless(not (wrong := load.find_wrong_counters(c)), (server.name, wrong))
    try:
        eventually(check)
    except AssertionError as error:
        raise WrongData(f"wrong counters after the changes of mode: {error}") from error
    testbed.log(f"the counters are exact after twelve changes of mode: {load.summary}")


@operation(why_not={"multi": "SWAPDB refuses MODE multi, whose replicas accept writes without "
                             "the cluster metadata"})
def swapdb(testbed, keyspace):
    drop_scratch(testbed)
    for number in 1, 2:
        name = new_scratch_name(testbed, keyspace)
        testbed.create_keyspace(name, keyspace.mode, "DATABASE", number)
        testbed.execute_all([("SELECT", number), ("SET", "public-origin", number),
                             *sample_writes(f"from{number}-", keyspace.mode)])
    testbed.catch_up_observers()
    testbed.bulk_changes.update((b"1/", b"2/"))
    testbed.execute("SWAPDB", 1, 2)

    def check():
        for server in testbed.running_members():
            with testbed.conn(server) as c:
                retry_unless(c.pipeline([("SELECT", 1), ("GET", "public-origin")]) == ["OK", b"2"],
                             f"{server.name} has not swapped the databases")
    eventually(check)
    testbed.execute_all([("SELECT", 1), ("SET", "public-after", 1)])


# ---- data ----

@operation()
def flush(testbed, keyspace):
    name = prepare_scratch(testbed, keyspace)
    testbed.bulk_changes.add(f"{name}:".encode())
    testbed.execute("KEYSPACE", "FLUSH", name, server=testbed.running_members()[0])
    wait_keys(testbed, f"{name}:", [])
    testbed.execute("SET", f"{name}:public-after", 1)
    wait_keys(testbed, f"{name}:", [f"{name}:public-after"])


def growing_write(key, data_type, number, element):
    """Returns the command that adds an element to a key, and creates the key if it is missing."""
    return {"string": ("APPEND", key, element), "hash": ("HSET", key, element, number),
            "set": ("SADD", key, element), "zset": ("ZADD", key, number, element),
            "list": ("RPUSH", key, element), "stream": ("XADD", key, f"{number}-1", element, 1),
            "json": ("JSON.MERGE", key, "$", json.dumps({element: number}))}[data_type]


@operation(why_not={"paxos": "MODE paxos has no size limit"})
def evict(testbed, keyspace):
    """Keys of every type grow in turns, in a keyspace that holds only some of them. An eviction
    removes a whole key, so each remaining key must have the last elements that were added."""
    name = prepare_scratch(testbed, keyspace, "MAXMEMORY", "64kb", "EVICT", "lru")
    types = {f"{name}:public-growing{i}": data_type
             for i, data_type in enumerate(("string", "hash", "set", "zset", "list", "stream",
                                            "json") * 3)}
    elements = [f"<{number:02}{'x' * 300}>" for number in range(1, 25)]
    server = testbed.rng.choice(testbed.running_members())
    for first, (key, data_type) in itertools.product(range(0, len(elements), 8), types.items()):
        testbed.execute_all([growing_write(key, data_type, at + 1, elements[at])
                             for at in range(first, first + 8)], server)
    if keyspace.mode == "multi":
        testbed.wait_equal_replicas(name)

    def check():
        info = testbed.keyspace_info(name)
        retry_unless(0 < info["data_size"] <= info["data_limit"] and info["evicted_keys"] > 0, info)
        found = {key: re.findall(r"<\d+x+>", str(value))
                 for key, value in read_prefix(testbed, f"{name}:public-growing").items()}
        retry_unless(all(found.values()), "a key was evicted while it was read")
        state.assert_same({"keys": {key: elements[-len(kept):] for key, kept in found.items()}},
                          {"keys": {key: sorted(kept) for key, kept in found.items()}})
        retry_unless(0 < sum(map(len, found.values())) < len(types) * len(elements),
                     "no key was evicted, or all were")
    eventually(check)


@operation()
def refuse_move(testbed, keyspace):
    """The admission check refuses a resharding and a restore that would evict keys."""
    def write(group):
        keys = [f"{name}:public-{group}{i}" for i in range(20)]
        testbed.execute_all([("SET", key, "x" * 4000) for key in keys])
        return keys

    def refused(*args):
        done = testbed.cli(*args)
        retry_unless(done.returncode == 1 and "would be evicted" in done.stderr, done)
    has_limit = keyspace.mode != "paxos"
    name = prepare_scratch(testbed, keyspace, *("MAXMEMORY", "128kb", "EVICT", "lru") * has_limit)
    keys, path = list(read_prefix(testbed, f"{name}:")), testbed.new_path("refused")
    saved = write("saved")
    wait_keys(testbed, f"{name}:public-saved", saved)
    testbed.cli_output("backup", "--keyspace", name, path)
    testbed.execute_all([("DEL", key) for key in saved])
    keys = [key.decode() for key in keys] + write("live")
    wait_keys(testbed, f"{name}:", keys)
    eventually(lambda: refused("keyspace", "alter", name, "MODE",
                               "raft" if keyspace.mode in NO_LEADER else "multi",
                               "MAXMEMORY", "32kb", "EVICT", "lru"))
    if has_limit:
        refused("restore", "--continue", "--yes", path)
    assert testbed.keyspace_info(name)["mode"] == keyspace.mode
    wait_keys(testbed, f"{name}:", keys)


@operation()
def expire(testbed, keyspace):
    """Keys of every type expire in the clients' keyspace."""
    prefix = f"{keyspace.name}:expiring{next(testbed.numbers)}-"
    writes = sample_writes(prefix, keyspace.mode)
    keys = [command[1] for command in writes]
    testbed.execute_all(writes)
    wait_keys(testbed, prefix, keys)
    testbed.catch_up_observers()
    replies = testbed.execute_all([("PEXPIRE", key, 200) for key in keys],
                                  testbed.running_members()[0])
    assert replies == [1] * len(keys)
    wait_keys(testbed, prefix, [])


@operation(why_not={mode: "locks require MODE raft" for mode in MODES[1:]})
def lock(testbed, keyspace):
    """A lock changes its owner, and stays held."""
    name = f"{keyspace.name}:{{guarded}}lock"
    key = f"{keyspace.name}:{{guarded}}public"
    old = testbed.execute("LOCK", "ACQUIRE", name, 86400000, "OWNER", "operator")
    assert testbed.execute("LOCK", "ACQUIRE", name, 1000, "OWNER", "other") is None
    assert testbed.execute("LOCK", "RELEASE", name, old) == 1
    new = testbed.execute("LOCK", "ACQUIRE", name, 86400000, "OWNER", "operator")
    assert new > old
    testbed.execute_all([("MULTI",), ("FENCE", name, new), ("SET", key, new), ("EXEC",)])
    with testbed.conn() as c:
        assert c.transaction(("FENCE", name, old), ("SET", key, old)).code == "FENCED"
    assert testbed.ask("GET", key) == b"%d" % new


@operation(why_not={mode: "locks require MODE raft" for mode in MODES[1:]})
def attach(testbed, keyspace):
    """A key ends with a released lock, and with an expired one. An overwritten key stays."""
    name = f"{keyspace.name}:{{attached}}lock"
    ends, stays = (f"{keyspace.name}:{{attached}}public-{word}" for word in ("ends", "stays"))
    for ttl_ms in 86400000, 3000:
        token = testbed.execute("LOCK", "ACQUIRE", name, ttl_ms, "OWNER", "operator")
        testbed.execute("DEL", ends)  # An interrupted attempt may have left the key and its lock.
        with testbed.conn() as c:
            reply = c.transaction(("HSET", ends, "f", token), ("SET", stays, 0),
                                  ("LOCK", "ATTACH", name, token, ends, stays),
                                  ("SET", stays, token))
        if reply != [1, "OK", 2, "OK"]:
            assert reply.code != "ERR", reply
            testbed.execute("SET", stays, token)
        if ttl_ms > 3000:
            testbed.catch_up_observers()
            testbed.execute("LOCK", "RELEASE", name, token)
        eventually(lambda: retry_unless(testbed.ask("LOCK", "INFO", name) is None, "still held"))
        assert testbed.ask("EXISTS", ends) == 0 and testbed.ask("GET", stays) == b"%d" % token


@operation()
def request_id(testbed, keyspace):
    """Every member gets the same request, which is executed once."""
    key = f"{keyspace.name}:public-requests"
    request = [("CLIENT", "REQUEST", f"request-{next(testbed.numbers)}"), ("INCR", key)]
    count = testbed.execute_all(request)[1]
    for server in testbed.running_members():
        def check():  # A replica in MODE multi knows the id once it has the write.
            retry_unless(testbed.ask("GET", key, server=server) == b"%d" % count,
                         f"{server.name} does not have the count {count}")
        eventually(check)
        assert testbed.execute_all(request, server)[1] == count
        check()


@operation(why_not={"multi": "a transaction in MODE multi stays in one shard",
                    "paxos": "a transaction in MODE paxos stays in one hash slot"})
def transaction(testbed, keyspace):
    """Transfers between the shards of the keyspace and of `default`."""
    accounts = ["public-account"] + [f"{keyspace.name}:public-account{i}" for i in range(6)]

    def total():
        return sum(int(balance or 0) for balance in testbed.ask("MGET", *accounts))
    total_before = total()  # In a soak run, earlier operations have changed some accounts.
    for _ in range(10):
        writes = [("INCRBY", key, 1) for key in accounts]
        writes.append(("DECRBY", testbed.rng.choice(accounts), len(accounts)))
        replies = testbed.execute_all([("MULTI",), *writes, ("EXEC",)])[-1]
        assert [type(reply) for reply in replies] == [int] * len(writes), replies
    assert total() == total_before


# ---- users and functions ----

@operation()
def change_users(testbed, keyspace):
    """Replaces a user with another one, who may write one key."""
    with testbed.conn() as c:
        old = [name for name in state.read_users(c) if name.startswith("app-")]
    name, key = f"app-{next(testbed.numbers)}", f"{keyspace.name}:public-app"
    testbed.execute("ACL", "SETUSER", name, "on", f">{SECRET}", f"~{key}", "+set")
    if old:
        assert testbed.execute("ACL", "DELUSER", *old) == len(old)
    for server in testbed.running_members():
        with testbed.conn(server, user=name, password=SECRET) as c:
            assert c("SET", key, name) == "OK"
            assert c("SET", key + "-other", name).code == "NOPERM"
            assert all(c("AUTH", user, SECRET).code == "WRONGPASS" for user in old)


@operation()
def limit_user(testbed, keyspace):
    """Gives a user one connection on each server, a rate and a single database."""
    drop_scratch(testbed)
    testbed.create_keyspace(new_scratch_name(testbed, keyspace), keyspace.mode, "DATABASE", 1)
    testbed.catch_up_observers()
    with testbed.conn() as c:
        old = [name for name in state.read_users(c) if name.startswith("limited-")]
    name, rate, n = f"limited-{next(testbed.numbers)}", 50, 60
    testbed.execute("ACL", "SETUSER", name, "on", f">{SECRET}", "~*", "+set", "+select", "db=1",
                    "max-clients=1", f"max-rate={rate}")
    if old:
        assert testbed.execute("ACL", "DELUSER", *old) == len(old)
    for server in testbed.running_members():
        with testbed.conn(server, user=name, password=SECRET) as c, testbed.conn(server) as extra:
            assert "max number of clients" in extra("AUTH", name, SECRET)
            assert c("SET", f"{keyspace.name}:public-limited", 1).code == "NOPERM"
            start = time.monotonic()
            assert c.pipeline([("SELECT", 1)] * n) == ["OK"] * n
            assert time.monotonic() - start >= (n - rate) / rate
            assert c("SET", f"public-{server.name}", name) == "OK"


@operation()
def change_functions(testbed, keyspace):
    version, key = next(testbed.numbers), f"{keyspace.name}:public-version"
    testbed.execute("FUNCTION", "LOAD", "REPLACE", f"""#!lua name=versions
        redis.register_function('store_version', function(keys)
            redis.call('SET', keys[1], {version})
            return {version}
        end)""")
    for server in testbed.running_members():
        assert testbed.execute("FCALL", "store_version", 1, key, server=server) == version


# ---- servers ----

def transfer_leadership(testbed, keyspace):
    """Moves the leadership of at least one shard."""
    rows = replicas(testbed, keyspace.name)
    shards = {row["shard"] for row in rows}
    candidates = [s for s in testbed.members[1:] if leaders(testbed, keyspace.name) != {s.name} and
                  {r["shard"] for r in rows if r["name"] == s.name and r["role"] != "learner"}
                  == shards]
    before = {(row["shard"], row["name"]) for row in rows if row["role"] == "leader"}
    target = ("TO", testbed.rng.choice(candidates).name) if candidates else ()
    assert testbed.execute("FAILOVER", keyspace.name, *target) == "OK"

    def check():
        after = {(row["shard"], row["name"]) for row in replicas(testbed, keyspace.name)
                 if row["role"] == "leader"}
        retry_unless(len(after) == len(shards) and after != before, f"the leaders are {after}")
    eventually(check)


@operation(why_not=NO_LEADER)
def failover(testbed, keyspace):
    transfer_leadership(testbed, keyspace)


def send_forced_failover(testbed, keyspace):
    """Repeats the command after UNCERTAIN. A member gives that reply if it forwards the command
    to a killed leader of the cluster metadata before all connections to it have closed."""
    server = testbed.rng.choice(testbed.running_members())
    for attempts_left in reversed(range(10)):
        try:
            return testbed.execute("FAILOVER", keyspace.name, "FORCE", server=server)
        except AssertionError as error:
            if "UNCERTAIN" not in str(error) or not attempts_left:
                raise
        time.sleep(0.2)


@operation(is_planned=False, why_not=NO_LEADER)
def force_failover(testbed, keyspace):
    """Kills a leader, forces a failover and restarts the server. The two remaining voters have
    every acknowledged write."""
    while not (names := eventually(lambda: leaders(testbed, keyspace.name))
               - {testbed.members[0].name}):
        transfer_leadership(testbed, keyspace)
    victim = member_named(testbed, testbed.rng.choice(sorted(names)))
    epoch = max(row["epoch"] for row in replicas(testbed, keyspace.name))
    since_ms = testbed.note_fault()
    victim.kill9()
    try:
        assert send_forced_failover(testbed, keyspace).startswith("OK")
    finally:
        testbed.cluster.restart(victim)
    testbed.wait_healthy()
    testbed.note_fault(since_ms)
    assert max(row["epoch"] for row in replicas(testbed, keyspace.name)) > epoch


@operation()
def drain(testbed, keyspace):
    server = choose_holder(testbed, keyspace)
    testbed.administer("cluster", "drain", server.name)
    try:
        def check():
            holders = {row["name"] for row in replicas(testbed, keyspace.name)}
            retry_unless(server.name not in holders, f"{server.name} still has a replica")
        eventually(check)
    finally:
        testbed.administer("cluster", "activate", server.name)


@operation()
def replace(testbed, keyspace):
    """The clients leave a server, and a new server takes its place."""
    old = choose_holder(testbed, keyspace)
    new = add_server(testbed.cluster, testbed.running_members()[0], old.zone, old.region)
    testbed.members = [new if s is old else s for s in testbed.members]
    testbed.administer("cluster", "replace", old.name, new.name, "--yes")
    assert old.process.wait(60) == 1
    assert ({fields(row)["name"] for row in testbed.ask("SERVER", "LIST")} ==
            {s.name for s in testbed.members})


@operation()
def finalize_upgrade(testbed, _keyspace):
    """Raises max-feature-level on each member. The cluster may have level 6 already."""
    for server in testbed.members:
        testbed.execute("CONFIG", "SET", "max-feature-level", 6, server=server)
    for server in testbed.members:
        eventually(lambda: retry_unless(
            b"cluster_feature_level:6" in testbed.ask("CLUSTER", "INFO", server=server), server))
        with testbed.conn(server) as c:
            assert "downgrade is not possible" in c("CONFIG", "SET", "max-feature-level", 5)


@operation()
def repair(testbed, keyspace):
    """Changes a byte of a value in one server's store, and runs `sennit keyspace check`."""
    key, value = f"{keyspace.name}:public-repaired", testbed.rng.randbytes(16).hex().encode()
    testbed.execute("SET", key, value)

    def corrupt():
        testbed.ask("KEYSPACE", "DIGEST", keyspace.name)  # Each replica writes a checkpoint.
        victim = choose_holder(testbed, keyspace)
        flip_stored_byte(victim, value)
        return victim
    log_sizes = {s: len(s.log_text()) for s in testbed.members}
    victim = eventually(corrupt)
    rows = json.loads(testbed.administer("keyspace", "check", keyspace.name, "--json"))
    assert all(row["result"] in ("healthy", "repaired") for row in rows), rows

    def check():
        log = victim.log_text()[log_sizes[victim]:]
        retry_unless(f"of keyspace {keyspace.name}: the replica was repaired" in log, log[-2000:])
    eventually(check)
    for server in testbed.running_members():
        assert testbed.ask("GET", key, server=server) == value


@operation(is_planned=False)
def damage_store(testbed, keyspace):
    """Corrupts a file of one server's store in each state of that server."""
    victim = choose_holder(testbed, keyspace)
    for server_state in store_damage.SERVER_STATES:
        with store_damage.corrupt_file(testbed, victim, testbed.rng, server_state):
            pass
