# SPDX-License-Identifier: Apache-2.0
"""Each extra client port imitates exactly one kind of Redis server."""
import pytest

import cluster as clusters
from cluster import SENNIT, run, wait_until
from extra_ports import (KINDS, MASTER_NAME, ask, cluster_ports, connect, give_ports, listed_ports,
                         start, wait_announced)
from releases import level_4
from test_upgrade import level_of
from wire import Conn, Error, table, text


@pytest.fixture(scope="module")
def ported():
    with clusters.Cluster(0) as cluster:
        yield start(cluster)


def info(c, *sections):
    lines = text(c("INFO", *sections)).splitlines()
    return dict(line.split(":", 1) for line in lines if ":" in line)


def master_port(server, name=MASTER_NAME, kind="sentinel"):
    return int(ask(server, kind, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)[1])


def role_at(port):
    with Conn(port) as c:
        return text(c("ROLE")[0])


# ---- what each port reports ----

@pytest.mark.parametrize("kind,mode,role", [
    ("standalone", "standalone", "master"), ("replica", "standalone", "slave"),
    ("cluster", "cluster", "master"), ("sentinel", "sentinel", "sentinel")])
def test_no_command_changes_what_a_port_imitates(ported, kind, mode, role):
    for server in ported:
        with connect(server, kind) as c:
            for _ in range(2):
                fields = info(c)
                assert (fields["redis_mode"], fields["tcp_port"]) == (mode, str(server.ports[kind]))
                assert (fields.get("cluster_enabled") == "1") == (kind == "cluster")
                assert isinstance(c("SENTINEL", "MASTERS"), Error) == (kind != "sentinel")
                assert isinstance(c("CLUSTER", "SLOTS"), Error) == (kind != "cluster")
                assert text(c("ROLE")[0]) == role
                assert text(table(c("HELLO", 2))["mode"]) == mode
                assert f"laddr=127.0.0.1:{server.ports[kind]} " in text(c("CLIENT", "INFO"))
                assert c("RESET") == "RESET"


def test_the_data_ports_serve_the_same_data(ported):
    for i, kind in enumerate(["main", "standalone", "replica", "cluster"]):
        assert ask(ported[i % 3], kind, "INCR", "shared") == i + 1


def test_the_main_port_names_only_main_ports(ported):
    main = sorted(s.port for s in ported)
    for server in ported:
        (_, _, *nodes), = server.ask("CLUSTER", "SLOTS")
        assert sorted(node[1] for node in nodes) == main
        assert master_port(server, kind="main") in main
        assert set(listed_ports(server.ask("SENTINEL", "REPLICAS", "default"))) < set(main)


def test_the_cluster_ports_divide_the_keys(ported):
    wanted = sorted(s.ports["cluster"] for s in ported)
    keys = sorted(f"divided{i}".encode() for i in range(30))
    assert ported[0].ask("MSET", *(word for key in keys for word in (key, 1))) == "OK"
    for server in ported:
        slots = ask(server, "cluster", "CLUSTER", "SLOTS")
        assert sorted(node[1] for _, _, node in slots) == wanted
        shards = map(table, ask(server, "cluster", "CLUSTER", "SHARDS"))
        assert sorted(table(shard["nodes"][0])["port"] for shard in shards) == wanted
        assert sorted(ask(server, "standalone", "KEYS", "divided*")) == keys
    assert sorted(key for s in ported for key in ask(s, "cluster", "KEYS", "divided*")) == keys


def test_role_agrees_with_sentinel_for_every_keyspace(ported):
    for name, mode in enumerate(["raft", "primary", "multi", "paxos"]):
        assert ported[0].ask("KEYSPACE", "CREATE", f"k{name}", "MODE", mode) == "OK"
    ported.wait_ready()
    ported.wait_metadata()
    for server in ported:
        with connect(server, "sentinel") as c:
            masters = {text(row["name"]): row for row in map(table, c("SENTINEL", "MASTERS"))}
            assert sorted(masters) == ["default", "k0", "k1", "k2", "k3", MASTER_NAME]
            assert sorted(map(text, c("ROLE")[1])) == sorted(masters)
            assert info(c, "sentinel")["sentinel_masters"] == "6"
            for name, master in masters.items():
                assert role_at(int(master["port"])) == "master"
                assert role_at(master_port(server, name)) == "master"
                replicas = listed_ports(c("SENTINEL", "REPLICAS", name))
                assert [role_at(port) for port in replicas] == ["slave", "slave"]
            assert listed_ports(c("SENTINEL", "SENTINELS", MASTER_NAME)) == sorted(
                s.ports["sentinel"] for s in ported.others(server))


def test_tools_work_through_every_data_port(ported):
    for kind in ("standalone", "replica", "cluster"):
        done = run("status", "--server", f"127.0.0.1:{ported[0].ports[kind]}")
        assert done.returncode == 0 and all(s.name in done.stdout for s in ported), done


# ---- the Sentinel port serves no application data ----

def test_the_sentinel_port_refuses_every_other_command(ported):
    allowed = {"ping", "auth", "hello", "quit", "reset", "role", "info", "sentinel", "command",
               "subscribe", "unsubscribe", "psubscribe", "punsubscribe", "acl|whoami",
               *(f"client|{name}" for name in "id getname setname setinfo info reply no-evict "
                 "no-touch tracking".split())}
    names = set(map(text, ported[0].ask("COMMAND", "LIST")))
    containers = {name.split("|")[0] for name in names if "|" in name}
    with connect(ported[0], "sentinel") as c:
        assert c("CLIENT", "SETINFO", "LIB-NAME", "sennit") == "OK"
        for name in names - allowed - containers:
            if name.split("|")[0] not in allowed:
                assert "on a Sentinel port" in c(*name.split("|")), name
        assert "# Keyspace" not in text(c("INFO", "everything"))


def test_the_sentinel_port_delivers_no_messages_and_no_key_names(ported):
    server = ported[0]
    with connect(server, "sentinel", resp=3) as c, connect(server, "standalone") as app:
        assert c("CLIENT", "TRACKING", "ON", "BCAST") == "OK"
        assert c("SUBSCRIBE", "private")[2] == 1 and c("PSUBSCRIBE", "*")[2] == 2
        assert app("PUBSUB", "NUMSUB", "private") == [b"private", 0]
        assert app("PUBLISH", "private", "secret") == 0
        assert app("SET", "secret", 1) == "OK"
        c.send("UNSUBSCRIBE")
        while (reply := c.read()) != [b"unsubscribe", b"private", 1]:
            assert reply[0] == b"pmessage" and reply[2][:1] in b"+-", reply


def test_a_published_message_cannot_pass_for_a_sentinel_event(ported):
    server = ported[0]
    with server.conn() as main, connect(server, "standalone") as plain:
        for c in (main, plain):
            assert c("SUBSCRIBE", "+reboot")[2] == 1 and c("SUBSCRIBE", "end")[2] == 2
        with server.conn() as app:
            app.pipeline([("PUBLISH", "+reboot", "forged"), ("PUBLISH", "end", "")])
        assert main.read()[1] == b"end"
        assert plain.read()[2] == b"forged"


# ---- subscriber counts ----

def check_counts_add_up(cluster, listen_on, kind):
    """Every server gets one subscriber of each kind. The replies of `kind` must add up."""
    nodes = [s for s in cluster if kind in s.ports]
    conns = [connect(s, listen_on(s)) for s in cluster]
    for i, c in enumerate(conns):
        c("SUBSCRIBE", "news")
        c("SSUBSCRIBE", "room")
        c("PSUBSCRIBE", f"pattern{i}*")

    def replies(*command):
        return [ask(s, kind, *command) for s in nodes]

    def totals():
        return [sum(n for _, n in replies("PUBSUB", "NUMSUB", "news")),
                sum(n for _, n in replies("PUBSUB", "SHARDNUMSUB", "room")),
                sum(replies("PUBSUB", "NUMPAT")), *replies("PUBLISH", "news", "")]
    wait_until(lambda: totals() == [len(cluster)] * (3 + len(nodes)), what="the counts add up")
    assert sum(replies("PUBSUB", "SHARDCHANNELS", "room"), []) == [b"room"]
    slot = ask(nodes[0], kind, "CLUSTER", "KEYSLOT", "room")
    owner, = [node[1] for first, last, node in ask(nodes[0], kind, "CLUSTER", "SLOTS")
              if first <= slot <= last]
    with Conn(owner) as c:
        assert c("PUBSUB", "SHARDNUMSUB", "room")[1] == len(cluster)
    for c in conns:
        c.close()


def test_subscriber_counts_add_up_over_the_cluster_ports(ported):
    check_counts_add_up(ported, lambda _: "cluster", "cluster")
    with connect(ported[0], "cluster") as c:
        c("SUBSCRIBE", "whole")
        for kind in ("main", "standalone"):
            wait_until(lambda k=kind: ask(ported[1], k, "PUBSUB", "NUMSUB", "whole")[1] == 1)


def test_subscriber_counts_add_up_under_present_cluster(make_cluster):
    cluster = start(make_cluster(0, args=["--present", "cluster"]), [()] * 3)
    check_counts_add_up(cluster, lambda _: "main", "main")


# ---- servers that lack a port ----

def test_replies_name_only_ports_that_exist(make_cluster):
    cluster = start(make_cluster(0), [KINDS, ("cluster", "standalone"), ()])
    full, partial, bare = cluster
    assert len(ask(full, "cluster", "CLUSTER", "SLOTS")) == 2
    assert ask(full, "sentinel", "SENTINEL", "SENTINELS", "default") == []
    check_counts_add_up(cluster, lambda _: "main", "cluster")

    def sentinel_names(master, *replicas):
        reply = ask(full, "sentinel", "SENTINEL", "REPLICAS", "default")
        return master_port(full) == master and listed_ports(reply) == sorted(replicas)
    assert full.ask("FAILOVER", "default", "TO", bare.name) == "OK"
    wait_until(lambda: sentinel_names(bare.port, full.ports["replica"],
                                      partial.ports["standalone"]))

    partial.terminate()
    partial.args = []
    cluster.restart(partial)
    wait_until(lambda: cluster_ports(full) == [full.ports["cluster"]])
    wait_until(lambda: partial.port in listed_ports(
        ask(full, "sentinel", "SENTINEL", "REPLICAS", "default")) + [master_port(full)])


@pytest.mark.long
def test_the_ports_work_during_a_rolling_upgrade(make_cluster):
    cluster = make_cluster(3, binary=level_4())
    for server in cluster:
        server.terminate()
        server.binary = SENNIT
        give_ports(server)
        cluster.restart(server)
        if server is cluster[2]:  # Between two rises of the level, the servers reconnect.
            wait_until(lambda: all(level_of(cluster, s) > 5 for s in cluster))
        cluster.wait_ready()
        assert ask(server, "cluster", "SET", server.name, 1) == "OK"
        assert role_at(master_port(server)) == "master"
        if server is not cluster[2]:
            assert level_of(cluster, server) == 4
            assert cluster_ports(server) == [server.ports["cluster"]]
    wait_announced(cluster)


# ---- events ----

def read_until(c, channel, wanted):
    """Reads pattern messages until one on `channel` has words for which `wanted()` is true."""
    while True:
        _, _, name, message = map(text, c.read())
        if name == channel and wanted(message.split()):
            return message.split()


def test_events_report_a_failover_with_the_addresses_of_each_port(make_cluster):
    cluster = start(make_cluster(0))
    old = cluster.wait_leader()
    server = cluster.others(old)[0]
    wait_until(lambda: master_port(server) == old.ports["standalone"])
    views = {"main": ("main", "main"), "sentinel": ("standalone", "replica")}
    conns = {kind: connect(server, kind) for kind in [*views, "standalone"]}
    for c in conns.values():
        assert c("PSUBSCRIBE", "*")[2] == 1
    old.kill9()
    for kind, (master, replica) in views.items():
        c = conns[kind]
        for name in ("default", MASTER_NAME):
            words = read_until(c, "+switch-master", lambda w, n=name: w[0] == n)
            assert words[1:4] == ["127.0.0.1", str(old.ports[master]), "127.0.0.1"]
            assert int(words[4]) in [s.ports[master] for s in cluster.others(old)]
        port = old.ports[replica]
        down = f"slave 127.0.0.1:{port} 127.0.0.1 {port} @ {MASTER_NAME}".split()
        read_until(c, "+sdown", lambda w, d=down: w[:6] == d)
    cluster.restart(old)
    for kind in views:
        read_until(conns[kind], "-sdown",
                   lambda w, k=kind: w[0] == "sentinel" and int(w[3]) == old.ports[k])
    assert conns["standalone"]("PING") == [b"pong", b""]


@pytest.mark.long
def test_a_server_without_a_replica_publishes_events(make_cluster):
    cluster = start(make_cluster(0), [KINDS] * 5)
    members = {row["name"] for row in cluster.shard_rows(keyspace="default")}
    server = next(s for s in cluster if s.name not in members)
    with connect(server, "sentinel") as c:
        c("PSUBSCRIBE", "+switch-*")
        port = master_port(server)
        next(s for s in cluster if s.ports["standalone"] == port).kill9()
        words = read_until(c, "+switch-master", lambda w: w[2] == str(port))
        assert role_at(int(words[4])) == "master"


@pytest.mark.long
def test_the_ports_of_a_partitioned_server_send_clients_away(make_cluster):
    cluster = start(make_cluster(0, partitions=True))
    old = cluster.wait_leader()
    others = cluster.others(old)
    with connect(old, "sentinel") as left, connect(others[0], "sentinel") as c:
        left("SUBSCRIBE", "+switch-master")
        c("PSUBSCRIBE", "*")
        cluster.isolate(old)
        read_until(c, "+switch-master", lambda w: int(w[2]) == old.ports["standalone"])
        wait_until(left.is_closed)
    wanted = sorted(s.ports["cluster"] for s in others)
    wait_until(lambda: sorted(node[1] for _, _, node in
                              ask(old, "cluster", "CLUSTER", "SLOTS")) == wanted)
    wait_until(lambda: ask(old, "sentinel", "SENTINEL", "GET-MASTER-ADDR-BY-NAME",
                           MASTER_NAME) is None)


# ---- security, limits and shutdown ----

@pytest.mark.parametrize("threads", [1, 3])
def test_all_ports_share_tls_users_limits_and_shutdown(make_cluster, tmp_path, threads):
    (tmp_path / "password").write_text("secret")
    cluster = make_cluster(0, tls=True, password="secret", args=[
        "--password-file", str(tmp_path / "password"), "--io-threads", str(threads)])
    server, = start(cluster, [KINDS])
    assert cluster.ask(server, "ACL", "SETUSER", "limited", "on", ">pw", "+ping") == "OK"
    for kind in KINDS:
        with connect(server, kind, ssl_context=None) as c:
            c.send("PING")
            assert c.is_closed() or isinstance(c.read(), Error)
        assert ask(server, kind, "ROLE").code == ask(server, kind, "GET", "a").code == "NOAUTH"
        assert ask(server, kind, "ROLE", user="limited", password="pw").code == "NOPERM"
    conns = [connect(server, kind, password="secret") for kind in KINDS]
    assert [text(c("ROLE")[0]) for c in conns] == ["master", "slave", "master", "sentinel"]
    assert conns[0]("CONFIG", "SET", "maxclients", len(conns)) == "OK"
    for kind in ("standalone", "replica", "cluster"):
        assert "max number of clients" in ask(server, kind, "GET", "a", password="secret")
    assert server.terminate() == 0
    assert all(c.is_closed() for c in conns)


@pytest.mark.parametrize("flags,error", [
    ("--cluster-client 127.0.0.1:6379", "also the port of --client"),
    ("--cluster-client 127.0.0.1:7 --sentinel-client 127.0.0.1:7", "port of --cluster-client"),
    ("--sentinel-client 192.0.2.1:7", "there is no password"),
    ("--cluster-client 127.0.0.1:7 --advertise-cluster-client 0.0.0.0:7", "wildcard"),
    ("--present cluster --sentinel-client 127.0.0.1:7", "set --standalone-client"),
    ("--sentinel-master-name my,master", "letters, digits")])
def test_bad_settings_are_refused(tmp_path, flags, error):
    words = flags.split()
    config = tmp_path / "sennit.conf"
    config.write_text("".join(f"{k[2:]} = {v}\n" for k, v in zip(words[::2], words[1::2])))
    done = run("config", "check", config)
    assert done.returncode != 0 and error in done.stderr + done.stdout, done


def test_advertised_addresses(make_cluster):
    server = make_cluster(0).new_server()
    give_ports(server)
    server.args += ["--advertise-client", "db.example:1", "--advertise-standalone-client", "lb:2"]
    server.start()
    wait_until(lambda: server.ask("PING") == "PONG")
    assert ask(server, "cluster", "CLUSTER", "SLOTS")[0][2][:2] == \
        [b"db.example", server.ports["cluster"]]
    assert ask(server, "sentinel", "SENTINEL", "GET-MASTER-ADDR-BY-NAME", MASTER_NAME) == \
        [b"lb", b"2"]


@pytest.mark.parametrize("line,mode", [("", "standalone"), ("cluster-enabled no", "standalone"),
                                       ("cluster-enabled yes", "cluster")])
def test_a_converted_server_looks_like_its_redis(make_cluster, tmp_path, line, mode):
    (tmp_path / "redis.conf").write_text(f"bind 127.0.0.1\n{line}\n")
    (tmp_path / "sennit.conf").write_text(run("config", "convert", tmp_path / "redis.conf").stdout)
    with make_cluster(1, args=["--config", str(tmp_path / "sennit.conf")])[0].conn() as c:
        fields = info(c)
        assert (fields["redis_mode"], fields["cluster_enabled"]) == (mode, f"{mode == 'cluster':d}")
        assert isinstance(c("CLUSTER", "INFO"), Error) == (mode != "cluster")
