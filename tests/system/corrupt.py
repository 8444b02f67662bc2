# SPDX-License-Identifier: Apache-2.0
"""Corrupts single records in a way that only sennit's own record checksums can detect.

Bad memory and a converted store produce such records. store_files.py corrupts whole files, which
RocksDB detects. See corrupt.c for the method. The server may be running or stopped.
"""
import contextlib
import ctypes
import functools
import os
import subprocess
import time

from retries import NotYet

HEADER_BYTES = 9
READ_ATTEMPTS = 5


def allow_flips(server):
    """Makes the server load corrupt.c whenever it starts. Cluster(flips=True) calls this."""
    library = os.path.join(os.path.dirname(server.data), "corrupt.so")
    if not os.path.exists(library):
        source = os.path.join(os.path.dirname(os.path.abspath(__file__)), "corrupt.c")
        subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-o", library, source, "-ldl"], check=True)
    os.mkdir(server.data + ".corrupt")
    server.env.update(
        CORRUPT_RECORDS_DIR=server.data + ".corrupt",
        LD_PRELOAD=f"{server.env.get('LD_PRELOAD', '')} {library}",
        # The library replaces no function that the sanitizer intercepts.
        ASAN_OPTIONS=os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0")


@functools.cache
def librocksdb():
    return ctypes.CDLL("librocksdb.so")


def rocksdb(name, *args, returns=ctypes.c_void_p):
    function = librocksdb()["rocksdb_" + name]
    function.restype = returns
    result = function(*args)
    return ctypes.c_void_p(result) if returns is ctypes.c_void_p else result


def read_records(directory, needle):
    """Returns the records whose key or value contains `needle`, and RocksDB's error or None."""
    error, length, found = ctypes.c_char_p(), ctypes.c_size_t(), {}
    with contextlib.ExitStack() as stack:
        options, read_options = rocksdb("options_create"), rocksdb("readoptions_create")
        stack.callback(rocksdb, "options_destroy", options)
        stack.callback(rocksdb, "readoptions_destroy", read_options)
        rocksdb("options_set_uint64add_merge_operator", options)
        db = rocksdb("open_for_read_only", options, os.fsencode(directory), 0, ctypes.byref(error))
        if not db:
            return found, error.value
        stack.callback(rocksdb, "close", db)
        it = rocksdb("create_iterator", db, read_options)
        stack.callback(rocksdb, "iter_destroy", it)
        rocksdb("iter_seek_to_first", it)
        while rocksdb("iter_valid", it, returns=ctypes.c_bool):
            key, value = (ctypes.string_at(rocksdb(name, it, ctypes.byref(length)), length.value)
                          for name in ("iter_key", "iter_value"))
            if needle in key or needle in value:
                found[key] = value
            rocksdb("iter_next", it)
        rocksdb("iter_get_error", it, ctypes.byref(error))
    return found, error.value


def find_records(server, needle):
    """Returns {engine key: stored value} for the records that contain `needle`."""
    for _ in range(READ_ATTEMPTS):  # A running server may replace files during the search.
        found, error = read_records(os.path.join(server.data, "store", "db"), needle)
        if found and error is None:
            return found
        time.sleep(0.05)
    raise NotYet(f"{needle!r} is not in the store of {server.name}; error: {error}")


def flip_record_byte(server, stored, at, mask=0x01):
    """Flips bits in the record with the stored value `stored`. A second call restores them."""
    path = os.path.join(server.env["CORRUPT_RECORDS_DIR"], stored[:HEADER_BYTES].hex())
    changed = bytearray(stored)
    with contextlib.suppress(FileNotFoundError), open(path, "rb") as f:
        changed[:] = f.read()
    changed[at] ^= mask
    with open(path + ".new", "wb") as f:
        f.write(changed)
    os.replace(path + ".new", path)


def flip_stored_byte(server, needle, offset=0, mask=0x01):
    """Flips bits in the byte at `offset` of every occurrence of `needle` in a stored value."""
    # A control record and its mirror have the same value.
    for stored in set(find_records(server, needle).values()):
        at = stored.find(needle)
        while at >= 0:
            flip_record_byte(server, stored, at + offset, mask)
            at = stored.find(needle, at + 1)
