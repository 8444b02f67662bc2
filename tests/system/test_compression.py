# SPDX-License-Identifier: Apache-2.0
"""Traffic between regions is compressed, and a bad compressed stream changes nothing."""
import json
import os

import pytest

import cluster as clusters
from peer_wire import BATCH, PROOF, REFUSED, Peer

COMPRESSED = 13
VALUES = [json.dumps({"id": i, "name": f"user {i}", "roles": ["reader", "writer"] * 20})
          for i in range(500)]


@pytest.fixture(scope="module")
def two_regions():
    with clusters.Cluster(3, regions=["eu", "eu", "us"], tls=True, http=True) as c:
        yield c


def traffic(server, peer):
    for name, line in server.info().items():
        if name.startswith("peer") and line.startswith(f"name={peer.name},"):
            return {k: int(v) for k, v in (f.split("=") for f in line.split(",")[1:])}
    raise AssertionError(f"INFO has no line for {peer.name}")


def ratio(sender, receiver):
    """Publishes VALUES from one server to another, and returns the compression ratio."""
    with receiver.conn() as subscriber, sender.conn() as publisher:
        channel = os.urandom(8).hex()
        subscriber("SUBSCRIBE", channel)
        before = traffic(receiver, sender)
        assert publisher.pipeline([("PUBLISH", channel, v) for v in VALUES]) == [1] * len(VALUES)
        assert [subscriber.read()[2].decode() for _ in VALUES] == VALUES
    after = traffic(receiver, sender)
    return ((after["received_uncompressed"] - before["received_uncompressed"])
            / (after["received"] - before["received"]))


def test_auto_compresses_between_regions_only(two_regions):
    eu, eu_too, us = two_regions
    two_regions.net.reset_counters()
    assert ratio(eu, us) > 3
    assert two_regions.net.bytes_sent("eu", "us") < sum(map(len, VALUES)) / 2
    assert ratio(eu, eu_too) == 1
    sent = traffic(eu, us)
    assert sent["sent_uncompressed"] > sum(map(len, VALUES)) > sent["sent"]


def test_each_server_follows_its_own_setting(two_regions):
    eu, eu_too, us = two_regions
    assert eu.ask("CONFIG", "SET", "compress", "maybe").code == "ERR"
    assert eu.ask("CONFIG", "SET", "compress", "no") == "OK"
    clusters.wait_until(lambda: ratio(eu, us) == 1)
    assert ratio(us, eu) > 3
    assert eu.ask("CONFIG", "SET", "compress", "yes") == "OK"
    for receiver in eu_too, us:  # Each connection reads the setting at its own time.
        clusters.wait_until(lambda: ratio(eu, receiver) > 3)
    assert eu.ask("CONFIG", "SET", "compress", "auto") == "OK"


def test_the_metrics_count_bytes_for_each_peer(two_regions):
    eu, _, us = two_regions
    ratio(eu, us)
    counted = traffic(eu, us)
    lines = eu.http_get("/metrics")[2].splitlines()
    for field, least in counted.items():
        name = f'sennit_peer_{field}_bytes_total{{peer="{us.name}"}}'
        value, = (int(line.split()[1]) for line in lines if line.startswith(name))
        assert least <= value < least + 100_000


def test_a_value_that_expands_enormously_is_replicated(two_regions):
    """The receiver needs several event loop iterations to decompress what one read returns."""
    for server in two_regions:
        assert server.ask("CONFIG", "SET", "compress", "yes") == "OK"
    us = two_regions[2]
    assert us.ask("SET", "zeros", bytes(12 << 20)) == "OK"
    two_regions.wait_equal_digests()
    assert us.ask("DEL", "zeros") == 1
    for server in two_regions:
        assert server.ask("CONFIG", "SET", "compress", "auto") == "OK"


def stream(blocks, window_log=17):
    """Returns the start of a zstd stream whose blocks are runs of zeros (RFC 8878)."""
    head = b"\x28\xb5\x2f\xfd\0" + bytes([(window_log - 10) << 3])
    return head + b"".join((n << 3 | 2).to_bytes(3, "little") + b"\0" for n in blocks)


def test_a_bad_stream_closes_the_connection(make_cluster, tmp_path):
    (tmp_path / "secret").write_text("a long enough secret")
    server = make_cluster(1, args=["--cluster-secret-file", tmp_path / "secret"])[0]
    assert server.ask("SET", "kept", "1") == "OK"
    ids = {"cluster": int(server.info()["cluster_id"], 16), "server": 9}
    announce_100 = bytes([BATCH, 100])

    def refusal(peer, body):
        peer.send(COMPRESSED, body)
        while (frame := peer.read()).kind != REFUSED:
            pass
        assert peer.input.read() == b""
        return frame.body[1:].decode()

    with Peer(server.peer_port, **ids) as peer:
        assert "before the handshake" in refusal(peer, announce_100 + stream([100]))
    for body, reason in [
            (b"", "malformed compressed frame"),
            (bytes([COMPRESSED, 100]) + stream([100]), "malformed compressed frame"),
            (announce_100 + b"not zstd at all", "corrupt"),
            (announce_100 + stream([100])[:-1], "announced size"),
            (announce_100 + stream([100], window_log=27), "window is too large"),
            (announce_100 + stream([1 << 17] * 100_000), "announced size"),
            (bytes([BATCH, 0x80, 0x80, 0x80, 0x40]) + stream([1 << 17] * 1024), "too large"),
            (announce_100 + stream([100]), "malformed message")]:
        with Peer(server.peer_port, **ids) as peer:
            peer.send(PROOF, peer.bound_proof(b"a long enough secret", b"D"))
            assert reason in refusal(peer, body)
    assert server.ask("GET", "kept") == b"1"
    assert server.ask("DBSIZE") == 1
