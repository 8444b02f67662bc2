# SPDX-License-Identifier: Apache-2.0
"""The servers and the command line never allow more than the system's OpenSSL configuration."""
import socket
import ssl
import threading

import pytest

from certs import Authority
from cluster import run

AES_128, AES_256 = "ECDHE-ECDSA-AES128-GCM-SHA256", "ECDHE-ECDSA-AES256-GCM-SHA384"
WITHOUT_AEAD = "ECDHE-ECDSA-AES256-SHA384"

# A line of openssl.cnf -> the ciphers of TLS 1.2 that sennit may then use.
POLICIES = {
    "": {AES_128, AES_256},
    "MinProtocol = TLSv1.3": set(),
    "Protocol = ALL,-TLSv1.2": set(),
    f"CipherString = {AES_256}:{WITHOUT_AEAD}": {AES_256},
    f"CipherString = {WITHOUT_AEAD}": set(),
}


@pytest.fixture
def set_policy(tmp_path, monkeypatch):
    def apply(line):
        path = tmp_path / "openssl.cnf"
        path.write_text(f"openssl_conf = a\n[a]\nssl_conf = b\n[b]\nsystem_default = c\n[c]\n"
                        f"{line or 'MinProtocol = TLSv1'}\n")
        monkeypatch.setenv("OPENSSL_CONF", str(path))
    ssl.create_default_context()  # This process must load its own configuration first.
    return apply


def only_tls_1_2(context, cipher):
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(cipher)
    return context


def completes(context, sock, **options):
    try:
        with sock, context.wrap_socket(sock, **options):
            return True
    except OSError:
        return False


@pytest.mark.parametrize("policy", POLICIES)
def test_every_port_obeys_the_policy(make_cluster, set_policy, policy):
    set_policy(policy)
    cluster = make_cluster(1, tls=True, http=True)
    server, peer = cluster[0], cluster.authority.issue("peer")
    for port in (server.port, server.http_port, server.peer_port):
        accepted = {cipher for cipher in (AES_128, AES_256, WITHOUT_AEAD) if completes(
            only_tls_1_2(cluster.authority.ssl_context(peer), cipher),
            socket.create_connection(("127.0.0.1", port), 30), server_hostname="127.0.0.1")}
        assert accepted == POLICIES[policy], port


@pytest.mark.parametrize("policy", POLICIES)
def test_the_command_line_obeys_the_policy(tmp_path, set_policy, policy):
    authority = Authority(str(tmp_path / "certs"))
    leaf = authority.issue("server")
    context = only_tls_1_2(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), f"{AES_128}:{WITHOUT_AEAD}")
    context.load_cert_chain(leaf.cert, leaf.key)
    set_policy(policy)
    results = []
    with socket.create_server(("127.0.0.1", 0)) as listener:
        def serve():
            results.append(completes(context, listener.accept()[0], server_side=True))
        listener.settimeout(30)
        thread = threading.Thread(target=serve)
        thread.start()
        run("probe", "--http", "127.0.0.1:%d" % listener.getsockname()[1], "--tls",
            "--cacert", authority.cert)
        thread.join()
    assert results == [AES_128 in POLICIES[policy]]


@pytest.mark.parametrize("policy, flags, error", [
    ("MinProtocol = TLSv1.3", ["--tls-protocols", "TLSv1.2"], "tls-protocols allows only TLSv1.2"),
    ("MaxProtocol = TLSv1.2", ["--tls-protocols", "TLSv1.3"], "tls-protocols allows only TLSv1.3"),
    ("CipherString = DEFAULT:@SECLEVEL=5", [], "cannot be used")])
def test_settings_against_the_policy_are_refused(tmp_path, set_policy, policy, flags, error):
    leaf = Authority(str(tmp_path / "certs")).issue("server")
    set_policy(policy)
    done = run("config", "check", *leaf.server_flags(), *flags)
    assert done.returncode != 0 and error in done.stdout + done.stderr
