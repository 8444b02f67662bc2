# SPDX-License-Identifier: Apache-2.0
"""Every subcommand connects with TLS and a user, and names the cause when that fails."""
import contextlib
import json
import os
import re
import shlex
import socket
import ssl
import subprocess
import threading

import pytest

from certs import Authority
from cluster import SENNIT, Cluster, free_port, run, wait_until
from test_cli import up  # noqa: F401

PASSWORD = "open sesame"


@pytest.fixture(scope="module")
def secure():
    """Three servers that require TLS, a client certificate and a named user."""
    with Cluster(3, http=True, tls="mutual") as cluster:
        first = cluster[0]
        cluster.password_file = os.path.join(cluster.directory, "it's a password")
        with open(cluster.password_file, "w", encoding="ascii") as f:
            f.write(PASSWORD + "\r\n")
        assert first.ask("ACL", "SETUSER", "ops", "on", f">{PASSWORD}", "~*", "+@all") == "OK"
        assert first.ask("ACL", "SETUSER", "app", "on", f">{PASSWORD}", "~key:*", "+get",
                         "+set") == "OK"
        assert first.ask("ACL", "SETUSER", "default", "off") == "OK"
        for server in cluster:
            wait_until(lambda: str(server.ask("PING")).startswith("NOAUTH"))
        yield cluster


def address(server):
    return ["--server", f"{server.host}:{server.port}"]


def options(cluster, user="ops"):
    return [*address(cluster[0]), *cluster[0].tls_cli_flags, "--user", user,
            "--password-file", cluster.password_file]


def ask(server, *args):
    with server.conn(user="ops", password=PASSWORD) as c:
        return c(*args)


def succeeds(*args, **kwargs):
    done = run(*args, **kwargs)
    assert done.returncode == 0, (args, done.stdout, done.stderr)
    return done.stdout


def fails(*args, code=1, **kwargs):
    done = run(*args, **kwargs)
    assert done.returncode == code, (args, done.stdout, done.stderr)
    assert PASSWORD not in done.stdout + done.stderr
    return done.stderr


def shell(command):
    path = f"{os.path.dirname(SENNIT)}:{os.environ['PATH']}"
    return subprocess.run(command, shell=True, cwd="/", env={**os.environ, "PATH": path},
                          input=PASSWORD + "\n", capture_output=True, text=True, timeout=30,
                          check=False)


# ---- success ----

@pytest.mark.slow
def test_every_subcommand_as_a_named_user(secure, tmp_path):
    def sennit(*args):
        return succeeds(*args, *options(secure))

    assert "already exists" in sennit("cluster", "init")
    sennit("keyspace", "create", "bank", "MODE", "raft", "SHARDS", 2)
    sennit("keyspace", "alter", "bank", "READ", "any")
    assert "bank" in sennit("keyspace", "list") and "raft" in sennit("keyspace", "info", "bank")
    # A warning would mean that a connection to another server failed.
    assert json.loads(sennit("cluster", "wait", "--json"))["warnings"] == []
    status = sennit("status")
    assert "3 of 3 servers" in status and "no load figures" not in status
    assert f"https://127.0.0.1:{secure[0].http_port}/" in status
    assert len(json.loads(sennit("cluster", "list", "--json"))) == 3
    sennit("cluster", "activate", "s3")

    # The value needs many TLS records, and more than a socket's buffer.
    values = {"bank:large": os.urandom(5 << 20), **{f"bank:{i}": b"%d" % i for i in range(20)}}
    for key, value in values.items():
        assert ask(secure[0], "SET", key, value) == "OK"
    assert isinstance(ask(secure[0], "LOCK", "ACQUIRE", "report", 60000), (int, list))
    assert "report" in sennit("lock", "list")
    sennit("cluster", "failover", "default", "s2")  # The backup must connect to another server.
    sennit("backup", tmp_path / "backup")
    sennit("keyspace", "flush", "bank")
    sennit("keyspace", "drop", "bank")
    wait_until(lambda: b"bank" not in ask(secure[0], "KEYSPACE", "LIST"))
    sennit("restore", "--keyspace", "bank", tmp_path / "backup")
    assert ask(secure[1], "MGET", *values) == list(values.values())


@pytest.mark.parametrize("load", ["--clients 9 --threads 2 --pipeline 16 --requests 1000",
                                  "--clients 2 --pipeline 4 --value 1000000 --requests 12",
                                  "--clients 2 --rate 2000 --open-loop --requests 100"])
def test_bench_needs_only_the_permissions_of_its_load(secure, load):
    result, = json.loads(succeeds("bench", *options(secure, "app"), *address(secure[1]), "--json",
                                  "--keys", 2, "--mix", "get=1,set=1", *load.split()))
    assert (result["requests"], result["errors"]) == (int(load.split()[-1]), 0)


def test_variables_replace_options_and_cause_no_warning(secure, one, tmp_path):
    env = {**os.environ, "SENNIT_USER": "ops\r", "SENNIT_PASSWORD_FILE": secure.password_file,
           "SENNIT_TLS": "yes", "SENNIT_SNI": "localhost",
           **{f"SENNIT_{name.upper()}": path for name, path in secure[0].tls_files.items()}}
    listing = ["keyspace", "list", *address(secure[0])]
    assert "default" in succeeds(*listing, env=env)
    assert "NOPERM" in fails(*listing, "--user", "app", env=env)
    assert "requires TLS" in fails(*listing, env={**env, "SENNIT_TLS": "no"})
    assert "SENNIT_TLS must be" in fails(*listing, env={**env, "SENNIT_TLS": "maybe"}, code=2)
    assert "unknown variable" not in run("config", "check", "--data", tmp_path, env=env).stderr

    # A password that is inherited from a server's environment breaks no command.
    inherited = {**os.environ, "SENNIT_PASSWORD_FILE": secure.password_file}
    succeeds("keyspace", "list", *address(one[0]), env=inherited)
    for file in secure.password_file, "/nonexistent":
        succeeds("keyspace", "list", "--server", f"{secure[0].data}/admin.sock",
                 env={**inherited, "SENNIT_PASSWORD_FILE": file})


def test_health_checks_need_no_certificate(secure):
    server = secure[0]
    http = ["--http", f"127.0.0.1:{server.http_port}"]
    container = {**os.environ, "SENNIT_HTTP": f"0.0.0.0:{server.http_port}",
                 "SENNIT_CACERT": "/nonexistent"}
    assert succeeds("probe", "live", env=container) == "ok\n"
    assert succeeds("probe", "ready", *server.tls_cli_flags, "--user", "ops",
                    env=container) == "ok\n"
    assert "unknown authority" in fails("probe", *http, "--tls")

    def curl(path, *args):
        return subprocess.run(
            ["curl", "-s", "--noproxy", "*", "-w", "%{http_code}", *args,
             "--cacert", secure.authority.cert, server.http_url + path],
            capture_output=True, text=True, check=False).stdout
    assert curl("/readyz?keyspace=default") == "ok\n200"
    for path in "/metrics", "/", "/api/status":
        assert re.fullmatch("a client certificate is required.*\n403",
                            curl(path, "--user", f"ops:{PASSWORD}"))
    assert server.http_get("/metrics").status == 200
    foreign = Authority(os.path.join(secure.directory, "foreign")).issue("client")
    assert curl("/metrics", "--cert", foreign.cert, "--key", foreign.key) == "000"


# ---- errors ----

COMMANDS = [("cluster wait", 3), *(pytest.param(*case, marks=pytest.mark.long) for case in [
    ("status", 3), ("keyspace list", 1), ("lock list", 1), ("cluster list", 1),
    ("cluster init --wait", 1), ("backup {}/b", 1), ("bench", 1)])]


@pytest.mark.parametrize("command,code", COMMANDS)
def test_an_error_names_its_cause_and_the_option(secure, one, tmp_path, command, code):
    def error(*args):
        text = fails(*command.format(tmp_path).split(), *args, code=code)
        assert "is a server running" not in text
        return text

    at, tls = address(secure[0]), secure[0].tls_cli_flags
    (tmp_path / "wrong").write_text("wrong")
    assert "the server requires TLS; add --tls" in error(*at)
    assert "does not use TLS on this port; omit --tls" in error(*address(one[0]), *tls)
    assert re.search("unknown authority.*--cacert",
                     error(*at, "--cacert", Authority(tmp_path, "other").cert))
    assert re.search("not valid for db7, but for .*localhost.*--sni",
                     error(*at, *tls, "--sni", "db7"))
    assert re.search("requires a client certificate.*--cert",
                     error(*at, "--cacert", secure.authority.cert))
    assert "--password-file" in error(*at, *tls)
    assert re.search("user 'ops'.*WRONGPASS.*--user and --password-file",
                     error(*at, *tls, "--user", "ops", "--password-file", tmp_path / "wrong"))
    if command != "bench":
        assert re.search(r"NOPERM.*'(\S+)' command\n.*ACL SETUSER app '?\+\1",
                         error(*options(secure, "app")))


def test_a_bad_client_certificate_and_bad_files(secure, tmp_path):
    listing = ["keyspace", "list", *options(secure)]
    foreign = Authority(tmp_path, "other").issue("ops")
    assert "does not trust the authority of the client certificate" in fails(
        *listing, "--cert", foreign.cert, "--key", foreign.key)
    expired = secure.authority.issue("expired", days=-1)
    assert "expired" in fails(*listing, "--cert", expired.cert, "--key", expired.key, code=2)
    assert foreign.key in fails(*listing, "--key", foreign.key, code=2)
    assert "/nonexistent" in fails(*listing, "--cacert", "/nonexistent", code=2)
    assert "needs a password" in fails("lock", "list", *address(secure[0]), "--user", "ops",
                                       *secure[0].tls_cli_flags)


@contextlib.contextmanager
def tls_server(leaf, prepare=lambda context: None):
    """Accepts one TLS connection. Yields the port, and a list that receives the SNI."""
    context, names = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), []
    context.load_cert_chain(leaf.cert, leaf.key)
    context.sni_callback = lambda _, name, __: names.append(name)
    prepare(context)

    def serve():
        with contextlib.suppress(OSError), listener.accept()[0] as plain_text:
            context.wrap_socket(plain_text, server_side=True).close()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(20)
        thread = threading.Thread(target=serve)
        thread.start()
        yield listener.getsockname()[1], names
        thread.join()


@pytest.mark.parametrize("host,certificate,sni,error", [
    ("localhost", {}, "localhost", "closed the connection|cannot send"),
    ("127.0.0.1", {"days": -1}, None, "has expired; check this machine's clock"),
    ("127.0.0.1", {"starts_in_days": 1}, None, "is not valid yet"),
    ("127.0.0.1", {"hosts": ["db1"]}, None, "not valid for 127.0.0.1, but for db1"),
    ("localhost", {"hosts": [], "common_name": "localhost"}, "localhost", "not valid for"),
    ("127.0.0.1", {"server": False}, None, "certificate is invalid")])
def test_the_server_is_verified(tmp_path, host, certificate, sni, error):
    authority = Authority(tmp_path)
    with tls_server(authority.issue("s1", **certificate)) as (port, names):
        text = fails("lock", "list", "--server", f"{host}:{port}", "--cacert", authority.cert)
    assert re.search(error, text) and names == [sni]


def test_a_missing_client_certificate_in_tls_1_2(tmp_path):
    def require(context):
        context.maximum_version, context.verify_mode = ssl.TLSVersion.TLSv1_2, ssl.CERT_REQUIRED

    authority = Authority(tmp_path)
    with tls_server(authority.issue("s1"), require) as (port, _):
        assert "requires a client certificate" in fails(
            "lock", "list", "--server", f"127.0.0.1:{port}", "--cacert", authority.cert)


@pytest.mark.long
def test_a_handshake_that_times_out(secure):
    with socket.create_server(("127.0.0.1", free_port())) as silent:
        assert "TLS handshake timed out" in fails(
            "probe", "--http", "%s:%d" % silent.getsockname(), *secure[0].tls_cli_flags)


def test_status_names_a_permission_that_it_lacks_on_the_servers(secure):
    assert ask(secure[0], "ACL", "SETUSER", "blind", "on", f">{PASSWORD}", "~*", "+@all",
               "-info") == "OK"
    wait_until(lambda: "ACL SETUSER blind +info" in run("status", *options(secure, "blind")).stdout)


# ---- printed commands ----

def test_a_hint_has_the_options_of_the_command(secure):
    text = fails("keyspace", "info", "nosuch", *options(secure))
    command, added = re.search(r"`(.*)`.*\n +add to that command:(.*)", text).groups()
    assert "default" in shell(command + added).stdout


def test_the_remedy_of_status_runs_as_printed(secure):
    for server in secure:
        assert ask(server, "CONFIG", "SET", "maxmemory", "50kb") == "OK"

    def remedy():
        command = json.loads(run("status", "--json", *options(secure)).stdout)["command"]
        return command if command.count("redis-cli") == 3 else None
    for command in wait_until(remedy, every_s=0.2).split(" && "):  # Each reads the password.
        assert command.count("--cacert") == 1
        assert shell(command).stdout.endswith("OK\n")
    wait_until(lambda: ask(secure[0], "SET", "a", "1") == "OK")


@pytest.mark.long
def test_the_remedy_of_the_dashboard_runs_as_printed(make_cluster):
    cluster = make_cluster(0, http=True, tls="mutual")
    servers = [cluster.new_server() for _ in range(2)]
    for server in servers:
        server.start(join=",".join(s.advertised for s in servers))

    def status():
        return json.loads(servers[0].http_get("/api/status").text)
    command = wait_until(lambda: status()["health"]["command"])
    assert command.endswith(status()["tls_options"]) and "--key" in shlex.split(command)
    assert f"add to that command: {status()['tls_options']}\n" in servers[0].log_text()
    assert "the cluster was created" in shell(command).stdout


@pytest.mark.slow
def test_up_with_tls(up, tmp_path):  # noqa: F811
    def start(*args):
        made = up(nodes=1, cwd=tmp_path, args=["--tls", "--dir", "it's here", *args])
        wait_until(lambda: "Ctrl-C stops" in made.text() or made.process.poll() is not None, 60)
        return made

    def run_printed_commands(made):
        commands = re.findall(r"(redis-cli -p .*?|\S+ status --server .*?) *$", made.text(), re.M)
        assert len(commands) == 7, made.text()
        for command in commands[:-1]:
            # The keyspace orders needs a second server.
            assert ("NOQUORUM" if "orders" in command else "OK\n") in shell(command).stdout
        assert "1 of 1 servers connected" in shell(commands[-1]).stdout

    certs = tmp_path / "it's here" / "certs"
    first = start()
    run_printed_commands(first)
    assert "requires TLS" in fails("lock", "list", "--server", f"127.0.0.1:{first.port}")
    redis_cli = f"redis-cli -p {first.port} --tls --cacert {shlex.quote(str(certs / 'ca.crt'))}"
    assert shell(f"{redis_cli} ACL SETUSER ops on '>{PASSWORD}' '~*' +@all").stdout == "OK\n"
    assert shell(f"{redis_cli} ACL SETUSER default off").stdout == "OK\n"
    assert first.stop() == 0
    files = {path.name: path.read_bytes() for path in certs.iterdir()}
    assert set(files) == {"ca.crt", "ca.key", "s1.crt", "s1.key"}
    assert (certs.parent / ".gitignore").exists()

    refused = start()
    assert refused.process.wait(20) == 1 and "--user" in refused.text()
    assert files == {path.name: path.read_bytes() for path in certs.iterdir()}

    succeeds("cert", "server", "s1", "--dir", certs, "--days", 1, "--overwrite")
    expiring = (certs / "s1.crt").read_bytes()
    (tmp_path / "password").write_text(PASSWORD)
    run_printed_commands(start("--user", "ops", "--password-file", tmp_path / "password"))
    assert (certs / "ca.crt").read_bytes() == files["ca.crt"]
    assert (certs / "s1.crt").read_bytes() != expiring
