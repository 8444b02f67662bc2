#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Counts the instructions per request of the workloads in workloads.c with callgrind.

A workload fails if its count exceeds the budget in budget.json. A count includes all three servers,
but not src/host and not the kernel. The counted code is built with -O2 and without link-time
optimization, also in a release build.
"""
import argparse
import json
import math
import pathlib
import platform
import re
import subprocess
import sys
import tempfile

BUDGET_FILE = pathlib.Path(__file__).with_name("budget.json")
MARGIN = 1.02  # --write records the counts with this margin.


def count_instructions(program):
    """Returns the instructions per request by the title of the workload."""
    counts = {}
    with tempfile.TemporaryDirectory() as directory:
        output = subprocess.check_output(
            ["valgrind", "--quiet", "--tool=callgrind", f"--callgrind-out-file={directory}/out",
             "--toggle-collect=send_counted_requests", "--dump-after=send_counted_requests",
             program], text=True)
        for number, line in enumerate(output.splitlines(), 1):
            requests, title = line.split(" ", 1)
            dump = pathlib.Path(directory, f"out.{number}").read_text()
            counts[title] = int(re.search(r"^totals: (\d+)", dump, re.M)[1]) // int(requests)
    return counts


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("build", nargs="?", default="build", help="the build directory")
    parser.add_argument("--write", action="store_true", help="record the counts as the budget")
    args = parser.parse_args()
    program = pathlib.Path(args.build, "tests/instructions/workloads")
    counts = count_instructions(program)
    if args.write:
        budget = {title: math.ceil(n * MARGIN) for title, n in counts.items()}
        BUDGET_FILE.write_text(json.dumps(budget, indent=2) + "\n")
    budget = json.loads(BUDGET_FILE.read_text())
    if platform.machine() != "x86_64" or not re.search(rb"GCC: \(.*?\) 16\.", program.read_bytes()):
        print("The budget is not checked, because it applies only to GCC 16 on x86-64.")
        budget = counts
    failed = [title for title, n in counts.items() if not 0 < n <= budget.get(title, 0)]
    for title, n in counts.items():
        print(f"{'FAILED' if title in failed else 'ok':<6} {title:<20} {n:>8,} "
              f"of at most {budget.get(title, 0):>8,}")
    if failed:
        print("If the change is worth its cost, record a new budget with --write.")
    print(f"{len(counts) - len(failed)} passed, {len(failed)} failed")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
