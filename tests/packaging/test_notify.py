# SPDX-License-Identifier: Apache-2.0
"""The server reports its state on $NOTIFY_SOCKET. The tests play the part of systemd."""
import contextlib
import os
import socket

import pytest

from cluster import Server, free_port, wait_until

SERVING = "READY=1\nSTATUS=serving clients"
STOPPING = "STOPPING=1\nSTATUS=stopping"


@pytest.fixture
def server(tmp_path):
    server = Server("s1", str(tmp_path))
    yield server
    server.end()


@pytest.fixture
def systemd(server, tmp_path, request):
    abstract = getattr(request, "param", None) == "abstract"
    name = f"@sennit-test-{os.getpid()}" if abstract else str(tmp_path / "notify")
    server.env["NOTIFY_SOCKET"] = name
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind("\0" + name[1:] if abstract else name)
        listener.settimeout(30)
        yield listener


def receive_until(systemd, text):
    messages = [systemd.recv(4096).decode()]
    while text not in messages[-1]:
        messages.append(systemd.recv(4096).decode())
    return messages


@pytest.mark.parametrize("systemd", ["path", "abstract"], indirect=True)
def test_a_server_reports_each_stage_once(server, systemd):
    server.start()
    messages = receive_until(systemd, SERVING)
    assert messages[0] == "STATUS=recovering the write-ahead log"
    assert len(set(messages)) == len(messages)
    with socket.create_connection(("127.0.0.1", server.port)) as client:
        client.sendall(b"SHUTDOWN\r\n")
        assert receive_until(systemd, STOPPING) == [STOPPING]
    assert server.process.wait(15) == 0


def test_a_server_that_waits_to_join_counts_as_started(server, systemd):
    server.args = ["--join", f"127.0.0.1:{free_port()}"]
    server.start()
    assert "waiting to join" in receive_until(systemd, "READY=1")[-1]
    server.terminate()
    assert receive_until(systemd, STOPPING) == [STOPPING]


def test_a_server_without_a_quorum_counts_as_started(make_cluster, server, systemd):
    cluster = make_cluster(3)
    for member in cluster.servers:
        member.kill9()
    cluster[1].env.update(server.env)
    cluster[1].start()
    assert "waiting to join" not in receive_until(systemd, "READY=1")[-1]


def test_a_server_that_cannot_start_never_reports_ready(server, systemd):
    server.start()
    receive_until(systemd, SERVING)
    server.terminate()
    receive_until(systemd, STOPPING)
    server.args = ["--name", "other"]
    server.start()
    assert server.process.wait(15) == 2
    systemd.setblocking(False)
    with pytest.raises(BlockingIOError):
        receive_until(systemd, "READY=1")


def test_a_full_queue_neither_blocks_the_server_nor_loses_ready(server, systemd):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as other, \
            contextlib.suppress(BlockingIOError):
        while True:
            other.sendto(b"STATUS=another service", systemd.getsockname())
    server.start()
    wait_until(lambda: server.ask("PING") == "PONG")
    receive_until(systemd, SERVING)


@pytest.mark.parametrize("name", ["/no/such/socket", "relative", "/" + "x" * 200],
                         ids=["missing", "relative", "long"])
def test_an_unusable_socket_causes_only_a_warning(server, name):
    server.env["NOTIFY_SOCKET"] = name
    server.start()
    wait_until(lambda: server.ask("PING") == "PONG")
    assert 1 <= server.log_text().count("cannot notify systemd") <= 3  # Once for each stage.
