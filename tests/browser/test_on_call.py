# SPDX-License-Identifier: Apache-2.0
"""What the dashboard shows to somebody who opens it after an alert."""
import json
import shutil

import pytest

from cluster import wait_until
from test_dashboard import browser, create, look, writing  # noqa: F401 (fixtures)

PHONE = {"width": 375, "height": 812}


def loss_outcomes(page, keyspace):
    """Returns the text of each region's cell in the Regions row of a keyspace."""
    cells = page.eval(f"""[...[...document.querySelectorAll('#regions tbody tr')]
        .find((row) => row.querySelector('.name')?.textContent === '{keyspace}')
        .querySelectorAll('td')].map((cell) => cell.innerText.split('\\n')[0])""")
    return dict(zip(page.texts("#regions thead th")[1:], cells))


def test_only_a_trial_cluster_is_offered_a_benchmark(browser, make_cluster):  # noqa: F811
    browser.open(make_cluster(1, http=True)[0].http_url)
    browser.wait_text("#keyspaces .hint", "sennit bench")
    assert browser.eval("""(async () => {
        const { maySuggestBench } = await import('./command.js');
        const real = await (await fetch('api/status')).json();
        const edit = (change) => ({keyspaces: real.keyspaces.map((k) => ({...k, ...change}))});
        return [
            {}, {password: true}, {tls_options: '--tls'}, {backups: [{}]},
            {servers: [{...real.servers[0], client: 'db1.example:6379'}]},
            edit({keys: 10000}), edit({mirror: {}}),
        ].map((change) => maySuggestBench({...real, ...change}));
    })()""") == [True] + 6 * [False]


@pytest.mark.slow
def test_charts_join_the_stored_hour_with_the_polls(browser, make_cluster):  # noqa: F811
    browser.open(make_cluster(1, http=True)[0].http_url)
    points = browser.eval("""(async () => {
        const { History } = await import('./history.js');
        const status = await (await fetch('api/status')).json();
        const history = new History();
        history.stored = [90, 45, 44.5, 15].map((minutes) => ({
            time_ms: status.time_ms - minutes * 60000, duration_ms: 30000,
            cluster: {requests: minutes * 60}}));
        history.record(status, 0);
        return history.cluster().points('requests').map((p) => [Math.round(p.x * 120), p.value]);
    })()""")
    assert points == [[29, 90], [30, 90], [31, 89], [90, None], [90, 30]]


@pytest.mark.long
def test_a_new_page_shows_the_earlier_traffic_of_a_failed_server(
        browser, make_cluster, look):  # noqa: F811
    viewer, busy, _ = make_cluster(3, http=True)

    def stored_requests():
        samples = json.loads(viewer.http_get("/api/history").text)["samples"]
        return sum(sample["cluster"]["requests"] for sample in samples)

    with writing(busy, "k"):
        wait_until(stored_requests, 120, every_s=0.5)
    busy.kill9()
    browser.open(viewer.http_url, **PHONE)
    assert browser.text("#overview .tile:first-child .peak").startswith("peak")
    assert browser.eval("document.querySelector('#keyspaces .line').getAttribute('d')")

    browser.wait_text("#health .sentence", f"{busy.name} is")
    assert browser.eval("document.querySelector('#health').nextElementSibling.id") == "servers"
    assert browser.texts("#servers tbody .name")[0] == busy.name
    assert browser.eval("document.querySelector('#servers .failed').getBoundingClientRect().bottom"
                        ) < PHONE["height"]
    assert "lost" not in browser.text("#topology")
    assert browser.text("#health").count("cannot tolerate") == 1
    assert browser.texts("#conflicts, #compare") == []
    look("server-down")
    browser.check_clean()


@pytest.mark.long
def test_the_regions_describe_the_cluster_as_it_is_now(browser, make_cluster, look):  # noqa: F811
    cluster = make_cluster(3, http=True, regions=["us", "ap", "eu"])
    browser.open(cluster[0].http_url)
    wait_until(lambda: loss_outcomes(browser, "default")["ap"] == "No effect", every_s=0.2)
    cluster[2].kill9()
    browser.wait_text("#health .sentence", "Region eu is down")

    def a_second_failure_stops_writes():
        outcomes = loss_outcomes(browser, "default")
        return outcomes["eu"] == "Region is down" and outcomes["ap"].startswith("Writes stop")
    wait_until(a_second_failure_stops_writes, every_s=0.2)
    look("region-down")
    cluster[1].kill9()
    wait_until(lambda: loss_outcomes(browser, "default")["us"] == "Writes already fail",
               every_s=0.2)
    browser.check_clean()


@pytest.mark.long
def test_stopped_jobs_and_differing_settings_appear(browser, make_cluster, look):  # noqa: F811
    cluster = make_cluster(3, http=True)
    create(cluster, {"copy": "MODE raft SHARDS 1 MIRROR yes"})
    with cluster[0].conn() as c:
        assert c("CLIENT", "IMPORT", "ON") == "OK"
        assert c("MIRROR", "APPLY", "copy:{0}feed/1", "", "1-1", "") == "OK"
        for kind in ("backup", "import"):
            assert c("BACKUP", "REPORT", f"my-{kind}", kind, int(c("TIME")[0]) * 1000) == "OK"
    assert cluster[2].ask("CONFIG", "SET", "request-timeout", "9s") == "OK"
    browser.open(cluster[0].http_url)
    browser.wait_text("#settings", "request-timeout")
    wait_until(lambda: browser.text("#backups").count("Stopped") == 3, 120, every_s=0.5)
    for name in ("my-backup", "my-import", "copy"):
        browser.wait_text("#problems", name)
    browser.wait_text("#health h2", "Needs attention")
    look("stopped-jobs")
    browser.check_clean()


@pytest.mark.slow
def test_an_earlier_gap_is_not_the_reason_for_a_failure(browser, make_cluster):  # noqa: F811
    server = make_cluster(1, http=True)[0]
    assert server.ask("BACKUP", "REPORT", "daily", "backup", 0, "access denied", "a gap") == "OK"
    browser.open(server.http_url)
    assert browser.texts("#backups small") == ["access denied"]


@pytest.mark.slow
def test_a_server_without_data_is_not_called_unreachable(browser, make_cluster):  # noqa: F811
    first, _, empty = make_cluster(3, http=True)
    empty.kill9()
    shutil.rmtree(empty.data)
    empty.start(join=first.advertised)
    browser.open(first.http_url)
    browser.wait_text("#servers", "Running without data")
    assert "sennit cluster replace s3" in browser.wait_text("#health", "running without data")


@pytest.mark.slow
def test_an_upgrade_that_is_not_final_is_a_note(browser, make_cluster):  # noqa: F811
    cluster = make_cluster(3, http=True, args=["--max-feature-level", "5"])
    browser.open(cluster[0].http_url)
    browser.wait_text("#notes", "CONFIG SET max-feature-level 6")
    browser.wait_text("#health h2", "Healthy")
    browser.check_clean()
