# SPDX-License-Identifier: Apache-2.0
"""Checks what the Helm chart renders. test_kubernetes.py installs the chart."""
import json
import subprocess

import pytest
import yaml

from kube import program
from roots import SOURCE, run

CHART = SOURCE / "packaging/kubernetes/chart"


def template(values):
    return subprocess.run([program("helm"), "template", CHART, "--values=-"], input=values,
                          capture_output=True, text=True, check=False)


def render(values):
    """Returns the chart's objects by kind."""
    done = template(values)
    assert done.returncode == 0, done.stderr
    return {item["kind"]: item for item in yaml.load_all(done.stdout, yaml.CSafeLoader)}


def test_the_plain_manifest_is_current():
    run(program("helm"), "lint", "--strict", CHART)
    run(SOURCE / "tools/manifest.sh")


def test_settings_become_variables_with_the_text_of_the_values():
    servers = render("settings: {max-feature-level: 5, maxclients: 1000000, cross-shard: no, "
                     "wal-keep: 1gb, sentinel-master-name: $(DOMAIN)}")["StatefulSet"]
    env = servers["spec"]["template"]["spec"]["containers"][0]["env"]
    assert {entry["name"]: entry["value"] for entry in env[-5:]} == {
        "SENNIT_MAX_FEATURE_LEVEL": "5", "SENNIT_MAXCLIENTS": "1000000", "SENNIT_CROSS_SHARD": "no",
        "SENNIT_WAL_KEEP": "1gb", "SENNIT_SENTINEL_MASTER_NAME": "$$(DOMAIN)"}


@pytest.mark.parametrize("values, error", [
    ("replicas: 2", "replicas"),
    ("zones: {enable: true}", "enable"),
    ("backup: {to: /backups}", "/backups"),
    ("settings: {join: 'a:16379'}", "the chart sets 'join' itself"),
    ("settings: {advertise_peer: 'a:1'}", "unknown setting 'advertise_peer'"),
    ("settings: {NAME: a}", "unknown setting 'NAME'"),
    ("settings: {max-featur-level: 5}", "unknown setting 'max-featur-level'"),
    ("{zones: {enabled: true}, settings: {zone: a}}", "the chart sets 'zone' itself"),
    ("{backup: {to: 's3://a/b'}, settings: {backup-keep: 1h}}", "the chart sets 'backup-keep'"),
])
def test_wrong_values_are_refused(values, error):
    done = template(values)
    assert done.returncode != 0 and error in done.stderr.split("Error:")[1]


def test_monitoring_has_the_rules_and_the_dashboard_of_the_package(tmp_path):
    objects, folder = render("monitoring: {enabled: true}"), SOURCE / "packaging/monitoring"
    rules = objects["PrometheusRule"]["spec"]
    assert rules == yaml.load((folder / "sennit.rules.yml").read_text(), yaml.CSafeLoader)
    (tmp_path / "rules.yml").write_text(json.dumps(rules))
    run("promtool", "check", "rules", tmp_path / "rules.yml")
    assert objects["ConfigMap"]["data"] == {
        "sennit.json": (folder / "grafana-dashboard.json").read_text()}
