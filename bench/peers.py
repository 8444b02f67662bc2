# SPDX-License-Identifier: Apache-2.0
"""The current releases of Redis and Valkey, which scripts/redis-versions.sh installs."""
import functools
import os
import re
import subprocess
from collections.abc import Callable, Sequence

from systems import Cluster, Redis, say

ROOT = os.environ.get("SENNIT_REDIS_VERSIONS", os.path.expanduser("~/.cache/sennit"))
PROGRAMS = {f"{product} {release}": f"{ROOT}/{product}-{release}/bin/{product}-server"
            for product, release in (("redis", "8.8"), ("valkey", "9.1"))}
INSTALLED = {name: path for name, path in PROGRAMS.items() if os.path.exists(path)}


def current_peers(count: int, fsync: str,
                  flags: Sequence[str] = ()) -> dict[str, Callable[[str], Cluster]]:
    """Returns the systems for a part: each installed release, or else Debian's Redis."""
    return {name: functools.partial(Redis, count=count, fsync=fsync, program=program, flags=flags)
            for name, program in (INSTALLED or {"redis": ""}).items()}


def versions() -> list[str]:
    """Returns the product and the exact version of each installed release."""
    found = []
    for name, program in INSTALLED.items():
        output = subprocess.check_output([program, "--version"], text=True)
        found.append(f"{name.split()[0]} {re.findall(r'[0-9]+[.][0-9.]+', output)[0]}")
    return found


def report_missing() -> None:
    for name in PROGRAMS.keys() - INSTALLED.keys():
        say(f"{name} is not installed and is skipped; scripts/redis-versions.sh installs it.")
    if not INSTALLED:
        say("All parts compare with Debian's Redis instead.")
