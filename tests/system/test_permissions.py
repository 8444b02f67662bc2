# SPDX-License-Identifier: Apache-2.0
"""A user's permissions apply on every path that a command can take.

The restricted users may access only keys that contain "mine". The names and values of all other
keys contain HIDDEN, which must never appear in a reply to these users.

The cluster has four servers and three replicas of each shard. A test that uses every server
therefore covers the leader, the followers and a server without a replica.
"""
import contextlib
import itertools
import time

import pytest

import permission_cases as cases
from cluster import Cluster, is_retryable, wait_until
from retries import retry_unless
from wire import Error, table, text

HIDDEN = "h1dden"
MODES = ("raft", "primary", "paxos", "multi")
MINE = ("~*mine*", "&*", "+@all")
NO_KEY = "NOPERM No permissions to access a key"
IN_SCRIPT = "ERR ACL failure in script: "
CALL = "return redis.call(unpack(ARGV))"
LIBRARY = """#!lua name=calls
redis.register_function('call', function(keys, args) return redis.call(unpack(args)) end)
redis.register_function{function_name='call_ro', flags={'no-writes'},
                        callback=function(keys, args) return redis.call(unpack(args)) end}"""

numbers = itertools.count()


@pytest.fixture(scope="module")
def four():
    with Cluster(4) as cluster:
        for mode in MODES:
            assert cluster[0].ask("KEYSPACE", "CREATE", mode, "MODE", mode, "SHARDS", 1) == "OK"
        assert cluster[0].ask("FUNCTION", "LOAD", LIBRARY) == b"calls"
        cluster.wait_ready()
        for mode in MODES:
            assert len({row["name"] for row in cluster.shard_rows(keyspace=mode)}) == 3
        yield cluster


def set_user(cluster, name, *rules):
    """Changes a user. The reply means that all servers enforce the change."""
    assert cluster[0].ask("ACL", "SETUSER", name, *rules) == "OK"


def new_user(cluster, *rules):
    name = f"user{next(numbers)}"
    set_user(cluster, name, "on", ">pw", *rules)
    return name


def login(server, user, resp=2):
    c = server.conn(resp)
    retry_unless((reply := c("AUTH", user, "pw")) == "OK", reply)
    return c


def key(mode, name):
    """Returns a key in the keyspace of `mode`. All these keys share one hash slot."""
    return f"{mode}:{{t}}{name}"


def put(cluster, *commands):
    """Executes writes, and waits until they have reached every replica that serves reads."""
    with cluster[0].conn() as c:
        replies = c.pipeline(commands)
        assert not any(isinstance(reply, Error) for reply in replies), replies
        for mode in "primary", "multi":
            if any(str(command[1]).startswith(f"{mode}:") for command in commands):
                name, mark = f"{mode}:mark", b"%d" % next(numbers)
                assert c("SET", name, mark) == "OK"
                wait_until(lambda: all(s.ask("GET", name) == mark for s in cluster), every_s=0.002)


def scan(c, *options):
    cursor, keys = c("SCAN", 0, *options)
    while cursor != b"0":
        cursor, more = c("SCAN", cursor, *options)
        keys += more
    return keys


def read_until(c, end):
    """Returns the messages up to and including the first one that contains `end`."""
    messages = [c.read()]
    while end not in repr(messages[-1]):
        messages.append(c.read())
    return messages


def log_entries(c, *args):
    return [{k: text(v) for k, v in table(e).items()} for e in c("ACL", "LOG", *args)]


def everything(c):
    lines = c("INFO", "everything").decode().splitlines()
    return dict(line.split(":", 1) for line in lines if ":" in line)


# ---- every row of the command table ----

def all_calls(server):
    """Returns a call of each command that the server has, by the command's name."""
    calls = {**cases.calls(cases.WITH_KEYS), **cases.calls(cases.ON_ALL_KEYS),
             **cases.calls(cases.WITHOUT_KEYS)}
    names = set()
    for row in server.ask("COMMAND"):
        names |= {text(sub[0]) for sub in row[9]}
        if not row[9] or row[1] == -1:
            names.add(text(row[0]))
    calls.update({name: name.split("|") for name in names if name.endswith("|help")})
    assert sorted(calls) == sorted(names), "each command needs one case in permission_cases.py"
    return calls


def with_keys(words, keys):
    keys = iter(keys)
    return [next(keys) if word == "K" else word for word in words]


@pytest.fixture(scope="module")
def other_keys(one):
    """Returns keys of each type that belong to another user, whose names are also in a lock, a
    subscription, the slow log and the ACL log."""
    writes = [("SET", HIDDEN), ("HSET", "f", HIDDEN), ("RPUSH", HIDDEN), ("SADD", HIDDEN),
              ("ZADD", 1, HIDDEN), ("XADD", "1", "f", HIDDEN)]
    keys = [f"other:{HIDDEN}{i}" for i in range(len(writes))]
    with one[0].conn() as c, one[0].conn() as subscriber:
        assert c("KEYSPACE", "CREATE", "other", "MODE", "raft", "SHARDS", 1) == "OK"
        assert c("CONFIG", "SET", "slowlog-log-slower-than", 0, "slowlog-max-len", 10000) == "OK"
        put(one, *[(w[0], k, *w[1:]) for k, w in zip(keys, writes)], ("SET", HIDDEN, HIDDEN),
            ("LOCK", "ACQUIRE", keys[0], 3_600_000, "OWNER", HIDDEN))
        subscriber("SUBSCRIBE", f"__keyspace@0__:{keys[0]}")
        with login(one[0], new_user(one, "+get")) as stranger:
            assert stranger("GET", keys[0]) == NO_KEY
        yield keys


@contextlib.contextmanager
def unchanged(server):
    """Checks that the block changes neither the keyspaces nor any key of another user."""
    def state():
        with server.conn() as c:
            keys = sorted(k for k in c("KEYS", "*") if b"mine" not in k)
            locks = [lock[:6] for lock in c("LOCK", "LIST") if b"mine" not in lock[1]]
            return (c.pipeline([(command, k) for k in keys for command in ("DUMP", "PEXPIRETIME")]),
                    keys, locks, c("KEYSPACE", "LIST"), c("KEYSPACE", "INFO", "other"))
    before = state()
    yield
    assert state() == before


def test_each_command_is_denied_to_a_user_without_it(one, other_keys):
    server = one[0]
    user = new_user(one, "~*", "&*", "-@all")
    calls = all_calls(server)
    for always_allowed in ("auth", "hello", "quit", "reset"):
        del calls[always_allowed]
    users = server.ask("ACL", "LIST")
    with unchanged(server), login(server, user) as c:
        replies = c.pipeline([with_keys(words, other_keys) for words in calls.values()])
        assert replies == [f"NOPERM User {user} has no permissions to run the '{name}' command"
                           for name in calls]
    assert server.ask("ACL", "LIST") == users

    del calls["multi"], calls["exec"]
    set_user(one, user, "+multi", "+exec", "+eval")
    del calls["eval"]
    with unchanged(server), login(server, user) as c:
        for name, words in calls.items():
            words = with_keys(words, other_keys)
            _, queued, executed, scripted = c.pipeline(
                [("MULTI",), words, ("EXEC",), ("EVAL", CALL, 0, *words)])
            assert (queued.code, executed.code) == ("NOPERM", "EXECABORT"), name
            assert scripted.startswith((IN_SCRIPT, "ERR This Redis command is not allowed")), name


def test_each_key_of_each_command_is_checked(one, other_keys):
    server = one[0]
    with unchanged(server), login(server, new_user(one, *MINE)) as c:
        for name, words in cases.calls(cases.WITH_KEYS).items():
            # TXRESULT declares only the key at its first position.
            positions = range(1 if name == "txresult" else words.count("K"))
            for position, other in itertools.product(positions, other_keys):
                call = with_keys(words, [other if i == position else "mine" for i in range(3)])
                alone, _, queued, executed, scripted = c.pipeline(
                    [call, ("MULTI",), call, ("EXEC",), ("EVAL", CALL, 0, *call)])
                assert (alone, queued, executed.code) == (NO_KEY, NO_KEY, "EXECABORT"), call
                assert scripted.startswith((IN_SCRIPT, "ERR This Redis command is not")), call
            allowed = c(*with_keys(words, ["mine"] * 3))
            assert not str(allowed).startswith(("NOPERM", "ERR wrong number")), name
            c.pipeline([("UNWATCH",), ("DEL", "mine")])
        assert c("TXRESULT", 1, "mine", "SINTERSTORE", "mine", other_keys[3]) == "ERR syntax error"


def test_no_command_without_keys_reveals_or_changes_other_keys(one, other_keys):
    server = one[0]
    user = new_user(one, *MINE)
    calls = all_calls(server)
    with unchanged(server):
        for name in cases.calls(cases.ON_ALL_KEYS):
            with login(server, user) as c:
                assert c(*calls[name]).code == "NOPERM", name
        # SLOWLOG RESET comes last, so that SLOWLOG GET has something to hide.
        for name in sorted(cases.calls(cases.WITHOUT_KEYS), key=lambda n: n == "slowlog|reset"):
            if name in ("keys", "acl|log", "slowlog|get", "lock|list", "pubsub|channels"):
                assert HIDDEN in repr(server.ask(*calls[name])), name
            with login(server, user) as c:
                assert HIDDEN not in repr(c(*calls[name])), name
            if "multi" != name != "exec" and name != "quit":
                with login(server, user) as c:
                    assert HIDDEN not in repr(c.transaction(calls[name])), name


def test_a_client_that_has_not_logged_in_gets_noauth_from_a_restricted_default_user(one):
    with one[0].conn() as admin:
        assert admin("ACL", "SETUSER", "default", ">pw", "-get") == "OK"
        try:
            with one[0].conn() as c:
                replies = c.pipeline([("GET", "mine"), ("AUTH", "pw"), ("GET", "mine")])
                assert [reply.split()[0] for reply in replies] == ["NOAUTH", "OK", "NOPERM"]
        finally:
            assert admin("ACL", "SETUSER", "default", "nopass", "+@all") == "OK"


def test_a_denied_write_creates_no_database(one, other_keys):
    with unchanged(one[0]), login(one[0], new_user(one, *MINE)) as c:
        assert c("SELECT", 7) == "OK"
        assert c("SET", "theirs", 1) == c("WATCH", "theirs") == c("BLPOP", "theirs", 1) == NO_KEY


# ---- evaluation on other servers ----

@pytest.mark.parametrize("mode", MODES)
def test_scripts_and_sort_have_the_permissions_of_their_caller(four, mode):
    mine, other, ids = key(mode, "mine1"), key(mode, HIDDEN + "1"), key(mode, "mine-ids")
    put(four, ("SET", mine, "1"), ("SET", other, HIDDEN), ("SADD", ids, 1))
    user = new_user(four, "~*mine*", "&news", "+@all", "-incr")
    for server in four:
        with login(server, user) as c:
            sha = c("SCRIPT", "LOAD", CALL)
            for run in (("EVAL", CALL), ("EVAL_RO", CALL), ("EVALSHA", sha), ("EVALSHA_RO", sha),
                        ("FCALL", "call"), ("FCALL_RO", "call_ro")):
                run += (1, mine)
                assert c(*run, "GET", mine) == b"1"
                assert c(*run, "GET", other).startswith(IN_SCRIPT + "No permissions to access a k")
                assert c(*run, "SET", other, 1).startswith(IN_SCRIPT)
                assert c(*run, "INCR", mine).startswith(IN_SCRIPT + f"User {user} has no perm")
                assert c.transaction((*run, "GET", other))[0].startswith(IN_SCRIPT)
            run = ("EVAL", CALL, 1, mine)
            assert c(*run, "PUBLISH", "news", 1) == 0
            assert c(*run, "PUBLISH", "gossip", 1).startswith(IN_SCRIPT + "No permissions to acc")
            for listing in (("KEYS", key(mode, "*1")), ("SCAN", 0, "MATCH", key(mode, "*1"))):
                keys = repr(c(*run, *listing))
                assert mine in keys and HIDDEN not in keys
            check = ("EVAL", "return redis.acl_check_cmd(unpack(ARGV))", 1, mine)
            assert [c(*check, "GET", mine), c(*check, "GET", other), c(*check, "INCR", mine)] == [
                1, None, None]
            assert server.ask(*check, "GET", other) == 1

            assert c("SORT_RO", ids, "GET", key(mode, "mine*")) == [b"1"]
            for option in ("BY", "GET"):
                sort = ("SORT", ids, option, key(mode, HIDDEN + "*"))
                denied = f"ERR {option} option of SORT denied due to insufficient ACL permissions."
                assert c("SORT_RO", *sort[1:]) == denied
                assert c.transaction(("SORT_RO", *sort[1:])) == [denied]
                assert c(*run, "SORT_RO", *sort[1:]).startswith(denied)
                assert isinstance(c(*sort, "STORE", key(mode, "mine-out")), Error)
        assert server.ask("MGET", mine, other) == [b"1", HIDDEN.encode()]


def test_scripts_in_cross_shard_transactions_and_their_retries(four):
    """RENAME makes the coordinator plan again, and the concurrent clients cause conflicts."""
    a, b = "raft:mine-a", "primary:mine-b"
    user = new_user(four, *MINE, "-incr")
    transaction = [("MULTI",), ("SET", a, 5), ("EVAL", CALL, 1, a, "INCR", a), ("RENAME", a, b),
                   ("EVAL", CALL, 1, b, "INCR", b), ("GET", b), ("EXEC",)]
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(login(server, user)) for server in four]
        for c, command in itertools.product(clients, transaction * 3):
            c.send(*command)
        for c, _ in itertools.product(clients, range(3)):
            reply = [c.read() for _ in transaction][-1]
            assert reply[1].startswith(IN_SCRIPT) and reply[3].startswith(IN_SCRIPT), reply
            assert reply[4] == b"5"
        for c in clients:
            assert c("MSET", a, 1, "primary:theirs", 1) == c("RENAME", b, "raft:theirs") == NO_KEY


@pytest.mark.parametrize("mode", MODES)
def test_each_user_has_separate_request_ids(four, mode):
    mine, other = key(mode, "mine2"), key(mode, HIDDEN + "2")
    put(four, ("SET", other, HIDDEN))
    user = new_user(four, *MINE)
    for server in four:
        request = ("CLIENT", "REQUEST", f"id-{server.name}")
        script = ("EVAL", CALL, 1, mine, "GET", other)
        with server.conn() as owner, login(server, user) as c:
            assert owner.pipeline([request, script])[1] == HIDDEN.encode()
            assert c.pipeline([request, script])[1].startswith(IN_SCRIPT)
            count = [request, ("INCR", f"{mine}-{server.name}")]
            assert c.pipeline(count * 2) == ["OK", 1] * 2


def test_a_pipelined_auth_does_not_change_the_user_of_earlier_commands(four):
    first, second = new_user(four, "~*first", "+@all"), new_user(four, "~*second", "+@all")
    for server, mode in itertools.product(four, MODES):
        with login(server, first) as c:
            writes = [("EVAL", CALL, 1, key(mode, "first"), "SET", key(mode, "first"), 1)] * 3
            assert c.pipeline([*writes, ("AUTH", second, "pw"), writes[0]]) == ["OK"] * 4 + [NO_KEY]


@pytest.mark.long
def test_a_leader_that_has_never_received_the_user_applies_its_rules(make_cluster):
    cluster = make_cluster(4, partitions=True)
    assert cluster[0].ask("KEYSPACE", "CREATE", "lone", "MODE", "raft", "SHARDS", 1,
                          "REPLICAS", 1) == "OK"
    cluster.voters["lone"] = 1
    cluster.wait_ready()
    put(cluster, ("SET", "lone:mine", 1), ("SET", f"lone:{HIDDEN}", HIDDEN))

    def meta_leader_seen_by(server):
        name = next((row["name"] for row in cluster.shard_rows(server)
                     if row["keyspace"] == "(meta)" and row["role"] == "leader"), None)
        return next((s for s in cluster.others(leader) if s.name == name), None)

    leader = cluster.wait_leader("lone")
    cluster.isolate(leader)
    meta_leader = wait_until(lambda: meta_leader_seen_by(cluster.others(leader)[0]))
    entry = next(s for s in cluster if s not in (leader, meta_leader))
    wait_until(lambda: meta_leader.ask("ACL", "SETUSER", "late", "on", ">pw", *MINE) == "OK")
    cluster.network.restore((entry.name, leader.name), (leader.name, entry.name))
    with wait_until(lambda: login(entry, "late")) as c:
        wait_until(lambda: c("EVAL", CALL, 1, "lone:mine", "GET", "lone:mine") == b"1")
        assert c("EVAL", CALL, 1, "lone:mine", "GET", f"lone:{HIDDEN}").startswith(IN_SCRIPT)
    assert leader.ask("ACL", "GETUSER", "late") is None


@pytest.mark.long
def test_a_script_that_is_retried_at_a_new_leader_keeps_its_permissions(make_cluster):
    cluster = make_cluster(4)
    assert cluster[0].ask("KEYSPACE", "CREATE", "raft", "MODE", "raft", "SHARDS", 1) == "OK"
    cluster.wait_ready()
    put(cluster, ("SET", f"raft:{HIDDEN}", HIDDEN))
    user = new_user(cluster, *MINE)
    replicas = {row["name"] for row in cluster.shard_rows(keyspace="raft")}
    leader = cluster.wait_leader("raft")
    script = ("EVAL_RO", CALL, 1, "raft:mine", "GET", f"raft:{HIDDEN}")
    with login(next(s for s in cluster if s.name not in replicas), user) as c:
        assert c(*script).startswith(IN_SCRIPT)
        leader.pause()
        c.send(*script)
        time.sleep(0.1)
        leader.kill9()
        reply = c.read()
        while is_retryable(reply):
            reply = c(*script)
        assert reply.startswith(IN_SCRIPT)


# ---- changes of a user ----

@pytest.mark.parametrize("mode", MODES)
def test_exec_checks_the_queued_commands_again(four, mode):
    kept, lost = key(mode, "kept"), key(mode, "lost")
    user = new_user(four, "~*kept", "~*lost", "+@all")
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(login(server, user)) for server in four]
        for c in clients:
            c.pipeline([("MULTI",), ("SET", lost, 1), ("SET", kept, 1), ("GET", lost),
                        ("EVAL", CALL, 1, kept, "SET", lost, 1)])
        set_user(four, user, "resetkeys", "~*kept")
        changed = ("NOPERM ACLs rules changed between the moment the transaction was accumulated "
                   "and the EXEC call. This command is no longer allowed for the following "
                   "reason: No permissions to access a key")
        for server, c in zip(four, clients):
            reply = c("EXEC")
            assert reply[:3] == [changed, "OK", changed] and reply[3].startswith(IN_SCRIPT)
            assert server.ask("EXISTS", lost) == 0


def test_a_transaction_that_loses_fence_or_exec_writes_nothing(one):
    user = new_user(one, *MINE)
    with login(one[0], user) as c:
        token = c("LOCK", "ACQUIRE", "{f}mine-lock", 60000)
        for rule, error in (("-fence", "NOPERM ACLs rules changed"),
                            ("-exec", "EXECABORT Transaction discarded because of: NOPERM")):
            set_user(one, user, "+@all")
            c.pipeline([("MULTI",), ("SET", "{f}mine", 1), ("FENCE", "{f}mine-lock", token)])
            set_user(one, user, rule)
            assert c("EXEC").startswith(error)
            assert c("EXISTS", "{f}mine") == 0


@pytest.mark.parametrize("mode", ["raft", "primary", "paxos"])  # MODE multi cannot block.
def test_a_blocked_client_that_loses_the_key_gets_no_element(four, mode):
    kept, lost = key(mode, "kept-list"), key(mode, "lost-list")
    user = new_user(four, "~*kept*", "~*lost*", "+@all")
    with contextlib.ExitStack() as stack:
        losers, keepers = ([stack.enter_context(login(s, user)) for s in four] for _ in range(2))
        for server, loser, keeper in zip(four, losers, keepers):
            loser.send("BLPOP", lost, 0)
            keeper.send("BLPOP", kept, 0)
            wait_until(lambda s=server: s.info()["blocked_clients"] == "2")
        set_user(four, user, "resetkeys", "~*kept*")
        assert [c.read() for c in losers] == [NO_KEY] * 4
        put(four, ("RPUSH", lost, 1), ("RPUSH", kept, 1, 1, 1, 1))
        assert [c.read() for c in keepers] == [[kept.encode(), b"1"]] * 4
        assert four[0].ask("LLEN", lost) == 1


def test_a_client_that_loses_a_lock_while_waiting_does_not_get_it(four):
    lock = "raft:lost-lock"
    user = new_user(four, "~*", "+@all")
    leader = four.wait_leader("raft")
    token = leader.ask("LOCK", "ACQUIRE", lock, 60000)
    with contextlib.ExitStack() as stack:
        clients = {s: stack.enter_context(login(s, user)) for s in four}
        for c in clients.values():
            c.send("LOCK", "ACQUIRE", lock, 60000, "WAIT", 60000)
            c.send("EVAL", CALL, 1, "raft:mine", "SET", "raft:lost-key", 1)
        wait_until(lambda: table(leader.ask("LOCK", "INFO", lock))["waiting"] == 4)
        set_user(four, user, "resetkeys", "~*mine")
        here = clients.pop(leader)
        assert here.read() == NO_KEY and here.read().startswith(IN_SCRIPT)
        assert all(c.is_closed() for c in clients.values())
    assert leader.ask("LOCK", "RELEASE", lock, token) == 1
    wait_until(lambda: leader.ask("LOCK", "INFO", lock) is None)
    assert leader.ask("EXISTS", "raft:lost-key") == 0


def test_a_paused_command_is_checked_when_it_runs(one):
    user = new_user(one, *MINE)
    with login(one[0], user) as c, one[0].conn() as admin:
        assert admin("CLIENT", "PAUSE", 60000, "WRITE") == "OK"
        try:
            c.send("SET", "mine-paused", 1)
            wait_until(lambda: one[0].info()["blocked_clients"] == "1")
            set_user(one, user, "resetkeys")
        finally:
            admin("CLIENT", "UNPAUSE")
        assert c.read() == NO_KEY


def test_subscribers_and_monitors_that_lose_their_permission_are_disconnected(four):
    user = new_user(four, "&kept", "&lost", "&lo*", "+@all")
    with contextlib.ExitStack() as stack:
        def start(*command):
            c = stack.enter_context(login(four[1], user))
            assert not isinstance(c(*command), Error)
            return c
        losers = [start("SUBSCRIBE", "lost"), start("PSUBSCRIBE", "lo*"),
                  start("SSUBSCRIBE", "lost"), start("MONITOR")]
        keeper = start("SUBSCRIBE", "kept")
        set_user(four, user, "resetchannels", "&kept", "-monitor")
        assert all(c.is_closed() for c in losers)
        four[0].ask("PUBLISH", "kept", "hello")
        assert keeper.read() == [b"message", b"kept", b"hello"]


# ---- key names are data ----

def test_listings_have_exactly_the_permitted_keys(four):
    wanted = sorted(key(mode, f"listed{i}").encode() for mode in MODES for i in range(3))
    put(four, *[("SET", k, 1) for k in wanted],
        *[("SET", key(mode, f"{HIDDEN}-{i}"), 1) for mode in MODES for i in range(20)],
        *[("LOCK", "ACQUIRE", f"raft:{name}", 600000) for name in ("listed", HIDDEN)])
    user = new_user(four, "~*listed*", "+@all")
    for server in four:
        with login(server, user) as c:
            assert sorted(c("KEYS", "*")) == sorted(scan(c, "COUNT", 2)) == wanted
            assert all(c("RANDOMKEY") in wanted for _ in range(5))
            assert [table(lock)["name"] for lock in c("LOCK", "LIST")] == [b"raft:listed"]
            for mode in MODES:
                own, pattern = key(mode, "listed0"), key(mode, "*")
                _, keys, page, one_key = c.transaction(
                    ("GET", own), ("KEYS", pattern),
                    ("SCAN", 0, "MATCH", pattern, "COUNT", 100), ("RANDOMKEY",))
                assert len(keys) == 3 and {*keys, *page[1], one_key} <= set(wanted)


def test_randomkey_finds_a_rare_permitted_key(make_cluster):
    cluster = make_cluster(1)
    put(cluster, ("MSET", *[w for i in range(30000) for w in (f"{{r}}{i}", 1)]))
    with login(cluster[0], new_user(cluster, *MINE)) as c:
        assert c("RANDOMKEY") is None
        assert c("SET", "{r}mine", 1) == "OK"
        assert [c("RANDOMKEY") for _ in range(5)] + scan(c) == [b"{r}mine"] * 6


def test_conflicts_lists_only_readable_keys(four):
    names = {row["name"] for row in four.shard_rows(keyspace="multi")}
    keys = ["multi:mine-conflict", f"multi:{HIDDEN}-conflict"]

    def listed(c):
        return {text(table(row)["key"]) for row in c("CONFLICTS", "multi", "COUNT", 1000)}

    with contextlib.ExitStack() as stack:
        writers = [stack.enter_context(s.conn()) for s in four if s.name in names]

        def write_concurrently():
            for number, c in enumerate(writers):
                c.send("MSET", keys[0], number, keys[1], HIDDEN + str(number))
            assert [c.read() for c in writers] == ["OK"] * 3
            return all(listed(s.ask) >= set(keys) for s in four)
        wait_until(write_concurrently)
    user = new_user(four, *MINE, f"%W~*{HIDDEN}*")
    for server in four:
        with login(server, user) as c:
            assert keys[0] in listed(c) and HIDDEN not in repr(c("CONFLICTS", "COUNT", 1000))


@pytest.mark.parametrize("mode", MODES)
def test_events_and_invalidations_name_only_permitted_keys(four, mode):
    user = new_user(four, *MINE)
    mine, other = key(mode, "mine-event"), key(mode, HIDDEN + "-event")
    assert four[0].ask("CONFIG", "SET", "notify-keyspace-events", "KEA") == "OK"
    with contextlib.ExitStack() as stack:
        stack.callback(four[0].ask, "CONFIG", "SET", "notify-keyspace-events", "")
        receivers = []
        for server in four:
            for command in (("PSUBSCRIBE", "*"), ("SUBSCRIBE", "__keyevent@0__:set"),
                            ("CLIENT", "TRACKING", "ON", "BCAST")):
                receivers.append(stack.enter_context(login(server, user, 3)))
                assert not isinstance(receivers[-1](*command), Error)
            # An unrestricted client redirects its invalidations to a restricted one.
            receivers.append(stack.enter_context(login(server, user, 3)))
            tracker = stack.enter_context(server.conn())
            assert tracker("CLIENT", "TRACKING", "ON", "BCAST",
                           "REDIRECT", receivers[-1]("CLIENT", "ID")) == "OK"
        direct = stack.enter_context(login(four[1], user))
        direct("SUBSCRIBE", f"__keyspace@0__:{other}", f"__keyspace@0__:{mine}")
        direct.read()
        put(four, ("SET", other, 1), ("SET", mine, 1))
        for c in receivers + [direct]:
            assert HIDDEN not in repr(read_until(c, mine))


def test_monitor_and_slowlog_show_only_commands_on_readable_keys(four):
    user = new_user(four, *MINE, f"%W~*{HIDDEN}*")
    mine, other = key("raft", "mine-shown"), key("raft", HIDDEN + "-shown")
    for server in four:
        with login(server, user) as monitor, login(server, user) as c, server.conn() as admin:
            assert monitor("MONITOR") == "OK"
            assert admin("CONFIG", "SET", "slowlog-log-slower-than", 0) == "OK"
            for command in [("SET", other, 1), ("MGET", mine, other), ("KEYS", other),
                            ("MGET", *[mine] * 40, other), ("CLUSTER", "KEYSLOT", other),
                            ("EVAL", CALL, 1, mine, "GET", other), ("SORT_RO", mine, "BY", other),
                            ("SET", mine, "last")]:
                admin(*command)
            assert admin("CONFIG", "SET", "slowlog-log-slower-than", 10000) == "OK"
            assert len(read_until(monitor, "last")) == 1
            entries = c("SLOWLOG", "GET", -1)
            assert entries[0][3] == [b"SET", mine.encode(), b"last"]
            assert HIDDEN not in repr(entries) and c("SLOWLOG", "LEN") == len(entries)
            assert HIDDEN in repr(admin("SLOWLOG", "GET", -1))


def test_a_denied_command_is_not_monitored(one):
    with one[0].conn() as monitor, login(one[0], new_user(one, *MINE)) as c:
        assert monitor("MONITOR") == "OK"
        c.pipeline([("GET", "theirs"), ("GET", "mine-last")])
        assert "theirs" not in repr(read_until(monitor, "mine-last"))


# ---- ACL LOG and the counters ----

def test_denials_are_logged_grouped_and_counted(one):
    user = new_user(one, "~mine", "+@all", "-incr")
    with login(one[0], user) as c, one[0].conn() as admin:
        assert admin.pipeline([("ACL", "LOG", "RESET"), ("CONFIG", "RESETSTAT")]) == ["OK"] * 2
        c.pipeline([("GET", "theirs"), ("INCR", "mine"), ("PUBLISH", "news", 1), ("GET", "theirs"),
                    ("MULTI",), ("GET", "theirs"), ("DISCARD",),
                    ("EVAL", CALL, 1, "mine", "GET", "theirs"), ("AUTH", "nobody", "wrong")])
        entries = log_entries(admin)
        assert [list(e.values())[:5] for e in entries] == [
            [1, "auth", "toplevel", "AUTH", "(redacted)"],
            [1, "key", "lua", "theirs", user],
            [1, "key", "multi", "theirs", user],
            [2, "key", "toplevel", "theirs", user],
            [1, "channel", "toplevel", "news", user],
            [1, "command", "toplevel", "incr", user]]
        assert list(entries[0]) == [
            "count", "reason", "context", "object", "username", "age-seconds", "client-info",
            "entry-id", "timestamp-created", "timestamp-last-updated"]
        assert [e["entry-id"] - entries[3]["entry-id"] for e in entries] == [5, 4, 3, 0, 2, 1]
        assert all(e["client-info"].startswith(f"id={c('CLIENT', 'ID')} ") and
                   f" user={user} " in e["client-info"] and "\n" not in e["client-info"]
                   for e in entries)
        assert len(log_entries(admin, 2)) == 2 and admin("ACL", "LOG", -1) == []
        assert admin("ACL", "LOG", "x") == "ERR value is not an integer or out of range"

        info = everything(admin)
        assert [info[f"acl_access_denied_{r}"] for r in ("auth", "cmd", "key", "channel")] == [
            "1", "1", "4", "1"]
        assert info["cmdstat_get"].startswith("calls=0,")
        assert info["cmdstat_get"].endswith("rejected_calls=3,failed_calls=0")
        assert info["errorstat_NOPERM"] == "count=5"


def test_the_server_that_executes_a_script_logs_its_denial(four):
    user = new_user(four, *MINE)
    leader = four.wait_leader("raft")
    with login(four.others(leader)[0], user) as c:
        assert c("EVAL", CALL, 1, "raft:mine", "GET", "raft:theirs").startswith(IN_SCRIPT)
    with leader.redis() as r:
        [entry] = r.acl_log(1)
    assert (entry["context"], entry["object"], entry["username"]) == ("lua", "raft:theirs", user)
    assert entry["client-info"]["id"] == 0


def test_the_acl_log_is_limited(one):
    with login(one[0], new_user(one, "+get")) as c, one[0].conn() as admin:
        c.pipeline([("GET", f"{i}" + "x" * 5000) for i in range(200)])
        entries = log_entries(admin, 1000)
        assert len(entries) == 128 and entries[0]["object"] == "199" + "x" * 1021
        assert admin("CONFIG", "SET", "acllog-max-len", 3) == "OK"
        assert len(log_entries(admin)) == 3
        assert admin("CONFIG", "SET", "acllog-max-len", 128) == "OK"
