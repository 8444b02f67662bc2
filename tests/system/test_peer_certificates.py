# SPDX-License-Identifier: Apache-2.0
"""Separate files for the peer port, short lifetimes, chains with expired certificates, and how
servers report that they refuse each other's certificates."""
import datetime
import json
import os
import re
import shlex
import signal
import socket
import ssl
import time

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes

from certs import PEM, Authority, Certificate, replace
from cluster import Cluster, run, wait_until
from remedies import remedied
from test_certificates import check, is_refused, metric, presented_serial, settings, status
from test_cluster_jobs import wait_past

DAY_S = 86400


def peer_flags(leaf):
    return [word.replace("--tls-", "--tls-peer-") for word in leaf.server_flags()]


def config_set(server, flags):
    return server.ask("CONFIG", "SET", *(str(word).removeprefix("--") for word in flags))


def reissue(authority, issuer, days):
    """Returns another certificate for the name and key of `authority`, valid for `days` more."""
    end = datetime.datetime.utcnow() + datetime.timedelta(days=days)
    builder = x509.CertificateBuilder(
        issuer.subject, authority.subject, authority.private_key.public_key(),
        x509.random_serial_number(), end - datetime.timedelta(days=900), end)
    builder = builder.add_extension(x509.BasicConstraints(True, None), True)
    return builder.sign(issuer.private_key, hashes.SHA256()).public_bytes(PEM)


@pytest.fixture
def ca(tmp_path):
    return Authority(tmp_path)


# ---- the checks of the files ----

def test_a_public_certificate_needs_a_peer_certificate(ca, tmp_path):
    public = Authority(tmp_path, "public").issue("www", client=False)
    own = public.server_flags()[:4]
    alone = check(tmp_path, *public.server_flags())
    assert alone.returncode == 2 and "set tls-peer-cert-file" in alone.stderr
    result = check(tmp_path, *own, *peer_flags(ca.issue("s1")), "--print")
    assert (result.returncode, result.stderr) == (0, "")
    assert re.search(r"tls-peers +require", result.stdout)


def test_bad_peer_files_and_settings_are_refused(ca, tmp_path):
    leaf, other = ca.issue("s1"), Authority(tmp_path, "other")
    locked = peer_flags(ca.issue("locked", passphrase="sesame"))
    for flags, cause in (
            (peer_flags(leaf)[:4], "set tls-peer-ca-cert-file"),
            (peer_flags(leaf)[4:], "--tls-peer-ca-cert-file requires a certificate"),
            (leaf.server_flags() + peer_flags(leaf)[2:4], "set tls-peer-cert-file"),
            (peer_flags(leaf) + ["--tls-clients", "require"], "set tls-cert-file"),
            (leaf.server_flags() + peer_flags(other.issue("o"))[4:], "not issued by an authority"),
            (peer_flags(ca.issue("app", server=False)), "lacks the usage serverAuth"),
            (peer_flags(ca.issue("www", client=False)), "lacks the usage clientAuth"),
            (peer_flags(ca.issue("far", hosts=["db9"])), "does not cover 127.0.0.1"),
            (peer_flags(ca.issue("old", days=-1)), "CN=old expired on"),
            (locked + ["--tls-key-file-pass", "sesame"], "tls-peer-key-file-pass")):
        result = check(tmp_path, *flags)
        assert result.returncode == 2 and cause in result.stderr, (flags, result.stderr)
    result = check(tmp_path, *locked, "--print", peer_key_file_pass="sesame")
    assert result.returncode == 0 and "sesame" not in result.stdout


@pytest.mark.parametrize("age, left, warns", [
    (0, 6, False), (4, 2, False), (5, 1, True), (75, 15, False), (77, 13, True), (350, 15, False)])
def test_the_warning_depends_on_the_share_of_the_lifetime(ca, tmp_path, age, left, warns):
    leaf = ca.issue("s1", days=left, starts_in_days=-age)
    for flags in (leaf.server_flags(), peer_flags(leaf)):
        result = check(tmp_path, *flags)
        assert (result.returncode, "renew it" in result.stderr) == (0, warns)


def test_only_a_needed_certificate_of_a_chain_must_be_valid(ca, tmp_path):
    old_root, mid = Authority(tmp_path, "old", days=-1), Authority(tmp_path, "mid", issuer=ca)
    leaf, path = mid.issue("s1"), tmp_path / "chain.pem"
    trusting, public = {"ca_cert_file": ca.cert}, {"peers": "off"}
    for chain, options, code, message in (
            (mid.pem + reissue(ca, old_root, -1) + old_root.pem, trusting, 0, "ignored"),
            (mid.pem + reissue(ca, old_root, -1), public, 0, "ignored"),
            (reissue(mid, ca, -1) + mid.pem, trusting, 0, "ignored"),
            (reissue(mid, ca, 1) + mid.pem + reissue(ca, old_root, 1), trusting, 0, ""),
            (reissue(mid, ca, 1), trusting, 0, "renew it"),
            (reissue(mid, ca, -1), trusting, 2, "CN=mid expired on"),
            (reissue(mid, ca, -1), public, 2, "CN=mid expired on"),
            (mid.pem + reissue(ca, mid, 90), public, 0, "")):  # Each has signed the other.
        replace(path, leaf.pem + chain)
        result = check(tmp_path, cert_file=path, key_file=leaf.key, **options)
        assert result.returncode == code and message in result.stderr, result.stderr
        assert message or not result.stderr


def test_a_renewed_authority_causes_no_warning(ca, tmp_path):
    replace(tmp_path / "bundle", reissue(ca, ca, 1) + ca.pem)
    result = check(tmp_path, *ca.issue("s1").server_flags(), ca_cert_file=tmp_path / "bundle")
    assert (result.returncode, result.stderr) == (0, "")


def test_the_replication_certificate_of_redis_becomes_the_peer_certificate(ca, tmp_path):
    public, peer = ca.issue("www", client=False), ca.issue("peer", passphrase="hunter2")
    (tmp_path / "redis.conf").write_text(
        f"bind 127.0.0.1\nport 0\ntls-port 6379\ntls-replication yes\ntls-ca-cert-file {ca.cert}\n"
        f"tls-cert-file {public.cert}\ntls-key-file {public.key}\n"
        f"tls-client-cert-file {peer.cert}\ntls-client-key-file {peer.key}\n"
        "tls-client-key-file-pass hunter2\n")
    converted = run("config", "convert", tmp_path / "redis.conf")
    assert "hunter2" not in converted.stdout + converted.stderr
    assert "SENNIT_TLS_PEER_KEY_FILE_PASS" in converted.stderr
    (tmp_path / "sennit.conf").write_text(converted.stdout)
    result = check(tmp_path, "--config", tmp_path / "sennit.conf", peers="require",
                   peer_key_file_pass="hunter2")
    assert result.returncode == 0, result.stderr


# ---- one server with two certificates ----

@pytest.fixture(scope="module")
def split():
    """A server whose client port has a certificate without clientAuth, from another authority."""
    with Cluster(0, http=True, tls="mutual") as cluster:
        cluster.peer_authority = Authority(cluster.authority.directory, "peer-ca")
        server = cluster.new_server()
        server.certificate = cluster.authority.issue("s1", client=False)
        server.args = peer_flags(cluster.peer_authority.issue("peer"))
        server.start()
        cluster.wait_ready()
        yield cluster


def peer_port_serial(server, authority, leaf):
    """Returns the serial number that the peer port presents, or None if it refuses `leaf`."""
    with socket.create_connection((server.host, server.peer_port), 15) as raw:
        with authority.ssl_context(leaf).wrap_socket(raw, server_hostname=server.host) as s:
            serial = int(s.getpeercert()["serialNumber"], 16)
            try:
                s.sendall(bytes(64))  # A server that accepts `leaf` then closes without an alert.
                s.recv(1)
            except (ssl.SSLError, ConnectionError) as error:
                if "ALERT" in str(error):
                    return None
            return serial


def test_each_port_trusts_only_its_own_authority(split):
    server, clients, peers = split[0], split.authority, split.peer_authority
    assert peer_port_serial(server, peers, peers.issue("s2")) is not None
    assert peer_port_serial(server, peers, clients.issue("both-usages")) is None
    assert peer_port_serial(server, peers, peers.issue("app", server=False)) is None
    no_usages = Certificate(peers.directory, "no-usages", peers, [], 30)
    assert peer_port_serial(server, peers, no_usages) is None
    assert presented_serial(server) == server.certificate.serial
    assert is_refused(server, clients.ssl_context(peers.issue("s2")))


def test_the_peer_certificate_is_reloaded_and_reported(split):
    server, peers = split[0], split.peer_authority
    for age, left, warning_s in ((0, 6, 6 * DAY_S // 5), (85, 5, 14 * DAY_S)):
        new = peers.issue("peer", days=left, starts_in_days=-age)
        os.kill(server.pid, signal.SIGHUP)
        wait_until(lambda: int(str(server.info()["tls_peer_certificate_serial"]), 16) == new.serial)
        assert peer_port_serial(server, peers, new) == new.serial
        assert metric(server, 'sennit_certificate_renewal_timestamp_seconds{use="peer"}') == \
            new.expiry - warning_s
        assert ("the peer certificate of s1 expires on" in status(server)) == (age > 0)
    wait_until(lambda: f"{new.cert} has a certificate that expires" in server.log_text())
    for use, owner in (("server", server.certificate), ("authority", split.authority),
                       ("peer", new), ("peer_authority", peers)):
        assert metric(server, f'sennit_certificate_expiry_timestamp_seconds{{use="{use}"}}') == \
            owner.expiry
    refused = config_set(server, ["tls-peer-cert-file", "", "tls-peer-key-file", ""])
    assert "lacks the usage clientAuth" in str(refused)
    assert settings(server)["tls-peer-cert-file"] == new.cert


def test_suggested_commands_name_only_files_that_work(split):
    """Neither certificate of the server is valid for a client."""
    options = json.loads(split[0].http_get("/api/status").text)
    assert shlex.split(options["tls_options"]) == ["--tls", "--cacert", split.authority.cert]


def test_an_expired_certificate_of_a_chain_is_not_sent(split, tmp_path):
    """The client's chain has such a certificate too."""
    server, root = split[0], split.authority
    expired = reissue(root, Authority(tmp_path, "old", days=-1), -1)
    replace(tmp_path / "client.crt", split.client_certificate.pem + expired)
    replace(tmp_path / "server.crt", server.certificate.pem + expired)
    assert config_set(server, ["tls-cert-file", tmp_path / "server.crt"]) == "OK"
    assert int(server.info()["tls_certificate_expiry_timestamp_seconds"]) == \
        server.certificate.expiry
    result = run("keyspace", "list", "--server", f"{server.host}:{server.port}", "--cacert",
                 root.cert, "--cert", tmp_path / "client.crt", "--key",
                 split.client_certificate.key)
    assert result.returncode == 0, result.stderr
    assert config_set(server, ["tls-cert-file", server.certificate.cert]) == "OK"


def test_a_peer_certificate_alone_leaves_the_client_port_in_plain_text(make_cluster, ca):
    cluster = make_cluster(2, args=peer_flags(ca.issue("peer")))
    info = cluster[0].info()
    assert int(info["tls_peers_encrypted"]) > 0 and int(info["tls_peers_plain_text"]) == 0
    assert "tls_certificate_serial" not in info
    assert "requires a restart" in str(config_set(cluster[0], ca.issue("s1").server_flags()))


# ---- clusters ----

def restart(cluster, server):
    server.kill9()
    server.start()
    cluster.wait_ready()


@pytest.mark.slow
def test_a_running_cluster_changes_from_one_certificate_to_two(make_cluster, tmp_path):
    backups = tmp_path / "backups"
    cluster = make_cluster(3, tls=True, args=["--backup-to", str(backups)])
    peers, bundle = Authority(tmp_path, "peer-ca"), tmp_path / "bundle.crt"
    replace(bundle, cluster.authority.pem + peers.pem)

    def change(server, flags):
        assert config_set(server, flags) == "OK"
        server.args = [*server.args, *map(str, flags)]

    for server in cluster.servers:
        change(server, ["--tls-peer-ca-cert-file", bundle])
    for server in cluster.servers:
        change(server, peer_flags(peers.issue(server.name))[:4])
        if server is cluster[0]:
            restart(cluster, server)
    replace(bundle, peers.pem)
    for server in cluster.servers:
        server.certificate = cluster.authority.issue(server.name, client=False)
        change(server, server.certificate.server_flags())
    restart(cluster, cluster[1])

    assert all(int(s.info()["tls_plain_text_connections"]) == 0 for s in cluster.servers)
    wait_until(lambda: cluster[1].ask("SET", "k", "v") == "OK")
    wait_past(cluster, "backup-to", int(time.time() * 1000))
    result = run("cluster", "wait", "--server", f"127.0.0.1:{cluster[0].port}",
                 *cluster[0].tls_cli_flags)
    assert result.returncode == 0, result.stderr


def wait_for_authority_mismatch(server):
    """Waits until `sennit status` and the dashboard's headline blame only the authority."""
    def reports():
        health = json.loads(server.http_get("/api/status").text)["health"]
        texts = [health["headline"], health["help"] or "", status(server)]
        return texts if all(re.search("not trust|add the auth", text) for text in texts) else None

    for text in wait_until(reports, 30, f"{server.name} names the authority"):
        assert not re.search("network|partitioned|restart s", text), text


@pytest.mark.slow
def test_an_authority_mismatch_is_not_reported_as_a_network_fault(make_cluster, ca, tmp_path):
    cluster = make_cluster(3, http=True, args=peer_flags(ca.issue("peer")))
    s1, s2, s3 = cluster.servers
    new = Authority(tmp_path / "new", "new")
    flags = peer_flags(new.issue("peer"))
    assert config_set(s3, flags) == "OK"

    # The open connections between s1 and s3 still work, so s1 relays between s2 and s3.
    s2.kill9()
    s2.start()
    wait_for_authority_mismatch(s1)
    for server, other in ((s2, s3), (s3, s2)):
        line = f"cannot connect to server '{other.name}': {server.name} does not trust the auth"
        wait_until(lambda: line in server.log_text())

    s3.kill9()
    s3.args = flags
    s3.start()
    wait_for_authority_mismatch(s3)
    wait_for_authority_mismatch(s1)

    s3.kill9()
    wait_until(lambda: "not trust" not in status(s1), 30, "a stopped server has no TLS failure")
    s3.start()
    with remedied(s1, "tls_failure"):
        both = ca.pem + new.pem
        replace(ca.cert, both)
        replace(new.cert, both)
        wait_until(lambda: s3.ask("PING"))
        for server in cluster.servers:
            os.kill(server.pid, signal.SIGHUP)
    cluster.wait_ready()
    wait_until(lambda: "not trust" not in status(s1))
