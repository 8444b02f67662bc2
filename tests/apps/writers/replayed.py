# SPDX-License-Identifier: Apache-2.0
"""Writes keys with the commands that Lettuce's MasterReplica connection or the Sentinel mode of
rueidis sends, according to their source code. test_client_failover.py describes the protocol.

Neither library asks for the master again when a write fails. Both wait for Sentinel events."""
import contextlib
import os
import sys
import threading
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "system"))

from wire import Closed, Conn, Error, table, text  # noqa: E402

NAME = "mymaster"
BROKEN = (OSError, Closed)


def call(port, *command):
    with Conn(port, resp=3) as c:
        reply = c(*command)
    if isinstance(reply, Error):
        raise OSError(reply)
    return reply


def in_background(function, *args):
    def run():
        with contextlib.suppress(*BROKEN):
            function(*args)
    threading.Thread(target=run, daemon=True).start()


class Lettuce:
    """Subscribes at every Sentinel, and reads the topology again after certain events."""

    def __init__(self, sentinels):
        self.sentinels, self.lock = sentinels, threading.Lock()
        self.refresh()
        for port in sentinels:
            c = Conn(port, resp=3, timeout=None)
            assert c("PSUBSCRIBE", "*")[0] == b"psubscribe"
            in_background(self.listen, c)

    def listen(self, c):
        while True:
            _, _, channel, message = map(text, c.read())
            if (channel == "+switch-master" and message.startswith(f"{NAME} ") or
                    channel in ("+slave", "+sdown", "-sdown") and f"@ {NAME} " in message):
                self.refresh()

    def refresh(self):
        for port in self.sentinels:
            with self.lock, contextlib.suppress(*BROKEN):
                self.master = int(table(call(port, "SENTINEL", "MASTER", NAME))["port"])
                replicas = map(table, call(port, "SENTINEL", "REPLICAS", NAME))
                self.replica = next((int(r["port"]) for r in replicas
                                     if b"s_down" not in r["flags"]), self.master)
                return


class Rueidis:
    """Subscribes at one Sentinel, and checks the role of each server that it is sent to."""

    CHANNELS = ("+sentinel", "+slave", "-sdown", "+sdown", "+switch-master", "+reboot")

    def __init__(self, sentinels):
        self.sentinels = sentinels[1:] + sentinels[:1]  # The first Sentinel will survive.
        self.events = Conn(self.sentinels[0], resp=3, timeout=None)
        assert self.events("CLIENT", "TRACKING", "ON", "OPTIN") == "OK"
        self.events.send("SUBSCRIBE", *self.CHANNELS)
        assert [text(self.events.read()[1]) for _ in self.CHANNELS] == list(self.CHANNELS)
        self.refresh()
        in_background(self.listen)

    def listen(self):
        while True:
            _, channel, message = map(text, self.events.read())
            words = message.split()
            with contextlib.suppress(*BROKEN):  # Another event follows if the server is down.
                if channel == "+switch-master" and words[0] == NAME:
                    self.master = self.checked(int(words[4]), b"master")
                elif words[0] == "slave" and words[5] == NAME:
                    self.refresh()

    @staticmethod
    def checked(port, role):
        assert call(port, "ROLE")[0] == role
        return port

    def refresh(self):
        def sentinel(subcommand):
            return call(self.sentinels[0], "SENTINEL", subcommand, NAME)
        assert sentinel("SENTINELS")
        self.master = self.checked(int(sentinel("GET-MASTER-ADDR-BY-NAME")[1]), b"master")
        self.replica = next(self.checked(int(r["port"]), b"slave")
                            for r in map(table, sentinel("REPLICAS"))
                            if b"s_down" not in r["flags"])


def main():
    mode, *ports = sys.argv[1:]
    client = (Lettuce if mode.startswith("lettuce") else Rueidis)(list(map(int, ports)))
    for key in map(str.strip, sys.stdin):
        while True:
            with contextlib.suppress(*BROKEN):
                call(client.master, "SET", key, key)
                if text(call(client.replica, "GET", key)) == key:
                    break
            time.sleep(0.05)
        print(key, flush=True)


main()
