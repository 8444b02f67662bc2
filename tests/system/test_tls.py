# SPDX-License-Identifier: Apache-2.0
"""TLS on the client, HTTP and peer ports: data, modes, bad input and floods of handshakes."""
import contextlib
import http.client
import json
import os
import re
import resource
import select
import selectors
import shutil
import socket
import ssl
import subprocess
import threading

import pytest

from certs import Authority
from cluster import Cluster, run, wait_until
from load import Load, Workers, fill
from releases import level_3
from test_broken_link import wait_relayed
from preload import build_preload
from test_busy import begin_spinning, steady_terms, terms
from test_snapshot import KEEP, snapshots
from wire import Closed, encode

ALLOW = ["--tls-clients", "allow", "--tls-peers", "allow"]
MB = 1 << 20


@pytest.fixture(scope="module")
def secure():
    """Three servers that require TLS."""
    with Cluster(3, tls=True, http=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def mutual():
    """One server that also requires client certificates."""
    with Cluster(1, tls="mutual", http=True, args=["--memory", "256mb"]) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def plain():
    with Cluster(1, http=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def many_files():
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(limits[1], 20000), limits[1]))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, limits)


def count(server, field):
    """Reads an INFO field through the admin socket, which stays plain and costs no handshake."""
    with socket.socket(socket.AF_UNIX) as sock:
        sock.settimeout(30)
        sock.connect(os.path.join(server.data, "admin.sock"))
        sock.sendall(b"INFO tls clients\r\nQUIT\r\n")
        return int(re.search(rf"^{field}:(\d+)", read_to_end(sock).decode(), re.M)[1])


def wait_logged(server, *parts):
    """Waits for a log line that contains all `parts`, and returns the number of such lines."""
    return wait_until(lambda: sum(all(part in line for part in parts)
                                  for line in server.log_text().splitlines()),
                      20, f"{server.name} logs {parts}")


@contextlib.contextmanager
def failure(server, cause, *logged):
    """Expects the body to cause a failure that the server counts and logs."""
    before = count(server, f"tls_failures_{cause}")
    yield
    wait_logged(server, "TLS failed on the", "127.0.0.1:", *logged)
    wait_until(lambda: count(server, f"tls_failures_{cause}") > before)


def connect(port):
    return socket.create_connection(("127.0.0.1", port), timeout=30)


def read_to_end(sock):
    return b"".join(iter(lambda: sock.recv(65536), b""))


class MemoryClient:
    """A TLS client without a socket. Its first message is ready in `out`."""

    def __init__(self, context):
        self.received, self.out = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.session = context.wrap_bio(self.received, self.out, server_hostname="localhost")
        with pytest.raises(ssl.SSLWantReadError):
            self.session.do_handshake()


def client_hello(context):
    return MemoryClient(context).out.read()


def s_client(server, *options, text="PING\r\nQUIT\r\n"):
    return subprocess.run(
        ["openssl", "s_client", "-connect", f"127.0.0.1:{server.port}", "-brief", "-ign_eof",
         "-CAfile", server.certificate.root.cert, "-verify_return_error", *options],
        input=text, capture_output=True, text=True, timeout=30, check=False)


# ---- data ----

def test_redis_cli_writes_through_every_server(secure):
    for n, server in enumerate(secure, 1):
        done = subprocess.run(["redis-cli", "-p", str(server.port), *server.tls_cli_flags,
                               "INCR", "cli"], capture_output=True, text=True, check=True)
        assert done.stdout == f"{n}\n"
        assert count(server, "tls_peers_encrypted") >= 2
        assert count(server, "tls_plain_text_connections") == 0


@pytest.mark.parametrize("option, version", [("-tls1_2", "TLSv1.2"), ("-tls1_3", "TLSv1.3")])
def test_s_client_gets_its_replies_and_a_close_notify(secure, option, version):
    done = s_client(secure[0], option, "-verify_ip", "127.0.0.1")
    assert (done.returncode, done.stdout) == (0, "+PONG\n+OK\n"), done.stderr
    assert version in done.stderr and "unexpected eof" not in done.stderr


def test_a_close_notify_gets_a_close_notify(secure):
    with secure[0].conn() as c:
        assert c("PING") == "PONG"
        assert c.sock.unwrap().recv(1) == b""


def test_https_and_the_advertised_url(secure):
    server = secure[0]
    status = json.loads(server.http_get("/api/status").text)
    assert status["servers"][0]["http"] == server.http_url
    assert server.http_get("/", headers={"Host": "localhost"}).status == 200
    assert 'sennit_tls_connections{kind="peers_plain_text"} 0' in server.http_get("/metrics").text
    shown = run("status", "--server", f"127.0.0.1:{server.port}", *server.tls_cli_flags).stdout
    assert f" {server.http_url}/" in shown


def test_values_around_the_record_size_and_large_values(secure):
    leader, follower = secure.wait_leader(), secure.followers()[0]
    with follower.conn() as forwarded, leader.conn() as direct:
        for size in (*range(16370, 16390), 262144, MB, 9 * MB + 1):
            value = os.urandom(size)
            assert forwarded("SET", "large", value) == "OK"
            assert direct("GET", "large") == value
            assert forwarded("GET", "large") == value
        assert direct("DEL", "large") == 1


def test_a_deep_pipeline_that_is_sent_before_any_reply_is_read(mutual):
    """The replies exceed the limit at which the server pauses the client."""
    values = [b"%0400d" % i for i in range(30000)]
    with mutual[0].conn(receive_bytes=16384) as c:
        assert c.pipeline([("ECHO", value) for value in values]) == values


def test_input_that_arrived_during_a_pause_is_executed_afterwards(mutual):
    """The server stops reading behind a blocked command, and no input follows the last one."""
    server, n = mutual[0], 20000
    with server.conn() as c:
        data = encode("BLPOP", "gate", 0) + encode("INCR", "paused") * n
        sender = threading.Thread(target=c.send_raw, args=(data,))
        sender.start()
        wait_until(lambda: count(server, "client_recent_max_input_buffer") >= 65536)
        assert server.ask("RPUSH", "gate", "open") == 1
        sender.join()
        assert c.read() == [b"gate", b"open"]
        assert [c.read() for _ in range(n)] == list(range(1, n + 1))


def test_a_handshake_byte_by_byte_and_a_request_together_with_close_notify(secure):
    client = MemoryClient(secure[0].ssl_context)
    received, out, session = client.received, client.out, client.session
    with connect(secure[0].port) as sock:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

        def complete(action):
            while True:
                with contextlib.suppress(ssl.SSLWantReadError):
                    return action()
                for byte in out.read():
                    sock.sendall(bytes([byte]))
                received.write(sock.recv(65536))
        complete(session.do_handshake)
        session.write(b"ECHO slowly\r\n")
        assert complete(session.read) == b"$6\r\nslowly\r\n"
        session.write(b"PING\r\n")
        with pytest.raises(ssl.SSLWantReadError):
            session.unwrap()
        sock.sendall(out.read())
        received.write(read_to_end(sock))
        assert session.read() == b"+PONG\r\n"
        session.unwrap()


def test_slow_readers_get_every_byte_and_pin_little_memory(mutual):
    server, value = mutual[0], os.urandom(6 * MB)
    assert server.ask("SET", "shared", value) == "OK"
    assert server.ask("GET", "shared") == value
    before = server.rss_bytes()
    with contextlib.ExitStack() as stack:
        readers = [stack.enter_context(server.conn(receive_bytes=8192)) for _ in range(12)]
        for c in readers:
            c.send_raw(encode("GET", "shared") + encode("QUIT"))
        for c in readers:
            assert select.select([c.sock], [], [], 30)[0]
        assert server.rss_bytes() - before < len(readers) * MB
        for c in readers[:2]:
            assert [c.read(), c.read()] == [value, "OK"]
            assert c.is_closed()
    assert server.ask("DEL", "shared") == 1


def test_subscribers_on_all_servers_get_every_message(secure):
    messages = [os.urandom(size) for size in (1, 100, 40000, 3) * 10]
    with contextlib.ExitStack() as stack:
        subscribers = [stack.enter_context(server.conn()) for server in secure for _ in range(8)]
        for c in subscribers:
            assert c("SUBSCRIBE", "news") == [b"subscribe", b"news", 1]
        with secure[0].conn() as publisher:
            publisher.pipeline([("PUBLISH", "news", message) for message in messages])
        for c in subscribers:
            assert [c.read()[2] for _ in messages] == messages


def test_a_client_beyond_maxclients_gets_the_error_through_tls(mutual):
    with mutual[0].conn() as operator:
        wait_until(lambda: operator("CLIENT", "LIST").count(b"\n") == 1)
        assert operator("CONFIG", "SET", "maxclients", 1) == "OK"
        try:
            assert mutual[0].ask("PING") == "ERR max number of clients reached"
        finally:
            assert operator("CONFIG", "SET", "maxclients", 10000) == "OK"


@pytest.mark.slow
def test_a_long_command_causes_no_election(make_cluster, tmp_path_factory):
    """The busy thread encrypts its notices, between the records of the event loop."""
    secure = make_cluster(3, tls=True,
                          env={"LD_PRELOAD": build_preload(tmp_path_factory, "busy_loop")})
    before = steady_terms(secure)
    leader = secure.wait_leader()
    failures = [count(server, "tls_failures_protocol") for server in secure]
    with secure.followers()[0].conn() as c, begin_spinning(leader, 2500) as spinner:
        c.send("INCR", "during")
        assert "the script ran for more than" in spinner.read()
        assert c.read() == 1
    assert terms(secure) == before
    assert [count(server, "tls_failures_protocol") for server in secure] == failures
    assert not any("lost the connection with server" in s.log_text() for s in secure)


# ---- bad clients ----

def test_a_plain_text_redis_client_gets_a_readable_error(mutual):
    server = mutual[0]
    with failure(server, "plain_text", "client connection", "tls-clients is require"):
        done = subprocess.run(["redis-cli", "-p", str(server.port), "SET", "plain", "1"],
                              capture_output=True, text=True, check=False)
        assert "ERR this server requires TLS" in done.stdout
        for _ in range(20):
            with server.conn(ssl_context=None) as c:
                assert c("SET", "plain", "x" * 300000).startswith("ERR this server requires TLS")
                assert c.is_closed()
    assert server.ask("GET", "plain") is None
    assert wait_logged(server, "client connection", "tls-clients is require") <= 2


def test_a_plain_text_http_client_gets_a_readable_400(mutual):
    with failure(mutual[0], "plain_text", "HTTP connection", "tls-clients is require"):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", mutual[0].http_port)) as c:
            c.request("GET", "/metrics")
            response = c.getresponse()
            assert response.status == 400
            assert response.read() == b"this port requires TLS: use an https:// URL\n"


@pytest.mark.parametrize("kind, cause, logged, alert", [
    ("none", "no_certificate", "sent no certificate", "CERTIFICATE_REQUIRED"),
    ("expired", "certificate", "has expired", "CERTIFICATE_EXPIRED"),
    ("early", "certificate", "not valid yet", "BAD_CERTIFICATE"),
    ("foreign", "certificate", "not signed by a trusted", "UNKNOWN_CA"),
    ("server", "certificate", "wrong extended key usage", "UNSUPPORTED_CERTIFICATE")])
def test_a_bad_client_certificate_is_refused(mutual, tmp_path, kind, cause, logged, alert):
    options = {"expired": {"days": -1}, "early": {"starts_in_days": 1}, "server": {"client": False}}
    issuer = Authority(tmp_path, "other") if kind == "foreign" else mutual.authority
    leaf = issuer.issue(kind, **options.get(kind, {})) if kind != "none" else None
    with failure(mutual[0], cause, "client connection", logged):
        with pytest.raises(ssl.SSLError, match=alert):
            with mutual[0].conn(ssl_context=mutual.authority.ssl_context(leaf)) as c:
                c("SET", "intruder", "1")
    assert mutual[0].ask("GET", "intruder") is None


def test_a_client_that_does_not_trust_the_server_is_logged(mutual, tmp_path):
    with failure(mutual[0], "rejected", "does not trust the authority"):
        with pytest.raises(ssl.SSLCertVerificationError):
            mutual[0].conn(ssl_context=Authority(tmp_path, "other").ssl_context())


def test_an_old_protocol_is_refused(mutual):
    with failure(mutual[0], "protocol", "no common TLS version"):
        done = s_client(mutual[0], "-tls1_1", "-cipher", "DEFAULT@SECLEVEL=0")
        assert "alert protocol version" in done.stderr


def test_garbage_is_refused_before_and_after_the_handshake(mutual):
    server = mutual[0]
    with failure(server, "plain_text", "data that is not TLS"), connect(server.port) as sock:
        sock.sendall(b"\x16" + b"garbage" * 100)
        read_to_end(sock)
    with failure(server, "protocol", "invalid TLS data"), server.conn() as c:
        assert c("PING") == "PONG"
        os.write(c.sock.fileno(), b"\x17\x03\x03\x00\x20" + bytes(32))
        with pytest.raises(ssl.SSLError, match="BAD_RECORD_MAC"):
            c.read()


def test_a_port_check_is_no_failure(mutual):
    before = mutual[0].info()
    for port in mutual[0].port, mutual[0].peer_port, mutual[0].http_port:
        connect(port).close()
    wait_until(lambda: count(mutual[0], "tls_handshakes_unfinished") == 0)
    assert all(value == before[name] for name, value in mutual[0].info().items()
               if name.startswith("tls_failures"))


@pytest.mark.parametrize("port, logged", [("port", "disconnected"), ("http_port", "HTTP conn"),
                                          ("peer_port", "tls-peers is off")])
def test_a_tls_client_on_a_port_without_tls_is_closed(plain, port, logged):
    with connect(getattr(plain[0], port)) as sock:
        sock.sendall(client_hello(ssl.create_default_context()))
        read_to_end(sock)
    wait_logged(plain[0], "127.0.0.1:", "a TLS handshake", logged)


# ---- peers ----

@contextlib.contextmanager
def joining(member, tmp_path, flags):
    """Runs a server with `flags` that tries to join `member`."""
    with Cluster(0, directory=str(tmp_path)) as other:
        yield other.new_server(args=flags, name="joiner").start(join=member.advertised)


def test_a_plain_text_peer_is_refused_with_the_reason_in_both_logs(mutual, tmp_path):
    with failure(mutual[0], "plain_text", "peer connection from", "tls-peers is require"):
        with joining(mutual[0], tmp_path, []) as joiner:
            wait_logged(joiner, "refused by", "requires TLS")


def test_a_peer_that_requires_tls_does_not_fall_back(plain, tmp_path):
    with joining(plain[0], tmp_path, Authority(tmp_path).issue("s").server_flags()) as joiner:
        wait_logged(joiner, f"peer connection to {plain[0].advertised}", "does not use TLS")
    assert len(plain[0].ask("SERVER", "LIST")) == 1


def test_a_peer_of_another_authority_is_refused(mutual, tmp_path):
    """The joining server trusts the member, so only the member can detect the problem."""
    own = Authority(tmp_path, "other")
    both = tmp_path / "both.crt"
    both.write_bytes(own.pem + mutual.authority.pem)
    flags = own.issue("s").server_flags()[:-1] + [str(both)] + ALLOW
    with failure(mutual[0], "certificate", "peer connection from", "not signed by a trusted"):
        with joining(mutual[0], tmp_path, flags) as joiner:
            wait_logged(joiner, "peer connection to", "does not trust the authority")
            assert "in plain text" not in joiner.log_text()
    assert len(mutual[0].ask("SERVER", "LIST")) == 1


@pytest.mark.parametrize("leaf, cause, logged", [
    (None, "no_certificate", "sent no certificate"),
    ("client_certificate", "certificate", "wrong extended key usage")])
def test_a_client_is_no_peer(mutual, leaf, cause, logged):
    context = mutual.authority.ssl_context(leaf and getattr(mutual, leaf))
    with failure(mutual[0], cause, "peer connection from", logged), pytest.raises(ssl.SSLError):
        with context.wrap_socket(connect(mutual[0].peer_port), server_hostname="localhost") as s:
            s.recv(1)


def test_the_certificate_of_a_peer_must_list_the_dialed_name(make_cluster):
    cluster = make_cluster(0, tls=True)
    member = cluster.new_server()
    cluster.authority.issue(member.name, hosts=["127.0.0.1"])
    member.start()
    cluster.wait_ready()
    joiner = cluster.new_server(args=ALLOW).start(join=f"localhost:{member.peer_port}")
    wait_logged(joiner, "peer connection to localhost:", "not valid for localhost")
    wait_logged(member, "peer connection from", "rejected this side's certificate")
    assert len(member.ask("SERVER", "LIST")) == 1


def test_allow_serves_both_kinds_of_clients_and_peers(make_cluster):
    cluster = make_cluster(2, tls=True, http=True, args=ALLOW)
    cluster.authority = None
    without_tls = cluster.add(args=[])
    cluster.wait_ready()
    server = cluster[0]
    with server.conn(ssl_context=None) as plain_text, server.conn() as encrypted:
        assert [plain_text("INCR", "n"), encrypted("INCR", "n")] == [1, 2]
        assert without_tls.ask("INCR", "n") == 3
        wait_until(lambda: [count(server, f"tls_{name}") for name in (
            "clients_plain_text", "peers_encrypted", "peers_plain_text")] == [1, 2, 2])
    with connect(server.http_port) as sock:
        sock.sendall(b"GET /livez HTTP/1.0\r\n\r\n")
        assert read_to_end(sock).startswith(b"HTTP/1.1 200")
    assert server.http_get("/livez").status == 200
    assert wait_logged(server, f"connecting to {without_tls.advertised} in plain text") == 1
    assert "TLS failed" not in server.log_text()


# ---- floods ----

def test_unfinished_handshakes_lock_nobody_out(mutual, many_files):
    """The numbers exceed the limits on peers and HTTP, and on started client handshakes."""
    server = mutual[0]
    hello = client_hello(server.ssl_context)
    peer_context = mutual.authority.ssl_context(server.certificate)
    with failure(server, "overload", "too many unfinished"), contextlib.ExitStack() as stack:
        for port in server.port, server.peer_port, server.http_port:
            for i in range(700 if port == server.peer_port else 450):
                stack.enter_context(connect(port)).sendall(hello[:(0, 1, 60)[i % 3]])
        assert server.ask("SET", "flooded", "1") == "OK"
        assert server.http_get("/livez").status == 200
        with peer_context.wrap_socket(connect(server.peer_port), server_hostname="localhost") as s:
            s.sendall(b"not a frame")
            assert b"not a sennit peer frame" in s.recv(1000)
        # Each I/O thread closes its stalled handshakes by itself, long before their timeout.
        wait_until(lambda: count(server, "tls_handshakes_unfinished") <= 150 + 128 + 640 + 64, 4)
    wait_until(lambda: count(server, "tls_handshakes_unfinished") == 0)


@pytest.mark.long
def test_511_concurrent_peer_handshakes_fit(mutual, many_files):
    """All other servers of the largest cluster connect to a server that has restarted."""
    server = mutual[0]
    hello = client_hello(mutual.authority.ssl_context(server.certificate))
    overloads = count(server, "tls_failures_overload")
    with contextlib.ExitStack() as stack:
        peers = []
        for _ in range(511):
            peers.append(stack.enter_context(connect(server.peer_port)))
            peers[-1].sendall(hello)
        assert all(peer.recv(1) == hello[:1] for peer in peers)  # A handshake record.
        assert count(server, "tls_failures_overload") == overloads
    wait_until(lambda: count(server, "tls_handshakes_unfinished") == 0)


def handshake_at_once(server, n):
    """Starts n handshakes together, and then sends a PING on each connection."""
    clients = [MemoryClient(server.ssl_context) for _ in range(n)]
    with contextlib.ExitStack() as stack, selectors.DefaultSelector() as selector:
        for client in clients:
            sock = stack.enter_context(connect(server.port))
            sock.sendall(client.out.read())
            selector.register(sock, selectors.EVENT_READ, client)
        while selector.get_map():
            events = selector.select(60)
            assert events
            for (sock, _, _, client), _ in events:
                data = sock.recv(65536)
                assert data
                client.received.write(data)
                with contextlib.suppress(ssl.SSLWantReadError):
                    if client.session.version() is None:
                        client.session.do_handshake()
                        client.session.write(b"PING\r\n")
                    assert client.session.read() == b"+PONG\r\n"
                    selector.unregister(sock)
                sock.sendall(client.out.read())


class Pinger(Workers):
    """An established client that counts its round trips."""

    def __init__(self, server):
        super().__init__(self._work, [(server,)])
        self.count = 0

    def _work(self, server):
        with server.conn() as c:
            while not self.stopping.is_set():
                assert c("PING") == "PONG"
                self.count += 1


@pytest.mark.long
@pytest.mark.parametrize("rsa_bits", [None, 4096])
def test_1000_handshakes_cause_no_election_and_starve_nobody(make_cluster, many_files, rsa_bits):
    cluster = make_cluster(0, tls=True)
    for _ in range(3):
        server = cluster.new_server()
        cluster.authority.issue(server.name, rsa_bits=rsa_bits)
        server.start(join=None if server is cluster[0] else cluster[0].advertised)
        wait_until(lambda s=server: s.ask("PING") == "PONG")
    cluster.wait_ready()
    before, leader = steady_terms(cluster), cluster.wait_leader()
    with Load([leader], threads=1, pause_s=0.01) as load, Pinger(leader) as pinger:
        load.wait_acked(5)
        pings = pinger.count
        handshake_at_once(leader, 1000)
        pings = pinger.count - pings
    print(f"{pings} round trips and {len(load.acked)} writes during the handshakes")
    assert terms(cluster) == before and not load.errors
    assert pings >= (3000 if rsa_bits else 100)  # Without the pauses, one per signature.
    assert count(leader, "tls_failures_overload") == 0


@pytest.mark.long
def test_idle_connections_hold_little_memory(make_cluster, many_files):
    """OpenSSL's two record buffers would add 33 KB to each connection."""
    server = make_cluster(1, tls=True)[0]
    assert server.ask("SET", "k", "x" * 40000) == "OK"
    before = server.rss_bytes()
    with contextlib.ExitStack() as stack:
        for _ in range(400):
            assert len(stack.enter_context(server.conn())("GET", "k")) == 40000
        each = (server.rss_bytes() - before) // 400
    print(f"{each} bytes per idle connection")
    with open(server.binary, "rb") as program:
        assert each < 32768 or b"__asan_init" in program.read()


@pytest.mark.long
def test_a_handshake_times_out_but_an_idle_plain_text_client_stays(make_cluster):
    server = make_cluster(1, tls=True, args=["--tls-clients", "allow"])[0]
    with server.conn(ssl_context=None) as idle, failure(server, "unfinished", "10 seconds"):
        with connect(server.port) as stalled, connect(server.peer_port) as silent:
            stalled.sendall(client_hello(server.ssl_context))
            read_to_end(stalled)
            assert read_to_end(silent) == b""
        assert idle("PING") == "PONG"


@pytest.mark.long
def test_silent_connections_cannot_use_up_the_descriptors(make_cluster, many_files):
    cluster = make_cluster(0, tls=True)
    server = cluster.new_server()
    command = server.command
    server.command = lambda join: [shutil.which("prlimit"), "--nofile=600", *command(join)]
    server.start()
    cluster.wait_ready()
    with contextlib.ExitStack() as stack:
        for _ in range(1000):
            stack.enter_context(connect(server.port))
        assert server.ask("SET", "k", "v") == "OK"
        assert server.sockets() < 300
        replies = []
        for _ in range(300):
            c = stack.enter_context(server.conn())
            with contextlib.suppress(OSError):
                c.send("PING")
            with contextlib.suppress(Closed, ConnectionError):
                replies.append(c.read())
        assert set(replies) == {"PONG", "ERR max number of clients reached"}
    assert "cannot accept" not in server.log_text()


# ---- operations ----

@pytest.mark.long
def test_a_snapshot_between_tls_peers(make_cluster):
    cluster = make_cluster(3, tls=True, args=KEEP)
    victim = cluster.followers()[0]
    victim.kill9()
    value = os.urandom(500000)
    with cluster.others(victim)[0].conn(timeout=60) as c:
        for i in range(660):
            assert c("SET", f"big{i % 40}", value) == "OK"
    cluster.restart(victim)
    cluster.wait_equal_digests(within_s=90)
    assert snapshots([victim], "installed") >= 1


@pytest.mark.long
def test_a_tunnel_runs_through_tls_connections(make_cluster):
    cluster = make_cluster(3, tls=True, partitions=True)
    leader = cluster.wait_leader()
    far, relay = cluster.followers()
    cluster.network.cut((leader.name, far.name), (far.name, leader.name))
    wait_relayed(cluster, leader, far, relay)
    assert far.ask("SET", "relayed", "x" * MB) == "OK"


def restart_each(cluster, load, change):
    for server in cluster:
        load.wait_acked(100)
        assert server.terminate() == 0
        change(server)
        server.start()
        waited = run("cluster", "wait", "--server", f"127.0.0.1:{server.port}",
                     *server.tls_cli_flags, timeout=90)
        assert waited.returncode == 0, waited.stdout + waited.stderr
    load.wait_acked(100)


@pytest.mark.long
@pytest.mark.parametrize("start", ["this version", "the last release"])
def test_a_running_cluster_changes_to_required_tls(make_cluster, tmp_path, start):
    """In the first round, each client moves to TLS when its server restarts."""
    cluster = make_cluster(0)
    program, authority = cluster.binary, Authority(tmp_path)
    if start == "the last release":
        cluster.binary = level_3()
    for _ in range(3):
        cluster.add()
    cluster.wait_ready()
    fill(cluster[0], 1000)

    def allow(server):
        server.binary, server.args = program, ALLOW
        server.use_tls(authority)

    with Load(cluster.servers, threads=3, pause_s=0.002) as load:
        restart_each(cluster, load, allow)
        for server in cluster:
            wait_until(lambda s=server: count(s, "tls_peers_plain_text") == 0)
            assert count(server, "tls_clients_plain_text") == 0
        restart_each(cluster, load, lambda server: setattr(server, "args", []))
    print(f"{len(load.acked)} writes; errors: {load.errors}")
    # As in any rolling restart, only the connections to the stopping server break.
    assert set(load.errors) <= {"Closed", "ConnectionResetError", "BrokenPipeError", "SSLEOFError",
                                "SSLZeroReturnError"}
    assert sum(load.errors.values()) <= 6 * len(load.threads)
    for server in cluster:
        load.check(server)
        assert count(server, "tls_plain_text_connections") == 0
        assert server.log_text().count("in plain text") <= 4
        assert server.log_text().count("refused the peer connection") <= 4
        with server.conn(ssl_context=None) as c:
            assert "requires TLS" in c("PING")
