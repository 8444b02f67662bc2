# SPDX-License-Identifier: Apache-2.0
import os
import socket
import subprocess
import sys
import tempfile

import pytest

SYSTEM = os.path.join(os.path.dirname(os.path.abspath(__file__)), "system")
sys.path.insert(0, SYSTEM)

import cluster as clusters  # noqa: E402
import exits  # noqa: E402
import retries  # noqa: E402
from redis_servers import DEBIAN, program_of  # noqa: E402

LOG_TAIL_LINES = 40


def pytest_addoption(parser):
    parser.addoption("--tier", choices=("quick", "slow", "long"),
                     help="run only the tests of this tier")
    parser.addoption("--part", default="1/1", metavar="K/N",
                     help="divide the test files into N parts, and run part K")


def pytest_configure(config):
    # pytest would only warn of an assertion that fails in a thread.
    config.addinivalue_line("filterwarnings", "error::pytest.PytestUnhandledThreadExceptionWarning")
    config.addinivalue_line("markers", "slow: in every CI run, but not in scripts/test.sh")
    config.addinivalue_line("markers", "slow_except(*ids): all other cases of the test are slow")
    config.addinivalue_line("markers", "long: only with SENNIT_LONG=1 (scripts/test.sh --long)")
    config.addinivalue_line("markers", "long_except(*ids): all other cases of the test are long")


def tier_of(item):
    for tier in ("long", "slow"):
        exceptions = item.get_closest_marker(f"{tier}_except")
        if item.callspec.id not in exceptions.args if exceptions else item.get_closest_marker(tier):
            return tier
    return "quick"


def select(config, items, is_wanted):
    config.hook.pytest_deselected(items=[item for item in items if not is_wanted(item)])
    items[:] = filter(is_wanted, items)


def pytest_collection_modifyitems(config, items):
    """Long tests are left out visibly: as deselected, in the count of the last line."""
    # These files take longest. They start first so that no worker ends long after the others.
    items.sort(key=lambda item: not item.path.name.startswith(("test_upgrade", "test_manual")))
    if tier := config.getoption("--tier"):
        select(config, items, lambda item: tier_of(item) == tier)
    elif os.environ.get("SENNIT_LONG") != "1":
        select(config, items, lambda item: tier_of(item) != "long")
    part, parts = map(int, config.getoption("--part").split("/"))
    files = set(sorted({item.path for item in items})[part - 1::parts])
    select(config, items, lambda item: item.path in files)


@pytest.fixture(scope="session", autouse=True)
def sanitizer_reports():
    with tempfile.TemporaryDirectory(prefix="sennit-reports-") as directory:
        exits.collect_sanitizer_reports(directory)
        yield


def fail_for_unexpected_exits(report):
    """Fails a test, even one that is expected to fail, if a program has crashed meanwhile."""
    problems = exits.take_unexpected()
    if not problems:
        return
    report.longrepr = "\n\n".join([*problems, str(report.longrepr or "")])
    report.outcome = "failed"
    report.retry_reason = None
    if hasattr(report, "wasxfail"):
        del report.wasxfail


def pytest_terminal_summary(terminalreporter):
    """Prints a line for each failed test that scripts/test.sh may run again."""
    for report in terminalreporter.getreports("failed") + terminalreporter.getreports("error"):
        if getattr(report, "retry_reason", None):
            terminalreporter.write_line(f"MAY RETRY {report.nodeid}: {report.retry_reason}")


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_runtest_makereport(item, call):
    report = (yield).get_result()
    if report.failed and call.excinfo:
        report.retry_reason = retries.environmental_cause(call.excinfo.value)
    fail_for_unexpected_exits(report)
    if report.failed:
        for cluster in clusters.live:
            for s in cluster.servers:
                state = "runs" if s.is_running else "has ended"
                if s.process is not None and not s.is_running:
                    state += f" with {s.process.returncode}"
                tail = "\n".join(s.log_text().splitlines()[-LOG_TAIL_LINES:])
                report.sections.append((f"{s.name}, port {s.port}, {state}", tail))
    if call.when == "teardown":
        for cluster in list(clusters.live):
            if not any(s.is_running for s in cluster.servers):
                cluster.close()  # one that did not come up; its logs have been shown


@pytest.fixture
def make_cluster():
    """Clusters of this test alone; it need not end them."""
    made = []

    def make(*args, **kwargs):
        made.append(clusters.Cluster(*args, **kwargs))
        return made[-1]
    yield make
    for cluster in made:
        cluster.close()


@pytest.fixture(scope="module")
def one():
    """One server, shared by the tests of a module."""
    with clusters.Cluster(1) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def three():
    """Three servers, shared by the tests of a module."""
    with clusters.Cluster(3) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def databases(three):
    """The number of a database of `three` for MODE raft, primary and paxos."""
    assert three[0].ask("KEYSPACE", "CREATE", "px", "MODE", "paxos", "DATABASE", 2) == "OK"
    assert three[0].ask("KEYSPACE", "CREATE", "p", "MODE", "primary", "DATABASE", 1) == "OK"
    three.wait_ready()
    return {"raft": 0, "primary": 1, "paxos": 2}


class WallClock:
    """The time of day of one server: clock.c reads the offset from a file that it keeps."""

    def __init__(self, shim, server):
        self.file = server.log + ".clock"
        self.seconds = 0
        self.jump(0)
        server.env.update(LD_PRELOAD=shim, CLOCK_OFFSET_FILE=self.file)

    def jump(self, seconds):
        self.seconds += seconds
        with open(self.file, "r+b" if os.path.exists(self.file) else "w+b") as f:
            f.write(self.seconds.to_bytes(8, sys.byteorder, signed=True))


@pytest.fixture(scope="session")
def wall_clock_shim(tmp_path_factory):
    if b"__asan_init" in open(clusters.SENNIT, "rb").read():
        pytest.skip("the sanitizers' runtime must be loaded first")
    shim = str(tmp_path_factory.mktemp("clock") / "clock.so")
    source = os.path.join(SYSTEM, "clock.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-o", shim, source, "-ldl"], check=True)
    return shim


@pytest.fixture
def wall_clock(wall_clock_shim):
    """wall_clock(server), before it is started: its own time of day."""
    return lambda server: WallClock(wall_clock_shim, server)


@pytest.fixture(scope="module")
def redis_port(tmp_path_factory):
    """A redis-server to compare with: version 7.0, or the program that SENNIT_REDIS names."""
    port = clusters.free_port()
    process = subprocess.Popen(
        [os.environ.get("SENNIT_REDIS") or program_of(DEBIAN), "--bind", "127.0.0.1",
         "--port", str(port), "--save", "", "--appendonly", "no",
         "--dir", str(tmp_path_factory.mktemp("redis"))],
        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    clusters.wait_until(lambda: not socket.create_connection(("127.0.0.1", port)).close(), 10)
    yield port
    process.kill()
    process.wait(10)
