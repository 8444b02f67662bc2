# SPDX-License-Identifier: Apache-2.0
"""The alert rules and the Grafana dashboard work with real servers and a real Prometheus."""
import contextlib
import json
import pathlib
import re
import subprocess
import urllib.parse
import urllib.request

import pytest

import sites
from cluster import ROOT, Cluster, free_port, run, wait_until
from retries import retry_unless

MONITORING = pathlib.Path(ROOT, "packaging", "monitoring")
MANUAL = pathlib.Path(ROOT, "docs", "operations")
RULES = (MONITORING / "sennit.rules.yml").read_text()
DASHBOARD = json.loads((MONITORING / "grafana-dashboard.json").read_text())
QUERIES = [target["expr"] for panel in DASHBOARD["panels"] for target in panel.get("targets", [])]
VARIABLES = {"$job": "sennit", "$keyspace": ".*", "$__rate_interval": "1m", "$__range": "1m"}


class Prometheus:
    """Runs Prometheus with the configuration that the manual prints, at shorter intervals."""

    def __init__(self, cluster, directory):
        rules = re.sub(r"(?m)^( +for:) (\d+)m$", r"\1 \2s", RULES)
        (directory / "sennit.rules.yml").write_text(rules)
        config, = re.findall(r"```yaml\n(.*?)```", (MANUAL / "monitor.md").read_text(), re.S)
        if not cluster.client_certificate:
            config = re.sub(r"(?m)^ +(scheme|tls_config|ca_file|cert_file|key_file):.*\n", "",
                            config)
        config = config.replace("15s", "500ms").replace("/usr/share/sennit/", "")
        targets = json.dumps([f"127.0.0.1:{server.http_port}" for server in cluster])
        (directory / "prometheus.yml").write_text(re.sub(r"\[.*\]", targets, config))
        self.address = f"127.0.0.1:{free_port()}"
        self.process = subprocess.Popen(
            ["prometheus", f"--config.file={directory}/prometheus.yml", "--log.level=warn",
             f"--storage.tsdb.path={directory}/data", f"--web.listen-address={self.address}"])

    def api(self, path, **parameters):
        url = f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        with urllib.request.urlopen(url, timeout=15) as response:
            return json.load(response)["data"]

    def query(self, expression):
        return self.api("query", query=expression)["result"]

    def firing(self):
        return {(alert["labels"]["alertname"],
                 alert["labels"].get("keyspace", alert["labels"].get("instance")))
                for alert in self.api("alerts")["alerts"] if alert["state"] == "firing"}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Three servers that have done everything that some metric needs in order to appear."""
    with Cluster(3, http=True, tls=True, args=("--tls-clients", "allow")) as cluster:
        sites.create(cluster, "cart")
        backup = tmp_path_factory.mktemp("backup") / "new"
        result = run("backup", "--server", f"127.0.0.1:{cluster[0].port}", backup)
        assert result.returncode == 0, result.stderr
        yield cluster


@pytest.fixture(scope="module")
def prometheus(cluster, tmp_path_factory):
    prometheus = Prometheus(cluster, tmp_path_factory.mktemp("prometheus"))
    try:
        wait_until(lambda: len(prometheus.query("up == 1")) == 3, 60, every_s=0.2)
        yield prometheus
    finally:
        prometheus.process.kill()
        prometheus.process.wait(10)


@pytest.mark.slow
@pytest.mark.parametrize("arguments", ["check rules --lint-fatal sennit.rules.yml",
                                       "test rules sennit.rules.test.yml"])
def test_promtool_accepts_the_rules(arguments):
    subprocess.run(["promtool", *arguments.split()], cwd=MONITORING, check=True)


def test_every_alert_has_a_runbook_section_and_a_test():
    alerts = re.findall(r"- alert: (\w+)", RULES)
    anchors = [alert.lower() for alert in alerts]
    assert re.findall(r"runbook_url: \S+/runbook\.md#(\w+)", RULES) == anchors
    runbook = (MANUAL / "runbook.md").read_text()
    assert sorted(re.findall(r'<a id="(\w+)">', runbook)) == sorted(anchors)
    for alert in alerts:
        # The section that follows the anchor names the alert, so that a search finds it.
        assert alert in runbook.split(f'<a id="{alert.lower()}">')[1].split("\n## ")[1]
    assert re.findall(r"(?m)^\| \[(Sennit\w+)", (MANUAL / "monitor.md").read_text()) == alerts
    tests = (MONITORING / "sennit.rules.test.yml").read_text()
    assert set(re.findall(r'alertname="(\w+)"', tests)) == set(alerts)


def test_the_dashboard_has_panels_with_the_metrics_of_every_alert():
    def metrics(text):
        return set(re.findall(r"\bsennit_\w+|\bup\b", text))

    alerts = re.findall(r"- alert: (\w+)\n +expr:(.*?)\n +(?:for|labels):", RULES, re.S)
    assert len(alerts) == RULES.count("- alert:")
    for alert, expression in alerts:
        panels = [panel for panel in DASHBOARD["panels"]
                  if re.search(rf"\b{alert}\b", panel.get("description", ""))]
        shown = metrics(" ".join(target["expr"] for p in panels for target in p["targets"]))
        # The conditions that only silence or restrict an alert need no panel.
        cause = re.sub(r"(?ms)^ {10}(unless|and on)\b.*", "", expression)
        assert metrics(cause) and metrics(cause) <= shown, alert


@contextlib.contextmanager
def jobs_reported(cluster):
    """Reports a mirror, a backup and a standby once, so that their metrics appear."""
    with cluster[0].conn() as c:
        assert c("KEYSPACE", "CREATE", "copy", "MODE", "raft", "SHARDS", 1, "MIRROR", "yes") == "OK"
        assert c("CLIENT", "IMPORT", "ON") == "OK"
        assert c("MIRROR", "APPLY", "copy:{0}feed/1", "", "1-1", "") == "OK"
        for kind in ("backup", "standby"):
            assert c("BACKUP", "REPORT", kind, kind, int(c("TIME")[0]) * 1000) == "OK"
    try:
        yield
    finally:
        assert cluster[0].ask("KEYSPACE", "DROP", "copy") == "OK"
        for kind in ("backup", "standby"):
            assert cluster[0].ask("BACKUP", "UNREGISTER", kind) == 1


@pytest.mark.slow
def test_a_server_has_every_metric_and_error_code_in_the_rules_and_the_dashboard(cluster):
    used = set(re.findall(r"\b(?:sennit|process)_\w+", RULES + json.dumps(DASHBOARD)))
    codes = "|".join(re.findall(r'code=~"(.*?)"', RULES)).split("|")
    assert len(used) > 20

    def nothing_is_missing():
        # Only the leader of a mirror's shard reports the metrics of the mirror.
        metrics = "".join(s.http_get("/metrics").text
                          for s in (cluster[0], cluster.wait_leader("copy")))
        missing = used - set(re.findall(r"(?m)^\w+", metrics))
        retry_unless(not missing, missing)
        retry_unless(not set(codes) - set(re.findall(r'code="(\w+)"', metrics)), codes)
        return 'le="0.1024"' in metrics
    with jobs_reported(cluster):
        wait_until(nothing_is_missing, every_s=0.2)


@pytest.mark.long
def test_prometheus_scrapes_over_https_with_a_client_certificate(make_cluster, tmp_path):
    secure = make_cluster(3, http=True, tls="mutual", directory=str(tmp_path))
    prometheus = Prometheus(secure, tmp_path)
    try:
        wait_until(lambda: len(prometheus.query("up == 1")) == 3, 60, every_s=0.2)
        assert len(prometheus.query('sennit_failures_tolerated{keyspace="default"}')) == 3
        assert [group for group in prometheus.api("rules")["groups"] if group["rules"]]
    finally:
        prometheus.process.kill()
        prometheus.process.wait(10)


@pytest.mark.long
def test_every_query_of_the_dashboard_returns_data(cluster, prometheus):
    waiting = {re.sub(r"\$\w+", lambda name: VARIABLES[name[0]], query) for query in QUERIES}

    def all_have_data():
        for command in (("SET", "word", "x"), ("GET", "word"), ("INCR", "word"),
                        ("KEYSPACE", "DIGEST", "default")):
            cluster[0].ask(*command)
        for query in list(waiting):
            if any(series["value"][1] != "NaN" for series in prometheus.query(query)):
                waiting.remove(query)
        retry_unless(not waiting, waiting)
        return True
    with jobs_reported(cluster):
        wait_until(all_have_data, every_s=0.5)
    for variable, value in zip(DASHBOARD["templating"]["list"][1:], ("sennit", "cart")):
        match, label = re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]).groups()
        assert value in prometheus.api(f"label/{label}/values",
                                       **{"match[]": match.replace("$job", "sennit")})


@pytest.mark.slow
def test_a_lost_majority_causes_one_critical_alert_that_ends_with_the_outage(cluster, prometheus):
    def firing():  # The machine that runs the tests may have a full or slow disk.
        return {alert for alert in prometheus.firing() if "Disk" not in alert[0]}
    wait_until(lambda: not firing(), every_s=0.2)
    expected = {("SennitNoLeader", None)}
    for server in cluster.servers[1:]:
        server.kill9()
        expected.add(("SennitDown", f"127.0.0.1:{server.http_port}"))

    def only_the_cause_is_critical():
        assert cluster[0].ask("SET", "word", "y") != "OK"
        errors = prometheus.query('rate(sennit_errors_total{code=~"NOLEADER|NOQUORUM"}[2m]) > 0')
        retry_unless(errors, "no error has been scraped")
        retry_unless(not expected - firing(), expected - firing())
        # The list includes pending alerts, so no other critical alert is about to fire.
        critical = [alert["annotations"].get("description")
                    for alert in prometheus.api("alerts")["alerts"]
                    if alert["labels"]["severity"] == "critical"]
        retry_unless(critical == ["Affected keyspaces: (meta) default"], critical)
        return True
    wait_until(only_the_cause_is_critical, 60, every_s=0.5)
    rules = prometheus.api("rules")["groups"][0]["rules"]
    assert {rule["health"] for rule in rules} == {"ok"}

    for server in cluster.servers[1:]:
        server.start()
    wait_until(lambda: not firing(), 60, every_s=0.2)
