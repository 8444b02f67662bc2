#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Retakes docs/images/dashboard.png from a `sennit up` cluster under load, in about 80 seconds."""
import contextlib
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "system"))

from browser import Browser  # noqa: E402
from cluster import ROOT, SENNIT, run, wait_until  # noqa: E402
from wire import Conn  # noqa: E402

PORT = int(os.environ.get("PORT", "6379"))
IMAGE = os.path.join(ROOT, "docs", "images", "dashboard.png")
# The requests per second for each example keyspace of `sennit up`.
RATES = {"cache": 1500, "orders": 400, "bank": 600, "config": 100, "cart": 300}


@contextlib.contextmanager
def running(*args):
    with subprocess.Popen([SENNIT, *map(str, args)], stdout=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.send_signal(signal.SIGINT)


def main():
    servers = [f"127.0.0.1:{PORT + i}" for i in range(3)]
    try:
        socket.create_server(("127.0.0.1", PORT)).close()
    except OSError as error:
        sys.exit(f"cannot use port {PORT} ({error}); choose another with the variable PORT")
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory())
        stack.enter_context(running("up", "--dir", directory, "--port", PORT))
        wait_until(lambda: run("status", "--server", servers[0]).returncode == 0, 60, every_s=0.5)
        client = stack.enter_context(Conn(PORT))
        wait_until(lambda: all(name.encode() in client("KEYSPACE", "LIST") for name in RATES))
        assert client("KEYSPACE", "CREATE", "tickets", "MODE", "raft", "SHARDS", 3) == "OK"
        for name, rate in {**RATES, "tickets": 200}.items():
            stack.enter_context(running(
                "bench", "--keyspace", name, "--mix", "get=3,set=1", "--keys", 5000, "--value", 8,
                "--rate", rate, "--clients", 12, "--seconds", 300, "--server", ",".join(servers)))
        browser = stack.enter_context(Browser())
        browser.open(f"http://127.0.0.1:{PORT + 2000}")
        time.sleep(65)  # The charts show one minute.
        os.makedirs(os.path.dirname(IMAGE), exist_ok=True)
        browser.screenshot(IMAGE)
        browser.check_clean()
    subprocess.run(["pngquant", "--force", "--nofs", "--output", IMAGE, IMAGE], check=True)
    print(f"{IMAGE}: {os.path.getsize(IMAGE):,} bytes")


if __name__ == "__main__":
    main()
