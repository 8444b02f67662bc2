# SPDX-License-Identifier: Apache-2.0
"""Checks the packaging files without building anything."""
import pathlib
import re
import shutil

import pytest
import yaml
from kubernetes.client import models

from cluster import SENNIT, wait_until
from examples import block
from roots import SOURCE, run

MANIFESTS = SOURCE / "packaging/kubernetes/sennit.yaml"


def test_all_packages_have_the_version_of_the_program():
    version = re.search(r"\d+\.\d+\.\d+", run(SENNIT, "--version"))[0]
    assert (SOURCE / "debian/changelog").read_text().startswith(f"sennit ({version}) ")
    assert set(re.findall(r"image: sennit:(.*)", MANIFESTS.read_text())) == {version}
    chart = yaml.safe_load((MANIFESTS.parent / "chart/Chart.yaml").read_text())
    assert chart["version"] == chart["appVersion"] == version


def test_the_debian_package_lists_the_libraries_that_the_server_needs():
    def libraries(text):
        return set(re.findall(r"\S+-dev\b", text)) - {"libc6-dev"}
    assert libraries((SOURCE / "debian/control").read_text()) == \
        libraries(run(SOURCE / "scripts/deps.sh", "--list", "server"))


def test_the_package_claims_only_little_endian_architectures_with_64_bits():
    table = run("dpkg-architecture", "--list-known", "--match-bits=64", "--match-endian=little")
    claimed = re.search(r"(?m)^Architecture: (.*)", (SOURCE / "debian/control").read_text())[1]
    assert "amd64" in claimed.split() and set(claimed.split()) <= set(table.split())


@pytest.mark.parametrize("path, holder", [
    ("/usr/include/lua5.1/lua.h", "Lua.org, PUC-Rio"),
    ("/usr/share/doc/lua-bitop-dev/copyright", "Mike Pall"),
    ("/usr/include/xxhash.h", "Yann Collet"),
])
def test_the_notice_has_the_license_of_each_static_library(path, holder):
    def words(text):
        return " ".join(re.findall(r"\w+", text))
    original, notice = pathlib.Path(path).read_text(), (SOURCE / "NOTICE").read_text()
    terms = re.search(r"(Permission is hereby|Redistribution and use).*?"
                      r"(DEALINGS IN THE SOFTWARE|OF SUCH DAMAGE)", words(original))[0]
    assert holder in original and holder in notice and terms in words(notice)


def test_the_commands_before_a_restart_work_with_tls_and_without_the_user_default(make_cluster):
    cluster = make_cluster(3, tls="mutual")
    socket = f"{cluster[0].data}/admin.sock"
    for user in (["admin", "on", ">secret", "+@all", "~*"], ["default", "off"]):
        assert run("redis-cli", "-s", socket, "ACL", "SETUSER", *user) == "OK\n"
    wait_until(lambda: all("NOAUTH" in str(server.ask("GET", "key")) for server in cluster))

    pod, = check_manifests(MANIFESTS.read_text())[3].spec.template.spec.containers
    upgrade = block("upgrade.md", "systemctl restart").split("&&")[0].split()[1:]
    for _, *args in (upgrade, pod.lifecycle.pre_stop._exec.command):
        output = run(SENNIT, *(re.sub(r".*/admin\.sock", socket, arg) for arg in args))
        assert "safe to stop" in output and "warning" not in output


@pytest.mark.parametrize("tls", [True, False])
def test_a_probe_follows_the_config_file_but_does_not_depend_on_it(make_cluster, tmp_path, tls):
    server, = make_cluster(1, http=True, tls=tls)
    (tmp_path / "sennit.conf").write_text("tls-cert-file = tls.crt\ntls-key-file = tls.key\n")
    run(SENNIT, "probe", "live", env={"SENNIT_CONFIG": str(tmp_path / "sennit.conf"),
                                      "SENNIT_HTTP": f"127.0.0.1:{server.http_port}"})
    assert server.info().get("tls_failures_plain_text", "0") == "0"


@pytest.mark.parametrize("name", ["sennit.service", "sennit@.service"])
def test_systemd_accepts_the_units_and_rates_them_as_hardened(name, tmp_path):
    built = SOURCE / "build/packaging" / name
    if not built.exists():
        pytest.skip("build/ is not configured")
    unit = tmp_path / name.replace("@", "@b")
    unit.write_text(re.sub(r'(?m)^(Exec\w+)="[^"]*"', fr'\1="{SENNIT}"', built.read_text()))
    assert run("systemd-analyze", "verify", "--man=no", unit) == ""
    run("systemd-analyze", "security", "--offline=true", "--threshold=20", unit)  # 2.0 of 10


@pytest.mark.slow
def test_docker_compose_accepts_the_compose_file(tmp_path):
    shutil.copy(SOURCE / "packaging/container/compose.yaml", tmp_path)
    services = yaml.safe_load(run("docker-compose", "config", cwd=tmp_path))["services"]
    assert sorted(services) == ["init", "s1", "s2", "s3"]
    assert all(str(port).startswith("127.0.0.1:")
               for service in services.values() for port in service.get("ports", []))


def check_schema(value, kind, path):
    """Checks a value against a model of Kubernetes' Python client, which is generated from the
    OpenAPI schema. The model's constructor rejects missing fields."""
    if match := re.fullmatch(r"list\[(.*)\]", kind):
        assert isinstance(value, list), path
        return [check_schema(item, match[1], f"{path}[]") for item in value]
    if match := re.fullmatch(r"dict\(str, (.*)\)", kind):
        return {key: check_schema(item, match[1], f"{path}.{key}") for key, item in value.items()}
    if not hasattr(models, kind):
        assert kind in ("object", type(value).__name__), f"{path} must have the type {kind}"
        return value
    model = getattr(models, kind)
    names = {key: name for name, key in model.attribute_map.items()}
    assert set(value) <= set(names), f"{path} has unknown fields: {set(value) - set(names)}"
    return model(**{names[key]: check_schema(item, model.openapi_types[names[key]], f"{path}.{key}")
                    for key, item in value.items()})


def check_manifests(text):
    return [check_schema(item, item["apiVersion"].split("/")[-1].upper() + item["kind"],
                         item["kind"]) for item in yaml.load_all(text, yaml.CSafeLoader)]


def test_the_manifests_match_the_kubernetes_schema_and_each_other():
    budget, peers, clients, servers, _ = check_manifests(MANIFESTS.read_text())
    assert servers.spec.template.metadata.labels == servers.spec.selector.match_labels == \
        peers.spec.selector == clients.spec.selector == budget.spec.selector.match_labels
    assert servers.spec.service_name == peers.metadata.name
    assert peers.spec.publish_not_ready_addresses and peers.spec.cluster_ip == "None"
    assert servers.spec.pod_management_policy == "Parallel" and budget.spec.max_unavailable == 1


@pytest.mark.parametrize("right, wrong", [
    ("readinessProbe", "readynessProbe"), ('"yes"', "yes"), ("serviceName: sennit-peers", "")])
def test_the_schema_check_finds_mistakes(right, wrong):
    with pytest.raises((AssertionError, ValueError)):
        check_manifests(MANIFESTS.read_text().replace(right, wrong))
