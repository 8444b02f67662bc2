# SPDX-License-Identifier: Apache-2.0
"""Operates a sennit cluster in one namespace of kube.py's cluster, as its user would."""
import base64
import concurrent.futures
import contextlib
import json
import re
import ssl
import threading
import uuid

from cluster import wait_until
from examples import run_block
from nspawn import succeeds
from retries import NotYet, retry_unless
from roots import SOURCE
from wire import Conn, Error

PATIENCE_S = 300
RETRYABLE = {"UNCERTAIN", "NOLEADER", "NOQUORUM", "TRYAGAIN"}


def definite(reply):
    """Returns the reply, or makes wait_until() try again after a temporary error."""
    retry_unless(not isinstance(reply, Error) or reply.code not in RETRYABLE, reply)
    return reply


class Installation:
    def __init__(self, kube, namespace):
        self.kube, self.namespace, self.dir = kube, namespace, kube.dir / namespace
        self.dir.mkdir()
        (self.dir / "packaging").symlink_to(SOURCE / "packaging")
        kube.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {
            "name": namespace, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}})
        self.follow_manual("setup --kubernetes")
        self.authority = self.dir / "cluster/app/ca.crt"
        self.acknowledged = 0

    def sh(self, script):
        return self.kube.sh(script, cwd=self.dir)

    def follow_manual(self, text):
        """Runs the block of the manual that contains `text`, for this namespace."""
        run_block(lambda command: self.sh(command.replace("shop", self.namespace)), "install.md",
                  text)

    def kubectl(self, *args):
        return self.kube.kubectl("--namespace", self.namespace, *args)

    def get(self, *args):
        return self.kube.get("--namespace", self.namespace, *args)

    def pods(self):
        return self.get("pods", "--selector=app.kubernetes.io/name=sennit")["items"]

    def sennit(self, *args, pod="sennit-0"):
        return self.kubectl("exec", pod, "--", "sennit", *args, "--server", "/data/admin.sock")

    def describe(self):
        """Prints what helps to explain a failure."""
        for args in (["get", "pods,pvc,pdb,jobs"], ["get", "events"],
                     *(["logs", "--tail=40", f"sennit-{i}"] for i in range(3))):
            succeeds(lambda: print(self.kubectl(*args)))

    def wait(self, condition, what):
        return wait_until(condition, PATIENCE_S, f"{what} in {self.namespace}", every_s=2)

    def wait_healthy(self, servers=3):
        """Waits until Kubernetes and sennit both report full health. Returns sennit's status."""
        def healthy():
            statuses = [pod["status"].get("containerStatuses", [{}])[0] for pod in self.pods()]
            retry_unless([s.get("ready") for s in statuses] == [True] * servers, statuses)
            retry_unless(succeeds(self.sennit, "cluster", "wait", "--timeout=0"), "replicas lag")
            try:
                status = json.loads(self.sennit("status", "--json"))
            except AssertionError as error:
                raise NotYet(error) from None
            retry_unless([s["state"] for s in status["servers"]] == ["active"] * servers, status)
            return status
        return self.wait(healthy, "a healthy cluster")

    def leader(self):
        return self.wait(lambda: next(
            (row["name"] for row in self.wait_healthy()["shards"]
             if (row["keyspace"], row["role"]) == ("default", "leader")), None), "a leader")

    def restarts(self):
        return sum(pod["status"]["containerStatuses"][0]["restartCount"] for pod in self.pods())

    def connect(self, address, name, user="app", password=None):
        """Returns a connection whose certificate has been verified for the DNS name."""
        with self.kube.inside():
            conn = Conn(6379, host=address)
        context = ssl.create_default_context(cafile=self.authority)
        conn.sock = context.wrap_socket(conn.sock, server_hostname=name)
        if user:
            password = password or (self.dir / "cluster" / user / "password").read_text().strip()
            reply = conn("AUTH", user, password)
            retry_unless(reply == "OK", reply)
        return conn

    def connect_pod(self, pod, *login):
        return self.connect(pod["status"]["podIP"],
                            f"{pod['metadata']['name']}.sennit-peers.{self.namespace}.svc", *login)

    def versions(self):
        return {re.search(r'sennit_build_info{version="(.*?)"', self.scrape(pod))[1]
                for pod in self.pods()}

    def scrape(self, pod):
        """Reads a pod's metrics as the chart's PodMonitor describes."""
        endpoint, = self.get("podmonitor", "sennit")["spec"]["podMetricsEndpoints"]
        port, = (port["containerPort"] for port in pod["spec"]["containers"][0]["ports"]
                 if port["name"] == endpoint["port"])
        name, source = endpoint["tlsConfig"]["serverName"], endpoint["tlsConfig"]["ca"]["secret"]
        (self.dir / "scrape.crt").write_bytes(
            base64.b64decode(self.get("secret", source["name"])["data"][source["key"]]))
        return self.sh(f"curl -sSf --cacert scrape.crt --resolve {name}:{port}:"
                       f"{pod['status']['podIP']} {endpoint['scheme']}://{name}:{port}/metrics")

    def _write(self, address, stop):
        """Appends 0, 1, 2, ... to a list. A request id makes each retry idempotent."""
        conn = None

        def append(request):
            nonlocal conn
            conn, used = None, conn or self.connect(address, f"sennit.{self.namespace}.svc")
            _, reply = used.pipeline([("CLIENT", "REQUEST", request),
                                      ("RPUSH", "numbers", self.acknowledged)])
            assert definite(reply) == self.acknowledged + 1
            conn = used
            return True

        while not stop.wait(0.05):
            request = uuid.uuid4().hex
            wait_until(lambda: append(request), PATIENCE_S, "a write", every_s=0.1)
            self.acknowledged += 1

    @contextlib.contextmanager
    def load(self):
        """Writes through the Service before, during and after the block. Then compares the data."""
        def wait_for_writes():
            goal = self.acknowledged + 20
            self.wait(lambda: self.acknowledged >= goal or writer.done(), "more writes")

        stop = threading.Event()
        with concurrent.futures.ThreadPoolExecutor() as pool:
            writer = pool.submit(self._write, self.get("service", "sennit")["spec"]["clusterIP"],
                                 stop)
            try:
                wait_for_writes()
                yield
                wait_for_writes()
            finally:
                stop.set()
            writer.result()
        self.assert_numbers("numbers")
        assert self.sennit("keyspace", "check", "default").count("healthy") == 3

    def assert_numbers(self, key):
        def compare(pod):
            with self.connect_pod(pod) as conn:
                numbers = definite(conn("LRANGE", key, 0, -1))
            assert numbers == [b"%d" % i for i in range(self.acknowledged)]
            return True

        for pod in self.pods():
            self.wait(lambda: compare(pod), "a read")
