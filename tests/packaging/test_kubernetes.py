# SPDX-License-Identifier: Apache-2.0
"""Runs the Helm chart and the plain manifest on the real Kubernetes of kube.py.

The image is built from the Dockerfile. The image of 0.4.0 is that image with the old program.
"""
import concurrent.futures
import contextlib
import datetime
import json
import re
import shutil

import pytest
import yaml

import kube as kubes
import releases
import s3_servers
from examples import block
from installation import Installation
from roots import SOURCE, run
from test_containers import build_image

pytestmark = pytest.mark.long

CHART = "packaging/kubernetes/chart"
OLD, OLD_COMMIT = "0.4.0", "2d3e6a5d535ec6fc0ee36414489cc13f03b7d752"
NEW = yaml.safe_load((SOURCE / CHART / "Chart.yaml").read_text())["appVersion"]
# The nodes may have only two cores.
SMALL = {"resources": {"requests": {"cpu": "100m", "memory": "256Mi"}}}


def monitoring_type(kind):
    """Returns a definition of one of the Prometheus Operator's types, which accepts any fields."""
    group, plural = "monitoring.coreos.com", f"{kind.lower()}s"
    schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    return {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": f"{plural}.{group}"},
            "spec": {"group": group, "scope": "Namespaced",
                     "names": {"kind": kind, "plural": plural},
                     "versions": [{"name": "v1", "served": True, "storage": True,
                                   "schema": {"openAPIV3Schema": schema}}]}}


def write_images(directory, built):
    new, old = directory / "new.tar", directory / "old.tar"
    (directory / "old/usr/local/bin").mkdir(parents=True)
    shutil.copy(releases.level_5(), directory / "old/usr/local/bin/sennit")
    for layer, root in ((new, built.root), (old, directory / "old")):
        run("tar", "--create", "--numeric-owner", "--file", layer, "--directory", root, ".")
    images = {f"{repository}/sennit:{tag}": (built.config, layers)
              for repository in ("docker.io/library", "registry.example")
              for tag, layers in ((NEW, [new]), (OLD, [new, old]))}
    images[kubes.PAUSE] = ({"Entrypoint": ["/bin/sleep", "infinity"]}, [new])
    kubes.write_images(directory / "images.tar", images)
    return directory / "images.tar"


@pytest.fixture(scope="module")
def kube(roots, scratch):
    kubes.skip_unless_supported()
    s3_servers.program_of("rclone")
    directory = scratch / "kubernetes"
    directory.mkdir()
    images = write_images(directory, build_image(roots, scratch, "bookworm"))
    with contextlib.closing(kubes.Kubernetes(directory)) as cluster:
        cluster.boot(images)
        cluster.create(*map(monitoring_type, ("PodMonitor", "PrometheusRule")))
        cluster.kubectl("wait", "--for=condition=Established", "--timeout=5m", "crd", "--all")
        yield cluster


@pytest.mark.parametrize("values", [
    "{}",
    block("install.md", "secretName: s3"),
    """{replicas: 5, disruptionBudget: {enabled: false}, tls: {secretName: own},
        image: {tag: "7", pullPolicy: Always, pullSecrets: [{name: login}]},
        storage: {size: 1Ti, className: fast}, resources: {limits: {cpu: 4, memory: 64Gi}},
        settings: {max-feature-level: 5, cross-shard: no}, backup: {to: "s3://a/b", keep: 0},
        monitoring: {enabled: true, labels: {release: metrics}}, podLabels: {team: shop},
        podAnnotations: {a.example/b: "true"}, priorityClassName: system-cluster-critical,
        nodeSelector: {disk: ssd}, tolerations: [{key: database, operator: Exists}]}""",
], ids=["default", "manual", "all"])
def test_the_api_server_accepts_every_field(kube, values):
    kube.sh(f"set -o pipefail; helm template {SOURCE / CHART} -f {kube.write('values', values)} "
            ">rendered")
    check = "kubectl apply --dry-run=server --validate=strict --warnings-as-errors -f -"
    assert "statefulset.apps/sennit created" in kube.sh(f"{check} <rendered")
    with pytest.raises(AssertionError, match="unknown field"):
        kube.sh(f"sed s/readinessProbe/readynessProbe/ rendered | {check}")


def upgrade_the_old_manifest_with_kubectl(site):
    (site.dir / "old.yaml").write_text(
        run("git", "show", f"{OLD_COMMIT}:packaging/kubernetes/sennit.yaml", cwd=SOURCE))
    site.kubectl("apply", "-f", site.dir / "old.yaml")
    assert site.wait_healthy()["level"] == 5
    with site.load():
        site.follow_manual("rollout status")
        site.wait(lambda: site.wait_healthy()["level"] == 6, "the new feature level")
    site.kubectl("wait", "--for=condition=Complete", "--timeout=5m", "jobs", "--all")
    assert site.restarts() == 0

    address = site.pods()[0]["status"]["podIP"]
    for name in ("sennit", "sennit.plain", "sennit.plain.svc.cluster.local",
                 "sennit-7.sennit-peers.plain.svc.cluster.local"):
        with site.connect(address, name, user=None) as conn:
            assert conn("GET", "numbers").code == "NOAUTH"


def start_s3(site):
    (site.dir / "s3/backups").mkdir(parents=True)
    site.kube.start("s3", s3_servers.program_of("rclone"), "serve", "s3", site.dir / "s3",
                    f"--addr={kubes.ADDRESS}:9000", "--config=/dev/null", "--auth-key=key,secret")
    (site.dir / "s3.env").write_text(
        f"AWS_ENDPOINT_URL=http://{kubes.ADDRESS}:9000\nAWS_REGION=us-east-1\n"
        "AWS_ACCESS_KEY_ID=key\nAWS_SECRET_ACCESS_KEY=secret\n")


def evict(site, name):
    site.kubectl("create", f"--raw=/api/v1/namespaces/{site.namespace}/pods/{name}/eviction", "-f",
                 site.kube.write("eviction", {"apiVersion": "policy/v1", "kind": "Eviction",
                                              "metadata": {"name": name}}))


def drain_and_lose_the_volume(site, name):
    node = site.get("pod", name)["spec"]["nodeName"]
    site.wait(lambda: site.get("pdb", "sennit")["status"]["disruptionsAllowed"] == 1, "the budget")
    site.kubectl("cordon", node)  # The evicted pod cannot return, because its volume is local.
    evict(site, name)
    site.wait(lambda: {(pod["metadata"]["name"], pod["status"]["phase"]) for pod in site.pods()}
              >= {(name, "Pending")}, "the eviction")
    for other in {"sennit-0", "sennit-1", "sennit-2"} - {name}:
        with pytest.raises(AssertionError, match="disruption budget"):
            evict(site, other)

    volume = site.get("pvc", f"data-{name}")["spec"]["volumeName"]
    shutil.rmtree(site.kube.dir / volume)
    site.kubectl("delete", f"pvc/data-{name}", f"pod/{name}")
    site.kubectl("uncordon", node)
    site.wait_healthy()
    assert site.get("pvc", f"data-{name}")["spec"]["volumeName"] != volume


def restore_as_copy(site):
    location = ("s3://backups/shop", "--key-file", "/etc/sennit/backup.key")
    now = datetime.datetime.utcnow().isoformat(timespec="milliseconds") + "Z"
    site.wait(lambda: max(re.findall(r" to (\S+Z)", site.sennit("backup", "--list", *location)),
                          default="") > now, "the backup of the last write")
    site.sennit("restore", *location, "--keyspace", "default", "--as", "copy")


def upgrade_with_helm_then_crash_and_lose_a_volume(site):
    start_s3(site)
    values = yaml.safe_load(block("install.md", "secretName: s3"))
    values["image"]["tag"] = OLD
    (site.dir / "values.yaml").write_text(json.dumps({**values, **SMALL}))
    site.follow_manual("helm install")
    assert site.versions() == {OLD}

    with site.load():
        site.follow_manual("helm upgrade")
        assert site.versions() == {NEW} and site.restarts() == 0
        site.wait(lambda: re.search(r"full backup \d+: verified", site.kubectl(
            "logs", "--selector=app.kubernetes.io/name=sennit", "--tail=-1")), "a verified backup")
        site.kube.kill(site.get("pod", site.leader()))
        site.wait(lambda: site.restarts() == 1, "the restart")
        drain_and_lose_the_volume(site, site.leader())

    status = site.wait_healthy()
    assert status["level"] == 5  # The manual's upgrade sets max-feature-level.
    zones = {pod["metadata"]["name"]: pod["spec"]["nodeName"][-1] for pod in site.pods()}
    assert {server["name"]: server["zone"] for server in status["servers"]} == zones
    assert sorted(zones.values()) == list(kubes.ZONES)
    with site.connect_pod(site.pods()[0], "admin") as conn:
        assert conn("CONFIG", "GET", "notify-keyspace-events")[1] in (b"Ex", b"xE")
        assert conn("CONFIG", "GET", "maxmemory")[1] == b"%d" % 2**30  # Half of the pod's limit.
    restore_as_copy(site)
    site.assert_numbers("copy:numbers")


def use_other_certificates_more_users_and_more_servers(site):
    with open(site.dir / "cluster/kubernetes/users.acl", "a") as users:
        users.write("user reports on >secret ~* +@read\n")
    site.follow_manual("setup --kubernetes")
    site.sh("sennit cluster setup --kubernetes own --dir other; cd other/kubernetes; kubectl -n own"
            " create secret generic issued --from-file=tls.crt,tls.key,ca.crt")
    site.authority = site.dir / "other/app/ca.crt"
    values = {"tls": {"secretName": "issued"}, "monitoring": {"enabled": True}, **SMALL}
    (site.dir / "values.yaml").write_text(json.dumps(values))
    site.sh(f"helm install sennit {CHART} -n own -f values.yaml --set settings.max-feature-level=5")
    assert site.wait_healthy()["level"] == 5

    with site.load():
        site.sh(f"helm upgrade sennit {CHART} -n own -f values.yaml --set replicas=4")
        site.kubectl("rollout", "status", "statefulset/sennit")
        site.wait(lambda: site.wait_healthy(4)["level"] == 6, "the final upgrade")
    assert "sennit_build_info" in site.scrape(site.pods()[3])
    with site.connect_pod(site.pods()[3], "reports", "secret") as conn:
        assert conn("LLEN", "numbers") == site.acknowledged
        assert conn("DEL", "numbers").code == "NOPERM"


SCENARIOS = {"plain": upgrade_the_old_manifest_with_kubectl,
             "own": use_other_certificates_more_users_and_more_servers,
             "shop": upgrade_with_helm_then_crash_and_lose_a_volume}


@pytest.fixture(scope="module")
def scenarios(kube, request):
    """Starts each selected scenario in its namespace. They mostly wait, so they are concurrent."""
    def play(namespace):
        site = Installation(kube, namespace)
        try:
            SCENARIOS[namespace](site)
        except BaseException:
            site.describe()
            raise
        site.kubectl("delete", "statefulset", "sennit", "--wait=false")

    selected = (item.callspec.id for item in request.session.items
                if "scenarios" in item.fixturenames and item.module is request.module)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        yield {namespace: pool.submit(play, namespace) for namespace in selected}


@pytest.mark.parametrize("namespace", SCENARIOS)
def test_a_cluster_keeps_its_data(scenarios, namespace):
    scenarios[namespace].result()
