# SPDX-License-Identifier: Apache-2.0
"""Builds the image, and starts a cluster from the Compose file.

No container engine is involved. buildah builds the Dockerfile on a minimal Debian root. The tests
read each container's command, environment and mounts from the file, and run the container with
systemd-nspawn: as the image's user, with a read-only root, without io_uring, and in its own network
namespace. A hosts file takes the place of DNS.
"""
import functools
import json
import os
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
    return build_image(roots, scratch, getattr(request, "param", "bookworm"))


@functools.cache  # test_kubernetes.py uses the same image.
def build_image(roots, scratch, suite):
    scratch = scratch / f"image-{suite}"

    def buildah(*args):
        return run(*UNSHARE, "--mount-proc", "buildah", "--storage-driver=vfs",
                   f"--root={scratch}/images", f"--runroot={scratch}/run", *args,
                   cwd=scratch / "context")

    copy_source(scratch / "context")
    buildah("from", "--name=base", "scratch")
    buildah("add", "base", roots.minimal(suite).path, "/")
    buildah("run", "--isolation=chroot", "base", "sh", "-c", "rm -r /var/lib/apt/lists/*")
    path = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
    if binary := os.environ.get("SENNIT_PREBUILT"):
        write_prebuilt_compiler(scratch / "prebuilt", binary)
        buildah("add", "base", scratch / "prebuilt", "/prebuilt")
        path = f"/prebuilt:{path}"
    buildah("config", f"--env=PATH={path}", "base")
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
    assert image.uid != 0 and not {"gcc", "clang-22"} & set(os.listdir(image.root / "usr/bin"))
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
