# SPDX-License-Identifier: Apache-2.0
"""A client that sends faster than the server reads stays within the limits on buffered input."""
import pytest

from preload import build_preload
from wire import encode

MB = 1 << 20


@pytest.fixture(params=["plain", "tls"])
def server(request, make_cluster, tmp_path_factory):
    cluster = make_cluster(0, tls=request.param == "tls", args=["--memory", "128mb"])
    server = cluster.new_server()
    server.env.update(LD_PRELOAD=build_preload(tmp_path_factory, "full_reads"))
    server.start()
    cluster.wait_ready()
    assert server.ask("SET", "value", b"x" * 10000) == "OK"
    return server


@pytest.mark.parametrize("first,limit_mb", [(("PING",), 64), (("BLPOP", "empty", 0), 1)],
                         ids=["unread-replies", "blocked"])
def test_the_server_stops_reading_before_the_input_fills_its_memory(server, first, limit_mb):
    pipeline = encode("GET", "value") * 40000
    with server.conn(receive_bytes=4096, timeout=2) as c:
        c.send_raw(encode(*first))
        with pytest.raises(TimeoutError):
            for _ in range(1000):
                c.send_raw(pipeline)
        assert 0 < int(server.info()["client_recent_max_input_buffer"]) < limit_mb * MB
        assert server.ask("SET", "other", b"x" * MB) == "OK"


def test_a_long_pipeline_is_not_read_faster_than_it_is_executed(server):
    n = 3_000_000
    before = int(server.info()["used_memory_peak"])
    with server.conn(timeout=120) as c:
        c.send_raw(encode("CLIENT", "REPLY", "OFF") + encode("PING") * n
                   + encode("CLIENT", "REPLY", "ON"))
        assert c.read() == "OK"
    info = server.info()
    assert int(info["total_commands_processed"]) > n
    assert int(info["used_memory_peak"]) < before + 8 * MB
