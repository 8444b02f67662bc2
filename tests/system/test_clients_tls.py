# SPDX-License-Identifier: Apache-2.0
"""Client libraries work over TLS as an application's user, with a password or a certificate."""
import json
import os
import subprocess

import pytest
import redis
import redis.cluster
import redis.sentinel

from cluster import Cluster, wait_until

pytestmark = pytest.mark.long

HERE = os.path.dirname(os.path.abspath(__file__))
PASSWORD = "s3cret"
# The libraries need INFO and the commands with which they find the servers.
RULES = ("~*", "&*", "+@all", "-@dangerous", "+info", "+sentinel", "+keyspace|list")


@pytest.fixture(scope="module")
def secure():
    """Three servers that require TLS, and whose default user is disabled."""
    with Cluster(3, tls=True, args=["--tls-auth-clients-user", "CN"]) as cluster:
        assert cluster[0].ask("ACL", "SETUSER", "app", "on", f">{PASSWORD}", *RULES) == "OK"
        assert cluster[0].ask("ACL", "SETUSER", "worker", "on", *RULES) == "OK"
        assert cluster[0].ask("ACL", "SETUSER", "default", "off") == "OK"
        for server in cluster:
            wait_until(lambda: str(server.ask("PING")).startswith("NOAUTH"))
        yield cluster


@pytest.fixture(scope="module", params=["password", "certificate"])
def login(request, secure):
    """The user that a client must become, and the client's credentials."""
    if request.param == "password":
        return "app", {"cacert": secure.authority.cert, "user": "app", "password": PASSWORD}
    leaf = secure.authority.issue("worker", hosts=(), server=False)
    return "worker", {"cacert": secure.authority.cert, "cert": leaf.cert, "key": leaf.key}


@pytest.mark.parametrize("mode", ["standalone", "cluster", "sentinel"])
def test_redis_py(secure, login, mode):
    user, credentials = login
    names = {"cacert": "ssl_ca_certs", "cert": "ssl_certfile", "key": "ssl_keyfile",
             "user": "username", "password": "password"}
    options = {"ssl": True, "ssl_check_hostname": True, "socket_timeout": 15,
               **{names[name]: value for name, value in credentials.items()}}
    address = ("127.0.0.1", secure[1].port)
    if mode == "sentinel":
        sentinel = redis.sentinel.Sentinel([address], sentinel_kwargs=options, **options)
        client = sentinel.master_for("default")
    else:
        client = (redis.Redis if mode == "standalone" else redis.cluster.RedisCluster)(
            *address, **options)
    with client:
        assert client.acl_whoami() == user
        values = {f"py:{i}": os.urandom(i * 1000) for i in range(40)}
        pipeline = client.pipeline(transaction=False)
        for key, value in values.items():
            pipeline.set(key, value)
        assert all(pipeline.execute())
        assert {key: client.get(key) for key in values} == values
        with pytest.raises(redis.exceptions.NoPermissionError):
            client.flushall()


@pytest.mark.parametrize("script,mode", [
    ("ioredis.js", "plain"), ("ioredis.js", "cluster"), ("ioredis.js", "sentinel"),
    ("node_redis.js", "plain"), ("node_redis.js", "cluster"), ("node_redis.js", "replicas")])
def test_node_clients(secure, login, script, mode):
    credentials = login[1]
    password = [PASSWORD] if "password" in credentials else []
    done = subprocess.run(
        ["node", os.path.join(HERE, script), mode, str(secure[1].port), *password],
        env={**os.environ, "CLIENT_SECURITY": json.dumps(credentials)}, capture_output=True,
        text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_redis_cli(secure, login):
    user, credentials = login
    flags = [word for name, value in credentials.items()
             for word in ("--pass" if name == "password" else f"--{name}", value)]
    done = subprocess.run(["redis-cli", "-p", str(secure[2].port), "--tls", *flags, "ACL",
                           "WHOAMI"], capture_output=True, text=True, timeout=60, check=True)
    assert done.stdout == f"{user}\n"
