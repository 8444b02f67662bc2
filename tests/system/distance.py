# SPDX-License-Identifier: Apache-2.0
"""A delay proxy that puts distance between servers on one machine.

Each server belongs to a region. All connections from one region to another share one link, which
has a delay, an optional rate and a byte counter. Connections within a region are not delayed.

The proxy ends each TCP connection, so packet loss, slow start and the TCP window are not modelled.
A throughput that is measured here is an upper limit for a real link.
"""
import asyncio
import json
import socket
import sys
from dataclasses import dataclass

from partition import Network

# On a link with a rate, connections take turns in slices of this size.
SLICE_BYTES = 8 << 10
# A connection is not read while the link's queue takes longer than this to drain.
QUEUE_S = 0.02
READ_BYTES = 256 << 10
IN_TRANSIT_MAX = 64 << 20


@dataclass
class Link:
    """One direction between two regions."""

    delay_s: float = 0.0
    bytes_per_s: float = 0.0  # 0 means unlimited.
    busy_until: float = 0.0
    sent: int = 0

    def schedule(self, now, length):
        """Queues `length` bytes and returns their arrival time."""
        self.busy_until = max(now, self.busy_until)
        if self.bytes_per_s:
            self.busy_until += length / self.bytes_per_s
        self.sent += length
        return self.busy_until + self.delay_s


def narrow_socket():
    """Returns a socket with a small receive buffer and Ethernet's segment size.

    With the defaults of the loopback device, megabytes would queue in front of a slow link.
    """
    sock = socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16 << 10)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1448)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setblocking(False)
    return sock


class DistantNetwork(Network):
    """A Network whose servers are in regions. cut(), isolate() and heal() also work here."""

    def __init__(self, rtt_ms=0, mbit=0):
        super().__init__()
        self.region_of = {}  # Maps a server's name to its region.
        self.default = Link(rtt_ms / 2000, mbit * 125_000)
        self.links = {}

    def register(self, name, region, pid):
        """Records the region and the process of a server that cluster.py does not manage."""
        self.region_of[name] = region
        self.pid_of[name] = pid

    def link(self, source, target):
        if (source, target) not in self.links:
            like = self.default if source != target else Link()
            self.links[source, target] = Link(like.delay_s, like.bytes_per_s)
        return self.links[source, target]

    def distance(self, rtt_ms=None, mbit=None, between=None):
        """Changes the links between two regions, or between all regions. mbit=0 is unlimited."""
        def change():
            if between:
                links = [self.link(*between), self.link(*reversed(between))]
            else:
                links = [self.default, *(v for (a, b), v in self.links.items() if a != b)]
            for link in links:
                if rtt_ms is not None:
                    link.delay_s = rtt_ms / 2000
                if mbit is not None:
                    link.bytes_per_s = mbit * 125_000
        self._change(change)

    def bytes_sent(self, source, target):
        """Returns the number of bytes that servers in region `source` have sent to `target`."""
        link = self.links.get((source, target))
        return link.sent if link else 0

    def reset_counters(self):
        def reset():
            for link in self.links.values():
                link.sent = 0
        self._change(reset)

    def isolate_region(self, region):
        """Cuts all links of a region. The servers in the region still reach each other."""
        inside = [name for name, r in self.region_of.items() if r == region]
        for name in inside:
            self.isolate(name, [other for other in self.region_of if other not in inside])

    def _link_of(self, pair):
        return self.link(self.region_of[pair[0]], self.region_of[pair[1]])

    async def _start_server(self, accept, port):
        sock = narrow_socket()
        sock.bind(("127.0.0.1", port))
        return await asyncio.start_server(accept, sock=sock, limit=SLICE_BYTES)

    async def _connect(self, pair, port):
        await asyncio.sleep(2 * self._link_of(pair).delay_s)  # TCP's handshake takes a round trip.
        sock = narrow_socket()
        try:
            await self.loop.sock_connect(sock, ("127.0.0.1", port))
        except BaseException:
            sock.close()
            raise
        return await asyncio.open_connection(sock=sock, limit=SLICE_BYTES)

    async def _wait_uncut(self, pair):
        while pair in self.cuts:
            await self.changed.wait()

    async def _pump(self, pair, reader, writer):
        link = self._link_of(pair)
        transit = asyncio.Queue()
        in_transit = 0

        async def deliver():
            nonlocal in_transit
            while True:
                due, data = await transit.get()
                if due > self.loop.time():
                    await asyncio.sleep(due - self.loop.time())
                await self._wait_uncut(pair)
                if not data:
                    return
                writer.write(data)
                await writer.drain()
                in_transit -= len(data)

        async def receive():
            nonlocal in_transit
            while True:
                try:
                    data = await reader.read(SLICE_BYTES if link.bytes_per_s else READ_BYTES)
                except OSError:
                    data = b""
                await self._wait_uncut(pair)
                due = link.schedule(self.loop.time(), len(data)) + self.delays.get(pair, 0.0)
                transit.put_nowait((due, data))
                in_transit += len(data)
                if not data:
                    return
                queued_s = link.busy_until - self.loop.time()
                if queued_s > QUEUE_S:
                    await asyncio.sleep(queued_s - QUEUE_S)
                while in_transit > IN_TRANSIT_MAX:
                    await asyncio.sleep(0.01)

        receiver = asyncio.ensure_future(receive())
        try:
            await deliver()
        except (OSError, asyncio.CancelledError):
            pass
        finally:
            receiver.cancel()


def serve_calls():
    """Runs a DistantNetwork for another process, such as the benchmark.

    Each input line is a JSON array of a method's name and its arguments. The output line is the
    method's result.
    """
    network = DistantNetwork()
    for line in sys.stdin:
        method, *arguments = json.loads(line)
        print(json.dumps(getattr(network, method)(*arguments)), flush=True)


if __name__ == "__main__":
    serve_calls()
