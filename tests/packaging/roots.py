# SPDX-License-Identifier: Apache-2.0
"""Creates Debian root file systems with debootstrap, and runs commands in them.

Every command has its own mount and process namespaces. No mount is ever visible outside, and no
process survives the command, so a root is an ordinary directory that is safe to copy and delete.
"""
import fcntl
import hashlib
import pathlib
import shutil
import subprocess

from cluster import ROOT

SOURCE = pathlib.Path(ROOT)
UNSHARE = ["unshare", "--mount", "--pid", "--fork", "--kill-child"]
ENV = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root", "LANG": "C.UTF-8",
       "DEBIAN_FRONTEND": "noninteractive"}
APT = "apt-get -y -qq --no-install-recommends"


def run(*command, **options):
    """Returns the output of a command, including stderr. The command must succeed."""
    done = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, errors="replace",
                          **{"timeout": 3600, **options})
    assert done.returncode == 0, f"{command} exited with {done.returncode}:\n{done.stdout[-6000:]}"
    return done.stdout


def copy_source(target):
    """Copies the working tree, without the files that git ignores."""
    names = run("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", cwd=SOURCE)
    for name in filter(None, names.split("\0")):
        if (SOURCE / name).is_file():
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(SOURCE / name, target / name)


class Root:
    def __init__(self, path):
        self.path = path

    def __truediv__(self, name):
        return self.path / name

    def run(self, script):
        """Runs a shell script in the root, with the network of the test."""
        return run(*UNSHARE, "sh", "-ec", 'mount -t proc proc "$0/proc"; exec chroot "$0" "$@"',
                   self.path, "bash", "-ec", script, env=ENV)

    def copy(self, path):
        run("cp", "--archive", "--reflink=auto", self.path, path)
        return Root(path)


class Cache:
    """Creates each root once. Tests work in copies, so the directory can serve later runs."""

    def __init__(self, directory):
        self.directory = directory

    def _get(self, name, create):
        path, partial = self.directory / name, self.directory / f"{name}.partial"
        with open(self.directory / f"{name}.lock", "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not path.exists():
                shutil.rmtree(partial, ignore_errors=True)
                create(partial)
                partial.rename(path)
        return Root(path)

    def minimal(self, suite):
        def create(path):
            run(*UNSHARE, "--mount-proc", "debootstrap", "--variant=minbase", suite, path)
            (path / "etc/dpkg/dpkg.cfg.d/no-sync").write_text("force-unsafe-io\n")
            # As in an installed system. Debian 12 has Clang 22 only among its security updates.
            (path / "etc/apt/sources.list.d/security.list").write_text(
                f"deb http://deb.debian.org/debian-security {suite}-security main\n")
            Root(path).run("apt-get clean; apt-get update -qq")
        return self._get(suite, create)

    def with_systemd(self, suite):
        def create(path):
            self.minimal(suite).copy(path).run(
                f"{APT} install systemd-sysv man-db redis-tools; apt-get clean; : >/etc/machine-id")
        return self._get(f"{suite}-systemd", create)

    def with_ssh(self, suite):
        """Returns a root with systemd and an ssh server, but without Redis tools."""
        def create(path):
            self.with_systemd(suite).copy(path).run(
                f"{APT} purge redis-tools; {APT} install openssh-server; apt-get clean; "
                ": >/etc/machine-id")
        return self._get(f"{suite}-ssh", create)

    def builder(self, suite):
        """Returns a root with lintian and the build dependencies that debian/control lists."""
        control = (SOURCE / "debian/control").read_bytes()
        digest = hashlib.sha256(control.split(b"\n\n")[0]).hexdigest()[:8]

        def create(path):
            root = self.minimal(suite).copy(path)
            (root / "tmp/source/debian").mkdir(parents=True)
            (root / "tmp/source/debian/control").write_bytes(control)
            root.run(f"{APT} build-dep /tmp/source; {APT} install lintian; apt-get clean")
        return self._get(f"{suite}-builder-{digest}", create)
