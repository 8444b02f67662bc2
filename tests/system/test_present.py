# SPDX-License-Identifier: Apache-2.0
"""As what servers present themselves (--present), and that they tell one story of who is master.

docs/internals/discovery.md has a row for each library. Installed libraries are run. For the others,
the test sends their first commands, and FIRST_COMMANDS has the expected replies."""
import itertools
import os
import re
import subprocess

import pytest
import redis
import redis.cluster
import redis.sentinel

import cluster as clusters
from cluster import run, wait_until
from test_clients import HERE, run_node
from wire import Error, table, text

PASSWORD = "open sesame"
PRESENTS = ("auto", "single", "cluster", "sentinel")


@pytest.fixture(scope="module", params=list(itertools.product(PRESENTS, ("", PASSWORD))),
                ids=lambda p: f"{p[0]}{'-password' if p[1] else ''}")
def three_as(request, tmp_path_factory):
    """Three servers that present themselves as something, with and without a password."""
    present, password = request.param
    args = ["--present", present]
    if password:
        path = tmp_path_factory.mktemp("secret") / "password"
        path.write_text(password)
        args += ["--password-file", str(path)]
    with clusters.Cluster(3, args=args, password=password or None) as cluster:
        cluster.present = present
        cluster.password_args = args[2:]
        yield cluster


def follower(cluster):
    return cluster.followers()[0]


# ---- libraries that are tried ----

@pytest.mark.slow
@pytest.mark.long_except("auto", "single-password", "cluster-password")
def test_plain_clients_work_at_any_server(three_as):
    s = follower(three_as)
    with s.redis(password=three_as.password) as client:
        assert client.mset({"a": 1, "b": 2}) and client.mget("a", "b") == [b"1", b"2"]
    if three_as.present == "cluster":
        return  # those of Node want SCAN to find all keys at one server
    for script in ("ioredis.js", "node_redis.js"):
        run_node(s, script, "plain", three_as.password)


@pytest.mark.slow
@pytest.mark.long_except("auto", "single-password", "cluster-password")
def test_cluster_clients_work_where_there_is_a_cluster(three_as):
    s = follower(three_as)
    kwargs = {"password": three_as.password, "read_from_replicas": True}
    if three_as.present in ("single", "sentinel"):
        with pytest.raises(redis.exceptions.RedisClusterException, match="[Cc]luster"):
            redis.cluster.RedisCluster("127.0.0.1", s.port, **kwargs)
        return
    client = redis.cluster.RedisCluster("127.0.0.1", s.port, **kwargs)
    assert client.set("a", "1") and client.get("a") == b"1"
    everywhere = {"target_nodes": client.PRIMARIES}
    assert client.dbsize(**everywhere) == len(client.keys(**everywhere)) > 0
    client.close()
    run_node(s, "ioredis.js", "cluster", three_as.password)
    run_node(s, "node_redis.js", "replicas", three_as.password)


def test_sentinel_clients_work_where_there_are_sentinels(three_as):
    password = three_as.password
    sentinel = redis.sentinel.Sentinel(
        [("127.0.0.1", s.port) for s in three_as.servers],
        sentinel_kwargs={"password": password}, password=password, socket_timeout=5)
    if three_as.present in ("single", "cluster"):
        with pytest.raises(redis.ResponseError, match="--present"):
            sentinel.discover_master("default")
        return
    assert sentinel.discover_master("default")[1] == three_as.wait_leader().port
    assert sentinel.master_for("default").set("a", "1")
    assert sentinel.slave_for("default").get("a") == b"1"
    run_node(follower(three_as), "ioredis.js", "sentinel", password)
    if three_as.present == "sentinel":
        run_node(follower(three_as), "ioredis.js", "replica", password)


def test_tools_work_as_whatever_servers_present_themselves(three_as):
    s = follower(three_as)
    told = run("status", "--server", f"127.0.0.1:{s.port}", *three_as.password_args)
    assert told.returncode == 0 and all(s.name in told.stdout for s in three_as.servers), told
    auth = ["-a", three_as.password, "--no-auth-warning"] if three_as.password else []
    checked = subprocess.run(["redis-cli", *auth, "--cluster", "check", f"127.0.0.1:{s.port}"],
                             capture_output=True, text=True, timeout=30, check=False)
    if three_as.present in ("auto", "cluster"):
        assert "All nodes agree" in checked.stdout and "All 16384 slots covered" in checked.stdout
    else:
        assert "not configured as a cluster node" in checked.stderr + checked.stdout


def test_config_get_tells_it(three_as):
    assert three_as.ask(three_as[0], "CONFIG", "GET", "present") == \
        [b"present", three_as.present.encode()]
    cluster = b"yes" if three_as.present in ("auto", "cluster") else b"no"
    assert three_as.ask(three_as[0], "CONFIG", "GET", "cluster-enabled") == \
        [b"cluster-enabled", cluster]


def test_a_wrong_value_is_refused():
    done = run("server", "--present", "redis")
    assert done.returncode == 2
    assert "present must be auto, single, cluster or sentinel" in done.stderr


# ---- first commands of libraries ----

# Each client's questions on one connection to find out what a server is, as its source says, and
# the answers of a server that does not lead `default`, in the words of heard().  A greeting that
# all send alike (AUTH, CLIENT SETINFO) is left out where it shows nothing.
FIRST_COMMANDS = {
    "StackExchange.Redis": (
        "HELLO 3, CONFIG GET databases, SENTINEL MASTERS, INFO replication, INFO server, "
        "CLUSTER NODES",
        "auto: standalone master, yes, no, master, standalone, no",
        "single: standalone master, yes, no, master, standalone, no",
        "cluster: cluster master, yes, no, master, cluster, yes",
        "sentinel: standalone replica, yes, no, slave, standalone, no"),
    "StackExchange.Redis, CONFIG disabled": (
        "SENTINEL MASTERS, INFO replication, INFO server, CLUSTER NODES",
        "auto: yes, master, standalone, yes",
        "single: no, master, standalone, no",
        "cluster: no, master, cluster, yes",
        "sentinel: yes, slave, sentinel, no"),
    "StackExchange.Redis, to a Sentinel": (
        "SENTINEL MASTERS, INFO server, SENTINEL GET-MASTER-ADDR-BY-NAME default",
        "auto: yes, standalone, yes",
        "single: no, standalone, no",
        "cluster: no, cluster, no",
        "sentinel: yes, sentinel, yes"),
    "Redis Insight": (
        "INFO, SENTINEL MASTERS, CLUSTER INFO",
        "auto: standalone master 1, no, no",
        "single: standalone master 0, no, no",
        "cluster: cluster master 1, no, 1 ok",
        "sentinel: standalone slave 0, no, no"),
    "Lettuce, RedisClusterClient": (
        "HELLO 3, CLUSTER NODES, INFO",
        "auto: standalone master, yes, cluster slave 1",
        "single: standalone master, no, standalone master 0",
        "cluster: cluster master, yes, cluster master 1",
        "sentinel: standalone replica, no, standalone slave 0"),
    "Lettuce, MasterReplica": (
        "ROLE, INFO replication",
        "auto: master, master",
        "single: master, master",
        "cluster: master, master",
        "sentinel: slave, slave"),
    "Lettuce, to a Sentinel": (
        "SENTINEL MASTER default, SENTINEL REPLICAS default",
        "auto: yes, yes",
        "single: no, no",
        "cluster: no, no",
        "sentinel: yes, yes"),
    "Jedis, JedisCluster": (
        "CLUSTER SLOTS",
        "auto: yes",
        "single: no",
        "cluster: yes",
        "sentinel: no"),
    "Jedis, JedisSentinelPool": (
        "SENTINEL GET-MASTER-ADDR-BY-NAME default, SUBSCRIBE +switch-master",
        "auto: yes, yes",
        "single: no, yes",
        "cluster: no, yes",
        "sentinel: yes, yes"),
    "go-redis, ClusterClient": (
        "HELLO 3, CLUSTER SLOTS, COMMAND",
        "auto: standalone master, yes, yes",
        "single: standalone master, no, yes",
        "cluster: cluster master, yes, yes",
        "sentinel: standalone replica, no, yes"),
    "go-redis, FailoverClient": (
        "SENTINEL GET-MASTER-ADDR-BY-NAME default, SENTINEL SENTINELS default",
        "auto: yes, yes",
        "single: no, no",
        "cluster: no, no",
        "sentinel: yes, yes"),
    "rueidis": (
        "HELLO 3, CLUSTER SLOTS",
        "auto: standalone master, yes",
        "single: standalone master, no",
        "cluster: cluster master, yes",
        "sentinel: standalone replica, no"),
    "rueidis, ReadOnlyReplica of a Sentinel": (
        "HELLO 3, ROLE",
        "auto: standalone master, master",
        "single: standalone master, master",
        "cluster: cluster master, master",
        "sentinel: standalone replica, slave"),
    "redis-cluster-client": (
        "HELLO 3, CLUSTER NODES",
        "auto: standalone master, yes",
        "single: standalone master, no",
        "cluster: cluster master, yes",
        "sentinel: standalone replica, no"),
    "GLIDE, GlideClient": (
        "HELLO 3, INFO REPLICATION",
        "auto: standalone master, master",
        "single: standalone master, master",
        "cluster: cluster master, master",
        "sentinel: standalone replica, slave"),
}


def heard(reply):
    """The part of a reply that matters to a client that wants to know what a server is."""
    if isinstance(reply, Error):
        return "no"
    if isinstance(reply, dict) and b"mode" in reply:  # HELLO
        return f"{text(reply[b'mode'])} {text(reply[b'role'])}"
    if isinstance(reply, list) and reply and text(reply[0]) in ("master", "slave"):
        return text(reply[0])  # ROLE
    told = re.findall(r"^(?:redis_mode|role|cluster_enabled|cluster_state):(\w+)",
                      text(reply).replace("\r", ""), re.M) if isinstance(reply, bytes) else []
    return " ".join(told) or "yes"


@pytest.mark.parametrize("library", FIRST_COMMANDS)
def test_first_commands_of_libraries(three_as, library):
    commands, *answers = FIRST_COMMANDS[library]
    wanted = dict(a.split(": ") for a in answers)
    with follower(three_as).conn(password=three_as.password) as c:
        told = [heard(c(*command.split())) for command in commands.split(", ")]
    assert ", ".join(told) == wanted[three_as.present]


# ---- --present cluster: each server is a master ----

@pytest.fixture(scope="module")
def nodes():
    with clusters.Cluster(3, args=["--present", "cluster"]) as cluster:
        yield cluster


def deal(server):
    """port -> slots, as CLUSTER NODES tells clients; and the epoch."""
    lines = [line.split(" ") for line in text(server.ask("CLUSTER", "NODES")).splitlines()]
    assert all("master" in flags and master == "-" for _, _, flags, master, *_ in lines)
    return {int(address.split("@")[0].split(":")[1]): slots
            for _, address, _, _, _, _, _, _, *slots in lines}, int(lines[0][6])


def dealt_to(servers):
    """Their slots, evenly and in the order of joining."""
    n = len(servers)
    return {s.port: [f"{i * 16384 // n}-{(i + 1) * 16384 // n - 1}"]
            for i, s in enumerate(servers)}


def test_slots_are_dealt_out_over_servers_that_are_up(make_cluster):
    """Those of a lost one go to the others and come back; a new leader alters nothing."""
    cluster = make_cluster(3, args=["--present", "cluster"])

    def all_tell(up):
        wanted = dealt_to(cluster.servers) if len(up) == 3 else {
            **{s.port: [] for s in cluster.servers}, **dealt_to(up)}
        wait_until(lambda: all(deal(s)[0] == wanted for s in up), 15, f"{wanted} at all", 0.1)
        for s in up:
            slots = s.ask("CLUSTER", "SLOTS")
            assert [(first, last, node[1]) for first, last, node in slots] == \
                [(*map(int, wanted[u.port][0].split("-")), u.port) for u in up]
            shards = [table(shard) for shard in s.ask("CLUSTER", "SHARDS")]
            assert [[table(n)["port"] for n in shard["nodes"]] for shard in shards] == \
                [[u.port] for u in up]
            assert f"cluster_size:{len(up)}\r\n" in text(s.ask("CLUSTER", "INFO"))
        return [deal(s)[1] for s in up]

    first = cluster.wait_leader()
    before = all_tell(cluster.servers)
    assert first.ask("FAILOVER", "default") == "OK"
    cluster.wait_leader(other_than=first)
    assert all_tell(cluster.servers) == before
    lost = cluster[1]
    lost.kill9()
    without = all_tell([cluster[0], cluster[2]])
    assert without[0] > before[0] and without[1] > before[2]
    cluster.restart(lost)
    again = all_tell(cluster.servers)
    assert again[0] > without[0] and again[2] > without[1]


@pytest.mark.parametrize("many", [40, 6000])
def test_all_masters_together_tell_of_each_key_once(nodes, many):
    """Keys in two keyspaces, one with four shards.  Of many each tells its share."""
    name = f"wide{many}"
    assert nodes[0].ask("KEYSPACE", "CREATE", name, "MODE", "raft", "SHARDS", "4") == "OK"
    client = redis.cluster.RedisCluster("127.0.0.1", nodes[0].port)
    everywhere = {"target_nodes": client.PRIMARIES}
    client.flushall()
    assert client.dbsize(**everywhere) == 0 and client.randomkey() is None
    keys = {f"{prefix}{i}".encode() for i in range(many) for prefix in ("a", f"{name}:")}
    with nodes[1].redis() as plain:
        plain.mset({k: 1 for k in keys if k.startswith(b"a")})
        with plain.pipeline(transaction=False) as piped:
            for k in keys:
                piped.set(k, 1)
            piped.execute()
    assert sorted(client.keys(**everywhere)) == sorted(keys)
    for count in (7, 1000):
        if count * 100 > many:
            assert sorted(client.scan_iter(count=count)) == sorted(keys)
    assert client.dbsize(**everywhere) == len(keys)
    told = 0
    for s, slots in zip(nodes.servers, dealt_to(nodes.servers).values()):
        first, last = map(int, slots[0].split("-"))
        with s.redis() as plain:
            own = plain.keys()
            assert all(first <= client.keyslot(k) <= last for k in own)
            assert set(plain.scan_iter(count=500)) == set(own)
            assert plain.dbsize() == len(own) or many > 4096
            assert plain.dbsize() > len(keys) / 6
            assert plain.randomkey() in keys
            told += plain.info("keyspace").get("db0", {"keys": 0})["keys"]
            assert plain.info("replication")["connected_slaves"] == 0
    assert told == len(keys)
    client.flushall()
    assert client.dbsize(**everywhere) == 0
    client.close()


def tool(*args):
    done = subprocess.run(list(map(str, args)), capture_output=True, text=True, timeout=120,
                          check=False)
    assert done.returncode == 0, done
    return done.stdout


@pytest.mark.long
def test_tools_of_redis_find_three_masters(nodes):
    s = follower(nodes)
    measured = tool("redis-benchmark", "--cluster", "-p", s.port, "-t", "set,get", "-n", 20000,
                    "-r", 1000)
    assert "Cluster has 3 master nodes" in measured
    assert measured.count("20000 requests completed") == 2
    assert tool("redis-cli", "-c", "-p", s.port, "SET", "b", "1") == "OK\n"
    checked = tool("redis-cli", "--cluster", "check", f"127.0.0.1:{s.port}")
    assert "All nodes agree about slots configuration" in checked
    assert "All 16384 slots covered" in checked
    told = tool("redis-cli", "--cluster", "info", f"127.0.0.1:{s.port}")
    assert f"{sum(node.ask('DBSIZE') for node in nodes.servers)} keys in 3 masters" in told


@pytest.mark.slow
@pytest.mark.parametrize("library", ["ioredis", "node-redis"])
@pytest.mark.long_except("ioredis")
def test_clients_of_node_go_on_when_a_master_dies(make_cluster, library):
    cluster = make_cluster(3, args=["--present", "cluster"])
    with subprocess.Popen(
            ["node", os.path.join(HERE, "node_masters.js"), library,
             *(str(s.port) for s in cluster.servers)],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
            text=True) as client:
        try:
            assert client.stdout.readline() == "ready\n", client.stderr.read()
            cluster.wait_leader().kill9()
            told = client.communicate("go on\n", timeout=60)
        finally:
            client.kill()
    assert client.returncode == 0, told


def test_redis_py_goes_on_when_a_master_dies(make_cluster):
    """Not the first one: redis-py 4.3.4 then fails to ask the others, wherever it is."""
    cluster = make_cluster(3, args=["--present", "cluster"])
    client = redis.cluster.RedisCluster(startup_nodes=[
        redis.cluster.ClusterNode("127.0.0.1", s.port) for s in cluster.servers])
    keys = [f"k{i}" for i in range(100)]
    assert all(client.set(k, 1) for k in keys)
    cluster[1].kill9()
    for k in keys:
        wait_until(lambda k=k: client.incr(k) >= 2, 20, f"{k} is written")
    assert len(list(client.scan_iter())) == len(keys)
    client.close()


# ---- one story ----

def masters(cluster, server):
    """The master, as each command of a server tells it; and its epoch."""
    def port_of(address):
        return int(text(address[1]))
    nodes = cluster.nodes(server)
    node, = [n for n in nodes if "master" in n["flags"]]
    assert node["slots"] == ["0-16383"] and not any(n["slots"] for n in nodes if n != node)
    assert all(n["master"] == node["id"] for n in nodes if n != node)
    assert len({n["epoch"] for n in nodes}) == 1
    with server.conn() as c:
        (_, _, slots, *_), = c("CLUSTER", "SLOTS")
        shard, = map(table, c("CLUSTER", "SHARDS"))
        role = c("ROLE")
        info = dict(line.split(":", 1)
                    for line in text(c("INFO", "replication")).split("\r\n")[1:] if line)
    shards = [table(n) for n in shard["nodes"]]
    told = {
        int(node["address"].split("@")[0].split(":")[-1]), port_of(slots),
        next(n["port"] for n in shards if text(n["role"]) == "master"),
        server.port if text(role[0]) == "master" else role[2],
        server.port if info["role"] == "master" else int(info["master_port"]),
        port_of(server.ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "default")),
    }
    return told, node["epoch"]


def agreed_epoch(cluster, leader):
    """Once every server tells of this master."""
    def agreed():
        told = [masters(cluster, s) for s in cluster.servers if s.is_running]
        return told[0] if told == [({leader.port}, told[0][1])] * len(told) else None
    return wait_until(agreed, 15, f"all tell of {leader.name}", 0.2)[1]


def test_all_servers_tell_of_one_master_and_of_the_next(make_cluster):
    """Two of five servers hold no copy of `default`."""
    cluster = make_cluster(5)
    first = cluster.wait_leader()
    epoch = agreed_epoch(cluster, first)
    first.kill9()
    assert agreed_epoch(cluster, cluster.wait_leader(other_than=first)) > epoch


@pytest.mark.parametrize("host,told", [("127.0.0.1", ""), ("localhost", ",localhost"),
                                       ("[::1]", "")])
def test_cluster_nodes_names_a_host_only_where_there_is_one(make_cluster, host, told):
    cluster = make_cluster(0)
    s = cluster.new_server()
    s.args = ["--advertise-client", f"{host}:{s.port}"]
    s.start()
    wait_until(lambda: s.ask("PING") == "PONG", 20)
    address = text(s.ask("CLUSTER", "NODES")).split(" ")[1]
    assert address == f"{host.strip('[]')}:{s.port}@{s.peer_port}{told}"


def test_status_of_the_first_release_finds_the_names(one):
    """It asks CLUSTER NODES twice and reads a server's name behind the address."""
    with one[0].conn() as c:
        c("CLUSTER", "NODES")
        assert text(c("CLUSTER", "NODES")).split(" ")[1].endswith(f",{one[0].name}")


def test_a_person_may_ask_for_everything(one):
    """As redis-cli does, whose first command is its own; after RESET a connection is as new."""
    with one[0].conn() as c:
        c("COMMAND", "DOCS")
        c("GET", "a")
        assert isinstance(c("SENTINEL", "MASTERS"), list)
        assert isinstance(c("CLUSTER", "SLOTS"), list)
        c("RESET")
        c("INFO")
        assert "RESET" in c("SENTINEL", "MASTERS")
        assert "cluster support disabled" in c("CLUSTER", "SLOTS")
        c("RESET")
        assert isinstance(c("SENTINEL", "MASTERS"), list)
