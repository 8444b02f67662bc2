# SPDX-License-Identifier: Apache-2.0
"""A malformed range summary closes the peer connection and changes no data."""
import asyncio
import io
import struct

from cluster import wait_until
from partition import Network
from peer_wire import BATCH, REFUSED, xxh3
from test_catch_up import ARGS, catch_up, create, send, sets, stop_replica, truncate_logs

RAFT, SNAPSHOT_REPLY = 1, 9
# Each fault maps the summaries of one message to the flag "the stream ends here" and a blob.
FAULTS = {
    "corrupt": lambda data: (0, blob(b"\xff" + data[1:])),
    "truncated": lambda data: (1, blob(data[:3])),
    "out of order": lambda data: (0, blob(bytes(12))),
    "oversized": lambda data: (0, varint(1 << 30) + data),
}


def varint(n):
    return bytes([n]) if n < 128 else bytes([n & 127 | 128]) + varint(n >> 7)


def blob(data):
    return varint(len(data)) + data


def read_varint(f):
    byte = f.read(1)[0]
    return byte if byte < 128 else byte & 127 | read_varint(f) << 7


class SummaryBreaker(Network):
    """Applies each fault once, to the first summaries that a replica sends on a connection."""

    def __init__(self):
        super().__init__()
        self.faults, self.refusals = list(FAULTS.values()), []

    def broken(self, body):
        """Returns a Raft message with broken summaries, or None if the message has none."""
        f = io.BytesIO(body)
        if f.read(2)[0] != SNAPSHOT_REPLY:
            return None
        for _ in range(12):
            read_varint(f)
        head = body[:f.tell()]
        if read_varint(f) == 0:
            return None
        f.read(1)
        fields = [read_varint(f) for _ in range(6)]
        data = f.read(read_varint(f))
        if not data or fields[-1] != 0:
            return None
        ends, data = self.faults.pop(0)(data)
        return head + blob(bytes([ends]) + b"".join(map(varint, fields)) + data)

    def broken_batch(self, batch):
        at = 0
        while at < len(batch):
            length, group, kind = struct.unpack_from("<IIB", batch, at)
            end = at + 9 + length
            if kind == RAFT and (body := self.broken(batch[at + 9:end])):
                return batch[:at] + struct.pack("<IIB", len(body), group, kind) + body + batch[end:]
            at = end
        return None

    async def _pump(self, pair, reader, writer):
        is_broken = False
        try:
            while True:
                head = await reader.readexactly(40)
                body = await reader.readexactly(struct.unpack_from("<I", head)[0] - 40)
                if head[7] == REFUSED:
                    self.refusals.append(body[1:].decode())
                if is_broken:  # Unread input would make the close a reset, which loses the refusal.
                    continue
                if head[7] == BATCH and self.faults and (changed := self.broken_batch(body)):
                    is_broken, body = True, changed
                    start, rest = struct.pack("<I", 40 + len(body)) + head[4:8], head[16:] + body
                    checksum = xxh3(rest, len(rest), int.from_bytes(start, "little"))
                    head = start + struct.pack("<Q", checksum) + head[16:]
                writer.write(head + body)
                await writer.drain()
        except (OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            pass


def test_a_bad_summary_closes_the_connection_and_the_next_attempt_succeeds(make_cluster):
    network = SummaryBreaker()
    cluster = make_cluster(3, args=ARGS, network=network)
    create(cluster, "r")
    send(cluster[0], sets("r", range(1000)))
    keys = [f"r:{i}" for i in range(1000)]
    # After a refusal, the snapshot may pass through the third server, where the proxy does not
    # recognize it. The remaining faults then need another catch-up.
    for _ in FAULTS:
        stop_replica(cluster, "r")
        send(cluster[0], sets("r", range(10)))
        truncate_logs(cluster, "r")
        before = cluster[0].ask("MGET", *keys)

        info = catch_up(cluster, "r")
        assert int(info["snapshots_installed"]) == 1
        assert [server.ask("MGET", *keys) for server in cluster.servers] == [before] * 3
        if not network.faults:
            break
    assert network.faults == []
    wait_until(lambda: sum("malformed" in text for text in network.refusals) == len(FAULTS),
               what=f"one refusal for each fault in {network.refusals}")
