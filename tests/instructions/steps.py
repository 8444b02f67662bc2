#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Fails if a case of bench/stall_cases.py executes too many instructions in one iteration.

The servers run in memory on virtual time (steps.c), so the counts do not depend on the machine.
The data and the servers' budgets of work are both 1/32 of those in bench/stalls.py. A loop that
does not charge for its elements (src/base/coroutine.h) therefore stands out as it does there.
A failed case runs again, to name the functions of its longest iteration.
"""
import argparse
import pathlib
import re
import struct
import subprocess
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).parents[2] / "bench"))
from loads import resp  # noqa: E402
from stall_cases import DATA_SETS, FIRST, KEYSPACE, Case, DataSet  # noqa: E402
from stalls import WrongReply, check_reply, encode  # noqa: E402

DIVISOR = 32
ELEMENTS = range(FIRST, FIRST + 1_000_000 // DIVISOR)
INSTRUCTIONS_MAX = 3_000_000
END = resp(b"ECHO", b"the end")
# These requests are received, routed or run in one piece.
UNCHECKED = re.compile(r"<|EACH|EVAL|FCALL|^MOVE|^KEYS|SAVE")


class Servers:
    def __init__(self, program: pathlib.Path, directory: pathlib.Path, mode: str):
        self.directory = directory
        with open(directory / "log", "w") as log:
            self.process = subprocess.Popen(
                ["valgrind", "--quiet", "--tool=callgrind", "--instr-atstart=no",
                 "--collect-atstart=no", f"--callgrind-out-file={directory}/out.%p",
                 f"--log-fd={log.fileno()}", program, str(DIVISOR)],
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, pass_fds=[log.fileno()])
        self.log = open(directory / "log")
        self.run(encode(f"KEYSPACE CREATE {KEYSPACE} MODE {mode} SHARDS 1", ELEMENTS))
        self.run(encode(f"FAILOVER {KEYSPACE} TO s0", ELEMENTS))

    def send(self, action: bytes, body: bytes = b"") -> None:
        assert self.process.stdin
        self.process.stdin.write(action + struct.pack("<I", len(body)) + body)
        self.process.stdin.flush()

    def run(self, request: bytes, action: bytes = b"r") -> bytes:
        assert self.process.stdout
        self.send(action, request + END)
        length, = struct.unpack("<I", self.process.stdout.read(4))
        return self.process.stdout.read(length).removesuffix(b"$7\r\nthe end\r\n")

    def count(self, case: Case, dumped_iteration: int = 0) -> list[int]:
        """Returns the instructions of each iteration. The case leaves the data unchanged."""
        self.send(b"f")
        self.send(b"d", struct.pack("<I", dumped_iteration))
        dump = b""
        if "{dump}" in case.commands:
            dump = self.run(encode("DUMP {k}", ELEMENTS)).partition(b"\n")[2][:-2]
        self.run(encode(case.setup, ELEMENTS))
        replies = self.run(encode(case.commands, ELEMENTS, dump), b"c")
        self.send(b"x")
        totals = [0, *map(int, re.findall(r"events-1: (\d+)", self.log.read()))]
        check_reply(case, ELEMENTS, replies)
        return [after - before for before, after in zip(totals, totals[1:])]

    def profile(self, case: Case, iteration: int) -> str:
        for old in self.directory.glob("out.*.1"):
            old.unlink()
        self.count(case, iteration)
        report = subprocess.check_output(["callgrind_annotate", "--auto=no", "--threshold=100",
                                          *self.directory.glob("out.*.1")], text=True)
        return "".join(f"\n{'':20}{n:>10} {name}" for n, name in
                       re.findall(r"^ *([\d,]+) \((?!100).*?\) +\S*:(\S+)", report, re.M)[:5])

    def close(self) -> None:
        self.process.communicate()
        self.log.close()


def check_case(servers: Servers, case: Case) -> tuple[bool, int, str]:
    try:
        counts = servers.count(case)
    except WrongReply as e:
        return False, 0, f": {e}"
    longest = max(counts)
    if 0 < longest <= INSTRUCTIONS_MAX:
        return True, longest, ""
    return False, longest, servers.profile(case, 1 + counts.index(longest))


def check_data_set(args: argparse.Namespace, mode: str, data: DataSet) -> list[bool]:
    cases = [case for case in data.cases() if mode in case.modes and
             not UNCHECKED.search(case.commands) and
             re.search(args.only, f"{data.name}: {case.commands}")]
    results = []
    if cases:
        with tempfile.TemporaryDirectory() as directory:
            servers = Servers(pathlib.Path(args.build, "tests/instructions/steps"),
                              pathlib.Path(directory), mode)
            servers.run(encode(data.fill, ELEMENTS))
            for case in cases:
                passed, longest, details = check_case(servers, case)
                print(f"{'ok' if passed else 'FAILED':<6} {longest:>12,} {mode} {data.name}: "
                      f"{re.sub('[{}]', '', case.commands)}{details}", flush=True)
                results.append(passed)
            servers.close()
    return results


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("build", nargs="?", default="build", help="the build directory")
    parser.add_argument("--mode", default="raft", help="the keyspace's mode (default: raft)")
    parser.add_argument("--only", default="", metavar="REGEX", help="matches 'data set: command'")
    args = parser.parse_args()
    results = [passed for data in DATA_SETS for passed in check_data_set(args, args.mode, data)]
    print(f"{sum(results)} passed, {results.count(False)} failed")
    return int(not results or not all(results))


if __name__ == "__main__":
    sys.exit(main())
