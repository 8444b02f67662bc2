# SPDX-License-Identifier: Apache-2.0
"""The program on a terminal of a given size."""
import fcntl
import os
import pty
import signal
import struct
import subprocess
import termios

from cluster import SENNIT


def on_a_terminal(*args, env=None, until=None, rows=40, columns=200, typed="", **kwargs):
    """The text that a command writes to a terminal, and its exit code; interrupted once
    until() returns true for the bytes so far."""
    main, side = pty.openpty()
    fcntl.ioctl(side, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))
    process = subprocess.Popen([SENNIT, *map(str, args)], stdin=side, stdout=side, stderr=side,
                               env={**os.environ, "TERM": "xterm", **(env or {})}, **kwargs)
    os.close(side)
    if typed:
        os.write(main, typed.encode())
    text = b""
    while True:
        try:
            part = os.read(main, 65536)
        except OSError:  # the other side has closed
            break
        if not part:
            break
        text += part
        if until is not None and until(text):
            process.send_signal(signal.SIGINT)
            until = None
    os.close(main)
    return text.decode(), process.wait(10)
