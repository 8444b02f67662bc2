# SPDX-License-Identifier: Apache-2.0
"""Builds the image, and starts clusters from the Compose file and the Kubernetes manifests.

No container engine or Kubernetes cluster is involved. buildah builds the Dockerfile on a minimal
Debian root. The tests read each container's command, environment and mounts from the files, and run
the container with systemd-nspawn: as the image's user, with a read-only root, without io_uring, and
in its own network namespace. A hosts file takes the place of DNS.
"""
import base64
import json
import os
import re
import shutil
import socket
import ssl

import pytest
import yaml

from cluster import SENNIT, wait_until
from examples import run_block
from nspawn import Container, succeeds, write_hosts
from package import write_prebuilt_compiler
from roots import SOURCE, UNSHARE, copy_source, run

pytestmark = pytest.mark.long
each_image = pytest.mark.parametrize("image", ["bookworm", "trixie"], indirect=True,
                                     ids=["default", "trixie"])


class Image:
    def __init__(self, root, config):
        self.root, self.config = root, config
        self.uid, self.gid = map(int, config["User"].split(":"))

    def volume(self, path):
        """Creates a volume as Docker does, with the owner and mode that /data has in the image."""
        run("cp", "--archive", self.root / "data", path)
        return path

    def start(self, network, name, args, env, mounts):
        """`mounts` maps paths in the container to files. Only /data is writable."""
        binds = [f"--bind{'' if inside == '/data' else '-ro'}={outside}:{inside}"
                 for inside, outside in mounts.items()]
        enter = ["setpriv", f"--reuid={self.uid}", f"--regid={self.gid}", "--clear-groups",
                 "--no-new-privs", "--bounding-set=-all", "env", "-i", *self.config["Env"],
                 *(f"{key}={value}" for key, value in env.items())]
        return Container(
            self.root, network, name,
            ["--read-only", "--console=pipe", f"--hostname={name}",
             f"--chdir={self.config['WorkingDir']}", "--system-call-filter=~io_uring_setup",
             *binds], [*self.config["Entrypoint"], *(args or self.config["Cmd"])], enter)


@pytest.fixture(scope="module")
def image(roots, scratch, request):
    suite = getattr(request, "param", "bookworm")
    scratch = scratch / f"image-{suite}-{request.module.__name__}"

    def buildah(*args):
        return run(*UNSHARE, "--mount-proc", "buildah", "--storage-driver=vfs",
                   f"--root={scratch}/images", f"--runroot={scratch}/run", *args,
                   cwd=scratch / "context")

    copy_source(scratch / "context")
    buildah("from", "--name=base", "scratch")
    buildah("add", "base", roots.minimal(suite).path, "/")
    buildah("run", "--isolation=chroot", "base", "sh", "-c", "rm -r /var/lib/apt/lists/*")
    buildah("config", "--env=PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            "base")
    if binary := os.environ.get("SENNIT_PREBUILT"):
        write_prebuilt_compiler(scratch / "prebuilt", binary)
        buildah("add", "base", scratch / "prebuilt", "/prebuilt")
        buildah("config", "--env=CC=/prebuilt/cc", "base")
    buildah("commit", "--rm", "base", "localhost/debian")
    # The package of Debian 13 already tests an optimized build, in the same slice.
    noopt = "noopt" in os.environ.get("DEB_BUILD_OPTIONS", "") or suite == "trixie"
    buildah("build", "--isolation=chroot", "--network=host", "--pull-never", "--format=docker",
            "--build-arg=BASE=localhost/debian",
            *(["--build-arg=MESON_OPTIONS=-Dwhole=false -Doptimization=0"] if noopt else []),
            "-t", "sennit", "-f", "packaging/container/Dockerfile", ".")
    buildah("from", "--pull-never", "--name=sennit", "sennit")
    root = scratch / "image"
    run("cp", "--archive", buildah("mount", "sennit").strip(), root)
    (root / "etc/sennit").mkdir()  # An engine creates missing mount points.
    (root / "etc/hosts").touch()
    return Image(root, json.loads(buildah("inspect", "--type=image", "sennit"))["Docker"]["config"])


def wait_healthy(server):
    def healthy():
        status = server.exec("sennit", "status", "--server", "/data/admin.sock")
        assert "tolerates 1 more server failure" in status and "3 of 3 servers" in status
    wait_until(lambda: succeeds(healthy), 120, "a healthy cluster", every_s=0.5)


def run_setup(directory, text):
    """Runs the block of the manual that contains `text`, with the tested program on the PATH."""
    env = dict(os.environ, PATH=f"{os.path.dirname(SENNIT)}:{os.environ['PATH']}")
    run_block(lambda command: run("bash", "-ec", command.removeprefix("sudo "), cwd=directory,
                                  env=env), "install.md", text)


def redis_cli(network, name, login, *args):
    """Sends a command as the application, whose `password` and `ca.crt` are in `login`."""
    return run("redis-cli", "-h", network.host(name), "--tls", "--cacert", login / "ca.crt",
               "--user", "app", *args,
               env=dict(os.environ, REDISCLI_AUTH=(login / "password").read_text().strip())).strip()


def assert_hardened(network, name, login, dns_names):
    """Checks that `default` is disabled, and that the certificate covers each of `dns_names`."""
    context = ssl.create_default_context(cafile=login / "ca.crt")
    for dns_name in dns_names:
        with socket.create_connection((network.host(name), 6379), 30) as plain, \
                context.wrap_socket(plain, server_hostname=dns_name) as client:
            client.sendall(b"GET greeting\r\n")
            assert client.recv(100).startswith(b"-NOAUTH")


@each_image
def test_the_image_has_no_compiler_and_refuses_to_run_without_a_password(image, work, network,
                                                                         keep):
    assert image.uid != 0 and not (image.root / "usr/bin/gcc").exists()
    assert (image.root / "usr/local/share/doc/sennit/NOTICE").exists()
    assert list(image.root.glob("usr/lib/*/libcurl.so.4"))  # The server loads it at run time.
    server = keep(image.start(network, "s1", [], {}, {"/data": image.volume(work / "data")}))
    assert server.process.wait(60) == 2 and "there is no password" in server.log()


@each_image
def test_the_compose_file_forms_a_cluster(image, work, network, keep):
    project = shutil.copytree(SOURCE / "packaging/container", work / "project",
                              ignore=shutil.ignore_patterns("cluster", "secrets"))
    run_setup(project, "setup s1 s2 s3")
    compose = yaml.safe_load(run("docker-compose", "config", cwd=project))
    write_hosts(work / "hosts", network, {name: [name] for name in compose["services"]})
    login = project / "cluster/app"
    for name in compose["volumes"]:
        image.volume(work / name)

    def start(name):
        service = compose["services"][name]
        assert service["read_only"] and service.get("hostname", name) == name
        mounts = {"/etc/hosts": work / "hosts"}
        for volume, inside, _ in (text.split(":") for text in service.get("volumes", [])):
            mounts[inside] = work / volume  # The path of a bind mount is absolute.
        return keep(image.start(network, name, service.get("command"),
                                service.get("environment", {}), mounts))

    # The second round is `docker compose down` and `up`, which runs the init job again.
    for visits in ("1", "2"):
        *servers, init = (start(name) for name in ("s1", "s2", "s3", "init"))
        assert init.process.wait(120) == 0
        for server in servers:
            wait_until(lambda: succeeds(server.exec, *image.config["Healthcheck"]["Test"][1:]), 60,
                       "the health check", every_s=0.5)
        wait_healthy(servers[0])
        assert redis_cli(network, "s2", login, "INCR", "visits") == visits
        assert_hardened(network, "s2", login, ["s2", "localhost", "127.0.0.1"])
        assert "io_uring" not in servers[0].exec("ls", "-l", "/proc/1/fd")
        assert [server.stop() for server in servers] == [0, 0, 0]


def environment(container, fields):
    """Returns a container's variables, with $(NAME) expanded as Kubernetes does."""
    env = {}
    for entry in container.get("env", []):
        if "valueFrom" in entry:
            env[entry["name"]] = fields[entry["valueFrom"]["fieldRef"]["fieldPath"]]
        else:
            env[entry["name"]] = re.sub(r"\$\((\w+)\)", lambda m: env[m[1]], entry["value"])
    return env


def secret_volume(path, secret, mode=0o400, group=0):
    """Writes the files of a Secret with the owner and mode that Kubernetes gives them."""
    path.mkdir()
    for key, value in secret["data"].items():
        (path / key).write_bytes(base64.b64decode(value))
        (path / key).chmod(mode)
        os.chown(path / key, 0, group)
    return path


def test_the_kubernetes_manifests_form_a_cluster(image, work, network, keep):
    objects = yaml.safe_load_all((SOURCE / "packaging/kubernetes/sennit.yaml").read_text())
    spec = {item["kind"]: item["spec"] for item in objects}
    stateful, job = spec["StatefulSet"]["template"]["spec"], spec["Job"]["template"]["spec"]
    names = [f"sennit-{i}" for i in range(spec["StatefulSet"]["replicas"])]
    service = spec["StatefulSet"]["serviceName"]
    run_setup(work, "setup --kubernetes")
    secrets = {item["metadata"]["name"]: item for item in
               yaml.safe_load_all((work / "cluster/secret.yaml").read_text())}
    login = secret_volume(work / "app", secrets["sennit-app"])
    write_hosts(work / "hosts", network,
                {name: [f"{name}.{service}.shop.svc", f"{name}.{service}"] for name in names})

    def start(name, pod):
        container, = pod["containers"]
        volumes = work / name
        if not volumes.exists():
            (volumes / "data/lost+found").mkdir(parents=True)
            os.chown(volumes / "data", 0, pod["securityContext"]["fsGroup"])
            (volumes / "data").chmod(0o2775)
            source, = (volume["secret"] for volume in pod["volumes"])
            secret_volume(volumes / "secrets", secrets[source["secretName"]],
                          source["defaultMode"], pod["securityContext"]["fsGroup"])
        mounts = {mount["mountPath"]: volumes / mount["name"]
                  for mount in container["volumeMounts"]}
        env = environment(container, {"metadata.name": name, "metadata.namespace": "shop"})
        return keep(image.start(network, name, container.get("args"), env,
                                {**mounts, "/etc/hosts": work / "hosts"}))

    def probe(name, kind):
        container, = stateful["containers"]
        return succeeds(pods[name].exec, *container[kind]["exec"]["command"])

    pods = {name: start(name, stateful) for name in names}
    for name in names:
        wait_until(lambda: probe(name, "startupProbe"), 60)
        assert (probe(name, "livenessProbe"), probe(name, "readinessProbe")) == (True, False)
    assert start("init", job).process.wait(120) == 0
    wait_healthy(pods["sennit-0"])
    assert redis_cli(network, "sennit-1", login, "SET", "greeting", "hello") == "OK"
    assert_hardened(network, "sennit-1", login,
                    ["sennit", "sennit.shop", "sennit.shop.svc", "sennit.shop.svc.cluster.local",
                     f"sennit-1.{service}.shop.svc", f"sennit-7.{service}.shop.svc.cluster.local"])

    # The first pod loses its volume, and the init job runs again while that pod starts.
    pre_stop = stateful["containers"][0]["lifecycle"]["preStop"]["exec"]["command"]
    assert "warning" not in pods["sennit-0"].exec(*pre_stop)
    assert pods["sennit-0"].stop() == 0
    shutil.rmtree(work / "sennit-0")
    pods["sennit-0"] = start("sennit-0", stateful)
    assert start("init", job).process.wait(120) == 0
    wait_healthy(pods["sennit-0"])
    for name in names:
        wait_until(lambda: probe(name, "readinessProbe"), 60)
        assert redis_cli(network, name, login, "GET", "greeting") == "hello"
