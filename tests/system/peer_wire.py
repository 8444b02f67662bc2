# SPDX-License-Identifier: Apache-2.0
"""The handshake of the peer protocol, written from docs/internals/wire-format.md."""
import collections
import ctypes
import hmac
import os
import socket
import struct

HELLO, PROOF, REFUSED, BATCH = 1, 2, 5, 6

Frame = collections.namedtuple("Frame", "kind ids body")

xxh3 = ctypes.CDLL("libxxhash.so.0").XXH3_64bits_withSeed
xxh3.argtypes = [ctypes.c_char_p, ctypes.c_size_t, ctypes.c_uint64]
xxh3.restype = ctypes.c_uint64


def digest(hello):
    return hmac.digest(b"hello", struct.pack("<4Q", *hello.ids) + hello.body, "sha256")


class Peer:
    """Dials a server that has a cluster secret, and receives its HELLO and its `proof`."""

    def __init__(self, port, level=6, cluster=0, server=0):
        self.sock = socket.create_connection(("127.0.0.1", port), timeout=15)
        self.input = self.sock.makefile("rb")
        self.ids = (cluster, server, 0, 77)
        body = b"\4test\0" + os.urandom(16) + struct.pack("<BI", 1, level)
        self.own = Frame(HELLO, self.ids, body)
        self.send(HELLO, self.own.body)
        self.theirs = self.read()
        self.proof = self.read().body

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.input.close()
        self.sock.close()

    def send(self, kind, body):
        start = struct.pack("<IHBB", 40 + len(body), 0x5353, 1, kind)
        rest = struct.pack("<QIIQ", *self.ids) + body
        checksum = xxh3(rest, len(rest), int.from_bytes(start, "little"))
        self.sock.sendall(start + struct.pack("<Q", checksum) + rest)

    def read(self):
        length, _, _, kind, _, *ids = struct.unpack("<IHBBQQIIQ", self.input.read(40))
        return Frame(kind, ids, self.input.read(length - 40))

    def bound_proof(self, secret, role):
        return hmac.digest(secret, role + bytes(32) + digest(self.own) + digest(self.theirs),
                           "sha256")

    def simple_proof(self, secret):
        return hmac.digest(secret, b"d" + self.theirs.body[-21:-5], "sha256")
