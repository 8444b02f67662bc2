# SPDX-License-Identifier: Apache-2.0
"""Changes the files of a server's storage engine at random, as a failing disk would."""
import contextlib
import fnmatch
import os

KINDS = ("bit", "zero", "truncate")
# The types of file in store/db, and how often damage() chooses each.
WEIGHTS = {"*.sst": 12, "*.log": 3, "MANIFEST-*": 3, "CURRENT": 1, "OPTIONS-*": 1, "IDENTITY": 1}
ATTEMPTS = 20


def files(data_dir, pattern="*"):
    """Returns the size of each non-empty file in store/db whose name matches, by path."""
    directory = os.path.join(data_dir, "store", "db")
    sizes = {}
    with contextlib.suppress(FileNotFoundError):
        for name in sorted(fnmatch.filter(os.listdir(directory), pattern)):
            path = os.path.join(directory, name)
            with contextlib.suppress(FileNotFoundError):
                if os.path.isfile(path) and (size := os.path.getsize(path)):
                    sizes[path] = size
    return sizes


def damage_file(path, rng, kind):
    """Changes one file in the given way. Returns a description, or None if the file is empty."""
    with open(path, "r+b", buffering=0) as f:
        size = os.fstat(f.fileno()).st_size
        if size == 0:
            return None
        # A table file has its index and its footer in the last bytes.
        at = rng.randrange(max(0, size - 2048) if rng.random() < 0.2 else 0, size)
        place = f"at byte {at} of {os.path.basename(path)} ({size} bytes)"
        if kind == "truncate":
            f.truncate(at)
            return f"truncated {place}"
        if kind == "zero":
            length = min(rng.choice((8, 512, 4096, 65536)), size - at)
            os.pwrite(f.fileno(), bytes(length), at)
            return f"zeroed {length} bytes {place}"
        bit = rng.randrange(8)
        byte = int.from_bytes(os.pread(f.fileno(), 1, at), "big")
        os.pwrite(f.fileno(), bytes([byte ^ 1 << bit]), at)
        return f"changed bit {bit} {place}"


def damage(data_dir, rng, kind=None, patterns=tuple(WEIGHTS)):
    """Changes a bit, zeroes a range or truncates a random file in store/db, and describes that.

    `kind` is one of KINDS, or None for a random one. The file matches one of `patterns`. The server
    may be running. If its store has no such files, as happens briefly during a repair, the
    description starts with "nothing"."""
    assert kind is None or kind in KINDS, kind
    kind = kind or rng.choice(KINDS)
    for _ in range(ATTEMPTS):
        found = {pattern: sizes for pattern in patterns if (sizes := files(data_dir, pattern))}
        if not found:
            continue
        sizes = found[rng.choices(list(found), [WEIGHTS[pattern] for pattern in found])[0]]
        # The square root keeps small files, which hold the control records, among the choices.
        path = rng.choices(list(sizes), [size ** 0.5 for size in sizes.values()])[0]
        with contextlib.suppress(FileNotFoundError):
            if description := damage_file(path, rng, kind):
                return description
    return "nothing: the store has no files"
