# SPDX-License-Identifier: Apache-2.0
"""The HTTP port of real servers. tests/unit/http checks the parser and the exact limits."""
import contextlib
import json
import os
import pathlib
import socket
import ssl

import pytest

from cluster import ROOT, Cluster, free_port, given, run, wait_until, worker_ports
from preload import build_preload
from wire import encode

CONNECTIONS_MAX = 128


@pytest.fixture(scope="module")
def server():
    with Cluster(1, http=True, args=["--maxclients", "4"]) as cluster:
        wait_until(lambda: cluster[0].http_get("/readyz").status == 200)
        yield cluster[0]


def get(path):
    return f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode()


def connect(server, request=b""):
    sock = socket.create_connection((server.host, server.http_port), timeout=60)
    with contextlib.suppress(ConnectionError):
        sock.sendall(request)
    return sock


def read_until_closed(sock):
    received = b""
    with sock, contextlib.suppress(ConnectionResetError):
        while chunk := sock.recv(1 << 16):
            received += chunk
    return received


def probe(server, *args):
    return run("probe", *args, "--http", f"{server.host}:{server.http_port}")


@pytest.mark.parametrize("path, content_type", [
    ("/", "text/html; charset=utf-8"), ("/dashboard.js", "text/javascript; charset=utf-8"),
    ("/metrics", "text/plain; version=0.0.4; charset=utf-8"),
    ("/livez", "text/plain; charset=utf-8"), ("/readyz", "text/plain; charset=utf-8"),
    ("/api/status", "application/json"), ("/api/events", "application/json"),
    ("/api/history", "application/json")])
def test_each_path_has_its_type_and_the_security_fields(server, path, content_type):
    response, head = server.http_get(path), server.http_get(path, method="HEAD")
    assert response.status == head.status == 200 and response.text and not head.text
    assert response.headers["Content-Type"] == content_type
    assert response.headers["Cache-Control"] == "no-store"
    assert response.headers["X-Content-Type-Options"] == "nosniff"
    assert "default-src 'none'" in response.headers["Content-Security-Policy"]


def test_every_dashboard_file_is_embedded_unchanged(server):
    for file in pathlib.Path(ROOT, "src/http/dashboard").iterdir():
        if file.suffix != ".md":
            assert server.http_get("/" + file.name).text == file.read_text(encoding="utf-8")


def test_status_advertises_the_http_address(server):
    status = json.loads(server.http_get("/api/status").text)
    assert status["servers"][0]["http"] == f"127.0.0.1:{server.http_port}"


def test_pipelined_requests_are_served_after_the_client_stops_sending(server):
    sock = connect(server, get("/api/status") + get("/readyz?keyspace=no") + get("/livez") * 200)
    sock.shutdown(socket.SHUT_WR)
    statuses = [part[:3] for part in read_until_closed(sock).split(b"HTTP/1.1 ")[1:]]
    assert statuses == [b"200", b"404"] + [b"200"] * 200


def tls_hello():
    output = ssl.MemoryBIO()
    tls = ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), output, False, "localhost")
    with contextlib.suppress(ssl.SSLWantReadError):
        tls.do_handshake()
    return output.read()


@pytest.mark.parametrize("make_request, status", [
    (lambda: b"GET /" + b"a" * (8 << 20), 414),
    (lambda: b"GET / HTTP/1.1\r\n" + b"X: y\r\n" * (1 << 20), 431),
    (lambda: b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 9999999999\r\n\r\n", 405),
    (lambda: b"\0\xff" * 4096, 400), (tls_hello, 400), (lambda: encode("SET", "http", "1"), 400)],
    ids=["huge-url", "huge-fields", "huge-body", "binary", "tls", "resp"])
def test_bad_input_is_closed_without_affecting_clients(server, make_request, status):
    with server.conn() as client:
        assert read_until_closed(connect(server, make_request())).startswith(
            b"HTTP/1.1 %d " % status)
        assert client("GET", "http") is None
    assert server.http_get("/livez").status == 200


def test_requests_that_never_end_block_neither_probes_nor_clients(server):
    with contextlib.ExitStack() as stack:
        unfinished = [stack.enter_context(connect(server, b"GET /livez HTTP/1.1\r\nX: "))
                      for _ in range(3 * CONNECTIONS_MAX)]
        assert server.http_get("/readyz").status == 200
        assert read_until_closed(unfinished[0]) == b""
        assert server.sockets() < CONNECTIONS_MAX + 20
        assert server.ask("SET", "a", "1") == "OK"  # Although maxclients is 4.


def test_scrapers_that_never_read_block_neither_probes_nor_clients(server):
    with contextlib.ExitStack() as stack:
        for _ in range(20):
            stack.enter_context(connect(server, get("/metrics") * 1000))
        assert server.http_get("/livez").status == 200
        assert server.ask("SET", "a", "1") == "OK"
        assert "sennit_build_info" in server.http_get("/metrics").text


@pytest.mark.long
def test_a_trickling_request_and_a_stalled_reader_time_out(server):
    trickling = connect(server, b"GET /livez HTTP/1.1\r\nX: ")
    with connect(server, get("/metrics") * 1500) as stalled:
        def is_closed(sock):
            try:
                sock.send(b"x")
            except ConnectionError:
                return True
            return False
        wait_until(lambda: is_closed(trickling), 30, every_s=0.5)
        assert read_until_closed(trickling).startswith(b"HTTP/1.1 408 ")
        wait_until(lambda: is_closed(stalled), 90, every_s=0.5)


def test_a_foreign_host_name_gets_only_metrics_and_probes(server):
    foreign = {"Host": "sennit-0.sennit.default.svc:8379"}
    for path in ("/", "/api/status", "/api/events", "/api/history"):
        refusal = server.http_get(path, headers=foreign)
        assert refusal.status == 403 and "--password-file" in refusal.text
    for path in ("/metrics", "/livez", "/readyz"):
        assert server.http_get(path, headers=foreign).status == 200


def test_the_dashboard_takes_the_client_password(make_cluster, tmp_path):
    (tmp_path / "password").write_text("sés:ame\n", encoding="utf-8")
    s = make_cluster(1, http=True, password="sés:ame",
                     args=["--password-file", tmp_path / "password"])[0]
    assert s.http_get("/api/status").status == 401
    assert s.http_get("/api/status", password="wrong-one").status == 401
    assert s.http_get("/api/status", "sés:ame", {"Host": "proxy.example"}).status == 200
    assert s.http_get("/metrics").status == 200
    assert "authentication failed for HTTP client" in s.log_text()
    assert "wrong-one" not in s.log_text()


@pytest.mark.parametrize("waits_for_init", [False, True])
def test_a_joining_server_is_live_but_not_ready(make_cluster, waits_for_init):
    s = make_cluster(0, http=True).new_server()
    s.start(join=f"127.0.0.1:{free_port()}" + (f",{s.advertised}" if waits_for_init else ""))
    wait_until(lambda: s.http_get("/livez").status == 200)
    for path in ("/readyz", "/readyz?keyspace=default"):
        assert s.http_get(path).status == 503
    assert s.http_get("/metrics").status == 200
    for path in ("/api/status", "/api/events", "/api/history"):
        assert json.loads(s.http_get(path).text)
    assert probe(s, "live").returncode == 0
    not_ready = probe(s)
    assert not_ready.returncode == 1
    assert "starting" in not_ready.stderr or "waiting" in not_ready.stderr
    assert s.terminate() == 0
    assert probe(s, "live").returncode == 1


def test_a_server_without_a_quorum_is_live_but_not_ready(make_cluster):
    cluster = make_cluster(3, http=True)
    s = cluster.wait_leader("default")
    wait_until(lambda: s.http_get("/readyz?keyspace=default").status == 200)
    for other in cluster.others(s):
        other.kill9()
    wait_until(lambda: s.http_get("/readyz").status == 503)
    wait_until(lambda: s.http_get("/readyz?keyspace=default").status == 503)
    assert s.http_get("/livez").status == 200


def test_a_server_is_live_but_not_ready_while_it_stops_or_recovers(make_cluster, tmp_path_factory):
    """A blocked write-ahead log makes both phases last."""
    s = make_cluster(0, http=True).new_server()
    blocked = pathlib.Path(s.log + ".blocked")
    s.env.update(LD_PRELOAD=build_preload(tmp_path_factory, "slow_disk"),
                 SLOW_DISK_FILE=str(blocked), SLOW_DISK_ONLY="/wal/")
    s.start()
    wait_until(lambda: s.ask("SET", "a", "1") == "OK")
    blocked.touch()
    with socket.create_connection((s.host, s.port)) as client:
        client.sendall(encode("PING"))
        assert client.recv(7) == b"+PONG\r\n"
        client.sendall(encode("SET", "a", "2"))
        assert s.ask("PING") == "PONG"  # A server that is already stopping would not start the SET.
        s.process.terminate()
        wait_until(lambda: s.http_get("/readyz").text == "stopping\n")
    assert s.http_get("/livez").status == 200
    s.kill9()

    s.start()
    wait_until(lambda: s.http_get("/livez").status == 200)
    assert s.http_get("/readyz").text == "starting\n"
    for path in ("/metrics", "/api/status", "/api/events"):
        assert s.http_get(path).status == 200
    blocked.unlink()
    wait_until(lambda: s.http_get("/readyz").status == 200)


def test_probe_finds_the_address_in_the_environment(server):
    for variables in ({"SENNIT_HTTP": f"127.0.0.1:{server.http_port}"},
                      {"SENNIT_HTTP": "", "SENNIT_CLIENT": f"127.0.0.1:{server.http_port - 2000}"}):
        done = run("probe", "ready", env={**os.environ, **variables})
        assert (done.returncode, done.stdout) == (0, "ok\n")
    assert probe(server, "alive").returncode == 2
    wrong_port = run("probe", "--http", f"127.0.0.1:{server.peer_port}")
    assert wrong_port.returncode == 1 and str(server.peer_port) in wrong_port.stderr


# ---- choosing the port ----

def with_default_http(cluster):
    """Returns a server, not yet started, that has no --http and whose default port is free."""
    s = cluster.new_server()
    while True:
        s.http_port = free_port()
        s.port = s.http_port - 2000
        with socket.socket() as sock:
            if s.port not in given and s.port in worker_ports() and sock.connect_ex(
                    ("127.0.0.1", s.port)) != 0:
                given.add(s.port)
                break
    explicit = s.command

    def command(join=None):
        words = explicit(join)
        at = words.index("--http")
        return words[:at] + words[at + 2:]
    s.command = command
    return s


def start(server):
    server.start()
    wait_until(lambda: "ready: clients are served" in server.log_text())
    assert server.ask("PING") == "PONG"
    return server


@pytest.mark.parametrize("needed_as", ["port", "peer_port", "http_port"])
def test_a_default_port_is_given_up_for_another_server(make_cluster, needed_as):
    cluster = make_cluster(0)
    first, second = start(with_default_http(cluster)), cluster.new_server()
    assert first.http_get("/livez").status == 200
    setattr(second, needed_as, first.http_port)
    start(second)
    wait_until(lambda: "another server on this machine needs" in first.log_text())
    assert first.ask("PING") == "PONG"


def test_a_default_port_is_given_up_for_a_server_that_was_still_starting(make_cluster):
    cluster = make_cluster(0)
    founder, joiner = with_default_http(cluster), cluster.new_server()
    joiner.port = founder.http_port
    joiner.start(join=founder.advertised)
    wait_until(lambda: not socket.create_connection((joiner.host, joiner.peer_port)).close())
    start(founder)
    wait_until(lambda: "ready: clients are served" in joiner.log_text())
    assert joiner.ask("PING") == "PONG"


def test_a_default_port_that_is_the_peer_port_causes_a_warning(make_cluster):
    s = with_default_http(make_cluster(0))
    s.peer_port = s.http_port
    assert f"HTTP port {s.http_port} is in use by --peer" in start(s).log_text()


def test_a_default_port_above_65535_causes_a_warning(make_cluster):
    s = with_default_http(make_cluster(0))
    s.port = 65000 + s.port % 500  # Above the ports that the kernel assigns.
    assert "too high for the default HTTP port" in start(s).log_text()


def test_a_port_in_use_stops_the_server_only_if_it_is_explicit(make_cluster):
    cluster = make_cluster(0)
    default, explicit = with_default_http(cluster), cluster.new_server()
    explicit.http_port = default.http_port
    with socket.create_server(("127.0.0.1", default.http_port)):
        assert "running without metrics" in start(default).log_text()
        assert explicit.start().process.wait(20) == 1
    assert f"port {explicit.http_port} is in use" in explicit.log_text()
    explicit.http_port = explicit.port
    assert explicit.start().process.wait(20) == 1
    assert "is in use by --client" in explicit.log_text()
