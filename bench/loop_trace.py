# SPDX-License-Identifier: Apache-2.0
"""Measures the CPU time of each event loop iteration of a running server, sennit or Redis.

An iteration is the work of the main thread between two calls of epoll_wait(). A perf event on
that system call's tracepoint records how long the thread has run so far. The kernel stops that
clock while the thread sleeps or waits for a processor, so other load does not count.
"""
import ctypes
import fcntl
import glob
import mmap
import os
import platform
import re
import struct

from systems import fail

TRACEPOINT = "/sys/kernel/tracing/events/syscalls/sys_enter_epoll_wait/id"
SYS_PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241}
# From linux/perf_event.h.
TYPE_TRACEPOINT, SAMPLE_READ, FORMAT_TOTAL_TIME_RUNNING, RECORD_SAMPLE = 2, 16, 2, 9
FLAG_FD_CLOEXEC, IOC_SET_FILTER, ATTR_BYTES, HEAD_OFFSET = 8, 0x40082406, 64, 1024
SAMPLE = struct.Struct("IHHQQ")  # The header's type, flags and size, the count, and the run time.
RING_BYTES = 16 << 20


def is_available() -> bool:
    return os.access(TRACEPOINT, os.R_OK) and platform.machine() in SYS_PERF_EVENT_OPEN


def outer_epoll_fd(pid: int) -> int:
    """Returns the event loop's epoll descriptor. libuv polls a nested one within an iteration."""
    members = {}
    for path in glob.glob(f"/proc/{pid}/fdinfo/*"):
        try:
            with open(path) as f:
                members[int(os.path.basename(path))] = re.findall(r"tfd: *(\d+)", f.read())
        except OSError:  # The server has closed the descriptor.
            continue
    nested = {int(fd) for fds in members.values() for fd in fds}
    outer = [fd for fd, fds in members.items() if fds and fd not in nested]
    if len(outer) != 1:
        fail(f"process {pid} has {len(outer)} event loops; the benchmark supports only one")
    return outer[0]


class LoopTrace:
    """The first iteration that counts is the first that begins after the construction."""

    def __init__(self, pid: int):
        with open(TRACEPOINT) as f:
            attr = struct.pack("IIQQQQ", TYPE_TRACEPOINT, ATTR_BYTES, int(f.read()), 1,
                               SAMPLE_READ, FORMAT_TOTAL_TIME_RUNNING).ljust(ATTR_BYTES, b"\0")
        self.fd: int = ctypes.CDLL(None, use_errno=True).syscall(
            ctypes.c_long(SYS_PERF_EVENT_OPEN[platform.machine()]), attr,
            *map(ctypes.c_long, (pid, -1, -1, FLAG_FD_CLOEXEC)))
        if self.fd < 0:
            fail(f"perf_event_open failed: {os.strerror(ctypes.get_errno())}; run as root")
        fcntl.ioctl(self.fd, IOC_SET_FILTER, b"epfd == %d\0" % outer_epoll_fd(pid))
        self.ring = mmap.mmap(self.fd, mmap.PAGESIZE + RING_BYTES)
        self.position = 0

    def longest_ms(self) -> float:
        """Returns the longest iteration that has ended since the previous call."""
        head, = struct.unpack_from("Q", self.ring, HEAD_OFFSET)
        if head > RING_BYTES - 2 * SAMPLE.size:
            fail(f"too many iterations in one case: at most {RING_BYTES // SAMPLE.size}")
        samples = list(SAMPLE.iter_unpack(
            self.ring[mmap.PAGESIZE + self.position:mmap.PAGESIZE + head]))
        if any(sample[0] != RECORD_SAMPLE for sample in samples):
            fail("the kernel has dropped samples of the event loop; repeat the run")
        self.position = max(0, head - SAMPLE.size)
        times_ns: list[int] = [sample[-1] for sample in samples]
        return max((b - a for a, b in zip(times_ns, times_ns[1:])), default=0) / 1e6

    def close(self) -> None:
        self.ring.close()
        os.close(self.fd)
