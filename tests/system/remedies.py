# SPDX-License-Identifier: Apache-2.0
"""Checks that the remedy of a problem in src/admin/health/problem.def ends that problem."""
import contextlib
import json
import pathlib
import re

from cluster import ROOT, run, wait_until
from retries import retry_unless

OBSERVERS = dict(re.findall(r'^PROBLEM\((\w+), \w+, "\w+", (\w+),',
                            pathlib.Path(ROOT, "src/admin/health/problem.def").read_text(), re.M))


def status_problems(server, code):
    done = run("status", "--json", "--server", f"127.0.0.1:{server.port}", *server.tls_cli_flags)
    return [p for p in json.loads(done.stdout)["problems"] if p["code"] == code]


def observations(server, code):
    """Returns whether each observer sees the problem: the command, and the document and the metric
    if the server has an HTTP port."""
    seen = {"status": bool(status_problems(server, code))}
    if server.http_port and OBSERVERS[code] == "SERVER":
        problems = json.loads(server.http_get("/api/status").text)["problems"]
        seen["document"] = any(p["code"] == code for p in problems)
        sample = re.search(rf'^sennit_problems{{code="{code}"}} (\d+)$',
                           server.http_get("/metrics").text, re.M)
        seen["metric"] = sample and sample[1] != "0"
    return seen


@contextlib.contextmanager
def remedied(server, code):
    """Waits for the problem and yields it. The block applies the remedy, which must end it."""
    def wait_seen(wanted):
        def agree():
            retry_unless(set((seen := observations(server, code)).values()) == {wanted}, seen)
            return True
        wait_until(agree, 120, f"{code} to be {'reported' if wanted else 'gone'}", 0.2)
    wait_seen(True)
    yield wait_until(lambda: status_problems(server, code), every_s=0.2)[0]
    wait_seen(False)
