# SPDX-License-Identifier: Apache-2.0
"""Runs a real Kubernetes cluster with three nodes, each in its own zone.

The cluster has etcd, the API server, the controller manager, the scheduler, kube-proxy and CoreDNS,
which scripts/kubernetes.sh installs. Each node has a kubelet, and Debian's containerd and runc.

All programs share one set of namespaces, and end with its first process. The network namespace has
no link and no route to the outside, so no program can contact another host. The cgroups are
children of the test's cgroups. A node is a mount namespace with its own /run and /var.
"""
import contextlib
import ctypes
import hashlib
import io
import json
import os
import pathlib
import re
import secrets
import shlex
import shutil
import signal
import subprocess
import tarfile
import tempfile

import pytest

from cluster import SENNIT, wait_until
from nspawn import succeeds
from roots import ENV, run

BIN = pathlib.Path(os.environ.get("SENNIT_KUBERNETES")
                   or os.path.expanduser("~/.cache/sennit/kubernetes")) / "bin"
ADDRESS = "10.250.0.1"  # Of the control plane and of all nodes.
SERVICES = "10.251.0.0/24"
ZONES = ("a", "b", "c")
VOLUMES_PER_NODE = 8
PROGRAMS = 20  # About as many run in the cluster.
PAUSE = "localhost/pause:1"
CGROUPS = pathlib.Path("/sys/fs/cgroup")
CLONE_NEWNET = 0x40000000
# A kubelet would change these settings for the whole machine, so it sees files with its values.
SYSCTLS = {"vm/overcommit_memory": 1, "vm/panic_on_oom": 0, "kernel/panic": 10,
           "kernel/panic_on_oops": 1, "kernel/keys/root_maxkeys": 1000000,
           "kernel/keys/root_maxbytes": 25000000}
CONTAINERD = f"""version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE}"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {{bin_dir = "/usr/lib/cni", conf_dir = "/run/cni-config"}}
"""


def program(name):
    """Returns the path of a program, or skips the test if it is not installed."""
    if not (BIN / name).exists():
        pytest.skip(f"{name} is not installed; run scripts/kubernetes.sh")
    return BIN / name


def skip_unless_supported():
    program("kubelet")
    if not shutil.which("containerd") or not os.path.exists("/usr/lib/cni/ptp"):
        pytest.skip("containerd or its network plugins are missing; run scripts/deps.sh long")
    if not (CGROUPS / "memory/tasks").exists():
        pytest.skip("the nodes need cgroup v1")


def new_cgroups():
    """Creates a child of this process's cgroup in each hierarchy. Returns them by mount point."""
    children = {}
    for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, own = line.split(":", 2)
        mount = CGROUPS / (controllers.removeprefix("name=") or "unified")
        if mount.exists():
            child = pathlib.Path(tempfile.mkdtemp(prefix="sennit-test-", dir=f"{mount}{own}"))
            for name in ("cpuset.cpus", "cpuset.mems") if controllers == "cpuset" else ():
                (child / name).write_text((child.parent / name).read_text())
            if (child / "cpu.shares").exists():
                # By default, all programs together would get the CPU time of one process.
                (child / "cpu.shares").write_text(str(PROGRAMS * 1024))
            children[mount] = child
    return children


def write_images(path, images):
    """Writes an archive as `docker save` does. `images` maps each image's name to its configuration
    and to the tar files of its layers."""
    def add(name, value):
        entry, content = tarfile.TarInfo(name), json.dumps(value).encode()
        entry.size = len(content)
        archive.addfile(entry, io.BytesIO(content))

    with tarfile.open(path, "w") as archive:
        digests, manifest = {}, []
        for layer in {layer for _, layers in images.values() for layer in layers}:
            digests[layer] = "sha256:" + hashlib.sha256(layer.read_bytes()).hexdigest()
            archive.add(layer, layer.name)
        for i, (name, (config, layers)) in enumerate(images.items()):
            add(f"{i}.json", {
                "os": "linux", "architecture": run("dpkg", "--print-architecture").strip(),
                "config": config,
                "rootfs": {"type": "layers", "diff_ids": [digests[layer] for layer in layers]}})
            manifest.append({"Config": f"{i}.json", "RepoTags": [name],
                             "Layers": [layer.name for layer in layers]})
        add("manifest.json", manifest)


class Kubernetes:
    def __init__(self, directory):
        self.dir = directory
        (directory / "logs").mkdir()
        self.env = {**ENV, "PATH": f"{BIN}:{os.path.dirname(SENNIT)}:{ENV['PATH']}",
                    "HOME": str(directory), "KUBECONFIG": str(directory / "kubeconfig")}
        self.cgroups = new_cgroups()
        enter = "".join(f"echo $$ >{child}/cgroup.procs; " for child in self.cgroups.values())
        # The first process executes the commands of start(), and exits at the end of its input.
        self.shell = subprocess.Popen(
            ["sh", "-ec", enter + "exec unshare --net --mount --pid --cgroup --ipc --uts --fork "
             "--kill-child --mount-proc bash -e"],
            cwd=directory, env=self.env, stdin=subprocess.PIPE, text=True)

    def close(self):
        self.shell.stdin.close()
        self.shell.wait()
        for child in self.cgroups.values():
            for directory, _, _ in os.walk(child, topdown=False):
                wait_until(lambda: os.rmdir(directory) is None, 60)

    def start(self, name, *command):
        """Starts a program in the cluster's namespaces."""
        print(shlex.join(map(str, command)), f"</dev/null >logs/{name} 2>&1 &",
              file=self.shell.stdin, flush=True)

    def write(self, name, content):
        (self.dir / name).parent.mkdir(parents=True, exist_ok=True)
        (self.dir / name).write_text(content if isinstance(content, str) else json.dumps(content))
        return self.dir / name

    def boot(self, images):
        """Starts the cluster. Each node imports the archive `images`, which must include PAUSE."""
        self._isolate()
        self._start_control_plane()
        for number, zone in enumerate(ZONES, 1):
            self._start_node(number, zone, images)
        wait_until(lambda: self._are_nodes_ready() and succeeds(
            self.kubectl, "get", "serviceaccount", "default"), 600, "ready nodes", every_s=2)
        self._add_volumes()

    def _are_nodes_ready(self):
        nodes = self.get("nodes")["items"]
        return len(nodes) == len(ZONES) and not any(node["spec"].get("taints") for node in nodes)

    def _isolate(self):
        mounts = {**self.cgroups, "/etc/resolv.conf": self.write("resolv.conf", ""),
                  **{f"/proc/sys/{name}": self.write(f"sysctl/{name}", f"{value}\n")
                     for name, value in SYSCTLS.items()}}
        print(*(f"mount --bind {source} {target}" for target, source in mounts.items()),
              "ip link set lo up", "ip link add nodes type bridge",
              f"ip address add {ADDRESS}/32 dev nodes", "ip link set nodes up",
              f"ip route add {SERVICES} dev nodes src {ADDRESS}",
              "echo 1 >/proc/sys/net/ipv4/ip_forward", "touch isolated",
              sep="\n", file=self.shell.stdin, flush=True)
        wait_until((self.dir / "isolated").exists, 60)
        self.network = f"/proc/{self.shell.pid}/ns/net"

    def _start_control_plane(self):
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=kubernetes",
            "-addext", f"subjectAltName=IP:{ADDRESS}", "-keyout", "api.key", "-out", "api.crt",
            cwd=self.dir)
        token = secrets.token_hex(16)
        self.write("tokens", f"{token},admin,admin,system:masters\n")
        config = self.write("kubeconfig", {
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
            "users": [{"name": "admin", "user": {"token": token}}],
            "clusters": [{"name": "test", "cluster": {
                "server": f"https://{ADDRESS}:6443",
                "certificate-authority": str(self.dir / "api.crt")}}]})
        config.chmod(0o600)
        self.start("etcd", "etcd", "--data-dir=etcd", "--unsafe-no-fsync")
        self.start("apiserver", "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379",
                   f"--bind-address={ADDRESS}", f"--advertise-address={ADDRESS}",
                   f"--service-cluster-ip-range={SERVICES}", "--token-auth-file=tokens",
                   "--tls-cert-file=api.crt", "--tls-private-key-file=api.key",
                   "--service-account-key-file=api.key", "--service-account-issuer=test",
                   "--service-account-signing-key-file=api.key",
                   "--kubelet-preferred-address-types=InternalIP",
                   "--feature-gates=PodTopologyLabelsAdmission=true")
        wait_until(lambda: succeeds(self.kubectl, "get", "--raw=/readyz"), 300, "the API server",
                   every_s=1)
        common = (f"--kubeconfig={config}", "--leader-elect=false", "--secure-port=0")
        self.start("controller-manager", "kube-controller-manager", *common,
                   "--node-monitor-grace-period=10m", "--flex-volume-plugin-dir=plugins")
        self.start("scheduler", "kube-scheduler", *common)
        self.start("proxy", "kube-proxy", common[0], "--hostname-override=node-a",
                   "--proxy-mode=nftables", "--conntrack-max-per-core=0", "--oom-score-adj=0")
        self.start("dns", "coredns", "-conf", self.write(
            "Corefile", f". {{\nbind {ADDRESS}\nkubernetes cluster.local {{\n"
            f"kubeconfig {config} test\n}}\n}}\n"))

    def _start_node(self, number, zone, images):
        name = f"node-{zone}"
        self.write(f"{name}/containerd.toml", CONTAINERD)
        self.write(f"{name}/pods.conflist", {"cniVersion": "0.4.0", "name": "pods", "plugins": [
            {"type": "ptp", "ipam": {"type": "host-local", "subnet": f"10.250.{number}.0/24",
                                     "routes": [{"dst": "10.250.0.0/15"}]}}]})
        self.write(f"{name}/kubelet.json", {
            "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
            "address": ADDRESS, "port": 10300 + number, "healthzPort": 0, "oomScoreAdj": 0,
            "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
            "authorization": {"mode": "AlwaysAllow"}, "makeIPTablesUtilChains": False,
            "clusterDNS": [ADDRESS], "clusterDomain": "cluster.local", "failSwapOn": False,
            "cgroupsPerQOS": False, "enforceNodeAllocatable": [], "volumePluginDir": "/run/plugins",
            "imageGCHighThresholdPercent": 100, "evictionHard": {"memory.available": "1Mi"}})
        self.start(name, "unshare", "--mount", "sh", "-ec", f"""
            cd {name}
            for d in lib log; do mkdir $d; mount --bind $d /var/$d; done
            mount -t tmpfs tmpfs /run
            install -D -t /run/cni-config pods.conflist
            containerd --config containerd.toml --log-level warn &
            until [ -S /run/containerd/containerd.sock ]; do sleep 0.1; done
            ctr --namespace k8s.io images import {images}
            exec kubelet --config kubelet.json --kubeconfig "$KUBECONFIG" --node-ip {ADDRESS} \\
                --hostname-override {name} --node-labels topology.kubernetes.io/zone={zone}""")

    def sh(self, script, **options):
        """Runs a script with helm, kubectl and sennit in the cluster's network. It must succeed."""
        return run("nsenter", f"--net={self.network}", "bash", "-ec", script,
                   **{"env": self.env, "cwd": self.dir, "timeout": 900, **options})

    def kubectl(self, *args):
        return self.sh(shlex.join(["kubectl", *map(str, args)]))

    def get(self, *args):
        return json.loads(self.kubectl("get", *args, "--output=json"))

    def create(self, *objects):
        self.kubectl("create", "-f", self.write(f"objects/{secrets.token_hex(8)}", {
            "apiVersion": "v1", "kind": "List", "items": objects}))

    def _add_volumes(self):
        """Offers empty volumes on each node. As on a new disk, root owns them."""
        def volume(zone):
            path = self.dir / f"volume-{secrets.token_hex(8)}"
            (path / "lost+found").mkdir(parents=True, mode=0o700)
            node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [f"node-{zone}"]}
            return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": path.name},
                    "spec": {"capacity": {"storage": "20Gi"}, "accessModes": ["ReadWriteOnce"],
                             "storageClassName": "local", "local": {"path": str(path)},
                             "nodeAffinity": {"required": {
                                 "nodeSelectorTerms": [{"matchExpressions": [node]}]}}}}
        self.create({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
            "metadata": {"name": "local", "annotations": {
                "storageclass.kubernetes.io/is-default-class": "true"}},
            "provisioner": "kubernetes.io/no-provisioner",
            "volumeBindingMode": "WaitForFirstConsumer"}, *map(volume, ZONES * VOLUMES_PER_NODE))

    @contextlib.contextmanager
    def inside(self):
        """Moves the calling thread into the cluster's network. Its new sockets stay there."""
        def enter(namespace):
            assert ctypes.CDLL(None).setns(namespace.fileno(), CLONE_NEWNET) == 0

        with open("/proc/thread-self/ns/net") as outside, open(self.network) as inside:
            enter(inside)
            try:
                yield
            finally:
                enter(outside)

    def kill(self, pod):
        """Sends SIGKILL to the first process of a pod's container."""
        container = pod["status"]["containerStatuses"][0]["containerID"].split("//")[1]
        procs = self.cgroups[CGROUPS / "memory"] / "k8s.io" / container / "cgroup.procs"
        for pid in procs.read_text().split():
            with contextlib.suppress(FileNotFoundError):  # A probe has ended.
                if re.search(r"(?m)^NSpid:.*\t1$", pathlib.Path(f"/proc/{pid}/status").read_text()):
                    os.kill(int(pid), signal.SIGKILL)
