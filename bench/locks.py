# SPDX-License-Identifier: Apache-2.0
"""Locks: each client takes one of its own and gives it back, again and again.

All clients are in one loop, which writes HTTP/2 by itself: Python's library for gRPC takes half as
much of the processors as etcd's three nodes do.
"""
import select
import socket
import time
from collections.abc import Generator

from loads import protobuf, resp
from systems import Cluster, Etcd, EtcdClient, Server, fail

TTL_S = 600
HEADERS, SETTINGS, WINDOW_UPDATE = 1, 4, 8  # frames
END_STREAM, END_HEADERS = 1, 4  # flags
WINDOW = (1 << 30).to_bytes(4, "big")  # so many bytes may come
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

Talk = Generator[bytes, bytes, None]  # requests out, bytes that came in; b"": more of them


# ---- sennit ----

def sennit_pairs(name: bytes, until: float) -> Talk:
    while time.monotonic() < until:
        token = yield resp(b"LOCK", b"ACQUIRE", name, b"%d" % (TTL_S * 1000))
        freed = yield resp(b"LOCK", b"RELEASE", name, token[1:-2])
        if freed != b":1\r\n":
            fail(f"{name!r} was acquired with {token!r} and released with {freed!r}")


# ---- etcd ----

def frame(kind: int, flags: int, stream: int, body: bytes) -> bytes:
    return len(body).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + body


def grpc_request(stream: int, call: bytes, message: bytes) -> bytes:
    """Headers are POST, http, and two with their values written out [RFC 7541, A]."""
    path, kind = b"/v3lockpb.Lock/" + call, b"application/grpc"
    headers = b"\x83\x86\x04%c%s\x0f\x10%c%s" % (len(path), path, len(kind), kind)
    return (frame(HEADERS, END_HEADERS, stream, headers) +
            frame(0, END_STREAM, stream, b"\0" + len(message).to_bytes(4, "big") + message))


def grpc_reply(data: bytes) -> Generator[bytes, bytes, bytes]:
    """Past the end of a stream; what is behind it.  An error has headers and no data."""
    has_data = False
    while True:
        length = 9 + int.from_bytes(data[:3], "big")
        if len(data) < length:
            data += yield b""
            continue
        kind, flags, data = data[3], data[4], data[length:]
        has_data |= kind == 0
        if kind == HEADERS and flags & END_STREAM:
            return data if has_data else fail("etcd refused a lock")


def etcd_pairs(name: bytes, lease: int, until: float) -> Talk:
    varint = bytes(lease >> 7 * i & 127 | 128 for i in range(8)) + bytes([lease >> 56])
    requests = ((b"Lock", protobuf(name) + b"\x10" + varint),
                (b"Unlock", protobuf(b"%s/%x" % (name, lease))))
    begin = PREFACE + frame(SETTINGS, 0, 0, b"") + frame(WINDOW_UPDATE, 0, 0, WINDOW)
    data, stream = b"", 1
    while time.monotonic() < until:
        for call, message in requests:
            data += yield begin + grpc_request(stream, call, message)
            data = yield from grpc_reply(data)
            begin, stream = b"", stream + 2


# ---- many at once ----

def talks_of(cluster: Cluster, server: Server, names: list[bytes], seconds: float) -> list[Talk]:
    if not isinstance(cluster, Etcd):
        return [sennit_pairs(name, time.monotonic() + seconds) for name in names]
    with EtcdClient(server) as c:
        leases = [int(c.ask("/v3/lease/grant", TTL=TTL_S)["ID"]) for _ in names]
    until = time.monotonic() + seconds
    return [etcd_pairs(name, lease, until) for name, lease in zip(names, leases)]


def take_locks(cluster: Cluster, names: list[str], seconds: float) -> dict[str, float]:
    """A client for each name; pairs a second, and the servers' processor time for a pair."""
    server, under_way, requests = cluster.wait_leader(), {}, len(names)
    talks = talks_of(cluster, server, [name.encode() for name in names], seconds)
    before, client_before, began = cluster.cpu_s(), time.process_time(), time.monotonic()
    with select.epoll() as poll:
        for talk in talks:
            s = socket.create_connection(("127.0.0.1", server.port))
            s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            s.sendall(next(talk))
            under_way[s.fileno()] = s, talk
            poll.register(s, select.EPOLLIN)
        while under_way:
            for fd, _ in poll.poll():
                s, talk = under_way[fd]
                received = s.recv(4096) or fail(f"{server.name} closed a connection")
                try:
                    request = talk.send(received)
                except StopIteration:  # its last lock is given back
                    del under_way[fd]
                    s.close()
                    continue
                if request:
                    s.sendall(request)
                    requests += 1
    pairs = requests / 2
    return {"ops": pairs / (time.monotonic() - began),
            "cpu": (cluster.cpu_s() - before) * 1e6 / pairs,
            "client_cpu": (time.process_time() - client_before) * 1e6 / pairs}
