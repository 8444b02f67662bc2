#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Measures the stored size of one JSON document in MODE multi after a million edits.

Three servers edit the document concurrently. The stored size is `data_size` of KEYSPACE INFO, which
counts the document's record and pages before compression, once the replicas have removed their
tombstones. The target is less than three times the size of the text.
"""
import argparse
import json
import random
import sys
import tempfile
from typing import Any, Callable

from systems import Sennit, Server, redis_client, text, wait_until

KEY = "doc"
ITEMS = 50
BATCH = 100
TARGET = 3
Command = tuple[Any, ...]


def item(r: random.Random) -> dict[str, Any]:
    return {"sku": f"SKU-{r.randrange(10**6):06}", "name": f"Product number {r.randrange(1000)}",
            "quantity": 1, "price": r.randrange(100, 10000) / 100}


def edit_cart(r: random.Random) -> list[Command]:
    path = f"$.items[{r.randrange(ITEMS)}]"
    choices: list[list[Command]] = [
        [("JSON.NUMINCRBY", KEY, f"{path}.quantity", 1)],
        [("JSON.SET", KEY, f"{path}.price", r.randrange(100, 10000) / 100)],
        [("JSON.SET", KEY, f"{path}.name", json.dumps(item(r)["name"]))],
        [("JSON.ARRAPPEND", KEY, "$.items", json.dumps(item(r))),
         ("JSON.ARRTRIM", KEY, "$.items", -ITEMS, -1)]]
    return r.choices(choices, (6, 6, 6, 1))[0]


def edit_settings(r: random.Random) -> list[Command]:
    path = f"$.setting_{r.randrange(200)}"
    if r.random() < 0.1:
        return [("JSON.DEL", KEY, path)]
    return [("JSON.SET", KEY, path, json.dumps(f"value {r.randrange(10**6)}"))]


def stored_bytes(server: Server) -> int:
    with redis_client(server) as c:
        reply = c.execute_command("KEYSPACE", "INFO", "default")
    return int(dict(zip(map(text, reply[::2]), reply[1::2]))["data_size"])


def measure(cluster: Sennit, name: str, start: object,
            edit: Callable[[random.Random], list[Command]], n_edits: int) -> bool:
    r, done = random.Random(1), 0
    clients = [redis_client(server, 300) for server in cluster.servers]

    def settled_text() -> bytes | None:
        texts = {c.execute_command("JSON.GET", KEY) for c in clients}
        is_clean = all(c.info()["tombstones"] == 0 for c in clients)
        return texts.pop() if len(texts) == 1 and is_clean else None

    clients[0].execute_command("JSON.SET", KEY, "$", json.dumps(start))
    wait_until(settled_text, 60, "the document on every server")
    while done < n_edits:
        for c in clients:
            pipeline: Any = c.pipeline(transaction=False)
            for command in (command for _ in range(BATCH) for command in edit(r)):
                pipeline.execute_command(*command)
            done += len(pipeline.execute())
    size = len(wait_until(settled_text, 600, "the removal of tombstones"))
    stored = max(stored_bytes(server) for server in cluster.servers)
    print(f"{name}: {done:,} edits, {size:,} bytes of text, {stored:,} bytes stored, "
          f"{stored / size:.2f} times the text", flush=True)
    return stored < TARGET * size


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the sennit binary")
    parser.add_argument("--edits", type=int, default=1_000_000)
    args = parser.parse_args()

    Sennit.program = args.program
    cart = {"items": [item(random.Random(i)) for i in range(ITEMS)]}
    results = []
    for name, start, edit in ("cart", cart, edit_cart), ("settings", {}, edit_settings):
        with tempfile.TemporaryDirectory() as directory:
            cluster = Sennit(directory, 3, "MODE multi DURABILITY memory MAXMEMORY 1gb")
            try:
                results.append(measure(cluster, name, start, edit, args.edits))
            finally:
                cluster.stop()
    return not all(results)


if __name__ == "__main__":
    sys.exit(main())
