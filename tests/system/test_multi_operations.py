# SPDX-License-Identifier: Apache-2.0
"""Operations with keyspaces that every server writes (MODE multi): digests, servers that come and
go, copies of the data, upgrades."""
import glob
import shutil
import threading
import time

import pytest

from cluster import Cluster, copy_data, run, wait_until
from load import Workers, fill
from sites import meet
from test_members import lose_disk, servers, told_command
from wire import Closed, Error, text


def create(cluster, name, *options):
    reply = cluster.any_running().ask("KEYSPACE", "CREATE", name, "MODE", "multi", *options)
    assert reply == "OK", reply


def sites(cluster, keyspace):
    """The servers that hold it."""
    return {r["name"] for rows in cluster.own_shards(keyspace).values() for r in rows if r["own"]}


class Work(Workers):
    """Clients that set keys, delete some of them and count, each at one server until that is lost.

        keys      key -> value, or None once it was deleted; a set of both if nobody can know
        counters  key -> [acknowledged, perhaps]
    """

    def __init__(self, places, prefix, threads=3, pause_s=0.001, counts=True):
        super().__init__(self._work, [(i,) for i in range(threads)])
        self.servers = list(places)
        self.counts = counts  # under crdt alone no INCR is lost
        self.prefix, self.pause_s = prefix, pause_s
        self.keys, self.errors = {}, {}
        self.counters = {}
        self.lock = threading.Lock()
        self.done = 0

    def go_on(self, more=300, within_s=30):
        goal = self.done + more
        wait_until(lambda: self.done >= goal, within_s, f"{more} writes; {self.errors}")

    def _write(self, conn, i, n, own):
        """One write; False: its outcome is not known."""
        if n % 4 == 3 and own:
            key, value = own.pop(0), None
            command = ("DEL", key)
        elif n % 4 == 2 and self.counts:
            key, value = f"{self.prefix}:n{n % 5}", 1
            command = ("INCR", key)
        else:
            key = f"{self.prefix}:{i}:{n}"
            value = f"{n}"
            command = ("SET", key, value)
        try:
            reply = conn(*command)
        except (OSError, Closed) as e:
            reply = e
        good = not isinstance(reply, (Error, Exception))
        with self.lock:
            self.done += good
            if not good:
                code = reply.code if isinstance(reply, Error) else type(reply).__name__
                self.errors[code] = self.errors.get(code, 0) + 1
            if command[0] == "INCR":
                self.counters.setdefault(key, [0, 0])[not good] += 1
            else:
                self.keys[key] = value if good else {self.keys.get(key), value}
        if good and command[0] == "SET":
            own.append(key)
        return not isinstance(reply, Exception)

    def _work(self, i):
        n, at, conn, own = 0, i, None, []
        while not self.stopping.is_set():
            if conn is None:
                own = []  # another server may not have them yet
                try:
                    conn = self.servers[at % len(self.servers)].conn(timeout=12)
                except OSError:
                    at += 1
                    time.sleep(0.02)
                    continue
            n += 1
            if not self._write(conn, i, n, own):
                conn.close()
                conn, at = None, at + 1
            time.sleep(self.pause_s)
        if conn is not None:
            conn.close()

    def wrong_at(self, server):
        """key -> (found, expected) of all that is not as it was acknowledged."""
        wrong, keys = {}, sorted(self.keys)
        with server.conn(timeout=60) as c:
            for start in range(0, len(keys), 500):
                part = keys[start:start + 500]
                for k, got in zip(part, c.pipeline([("GET", k) for k in part])):
                    may = self.keys[k] if isinstance(self.keys[k], set) else {self.keys[k]}
                    if text(got) not in may:
                        wrong[k] = (text(got), may)
            for k, (sure, perhaps) in self.counters.items():
                found = int(c("GET", k) or 0)
                if not sure <= found <= sure + perhaps:
                    wrong[k] = (found, sure, perhaps)
        return wrong

    def check(self, cluster, keyspace, replicas=None):
        """All sites have the same, and that is what clients were told."""
        wait_equal(cluster, keyspace, replicas)
        for s in cluster.servers:
            if s.is_running:
                wrong = self.wrong_at(s)
                assert not wrong, f"{s.name}: {len(wrong)} of {len(self.keys)}, such as " \
                    f"{dict(list(wrong.items())[:5])}"


def wait_equal(cluster, keyspace, replicas=None):
    cluster.wait_equal_digests(keyspace, replicas)


# ---- digests ----

@pytest.mark.parametrize("conflict", ["crdt", "siblings", "lww"])
@pytest.mark.long_except("crdt")
def test_sites_with_the_same_writes_have_the_same_digest(make_cluster, conflict):
    """Though each has a log of its own, and forgets in its own time."""
    c = make_cluster(3)
    create(c, "m", "CONFLICT", conflict, "SHARDS", "2")
    with Work(c.servers, "m", counts=conflict == "crdt") as work:
        with c[1].conn() as conn:
            for i in range(200):
                conn("SET", f"m:t{i}", "x" * i, "PX", 1 + 10 * i)
                conn("SET", f"m:both{i}", "b")
        with c[2].conn() as conn:
            for i in range(200):
                conn("SET", f"m:both{i}", "c", "EX", 1000)
        work.go_on(500)
        c[1].kill9()
        work.go_on(100)
        c.restart(c[1])
        work.go_on(100)
    work.check(c, "m")
    before = c.digests("m")
    assert c[0].ask("SET", "m:one", "more") == "OK"
    wait_equal(c, "m")
    assert c.digests("m") != before


# ---- servers come and go ----

def sennit(asked, *args):
    done = run(*args, "--server", f"127.0.0.1:{asked.port}", timeout=90)
    assert done.returncode == 0, done
    return done


@pytest.mark.long
def test_servers_come_under_load(make_cluster):
    """PT11: each new site has all that the others have before anybody is served by it."""
    c = make_cluster(1, args=("--wal-keep", "1mb"))
    create(c, "m")
    fill(c[0], 50000, 100, "m:f")
    looks = [("GET", f"m:f{i}") for i in range(0, 50000, 500)]
    with Work(c.servers, "m") as work:
        for n in (2, 3):
            work.go_on(300)
            new = c.add()
            work.servers.append(new)
            with new.conn() as conn:
                while len(sites(c, "m")) < n:
                    assert None not in conn.pipeline(looks)
                assert None not in conn.pipeline(looks)
            c.wait_ready()
    work.check(c, "m")


@pytest.mark.long
def test_a_server_drains_and_takes_its_replicas_again(make_cluster):
    c = make_cluster(4)
    create(c, "m", "SHARDS", "3")
    c.wait_ready()
    with Work(c.servers, "m", threads=4) as work:
        for s in c.servers[:3]:
            work.go_on(300)
            sennit(c[3], "cluster", "drain", s.name)
            wait_until(lambda s=s: s.name not in sites(c, "m"), 20)
            sennit(c[3], "cluster", "activate", s.name)
        work.go_on(300)
    assert not work.errors, work.errors
    work.check(c, "m")


@pytest.mark.long
@pytest.mark.parametrize("removal", ["expiry", "eviction"])
def test_background_removals_of_a_leaving_replica_are_not_lost_writes(make_cluster, removal):
    c = make_cluster(4)
    create(c, "m", "SHARDS", "4", "REPLICAS", "4", "EVICT", "random")
    c.voters["m"] = 4
    c.wait_ready()
    c[3].pause()  # An unreachable replica delays the cleanup of all expired keys.
    with c[0].conn(timeout=60) as writer:
        for start in range(0, 100_000, 1000):
            assert writer.pipeline([
                command for i in range(start, start + 1000)
                for command in (("HSET", f"m:{i}", "f", "v"),
                                ("PEXPIRE", f"m:{i}", 1000 if removal == "expiry" else 10**8))
            ]) == [1] * 2000
    c[3].resume()
    if removal == "eviction":
        meet(c, ["m"], 120)
        assert c[0].ask("KEYSPACE", "ALTER", "m", "MAXMEMORY", "100kb") == "OK"
    else:
        wait_until(lambda: c[0].info()["expired_keys"] != "0", 120)
    assert c[0].ask("KEYSPACE", "ALTER", "m", "REPLICAS", "3") == "OK"
    wait_until(lambda: sum(s.log_text().count("removed the replica") for s in c.servers) >= 4, 120)
    assert [path for s in c.servers for path in glob.glob(f"{s.data}/rollback/*")] == []


@pytest.mark.long
def test_a_move_ends_although_the_leaving_server_never_had_its_replica(make_cluster):
    c = make_cluster(4)
    create(c, "m", "SHARDS", "1")
    c.wait_ready()
    absent, = (s for s in c.servers if s.name not in sites(c, "m"))
    first, drained, _ = c.others(absent)

    def members(settled):
        return {r["name"] for r in c.shard_rows(first, "m") if r["settled"] == settled}

    assert first.ask("SET", "m:key", "kept") == "OK"
    absent.pause()
    assert first.ask("SERVER", "DRAIN", drained.name) == "OK"
    wait_until(lambda: absent.name in members(settled=True), 60)
    absent.kill9()
    assert first.ask("SERVER", "ACTIVATE", drained.name) == "OK"
    assert first.ask("SERVER", "DRAIN", absent.name) == "OK"
    wait_until(lambda: drained.name in members(settled=False), 60)
    c.restart(absent)
    wait_until(lambda: drained.name in members(settled=True) and absent.name not in sites(c, "m"))
    assert drained.ask("GET", "m:key") == b"kept"


@pytest.mark.slow
def test_a_server_is_removed_under_load(make_cluster):
    c = make_cluster(4)
    create(c, "m")
    c.wait_ready()
    gone = next(s for s in c.servers if s.name in sites(c, "m"))
    with Work(c.servers, "m", threads=4) as work:
        work.go_on(500)
        sennit(c.others(gone)[0], "cluster", "remove", gone.name)
        assert gone.process.wait(10) == 1
        work.go_on(500)
    c.servers.remove(gone)
    c.wait_ready()
    work.check(c, "m")


@pytest.mark.slow
def test_a_dead_server_is_removed(make_cluster):
    """Its last writes may be nowhere else; all that it had told stays."""
    c = make_cluster(4)
    create(c, "m")
    c.wait_ready()
    dead = next(s for s in c.servers if s.name in sites(c, "m"))
    with Work([dead], "m") as before:
        before.go_on(300)
    wait_equal(c, "m")
    with Work(c.others(dead), "m:w") as work:
        work.go_on(300)
        dead.kill9()
        sennit(c.others(dead)[0], "cluster", "remove", dead.name)
        work.go_on(300)
    c.servers.remove(dead)
    c.wait_ready()
    before.check(c, "m")
    work.check(c, "m")


@pytest.mark.slow
def test_a_server_with_a_lost_disk_is_back(make_cluster):
    c = make_cluster(3)
    create(c, "m", "SHARDS", "2")
    c.wait_ready()
    lost, *others = c.servers
    with Work([lost], "m") as before:
        before.go_on(300)
    wait_equal(c, "m")
    with Work(others, "m:w") as work:
        work.go_on(300)
        lose_disk(lost)
        work.go_on(300)
        lost.start(join=others[0].advertised)
        assert run(*told_command(lost.log_text), timeout=60).returncode == 0
        work.go_on(300)
    c.wait_ready()
    work.check(c, "m")
    before.check(c, "m")
    assert len(servers(c)) == 3


@pytest.mark.slow
def test_an_old_copy_of_a_disk_is_put_back(make_cluster, tmp_path):
    """C13: its next writes are taken for new ones, and what it has lost comes from the others."""
    c = make_cluster(3)
    create(c, "m")
    c.wait_ready()
    s = c[1]
    with Work([s], "m") as work:
        work.go_on(300)
    assert s.terminate() == 0
    copy_data(s.data, tmp_path / "copy")
    c.restart(s)
    with Work([s], "m:w") as later:
        later.go_on(300)
    wait_equal(c, "m")
    assert s.terminate() == 0
    shutil.rmtree(s.data)
    copy_data(tmp_path / "copy", s.data)
    c.restart(s)
    with Work([s], "m:x") as last:
        last.go_on(300)
    for done in (work, later, last):
        done.check(c, "m")


# ---- policies ----

def values(server, key):
    return sorted(text(v) for v in server.ask("VGET", key)[1])


JOINED = "table.sort(values) return table.concat(values, '+')"


def test_policies_are_altered_with_data_there():
    """A change that would need data which are not there is refused, and says what to do."""
    with Cluster(3, partitions=True) as c:
        c.wait_ready()
        create(c, "m", "CONFLICT", "siblings")
        create(c, "n", "CONFLICT", "lww")
        create(c, "o")

        def alter(name, *options):
            return c[0].ask("KEYSPACE", "ALTER", name, *options)
        for i, s in enumerate(c):
            c.isolate(s)
            assert s.ask("SET", "m:a", "xyz"[i]) == "OK"
        c.heal()
        for s in c:
            wait_until(lambda s=s: values(s, "m:a") == ["x", "y", "z"], 10)
        assert alter("m", "CONFLICT", "merge", "SCRIPT", JOINED) == "OK"
        for s in c:
            wait_until(lambda s=s: s.ask("GET", "m:a") == b"x+y+z", 10)
            assert values(s, "m:a") == ["x", "y", "z"]
        assert alter("m", "SCRIPT", JOINED.replace("+", "-")) == "OK"
        for s in c:
            wait_until(lambda s=s: s.ask("GET", "m:a") == b"x-y-z", 10)
        assert alter("m", "CONFLICT", "crdt") == "OK"
        assert alter("m", "DURABILITY", "memory") == "OK"
        for s in c:
            assert s.ask("INCR", "m:n") >= 1
        wait_until(lambda: [s.ask("GET", "m:n") for s in c] == [b"3"] * 3, 10)
        assert alter("m", "STRICT", "yes") == "OK"
        for s in c:
            wait_until(lambda s=s: s.ask("SETNX", "m:b", "1").code == "MODE", 10)
        for name, to in (("m", "siblings"), ("m", "lww"), ("n", "crdt"), ("o", "siblings")):
            refused = alter(name, "CONFLICT", to)
            assert refused.code == "BADPOLICY" and "another keyspace" in refused, refused
        wait_equal(c, "m")


# ---- backup and restore ----

def backup(server, path):
    done = run("backup", "--server", f"127.0.0.1:{server.port}", path, timeout=120)
    assert done.returncode == 0 and done.stderr == "", done
    assert run("backup", "--verify", path).returncode == 0
    return path


def restore(server, path, *args):
    return run("restore", "--server", f"127.0.0.1:{server.port}", *args, path, timeout=120)


def all_of(server, keyspace):
    """key -> (values, deadline), as VGET has them."""
    with server.conn(timeout=60) as c:
        cursor, keys = b"0", []
        while True:
            cursor, more = c("SCAN", cursor, "COUNT", 1000, "MATCH", keyspace + ":*")
            keys += more
            if cursor == b"0":
                break
        return {k: (c("VGET", k)[1], c("GET", k), c("PEXPIRETIME", k)) for k in keys}


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    """(copy, keyspace -> what a site showed, its policy)"""
    with Cluster(3, partitions=True) as c:
        c.wait_ready()
        create(c, "m", "SHARDS", "2", "STRICT", "yes")
        create(c, "s", "CONFLICT", "siblings")
        create(c, "j", "CONFLICT", "merge", "SCRIPT", JOINED)
        create(c, "l", "CONFLICT", "lww")
        with Work(c.servers, "m") as work:
            work.go_on(500)
        wait_equal(c, "m")
        for i, server in enumerate(c):
            c.isolate(server)
            with server.conn() as conn:
                for k in "slj":
                    conn("SET", f"{k}:alone{i}", "1")
                    conn("SET", f"{k}:both", "xyz"[i])
                    conn("SET", f"{k}:same", "same")
                    conn("SET", f"{k}:timed", "xyz"[i], "EX", 10000 + i)
                    conn("SET", f"{k}:large", "xyz"[i] * (300000 + i))
                for _ in range(i + 1):
                    conn("INCRBY", "m:count", 10)
                    conn("INCRBYFLOAT", "m:float", 0.5)
                conn("SET", "m:text", "xyz"[i])
                conn("DEL", "m:1:1")
        c.heal()
        for k in "mslj":
            wait_equal(c, k)
        path = backup(c[2], str(tmp_path_factory.mktemp("copy") / "of"))
        found = {k: all_of(c[0], k) for k in "mslj"}
        policies = {k: c[0].ask("KEYSPACE", "INFO", k) for k in "mslj"}
        yield path, found, policies


@pytest.mark.slow
@pytest.mark.parametrize("n", [1, 3])
def test_a_copy_comes_back_in_another_cluster(make_cluster, source, n):
    """Values that stand side by side, too."""
    path, found, policies = source
    assert len(found["s"][b"s:both"][0]) == 3 and found["m"][b"m:count"][1] == b"60"
    c = make_cluster(n)
    done = restore(c[0], path)
    assert done.returncode == 0 and done.stderr == "", done
    for k in "mslj":
        wait_equal(c, k)
        for s in c:
            assert all_of(s, k) == found[k]
        assert c[0].ask("KEYSPACE", "INFO", k) == policies[k]
    again = restore(c[0], path, "--continue")
    assert again.returncode == 0 and "restored: 0 keys" in again.stdout, again


def test_a_copy_comes_back_beside_other_data(make_cluster, source):
    path, found, _ = source
    c = make_cluster(3)
    create(c, "s", "CONFLICT", "siblings")
    create(c, "m", "STRICT", "yes")
    assert c[0].ask("KEYSPACE", "CREATE", "j", "MODE", "raft") == "OK"
    with c[0].conn() as conn:
        assert [conn("SET", k, "own") for k in ("s:own", "s:both", "m:own", "m:text")] == ["OK"] * 4
        _, context = None, conn("VGET", "s:timed")[0]
        assert conn("VSET", "s:timed", context, "y") == "OK"  # a restore that was interrupted
    done = restore(c[0], path, "--continue")
    assert done.returncode == 1 and "2 keys were not restored" in done.stderr, done
    assert "restoring the latest value" in done.stderr
    now = all_of(c[0], "s")
    assert now.pop(b"s:own")[1] == b"own" and now.pop(b"s:both")[0] == [b"own"]
    assert sorted(now.pop(b"s:timed")[0]) == [b"x", b"y", b"z"]
    expected = {k: v for k, v in found["s"].items() if k not in (b"s:both", b"s:timed")}
    assert now == expected
    assert c[0].ask("GET", "j:both") == b"z"
    assert c[0].ask("GET", "m:text") == b"own"
    assert restore(c[0], path, "--overwrite", "--yes").returncode == 0
    now = all_of(c[0], "s")
    assert now.pop(b"s:own")[1] == b"own" and now == found["s"]


@pytest.mark.slow
def test_more_values_than_a_client_may_write_are_restored_as_far_as_that(make_cluster, tmp_path):
    with Cluster(2, partitions=True) as c:
        create(c, "s", "CONFLICT", "siblings")
        c.voters["s"] = 2
        c.wait_ready()
        for s in c:
            c.isolate(s)
            with s.conn() as conn:
                replies = [conn("VSET", "s:many", "", f"{s.name}-{i}") for i in range(70)]
                assert replies == ["OK"] * 70
        c.heal()
        wait_equal(c, "s")
        path = backup(c[0], str(tmp_path / "copy"))
    c = make_cluster(1)
    done = restore(c[0], path)
    assert done.returncode == 1 and "not all of its 140 sibling values" in done.stderr, done
    assert len(values(c[0], "s:many")) == 100
    latest = make_cluster(1)
    create(latest, "s", "CONFLICT", "lww")
    assert restore(latest[0], path).returncode == 0
    assert latest[0].ask("GET", "s:many") == b"s2-69"


# ---- a majority is lost ----

@pytest.mark.slow
def test_a_survivor_has_all_that_it_had(make_cluster):
    c = make_cluster(3)
    create(c, "m", "SHARDS", "2")
    create(c, "n", "CONFLICT", "siblings")
    c.wait_ready()
    with Work(c.servers, "m") as work:
        work.go_on(500)
    c[1].ask("SET", "n:a", "1")
    wait_equal(c, "m")
    wait_equal(c, "n")
    for s in c:
        s.kill9()
    survivor, *dead = c.servers
    done = run("recover", "--data", survivor.data, "--yes")
    assert done.returncode == 0, done
    c.servers = [survivor]
    c.restart(survivor)
    work.check(c, "m")
    assert survivor.ask("GET", "n:a") == b"1"
    with Work([survivor], "m:w") as later:
        later.go_on(300)
        for s in dead:
            shutil.rmtree(s.data)
            s.start(join=survivor.advertised)
            c.servers.append(s)
        later.go_on(300)
    c.wait_ready()
    work.check(c, "m")
    later.check(c, "m")
