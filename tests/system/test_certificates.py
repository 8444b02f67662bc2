# SPDX-License-Identifier: Apache-2.0
"""Certificates: `sennit cert`, the checks of the TLS files, and reloading them."""
import os
import re
import signal
import socket
import ssl
import stat
import subprocess
import textwrap

import pytest
from cryptography.hazmat.primitives import serialization

from certs import PEM, Authority, replace
from cluster import SENNIT, Cluster, run, wait_until
from load import Load
from retries import retry_unless
from wire import Closed, Error, table, text

PASSPHRASE = 'open # "sesame'


def check(directory, *flags, **files):
    """Runs `sennit config check`. A keyword such as key_file stands for --tls-key-file."""
    named = [f"--tls-{name.replace('_', '-')}={value}" for name, value in files.items()]
    return run("config", "check", "--data", directory, *flags, *named)


def openssl(*args, **kwargs):
    return subprocess.run(["openssl", *map(str, args)], capture_output=True, text=True, timeout=30,
                          check=False, **kwargs)


def presented_serial(server, context=None):
    with server.conn(ssl_context=context or server.ssl_context) as c:
        retry_unless((reply := c("PING")) == "PONG", reply)
        return int(c.sock.getpeercert()["serialNumber"], 16)


def is_refused(server, context):
    try:
        presented_serial(server, context)
    except (ssl.SSLError, ConnectionError, Closed):
        return True
    return False


def metric(server, sample):
    metrics = server.http_get("/metrics").text
    return float(re.search(rf"(?m)^{re.escape(sample)} (\S+)$", metrics)[1])


def status(server):
    result = run("status", "--server", f"127.0.0.1:{server.port}", *server.tls_cli_flags)
    return " ".join(result.stdout.split())


@pytest.fixture
def ca(tmp_path):
    return Authority(tmp_path)


# ---- sennit cert ----

@pytest.fixture
def cert(tmp_path):
    def sennit_cert(*args, **kwargs):
        return run("cert", *args, cwd=tmp_path, **kwargs)
    assert sennit_cert("ca").returncode == 0
    return sennit_cert


def test_openssl_and_the_server_accept_what_sennit_cert_creates(cert, tmp_path):
    created = cert("server", "s1", "db1.example.com", "10.0.0.1", "fd00::1", "localhost")
    assert cert("client", "app", "spiffe://example.com/app", "--days", "36500").returncode == 0
    certs = tmp_path / "certs"

    def verifies(name, *options):
        return openssl("verify", "-x509_strict", "-auth_level", 3, "-CAfile", "ca.crt", *options,
                       f"{name}.crt", cwd=certs).returncode == 0
    for name in (("-verify_hostname", "db1.example.com"), ("-verify_ip", "10.0.0.1"),
                 ("-verify_ip", "fd00::1"), ("-verify_ip", "127.0.0.1")):
        assert verifies("s1", "-purpose", "sslserver", *name)
    assert not verifies("s1", "-verify_hostname", "db2.example.com")
    assert verifies("s1", "-purpose", "sslclient") and verifies("app", "-purpose", "sslclient")
    assert not verifies("app", "-purpose", "sslserver")
    assert "prime256v1" in openssl("x509", "-text", "-in", certs / "s1.crt").stdout
    assert {f.name: stat.S_IMODE(f.stat().st_mode) for f in certs.iterdir()} == {
        f"{name}.{end}": mode for name in ("ca", "s1", "app")
        for end, mode in (("crt", 0o644), ("key", 0o600))}

    (tmp_path / "conf").write_text("\n".join(re.findall(r"tls-\S+ = \S+", created.stdout)))
    checked = run("config", "check", "--config", "conf", "--print", cwd=tmp_path)
    assert (checked.returncode, checked.stderr) == (0, "")
    assert re.search(r"tls-peers +require", checked.stdout)

    shown = cert("show", "certs/s1.crt", "certs/app.crt").stdout
    serial = openssl("x509", "-noout", "-serial", "-in", certs / "s1.crt").stdout.split("=")[1]
    for expected in (serial, "db1.example.com, 10.0.0.1, fd00::1, localhost, 127.0.0.1, ::1\n",
                     "spiffe://example.com/app", "client only", "(in 365 days)", "(in 3650 days)"):
        assert expected in shown


def test_sennit_cert_replaces_files_only_on_request_and_only_completely(cert, tmp_path):
    certs = tmp_path / "certs"

    def files():
        return {f.name: f.read_bytes() for f in certs.iterdir()}
    assert cert("server", "s1").returncode == 0
    (certs / "s2.key").write_text("precious")
    before = files()
    for args in (["ca"], ["server", "s1"], ["client", "s1"], ["server", "s2"]):
        refused = cert(*args)
        assert refused.returncode == 1 and "already exists; add --overwrite" in refused.stderr
    for args in (["server", "ca", "--overwrite"], ["server", "../s3"], ["server", "s3", "db:6379"],
                 ["server", "s3", "a,DNS:b"], ["server", "s3", "10.0.0.256"], ["client", "a", "b"],
                 ["server", "s3", "0.0.0.0"], ["client", "x" * 65], ["ca", "--days", "0"]):
        assert cert(*args).returncode == 2, args
    # The key fits into this limit on the file size, but the certificate does not.
    full = subprocess.run(["prlimit", "--fsize=400", SENNIT, "cert", "server", "s1", "--overwrite"],
                          cwd=tmp_path, capture_output=True, text=True, check=False,
                          restore_signals=False)
    assert full.returncode == 1 and "cannot write certs/s1.crt" in full.stderr
    assert files() == before

    (certs / "s1.key").chmod(0o644)
    assert cert("server", "s1", "--overwrite").returncode == 0
    assert {name for name, content in files().items() if content != before[name]} == {
        "s1.crt", "s1.key"}
    assert stat.S_IMODE((certs / "s1.key").stat().st_mode) == 0o640
    assert "`sennit cert ca --dir none`" in cert("server", "s1", "--dir", "none").stderr


# ---- checking the files ----

def bad_files(ca, directory):
    """Yields the setting, the invalid file and the expected error."""
    good, other = ca.issue("good"), Authority(directory / "other")

    def file(name, content):
        replace(directory / name, content)
        return directory / name

    def both(name, issuer=ca, **options):
        leaf = issuer.issue(name, **options)
        return file(f"{name}.pem", leaf.chain + leaf.key_pem)

    os.mkfifo(directory / "fifo")
    for setting, pem in (("cert_file", good.pem), ("key_file", good.key_pem),
                         ("ca_cert_file", ca.pem)):
        yield setting, directory / "missing", "No such file"
        yield setting, directory, "is a directory"
        yield setting, directory / "fifo", "is a pipe"
        yield setting, file("empty", b""), "is empty"
        yield setting, file("large", pem + b"\n" * (1 << 20)), "at most 1 MB"
        yield setting, file("half", pem[:len(pem) // 2]), "half-written"
        yield setting, file("zeros", pem + bytes(4096)), "half-written"
    for length in (1, 8, 20, 200, len(ca.pem) - 2):
        yield "cert_file", file("chain", good.pem + ca.pem[:length]), "PEM block 2"
        yield "ca_cert_file", file("bundle", ca.pem + other.pem[:length]), "PEM block 2"
    yield "ca_cert_file", file("gap", other.pem[:200] + ca.pem), "block 1 has no END line"
    yield "ca_cert_file", file("headless", other.pem[200:] + ca.pem), "has no BEGIN line"
    yield "ca_cert_file", file("hole", ca.pem[:100] + ca.pem[165:]), "not a valid certificate"
    yield "ca_cert_file", file("crl", ca.pem + ca.pem.replace(b"CERTIFICATE", b"X509 CRL")), \
        "revocation list"
    yield "ca_cert_file", other.cert, "was not issued by an authority"
    yield "ca_cert_file", good.cert, "is not an authority"
    yield "ca_cert_file", Authority(directory, "old", days=-1).cert, "expired on"
    yield "cert_file", file("der", ssl.PEM_cert_to_DER_cert(good.pem.decode())), "such as DER"
    yield "cert_file", good.key, "contains no certificate"
    yield "key_file", good.cert, "contains no private key"
    yield "key_file", other.key, "does not match the certificate CN=good"
    yield "key_file", ca.issue("locked", passphrase="x").key, "set tls-key-file-pass"
    yield "both", both("expired", days=-1), "CN=expired expired on"
    yield "both", both("early", starts_in_days=1), "is not valid before"
    yield "both", both("foreign", other), "was not issued by an authority"
    yield "both", both("stale", Authority(directory, "mid", -1, ca)), "CN=mid expired on"
    yield "both", both("public", client=False), "lacks the usage clientAuth"
    yield "both", both("app", server=False), "lacks the usage serverAuth"
    yield "both", both("elsewhere", hosts=["db9"]), "does not cover 127.0.0.1, the peer address"
    yield "both", both("weak", rsa_bits=1024), "key too weak"


def test_config_check_names_each_bad_file_and_the_cause(ca, tmp_path):
    good = ["--tls-cert-file", tmp_path / "good.crt", "--tls-key-file", tmp_path / "good.key",
            "--tls-ca-cert-file", ca.cert]
    for setting, path, cause in bad_files(ca, tmp_path):
        files = {"cert_file": path, "key_file": path} if setting == "both" else {setting: path}
        result = check(tmp_path, *good, **files)
        assert result.returncode == 2, (setting, path)
        assert any(str(path) in line and cause in line for line in result.stderr.splitlines()), \
            (setting, cause, result.stderr)


def test_an_unreadable_key_is_reported_with_its_owner_and_mode(ca, tmp_path):
    leaf = ca.issue("s1")
    os.chmod(leaf.key, 0)
    as_user = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"] * (os.geteuid() == 0)
    result = subprocess.run([*as_user, SENNIT, "server", "--data", tmp_path / "data",
                             *leaf.server_flags()], capture_output=True, text=True, check=False,
                            timeout=30)
    assert result.returncode == 2 and not (tmp_path / "data").exists()
    assert f"{leaf.key} cannot be read: Permission denied" in result.stderr
    assert "mode 0000" in result.stderr


def test_settings_that_would_have_no_effect_are_refused(ca, tmp_path):
    leaf = ca.issue("s1")
    pair = {"cert_file": leaf.cert, "key_file": leaf.key}
    for settings, cause in (
            ({"clients": "require"}, "--tls-clients requires a certificate"),
            ({"peers": "allow"}, "--tls-peers requires a certificate"),
            ({"key_file": leaf.key}, "--tls-key-file requires a certificate"),
            ({"ca_cert_file": ca.cert}, "--tls-ca-cert-file requires a certificate"),
            ({"port": 6380}, "TLS uses the `client` address"),
            ({"protocols": "TLSv1.1"}, "must be TLSv1.2, TLSv1.3 or TLSv1.2 TLSv1.3"),
            (pair, "set tls-ca-cert-file, or give the peer port its own files"),
            ({**pair, "peers": "off", "auth_clients": "yes"}, "set tls-ca-cert-file"),
            ({**pair, "ca_cert_file": ca.cert, "auth_clients": "no", "auth_clients_user": "CN"},
             "requires client certificates")):
        result = check(tmp_path, **settings)
        assert result.returncode == 2 and cause in result.stderr, (settings, result.stderr)


def test_files_as_people_save_them_are_accepted(ca, tmp_path):
    mid = Authority(tmp_path, "mid", issuer=ca)
    leaf = mid.issue("s1", rsa_bits=2048)
    old_style = leaf.private_key.private_bytes(
        PEM, serialization.PrivateFormat.TraditionalOpenSSL,
        serialization.BestAvailableEncryption(PASSPHRASE.encode()))
    parts = [part.decode() for part in (leaf.pem, mid.pem, old_style)]
    whole, path = "".join(parts), tmp_path / "all.pem"
    for content in (whole.encode(), whole.encode("utf-16"),
                    b"\xfe\xff" + whole.encode("utf-16-be"), whole.replace("\n", "\r").encode(),
                    b"".join(p.replace("\n", "\r\n").encode("utf-8-sig") for p in parts),
                    "".join(p.strip() for p in parts).encode(), "".join(parts[::-1]).encode(),
                    textwrap.indent(whole, "    ").encode(), whole.replace("\n", " \n\n").encode(),
                    "".join(f"Bag Attributes\n# ---- Zürich\n{p}" for p in parts).encode()):
        replace(path, content)
        result = check(tmp_path, cert_file=path, ca_cert_file=ca.cert, key_file_pass=PASSPHRASE)
        assert (result.returncode, result.stderr) == (0, ""), content[:60]
    assert check(tmp_path, *leaf.server_flags(), ca_cert_file=mid.cert).returncode == 0


def test_risks_that_do_not_prevent_a_start_are_warnings(ca, tmp_path):
    leaf = ca.issue("s1", hosts=["db1"], days=3, starts_in_days=-27, client=False)
    os.chmod(leaf.key, 0o644)
    replace(tmp_path / "bundle", Authority(tmp_path, "old", days=-1).pem + ca.pem)
    result = check(tmp_path, *leaf.server_flags(), peers="off", ca_cert_file=tmp_path / "bundle")
    assert result.returncode == 0
    for warning in ("does not cover 127.0.0.1, the client address", "certificate that expires on",
                    "every user has access to the private key", "CN=old expired on"):
        assert warning in result.stderr


# ---- reloading ----

@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    config = tmp_path_factory.mktemp("config") / "sennit.conf"
    config.write_text("")
    with Cluster(1, http=True, tls=True, args=("--config", str(config))) as cluster:
        yield cluster


@pytest.fixture
def server(shared):
    """The shared server, with valid files and the default settings."""
    server = shared[0]
    replace(shared.authority.cert, shared.authority.pem)
    server.use_tls(shared.authority)
    flags = [flag.removeprefix("--") for flag in server.certificate.server_flags()]
    with server.conn() as c:
        assert c("CONFIG", "SET", *flags) == "OK"
        yield server
        replace(shared.authority.cert, shared.authority.pem)
        server.use_tls(shared.authority)
        assert c("CONFIG", "SET", *flags, "tls-auth-clients", "optional", "tls-key-file-pass", "",
                 "tls-protocols", "TLSv1.2 TLSv1.3", "tls-auto-reload-interval", "60s") == "OK"


def settings(server):
    return {text(k): text(v) for k, v in table(server.ask("CONFIG", "GET", "*")).items()}


def test_sighup_loads_a_new_certificate_and_keeps_connections(shared, server):
    reloads = int(server.info()["tls_reloads"])
    assert server.ask("CONFIG", "SET", "tls-cert-file", server.certificate.cert) == "OK"
    with server.conn() as old:
        new = shared.authority.issue("s1", days=5, starts_in_days=-85)
        os.kill(server.pid, signal.SIGHUP)
        wait_until(lambda: presented_serial(server) == new.serial)
        assert old("PING") == "PONG"
    info = server.info()
    assert int(info["tls_reloads"]) == reloads + 1
    assert int(info["tls_certificate_serial"], 16) == new.serial
    for use, expiry in (("server", new.expiry), ("authority", shared.authority.expiry)):
        assert metric(server,
                      f'sennit_certificate_expiry_timestamp_seconds{{use="{use}"}}') == expiry
    assert "the certificate of s1 expires on" in status(server)


def test_an_invalid_file_is_reported_everywhere_and_the_old_one_stays(shared, server):
    good, failures = server.certificate, 'sennit_reload_failures_total{file="tls"}'
    before = metric(server, failures)
    replace(good.cert, good.pem[:300])
    assert "half-written" in str(server.ask("CONFIG", "SET", "tls-cert-file", good.cert))
    os.kill(server.pid, signal.SIGHUP)
    error = wait_until(lambda: server.info().get("tls_reload_error"))
    assert error.startswith(f"{good.cert} is half-written")
    assert presented_serial(server) == good.serial
    assert error in server.log_text()
    wait_until(lambda: error in server.http_get("/api/status").text, 5)
    assert "s1 failed to reload a file" in status(server)
    assert metric(server, failures) == before + 2
    assert metric(server, 'sennit_reload_failed{file="tls"}') == 1

    replace(good.cert, good.pem)
    os.kill(server.pid, signal.SIGHUP)
    wait_until(lambda: "tls_reload_error" not in server.info())
    assert metric(server, 'sennit_reload_failed{file="tls"}') == 0
    assert "failed to reload" not in status(server)


def test_config_set_changes_everything_or_nothing(shared, server):
    new, before = shared.authority.issue("other"), settings(server)
    for pairs, cause in ((["tls-cert-file", new.cert], "does not match"),
                         (["tls-key-file", new.key], "does not match"),
                         (["tls-cert-file", ""], "must be a path"),
                         (["tls-ca-cert-file", ""], "set tls-ca-cert-file"),
                         (["tls-cert-file", "a\nb"], "control characters"),
                         (["tls-peers", "off"], "immutable")):
        reply = server.ask("CONFIG", "SET", "maxclients", "55", *pairs)
        assert isinstance(reply, Error) and cause in str(reply), reply
    assert settings(server) == before and "tls_reload_error" not in server.info()
    assert presented_serial(server) == server.certificate.serial

    changes = {"tls-key-file": new.key, "maxclients": "55", "tls-cert-file": new.cert,
               "tls-protocols": "TLSv1.3"}
    assert server.ask("CONFIG", "SET", *(word for pair in changes.items() for word in pair)) == "OK"
    assert presented_serial(server) == new.serial
    assert settings(server) == {**before, **changes}
    only_1_2 = shared.authority.ssl_context()
    only_1_2.maximum_version = ssl.TLSVersion.TLSv1_2
    assert is_refused(server, only_1_2)


def test_the_timer_follows_the_symbolic_links_of_a_kubernetes_secret(shared, server, tmp_path):
    def publish(version):
        leaf = shared.authority.issue(version)
        (tmp_path / version).mkdir()
        os.rename(leaf.cert, tmp_path / version / "tls.crt")
        os.rename(leaf.key, tmp_path / version / "tls.key")
        (tmp_path / "..data_tmp").symlink_to(version)
        os.rename(tmp_path / "..data_tmp", tmp_path / "..data")
        return leaf
    publish("first")
    for name in ("tls.crt", "tls.key"):
        (tmp_path / name).symlink_to(f"..data/{name}")
    assert server.ask("CONFIG", "SET", "tls-cert-file", str(tmp_path / "tls.crt"), "tls-key-file",
                      str(tmp_path / "tls.key"), "tls-auto-reload-interval", "100ms") == "OK"
    second = publish("second")
    wait_until(lambda: presented_serial(server) == second.serial, every_s=0.1)


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_an_old_session_does_not_outlive_its_authority(shared, server, tmp_path, version):
    removed = Authority(tmp_path)
    context = shared.authority.ssl_context(removed.issue("app", server=False))
    context.maximum_version = version

    def ping(session=None):
        with context.wrap_socket(socket.create_connection(("127.0.0.1", server.port), 15),
                                 server_hostname="localhost", session=session) as s:
            s.sendall(b"PING\r\n")
            assert s.recv(16) == b"+PONG\r\n" and not s.session_reused
            return s.session
    with server.conn() as c:
        replace(shared.authority.cert, shared.authority.pem + removed.pem)
        assert c("CONFIG", "SET", "tls-auth-clients", "yes") == "OK"
        assert is_refused(server, server.ssl_context)
        session = ping(ping())
        replace(shared.authority.cert, shared.authority.pem)
        assert c("CONFIG", "SET", "tls-ca-cert-file", shared.authority.cert) == "OK"
    with pytest.raises((ssl.SSLError, ConnectionError)):
        ping(session)


def test_only_health_checks_work_without_a_required_client_certificate(shared, server):
    def statuses():
        return [server.http_get(path).status
                for path in ("/livez", "/readyz", "/metrics", "/api/status", "/")]
    wait_until(lambda: server.http_get("/readyz").status == 200)
    assert server.ask("CONFIG", "SET", "tls-auth-clients", "yes") == "OK"
    assert statuses() == [200, 200, 403, 403, 403]
    assert run("probe", "live", "--http", f"127.0.0.1:{server.http_port}").returncode == 0
    server.ssl_context = shared.authority.ssl_context(shared.authority.issue("app", server=False))
    assert statuses() == [200] * 5


def test_the_passphrase_is_shown_nowhere(shared, server, tmp_path):
    locked = shared.authority.issue("locked", passphrase=PASSPHRASE)
    command = ["CONFIG", "SET", "tls-cert-file", locked.cert, "tls-key-file", locked.key,
               "tls-key-file-pass"]
    assert server.ask("CONFIG", "SET", "slowlog-log-slower-than", "0") == "OK"
    wrong = str(server.ask(*command, "not sesame"))
    assert f"{locked.key} cannot be decrypted" in wrong
    assert server.ask(*command, PASSPHRASE) == "OK"
    assert settings(server)["tls-key-file-pass"] == "(hidden)"
    assert server.ask(*command, "(hidden)") == "OK"
    assert presented_serial(server) == locked.serial
    assert server.ask("CONFIG", "REWRITE").startswith("OK")
    saved = check(tmp_path, "--print", "--config", settings(server)["config"])
    assert saved.returncode == 0, saved.stderr
    for output in (wrong, saved.stdout, saved.stderr, settings(server), server.info(),
                   server.log_text(), server.ask("SLOWLOG", "GET", "100"),
                   server.http_get("/api/status").text):
        assert "sesame" not in str(output)


def test_tls_cannot_be_turned_on_without_a_restart(one, ca):
    reply = one[0].ask("CONFIG", "SET", "tls-cert-file", ca.issue("s1").cert)
    assert isinstance(reply, Error) and "needs a restart" in str(reply)
    assert "tls_certificate_serial" not in one[0].info()


@pytest.mark.long
def test_the_restart_command_for_a_dead_server_has_no_passphrase(make_cluster):
    cluster = make_cluster(2, tls=True)
    cluster.add(args=("--tls-key-file-pass", "sesame"))
    for victim, has_command in ((cluster[1], True), (cluster[2], False)):
        cluster.wait_ready()
        victim.kill9()
        shown = wait_until(lambda: "unreachable" in (s := status(cluster[0])) and s, every_s=0.2)
        assert "sesame" not in shown and ("--tls-cert-file" in shown) == has_command, shown
        cluster.restart(victim)


@pytest.mark.long
def test_certificates_and_the_authority_are_replaced_under_load(make_cluster, tmp_path):
    cluster = make_cluster(3, tls="mutual")
    old, new = cluster.authority, Authority(tmp_path)
    old_context = cluster[0].ssl_context

    def reload(server):
        assert server.ask("CONFIG", "SET", "tls-ca-cert-file", old.cert) == "OK"

    def write_with_new_connections():
        for server in cluster:
            assert server.ask("INCR", "count") == len(steps) + 1
            steps.append(server)
        load.wait_acked(200)

    def set_clients(client, *authorities):
        context = authorities[0].ssl_context(client)
        context.load_verify_locations(cadata=b"".join(a.pem for a in authorities).decode())
        for server in cluster:
            server.ssl_context = context

    def renew_servers(authority):
        for server in cluster:
            leaf = authority.issue(f"{server.name}-next")
            replace(server.certificate.key, leaf.key_pem)
            replace(server.certificate.cert, leaf.pem)
            os.kill(server.pid, signal.SIGHUP)
            wait_until(lambda: presented_serial(server) == leaf.serial)
            write_with_new_connections()

    def trust(*authorities):
        replace(old.cert, b"".join(a.pem for a in authorities))
        for server in cluster:
            reload(server)
            write_with_new_connections()

    steps = []
    with Load(cluster, threads=6, pause_s=0.002) as load:
        renew_servers(old)
        set_clients(cluster.client_certificate, old, new)
        trust(old, new)
        renew_servers(new)
        set_clients(new.issue("client", server=False), new)
        trust(new)
    assert load.errors == {}
    old_context.load_verify_locations(new.cert)
    assert all(is_refused(server, old_context) for server in cluster)

    # The peer connections are still the original ones. A restart makes the others use their new
    # certificates and authorities for new connections.
    assert cluster[2].terminate() == 0
    cluster.restart(cluster[2])
    cluster.wait_ready()
    for server in cluster:
        load.check(server)
        assert server.info()["tls_authorities"] == "1"
    cluster.wait_equal_digests()
    print(f"{len(load.acked)} writes were acknowledged")
