# SPDX-License-Identifier: Apache-2.0
"""`sennit config reload`, which `systemctl reload` runs, reports what the server has refused."""
import os
import pathlib
import signal

import pytest

from certs import replace
from cluster import Server, free_port, run, wait_until
from releases import level_4


def reload(server, *options):
    return run("config", "reload", "--server", f"{server.data}/admin.sock", *options)


def assert_refused(server, *causes):
    done = reload(server)
    assert (done.returncode, done.stdout) == (1, "")
    assert all(str(cause) in done.stderr for cause in causes), done.stderr


@pytest.fixture
def server(tmp_path):
    server = Server("s1", str(tmp_path))
    yield server
    server.end()


def test_a_refused_file_fails_the_command_until_the_file_is_fixed(make_cluster, tmp_path):
    config, logs = tmp_path / "sennit.conf", tmp_path / "logs"
    logs.mkdir()
    config.write_text(f"audit-file = {logs}/audit.log\n")
    server, = make_cluster(1, tls=True, args=["--config", str(config)])
    certificate = pathlib.Path(server.certificate.cert)
    assert reload(server).returncode == 0

    replace(certificate, b"not a certificate")
    assert_refused(server, "cannot reload the TLS files", certificate)
    config.write_text("memory = much\n")
    logs.rename(tmp_path / "moved")
    assert_refused(server, certificate, f"{config}:1", f"cannot reopen the audit log {logs}")
    assert server.ask("PING") == "PONG"

    replace(certificate, server.certificate.chain)
    config.write_text("")
    assert_refused(server, "cannot reopen the audit log")
    logs.mkdir()
    assert reload(server).returncode == 0
    assert (logs / "audit.log").exists()


@pytest.mark.parametrize("awaits_init", [False, True])
def test_a_new_password_is_in_force_when_the_command_returns(server, tmp_path, awaits_init):
    password = tmp_path / "password"
    replace(password, b"old\n")
    server.args = ["--password-file", str(password)]
    server.start(f"{server.advertised},127.0.0.1:{free_port()}" if awaits_init else None)
    assert reload(server, "--wait").returncode == 0
    replace(password, b"new\n")
    assert reload(server).returncode == 0
    assert server.ask("AUTH", "new") == "OK"
    password.unlink()
    assert_refused(server, password)


def test_the_command_fails_without_a_server_and_with_an_argument(server):
    assert_refused(server, "admin.sock")
    assert run("config", "reload", "sennit.conf").returncode == 2


@pytest.mark.slow
def test_an_older_server_is_reloaded_with_sighup(server, tmp_path):
    password = tmp_path / "password"
    replace(password, b"old\n")
    server.binary, server.args = level_4(), ["--password-file", str(password)]
    server.start()
    wait_until(lambda: server.ask("AUTH", "old") == "OK" and "ready:" in server.log_text())
    done = run("config", "reload", "--server", f"127.0.0.1:{server.port}",
               "--password-file", password)
    assert done.returncode == 1 and "send SIGHUP" in done.stderr
    replace(password, b"new\n")
    assert "sent SIGHUP" in reload(server).stdout
    wait_until(lambda: server.ask("AUTH", "new") == "OK")


def test_sighup_does_not_kill_a_server_that_is_starting(server, tmp_path):
    config = tmp_path / "fifo"
    os.mkfifo(config)
    server.args = ["--config", str(config)]
    server.start()
    with open(config, "w"):  # The server waits for the end of its config file.
        server.process.send_signal(signal.SIGHUP)
    wait_until(lambda: server.ask("PING") == "PONG")
