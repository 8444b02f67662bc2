# SPDX-License-Identifier: Apache-2.0
"""Changes bytes in a server's storage engine, as a failing disk would."""
import os


def flip_stored_byte(server, needle, offset=0, mask=0x01):
    """Flips bits in the byte at `offset` of every occurrence of `needle` in data.mdb.

    The file also has outdated pages, so all occurrences are changed. The server may be running."""
    with open(os.path.join(server.data, "store", "data.mdb"), "r+b") as f:
        data = f.read()
        at = data.find(needle)
        assert at >= 0, f"{needle!r} is not in the store of {server.name}"
        while at >= 0:
            os.pwrite(f.fileno(), bytes([data[at + offset] ^ mask]), at + offset)
            at = data.find(needle, at + 1)
