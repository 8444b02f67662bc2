# SPDX-License-Identifier: Apache-2.0
"""One incident from start to end: an alert fires, the dashboard says why, and its command helps."""
import contextlib

import pytest

from cluster import wait_until
from test_alerts import cluster, prometheus  # noqa: F401 (fixtures)
from test_dashboard import browser, look  # noqa: F401 (fixtures)
from test_status_api import running

COMMAND = "#health .command code"


@pytest.mark.long
def test_the_dashboard_explains_an_alert_and_its_commands_end_it(
        cluster, prometheus, browser, look):  # noqa: F811
    def alerts():
        return {name for name, _ in prometheus.firing()} & {"SennitNoLeader", "SennitDown"}

    def next_command(earlier):
        return wait_until(lambda: {browser.text(COMMAND)} - {"", *earlier}, 60, every_s=0.2).pop()

    survivor, *killed = cluster.servers
    for server in killed:
        server.kill9()
    wait_until(lambda: alerts() == {"SennitNoLeader", "SennitDown"}, 60, every_s=0.2)

    browser.open(survivor.http_url, ignoreHTTPSErrors=True)  # The test has its own authority.
    print(browser.wait_text("#health", "reads and writes to default fail"))
    look("incident")
    assert "sennit bench" not in browser.text("body")
    with contextlib.ExitStack() as started:
        commands = []
        for _ in killed:  # The page shows the command for one server at a time.
            commands.append(next_command(commands))
            started.enter_context(running(commands[-1]))
            print(commands[-1])
        print(browser.wait_text("#health", "Every keyspace is writable, and the cluster tolerates"))
        wait_until(lambda: not alerts(), 60, every_s=0.2)
        assert survivor.ask("SET", "word", "y") == "OK"
    browser.check_clean()
