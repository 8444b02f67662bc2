# SPDX-License-Identifier: Apache-2.0
"""Passwords and cluster secrets change without a restart, stay out of every output, and keep
unauthenticated connections small."""
import contextlib
import json
import pathlib
import re
import signal
import socket
import ssl
import threading
import time

import pytest

from certs import replace
from cluster import SENNIT, Cluster, run, wait_until
from load import Workers
from peer_wire import BATCH, PROOF, REFUSED, Peer
from releases import level_3
from test_broken_link import wait_relayed
from test_busy import steady_terms, terms
from wire import Closed, Error, encode

MARKER = "mArKeR-7f3a9c"


def save(path, text):
    replace(str(path), text if isinstance(text, bytes) else f"{text}\n".encode())
    return path


def info(cluster, server):
    lines = cluster.ask(server, "INFO").decode().splitlines()
    return dict(line.split(":", 1) for line in lines if ":" in line)


def status(cluster, *options):
    file = save(pathlib.Path(cluster.directory, "cli-password"), cluster.password)
    return run("status", "--server", f"127.0.0.1:{cluster[0].port}", "--password-file", file,
               *options).stdout


def config_set(cluster, server, *pairs):
    assert cluster.ask(server, "CONFIG", "SET", *pairs) == "OK"


def accepts(server, password):
    return server.ask("AUTH", password) == "OK"


class Traffic(Workers):
    """Writes through every server, and logs in again for each pipeline."""

    def __init__(self, cluster, servers=None):
        super().__init__(self.work, [(s,) for s in servers or cluster])
        self.cluster, self.errors = cluster, []
        self.counts = dict.fromkeys(servers or cluster, 0)

    def work(self, server):
        while not self.stopping.is_set():
            try:
                with server.conn(password=self.cluster.password) as c:
                    replies = c.pipeline([("INCR", f"n:{server.name}")] * 20)
                self.errors += [r for r in replies if isinstance(r, Error)]
            except (AssertionError, OSError, Closed) as e:
                self.errors.append(e)
            self.counts[server] += 1

    def progress(self):
        before = dict(self.counts)
        wait_until(lambda: all(self.counts[s] >= n + 2 for s, n in before.items()), every_s=0.002)


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    folder = tmp_path_factory.mktemp("secrets")
    for name in ("password", "secret", "new-password", "new-secret"):
        save(folder / name, f"{name} {MARKER}")
    return folder


@pytest.fixture(scope="module")
def cluster(files):
    """Three servers. Each test restores the first password and the first secret."""
    args = ["--password-file", files / "password", "--cluster-secret-file", files / "secret"]
    with Cluster(3, args=args, password=f"password {MARKER}") as made:
        yield made


@pytest.fixture
def single(make_cluster, tmp_path):
    """One server with a config file, a password and a secret."""
    config = tmp_path / "sennit.conf"
    config.write_text(f"password-file = {save(tmp_path / 'password', 'old')}\n"
                      f"cluster-secret-file = '{save(tmp_path / 'se#cret', 'old')}' # keep\n"
                      f"audit-file = {tmp_path / 'audit.log'}\n"
                      "audit-events = connection,admin,write,read\nlog-level = debug\n")
    return make_cluster(1, args=["--config", config], password="old", http=True)


def rotate_secret(cluster, traffic, old, new):
    for first, second in ((old, new), (new, old), (new, "")):
        if second == "":
            wait_until(lambda: all(info(cluster, s)["cluster_secret_second_connections"] == "0"
                                   for s in cluster))
        for s in cluster:
            config_set(cluster, s, "cluster-secret-file", first,
                       "second-cluster-secret-file", second)
            traffic.progress()


# ---- rotation ----

def test_both_secrets_rotate_under_load_without_an_error_or_election(cluster, files):
    before = steady_terms(cluster)
    fingerprints = []
    with Traffic(cluster) as traffic:
        for old, new in (("", "new-"), ("new-", "")):
            for s in cluster:
                config_set(cluster, s, "second-password-file", str(files / f"{new}password"))
            cluster.password = f"{new}password {MARKER}"
            traffic.progress()
            for s in cluster:
                config_set(cluster, s, "password-file", str(files / f"{new}password"),
                           "second-password-file", "")
                assert not accepts(s, f"{old}password {MARKER}")
            rotate_secret(cluster, traffic, str(files / f"{old}secret"),
                          str(files / f"{new}secret"))
            fingerprints.append({info(cluster, s)["cluster_secret_fingerprint"] for s in cluster})
    assert traffic.errors == []
    assert terms(cluster) == before
    assert [len(f) for f in fingerprints] == [1, 1] and fingerprints[0] != fingerprints[1]
    for s in cluster:
        assert info(cluster, s)["refused_peers"] == "0"
        assert cluster.ask(s, "GET", f"n:{s.name}") == b"%d" % (20 * traffic.counts[s])


def test_status_shows_the_fingerprints_and_a_removed_secret_cuts_a_server_off(cluster, files):
    old, new = str(files / "secret"), str(files / "new-secret")
    odd = cluster[2]
    assert "USES SECRET" not in status(cluster) and "USES SECRET" in status(cluster, "--all")
    config_set(cluster, odd, "cluster-secret-file", new, "second-cluster-secret-file", old)
    report = json.loads(status(cluster, "--json"))
    first, _, last = (s["cluster_secret"] for s in report["servers"])
    assert first["uses"] == last["also_accepts"] != last["uses"] and first["also_accepts"] == ""
    assert last["second_connections"] == 4
    assert [a for a in report["attention"] if a.startswith(
        f"cluster secrets differ: s3 uses {last['uses']}, which s1 and 1 more will refuse")]
    assert all(fingerprint in status(cluster) for fingerprint in (first["uses"], last["uses"]))
    wait_until(lambda: "server 's3' has changed to a secret that" in cluster[0].log_text())

    config_set(cluster, odd, "second-cluster-secret-file", "")
    assert [n["link"] for n in cluster.nodes(odd)].count("connected") == 1
    assert "cluster secret is no longer accepted" in odd.log_text()
    wait_until(lambda: "wrong cluster secret" in cluster[0].log_text())
    config_set(cluster, odd, "cluster-secret-file", old)
    cluster.wait_ready()


def test_sighup_reloads_and_a_bad_file_changes_nothing(single, tmp_path):
    s = single[0]
    second = save(tmp_path / "second", "\ufeffnext\r\nnot a password\r\n".encode("utf-16-le"))
    config_set(single, s, "second-password-file", str(second))
    assert [accepts(s, p) for p in ("old", "next", "not a password")] == [True, True, False]

    save(tmp_path / "password", "new")
    second.write_bytes(b"")
    s.process.send_signal(signal.SIGHUP)
    assert "first line must have 1 to" in wait_until(
        lambda: info(single, s).get("password_reload_error"))
    assert [accepts(s, p) for p in ("old", "next", "new")] == [True, True, False]
    assert 'sennit_reload_failed{file="password"} 1' in s.http_get("/metrics", "old").text
    assert "failed to reload a file" in status(single)

    with s.conn(password="old") as c:
        save(second, "new")
        s.process.send_signal(signal.SIGHUP)
        wait_until(lambda: accepts(s, "new"))
        assert not accepts(s, "old") and not accepts(s, "next") and c("PING") == "PONG"
        assert b"reload_error" not in c("INFO")

        empty = save(tmp_path / "empty", b"\n")
        before = c("CONFIG", "GET", "*-file", "maxclients")
        for name in ("password-file", "cluster-secret-file", "second-cluster-secret-file"):
            for value, cause in ((tmp_path / "missing", "No such file"), (empty, "1 to 1024"),
                                 (tmp_path, "not a regular file"), ("a\nb", "control"),
                                 ("/dev/zero", "not a regular file")):
                assert cause in c("CONFIG", "SET", "maxclients", 99, "second-password-file", "",
                                  name, str(value))
        assert "must be a path" in c("CONFIG", "SET", "password-file", "")
        assert "must be a path" in c("CONFIG", "SET", "cluster-secret-file", "")
        assert "immutable" in c("CONFIG", "SET", "audit-file", str(empty))
        assert c("CONFIG", "GET", "*-file", "maxclients") == before

        odd = str(save(tmp_path / 'a "b" # \\c', "rewritten"))
        assert c.transaction(("CONFIG", "SET", "cluster-secret-file", odd, "password-file", odd,
                              "second-password-file", ""), ("CONFIG", "REWRITE")) == ["OK", "OK"]
    single.password = "rewritten"
    fingerprint = info(single, s)["cluster_secret_fingerprint"]
    assert s.terminate() == 0
    single.restart(s)
    assert info(single, s)["cluster_secret_fingerprint"] == fingerprint
    assert (tmp_path / "sennit.conf").read_text().count("# keep") == 1


def test_a_second_secret_needs_a_first(one, files):
    file = str(files / "secret")
    assert "needs a restart" in one[0].ask("CONFIG", "SET", "cluster-secret-file", file)
    assert "requires password-file" in one[0].ask("CONFIG", "SET", "second-password-file", file)
    checked = run("config", "check", "--second-cluster-secret-file", file)
    assert checked.returncode == 2 and "requires cluster-secret-file" in checked.stderr


@pytest.mark.long
def test_a_released_server_takes_part_in_a_rotation(make_cluster, files):
    old, new = str(files / "secret"), str(files / "new-secret")
    cluster = make_cluster(3, args=["--cluster-secret-file", old],
                           binary=level_3())
    released, upgraded = cluster[2], cluster.servers[:2]

    def restart(server, binary, *args):
        assert server.terminate() == 0
        server.binary, server.args = binary, ["--cluster-secret-file", *args]
        cluster.restart(server)
        cluster.wait_ready()
        cluster.wait_writes(server)

    for s in upgraded:
        restart(s, SENNIT, old, "--second-cluster-secret-file", new)
    restart(released, released.binary, new)
    before = steady_terms(cluster)
    with Traffic(cluster) as traffic:
        for second in (old, ""):
            for s in upgraded:
                config_set(cluster, s, "cluster-secret-file", new,
                           "second-cluster-secret-file", second)
                traffic.progress()
    assert traffic.errors == [] and terms(cluster) == before


@pytest.mark.long
def test_the_secret_rotates_through_a_relay_and_during_probes(make_cluster, files):
    old, new = str(files / "secret"), str(files / "new-secret")
    cluster = make_cluster(0, partitions=True)
    servers = [cluster.new_server(args=["--cluster-secret-file", first,
                                        "--second-cluster-secret-file", second])
               for first, second in ((old, new), (new, old), (old, new))]
    for s in servers:
        s.start(join=",".join(other.advertised for other in servers))
    done = run("cluster", "init", "--wait", "--server", f"127.0.0.1:{servers[0].port}", timeout=90)
    assert done.returncode == 0, done
    cluster.wait_ready()
    cluster.network.isolate("s1", ["s2"], True, True)
    wait_relayed(cluster, *servers)
    cluster.wait_ready()
    before = steady_terms(cluster)
    with Traffic(cluster) as traffic:
        rotate_secret(cluster, traffic, old, new)
    assert traffic.errors == [] and terms(cluster) == before


# ---- the proof ----

def test_a_proof_is_valid_on_one_connection_only(single):
    port, secret = single[0].peer_port, b"old"
    with Peer(port) as first, Peer(port) as second:
        assert first.proof == first.bound_proof(secret, b"A")
        second.send(PROOF, first.bound_proof(secret, b"D"))
        assert second.read().kind == REFUSED
        first.send(PROOF, first.bound_proof(secret, b"D"))
        first.send(BATCH, b"")
        assert first.read().kind == BATCH
    for forge in (lambda p: p.proof, lambda p: p.simple_proof(secret), lambda p: b"",
                  lambda p: p.bound_proof(b"wrong", b"D")):
        with Peer(port) as peer:
            peer.send(PROOF, forge(peer))
            assert peer.read().body.endswith(b"wrong cluster secret")
    # A member that announces an older level may use a simple proof, but is then refused.
    with Peer(port, level=3, cluster=int(info(single, single[0])["cluster_id"], 16),
              server=9) as peer:
        peer.send(PROOF, peer.simple_proof(secret))
        assert b"supports feature level 3" in peer.read().body


def pump(source, target):
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)


def test_a_proof_does_not_pass_through_a_tls_proxy(make_cluster, files):
    cluster = make_cluster(1, args=["--cluster-secret-file", files / "secret"], tls=True)
    leaf = cluster.authority.issue("proxy")
    accepting = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    accepting.load_cert_chain(leaf.cert, leaf.key)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(20)
        joiner = cluster.new_server().start(join=f"127.0.0.1:{listener.getsockname()[1]}")
        with accepting.wrap_socket(listener.accept()[0], server_side=True) as near, \
                cluster.authority.ssl_context(leaf).wrap_socket(
                    socket.create_connection(("127.0.0.1", cluster[0].peer_port)),
                    server_hostname="127.0.0.1") as far:
            far.sendall(near.recv(65536))  # The dialer's HELLO.
            pump_back = threading.Thread(target=pump, args=(far, near), daemon=True)
            pump_back.start()
            wait_until(lambda: "a proxy between the servers terminates TLS" in joiner.log_text())
            joiner.end()
            far.shutdown(socket.SHUT_RDWR)
            pump_back.join()
    cluster.servers.remove(joiner)
    joiner = cluster.new_server(name="direct").start(join=cluster[0].advertised)
    wait_until(lambda: len(cluster.nodes(cluster[0])) == 2)


# ---- redaction ----

WITH_PASSWORD = [
    "AUTH @", "AUTH default @", "AUTH default @ @", "auth nobody @",
    "HELLO 3 AUTH default @", "HELLO 2 AUTH @", "HELLO @", "HELLO 2 @", "HELLO 2 AUHT default @",
    "ACL SETUSER app on >@ ~app:* +get", "ACL SETUSER app <@x", "ACL SETUSER app @",
    "ACL SETUSER app #@", "ACL SETUSER app !@", "ACL SETUSER app +@", "ACL SETUSER app (>@)",
    "ACL SETUSER app (+get >@", "ACL SETUSER app (+get_>@)", "ACL SETUSER app on_>@",
    "ACL SETUSER app > @", "ACL SETUSER app >@ nonsense", "ACL SETUSR app >@", "ACL >@",
    "ACL SETUSER_app_>@", "ACL DRYRUN default AUTH @", "COMMAND GETKEYS AUTH @",
    "CONFIG SET requirepass @", "CONFIG SET requirepass my @ x", "CONFIG SET masterauth @",
    "CONFIG SET requirepass_@ x", "CONFIG SET requirepass=@ x", "CONFIG SET requirepass @ x",
    "CONFIG SET tls-key-file-pass @", "CONFIG SET maxclients 100 requirepass @",
    "CONFIG requirepass @", "CONFIG SET_requirepass_@", "AUHT @", "AUT default @", "AUTH_@",
    "HELO 3 AUTH default @", "ACLS SETUSER app >@", "SETUSER app >@", "CONFG SET requirepass @",
    "MIGRATE host 1 key 0 1 AUTH @", "SENTINEL SET default auth-pass @",
]


def test_a_password_appears_in_no_output_and_no_file(single, tmp_path):
    """In the commands above, @ stands for the password and _ for a space within an argument."""
    s = single[0]
    commands = [[word.replace("_", " ").replace("@", MARKER) for word in line.split()]
                for line in WITH_PASSWORD]
    replies = []
    config_set(single, s, "slowlog-log-slower-than", "0", "slowlog-max-len", "1000")
    with s.conn(password="old") as monitor, s.conn(password="old") as c, s.conn() as stranger:
        assert monitor("MONITOR") == "OK"
        for command in commands:
            replies += [c(*command), stranger(*command)]
            replies += c.pipeline([("MULTI",), command, ("EXEC",)])
        replies.append(c("EVAL", "return redis.pcall('auth', 'mArKeR' .. '-7f3a9c')", 0))
        for raw in (f'AUTH "{MARKER}\r\n', f"*2\r\n$4\r\nAUTH\r\n{MARKER}\r\n",
                    f"*2\r\n$4\r\nAUTH\r\n${MARKER}\r\n"):
            with s.conn() as broken:
                broken.send_raw(raw.encode())
                replies.append(broken.read())
                assert "Protocol error" in replies[-1]
        assert c("AUTH", "app", MARKER) == "OK" and c("AUTH", "old") == "OK"
        replies += [c("SLOWLOG", "GET", -1), c("CLIENT", "LIST"), c("INFO", "everything"),
                    c("CONFIG", "GET", "*"), c("ACL", "LIST"), c("ACL", "LOG", 1000),
                    c("CONFIG", "REWRITE")]
        # Only ACL LOG shows the name of an unknown user, as in Redis.
        replies += [c("AUTH", MARKER, "default"), c("ECHO", "last")]
        while "last" not in (line := monitor.read()):
            replies.append(line)
    replies += [s.http_get(path, password).text for password in (MARKER, "old")
                for path in ("/api/status", "/api/events", "/metrics")]
    assert s.terminate() == 0
    assert re.findall(f".{{0,80}}{MARKER}", repr(replies), re.IGNORECASE) == []
    assert "b'~app:*', b'+get'" in repr(replies) and '"AUTH" "(redacted)"' in repr(replies)
    paths = [p for top in (single.directory, tmp_path) for p in pathlib.Path(top).rglob("*")
             if p.is_file()]
    assert tmp_path / "audit.log" in paths and len(paths) > 6
    assert '"command":"config|set","reason":"auth"' in (tmp_path / "audit.log").read_text()
    assert [p for p in paths if MARKER.encode() in p.read_bytes()] == []


# ---- before authentication ----

def test_an_unauthenticated_client_that_never_reads_stays_small(cluster):
    s = cluster[0]
    with s.conn(receive_bytes=4096, timeout=0.3) as c:
        commands = encode("GET", "a") * 50000
        with pytest.raises(TimeoutError):
            for _ in range(200):
                c.send_raw(commands)
        line = next(line for line in cluster.ask(s, "CLIENT", "LIST").decode().splitlines()
                    if f":{c.sock.getsockname()[1]} " in line)
        fields = dict(field.split("=", 1) for field in line.split())
        # An I/O thread may have read 256 KB ahead.
        assert int(fields["qbuf"]) < 512 << 10 and int(fields["omem"]) < 64 << 10, line
    with s.conn() as c:
        assert c.pipeline([("AUTH", cluster.password), *[("PING",)] * 20000])[-1] == "PONG"
    with s.conn() as c:
        assert {r.code for r in c.pipeline([("GET", "a")] * 3000)} == {"NOAUTH"}


def test_unauthenticated_clients_time_out_and_give_up_their_places(single):
    s = single[0]
    with s.conn(password="old") as c:
        assert c("CONFIG", "SET", "auth-timeout", 0, "maxclients", 4) == "OK"
        idle = [s.conn() for _ in range(3)]

        def serves():
            with s.conn(password="old") as new:
                time.sleep(0.05)
                return new("PING") == "PONG"
        wait_until(serves)
        assert idle[0].is_closed() and idle[1]("PING").code == "NOAUTH"

        assert c("CONFIG", "SET", "auth-timeout", "200ms") == "OK"
        assert idle[1].is_closed() and idle[2].is_closed()
        assert b"unauthenticated_disconnections:3\r\n" in c("INFO")
        assert c("RESET") == "RESET" and c.is_closed()
    assert "did not authenticate within auth-timeout" in s.log_text()
