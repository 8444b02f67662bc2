# SPDX-License-Identifier: Apache-2.0
"""Runs systemd or a container's command in a root file system, with systemd-nspawn.

Each container has its own network namespace (tests/system/netns.py), mount namespace and cgroup.
The cgroup is a child of the test's cgroup. The machine that runs the test need not run systemd.
"""
import os
import pathlib
import signal
import subprocess
import tempfile

from cluster import wait_until
from roots import ENV, UNSHARE, run

ENTER_CGROUP = 'echo $$ >"$0/cgroup.procs"; exec "$@"'
# systemd-nspawn sees only its own cgroup, and keeps its state in a private /run.
MOUNT = 'mount -t cgroup2 cgroup2 /sys/fs/cgroup; mount -t tmpfs tmpfs /run; exec "$@"'


def new_cgroup():
    mount = run("findmnt", "--noheadings", "--first-only", "--types=cgroup2", "--output=TARGET")
    own = pathlib.Path("/proc/self/cgroup").read_text().split("0::")[1]
    return pathlib.Path(tempfile.mkdtemp(prefix="sennit-test-", dir=mount.strip() + own.strip()))


def write_hosts(path, network, names):
    """Writes a hosts file. `names` maps each host of `network` to its DNS names."""
    path.write_text("127.0.0.1 localhost\n" + "".join(
        f"{network.host(host)} {' '.join(aliases)}\n" for host, aliases in names.items()))


class Container:
    def __init__(self, root, network, name, options, command=(), enter=()):
        """`enter` is the command prefix that sets the user and the environment in the container."""
        network.host(name)
        self.name, self.enter = name, enter
        self.cgroup = new_cgroup()
        self.output = tempfile.TemporaryFile("a+", errors="replace")
        self.process = subprocess.Popen(
            ["sh", "-ec", ENTER_CGROUP, self.cgroup, *network.place(name),
             *UNSHARE, "--mount-proc", "--cgroup", "sh", "-ec", MOUNT, "sh",
             "systemd-nspawn", "--quiet", "--register=no", "--keep-unit", "--link-journal=no",
             "--resolv-conf=off", "--timezone=off", f"--directory={root}", f"--machine={name}",
             *options, *enter, *command],
            env={**ENV, "SYSTEMD_NSPAWN_LOCK": "0", "SYSTEMD_NSPAWN_TMPFS_TMP": "0",
                 # Concurrent containers would share one cgroup in a legacy hierarchy.
                 "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "1"},
            stdin=subprocess.DEVNULL, stdout=self.output, stderr=subprocess.STDOUT)

    def log(self):
        self.output.seek(0)
        return self.output.read()

    def _first_process(self):
        """Returns process 1 of the container, which is the child of systemd-nspawn."""
        nspawn = run("pgrep", "--parent", str(self.process.pid)).strip()
        return int(run("pgrep", "--newest", "--parent", nspawn))

    def exec(self, *command):
        """Runs a command in the running container. The command must succeed."""
        return run("nsenter", "--all", f"--target={self._first_process()}", *self.enter, *command,
                   env=ENV, timeout=300)

    def stop(self):
        """Stops the container as a container engine does, and returns the exit code."""
        os.kill(self._first_process(), signal.SIGTERM)
        return self.process.wait(120)

    def close(self):
        print(f"---- output of {self.name}\n{self.log()[-4000:]}")
        (self.cgroup / "cgroup.kill").write_text("1")
        self.process.wait()
        wait_until(lambda: "populated 0" in (self.cgroup / "cgroup.events").read_text())
        for directory, _, _ in os.walk(self.cgroup, topdown=False):
            os.rmdir(directory)


def succeeds(function, *args):
    try:
        function(*args)
    except AssertionError:
        return False
    return True


class Machine(Container):
    """A root that is booted with systemd."""

    def __init__(self, root, network, name):
        self.root = root
        (root / "etc/hostname").write_text(f"{name}\n")
        super().__init__(root.path, network, name, ["--boot", "--console=passive"])

    def wait_booted(self):
        wait_until(lambda: succeeds(self.sh, "systemctl is-active multi-user.target"), 120,
                   f"the boot of {self.name}", every_s=0.5)

    def sh(self, script):
        return self.exec("bash", "-ec", f"cd; {script}").strip()

    def show(self, unit, field):
        return self.sh(f"systemctl show --value --property={field} {unit}")

    def close(self):
        if self.process.poll() is None:
            succeeds(lambda: print(self.sh("journalctl --no-pager --lines=40 --unit='sennit*'")))
        super().close()
