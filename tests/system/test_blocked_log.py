# SPDX-License-Identifier: Apache-2.0
"""A server keeps serving while its log accepts no data: src/host/os/log_writer.h."""
import contextlib
import fcntl
import os
import re

from cluster import wait_until

QUEUE_LINES = 1024


def test_a_server_serves_while_nobody_reads_its_log(make_cluster, tmp_path):
    cluster = make_cluster(0, args=["--log-level", "debug"])
    server = cluster.new_server()
    pipe = str(tmp_path / "log")
    os.mkfifo(pipe)
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    fcntl.fcntl(reader, fcntl.F_SETPIPE_SZ, 4096)
    command = server.command
    server.command = lambda join: ["sh", "-c", 'exec "$@" 2>"$0"', pipe, *command(join)]
    server.start()
    cluster.wait_ready()

    def cause_a_line():
        """Returns the id of a client whose protocol error the server has logged."""
        with server.conn() as c:
            client = c("CLIENT", "ID")
            c.send_raw(b"*x\r\n")
            assert "Protocol error" in c.read()
            return client
    clients = [cause_a_line() for _ in range(QUEUE_LINES + 200)]
    assert server.ask("SET", "k", "v") == "OK" and server.ask("GET", "k") == b"v"

    text = bytearray()

    def has_logged_a_new_line():
        clients.append(cause_a_line())
        with contextlib.suppress(BlockingIOError):
            while chunk := os.read(reader, 1 << 16):
                text.extend(chunk)
        return b"client %d " % clients[-1] in text
    wait_until(has_logged_a_new_line, 60, "the end of the queue", 0.001)
    logged = [int(n) for n in re.findall(rb"protocol error from client (\d+)", text)]
    lost = sum(int(n) for n in re.findall(rb"log lines lost: (\d+)", text))
    assert logged[:QUEUE_LINES] == clients[:QUEUE_LINES] and logged == sorted(logged)
    assert len(logged) + lost >= len(clients) > len(logged)
    os.close(reader)
