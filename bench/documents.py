# SPDX-License-Identifier: Apache-2.0
"""The part `json`: the cost of reading and writing one field of a JSON document."""
import itertools
import json
import os
from collections.abc import Callable

from loads import Load, benchmark
from parts import ASYNC, CACHE, Part, Run, add_rates, measure_null_server
from peers import ROOT, Kvrocks
from report import LESS
from scaling import add_target
from systems import Cluster, Sennit, redis_client, say

KVROCKS = f"{ROOT}/kvrocks-2.14/bin/kvrocks"
DOCUMENTS = 10_000
FIELDS = {f"field{i:02}": f"{i:038}" for i in range(20)}  # As JSON text, this has about 1 KB.
COMMANDS = (
    ("JSON.SET", "JSON.SET j__key__ $.field07 __number__", "HSET h__key__ field07 __number__"),
    ("JSON.GET", "JSON.GET j__key__ $.field07", "HGET h__key__ field07"))
LARGE_ITEMS = 10_000  # The large document has this many copies of the small one.


def fill_documents(cluster: Cluster) -> None:
    with redis_client(cluster.wait_leader(), 120) as c:
        for i in range(DOCUMENTS):
            c.execute_command("JSON.SET", f"jkey:{i:012}", "$", json.dumps(FIELDS))
            c.execute_command("HSET", f"hkey:{i:012}", *sum(FIELDS.items(), ()))


def run_load(run: Run, cluster: Cluster, command: str, depth: int) -> dict[str, float]:
    """A short first run determines how many requests fit into the measured time."""
    load = Load("", command, 50, depth, drawn_keys=True)
    rate = benchmark(cluster, load, DOCUMENTS, 4000)["ops"]
    return benchmark(cluster, load, DOCUMENTS, max(4000, int(rate * run.times(1, 5))))


def measure_fields(run: Run) -> None:
    """The targets are twice the rate of Kvrocks, and half the rate of HSET and HGET."""
    for cluster in run.systems.values():
        fill_documents(cluster)
    beside_peer, beside_hash = {}, {}
    for depth, (name, command, hash_command) in itertools.product((1, 16), COMMANDS):
        title = f"{name} in 1 KB, pipeline {depth}"
        beside_peer[title] = run.each(run.rounds, lambda c: run_load(run, c, command, depth))
        beside_peer[title] |= measure_null_server(run, Load("", command, 50, depth))
        beside_hash[title] = {"sennit": beside_peer[title]["sennit"], "HSET, HGET": [
            run_load(run, run.systems["sennit"], hash_command, depth) for _ in range(run.rounds)]}
    for title, found in beside_peer.items():
        add_rates(run, title, found)
    for title, found in beside_hash.items():
        add_rates(run, f"{title}, hash", found)


def logged_bytes(cluster: Cluster, command: str) -> int:
    """Returns the size of a write's effects, as the raw form of the change feed reports them."""
    with redis_client(cluster.wait_leader()) as c:
        c.response_callbacks.clear()
        stream = c.execute_command("KEYSPACE", "FEED", "default")[0] + b":raw"
        cursor = c.execute_command("XREAD", "STREAMS", stream, "$")[0][1][-1][0]
        c.execute_command(*command.split())
        entries = c.execute_command("XREAD", "BLOCK", 5000, "STREAMS", stream, cursor)[0][1]
    return sum(len(fields[fields.index(b"effects") + 1]) for _, fields in entries)


def measure_large_document(run: Run) -> None:
    cluster = run.systems["sennit"]
    commands = {"small": "JSON.SET small $.items[0].field07 __number__",
                "large": "JSON.SET large $.items[7654].field07 __number__"}
    with redis_client(cluster.wait_leader(), 120) as c:
        for key, items in ("small", 1), ("large", LARGE_ITEMS):
            c.execute_command("JSON.SET", key, "$", json.dumps({"items": [FIELDS] * items}))
    cluster.wait_idle()
    cpu_us = {key: min(run_load(run, cluster, command, 16)["cpu"] for _ in range(run.rounds))
              for key, command in commands.items()}
    add_target(run, "JSON.SET in 10 MB, beside 1 KB", "x CPU", LESS,
               cpu_us["large"] / cpu_us["small"], 3)
    add_target(run, "JSON.SET in 10 MB, logged", "bytes", LESS,
               logged_bytes(cluster, commands["large"].replace("__number__", "1234")), 1024)


def report_missing_peer(run: Run) -> None:
    if "kvrocks" not in run.systems:
        say("Kvrocks is not installed and is skipped; scripts/redis-versions.sh installs it.")


SYSTEMS: dict[str, Callable[[str], Cluster]] = {"sennit": lambda d: Sennit(d, 1, ASYNC)}
if os.path.exists(KVROCKS):
    SYSTEMS["kvrocks"] = lambda directory: Kvrocks(directory, KVROCKS, 1024)

PARTS = (
    Part("json", "json", f"JSON documents: {CACHE}; kvrocks without sync", SYSTEMS, keys=(1, 1),
         measures=(report_missing_peer, measure_fields, measure_large_document)),
)
