# SPDX-License-Identifier: Apache-2.0
"""Runs a program that prints the entries of a change feed as JSON lines."""
import json
import subprocess
import threading

from cluster import wait_until


def changes_of(entries):
    return [change for entry in entries for change in entry["changes"]]


def values_of(entries, key):
    """Returns the values that the entries write to a key, in order."""
    return [c["value"] for c in changes_of(entries) if c["op"] == "put" and c["key"] == key]


class FeedProcess:
    """A context. `entries` has the lines that the program has printed so far."""

    def __init__(self, *command):
        self.process = subprocess.Popen(list(map(str, command)), stdout=subprocess.PIPE)
        self.entries = []
        self.thread = threading.Thread(target=self._read, daemon=True)
        self.thread.start()

    def _read(self):
        for line in self.process.stdout:
            if line.endswith(b"\n"):  # A kill may cut the last line.
                self.entries.append(json.loads(line))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.wait()

    def wait(self):
        """Waits for the end of the program and of its output. Returns the exit code."""
        code = self.process.wait(30)
        self.thread.join(30)
        return code

    def wait_for(self, condition, what):
        """Waits until condition(entries) is true. Fails if the program ends first."""
        wait_until(lambda: self.process.poll() is not None or condition(self.entries), 90, what)
        assert self.process.poll() is None, f"exit code {self.process.returncode} before {what}"

    def wait_value(self, key, value):
        self.wait_for(lambda entries: value in values_of(entries, key), f"{key} = {value}")

    def wait_snapshots(self, n):
        self.wait_for(lambda entries: changes_of(entries).count({"op": "snapshot_end"}) >= n,
                      "the end of the snapshot")
