# SPDX-License-Identifier: Apache-2.0
"""Every flag of `sennit server --help-all` by flag, file, CONFIG GET and CONFIG SET: a new one
is tried like the others."""
import os
import re

import pytest

from cluster import run, wait_until
from wire import Error, table, text

REDIS_NAMES = {"memory": "maxmemory", "data": "dir", "log-level": "loglevel",
               "wal-keep": "repl-backlog-size"}


def flags():
    names = re.findall(r"^  --([a-z-]+)", run("server", "--help-all").stdout, re.M)
    assert {"name", "memory", "insecure"} <= set(names)
    return names


def settings(server, *patterns):
    """CONFIG GET's answer as a table."""
    with server.conn(password="hunter2") as c:
        return {text(k): text(v) for k, v in table(c("CONFIG", "GET", *patterns)).items()}


@pytest.fixture(scope="module")
def secret_files(tmp_path_factory):
    folder = tmp_path_factory.mktemp("secrets")
    for name, secret in (("password", "hunter2"), ("secret", "swordfish")):
        (folder / name).write_text(secret + "\n")
    return folder


@pytest.fixture
def server(make_cluster, secret_files):
    s = make_cluster(0).new_server(zone="east", args=[
        "--memory", "300mb", "--maxclients", "77", "--request-timeout", "3s",
        "--replace-after", "20m", "--transfer-rate", "1000000", "--max-clock-skew", "250ms",
        "--wal-keep", "64mb", "--log-level", "debug",
        "--password-file", secret_files / "password",
        "--cluster-secret-file", secret_files / "secret"])
    s.start()
    wait_until(lambda: settings(s, "name"), 20)
    return s


def test_config_knows_every_flag_and_shows_no_secret(server):
    everything = settings(server, "*")
    for flag in flags():
        assert list(settings(server, flag)) == [flag]
        assert everything[flag] == settings(server, flag.upper())[flag]
        with server.conn(password="hunter2") as c:
            assert c("CONFIG", "SET", flag, everything[flag]) == "OK", flag
    for own, other in REDIS_NAMES.items():
        assert everything[other] == everything[own]
    assert everything["request-timeout"] == "3000"
    assert everything["memory"] == str(300 << 20)
    assert everything["password-file"].endswith("password")
    assert "hunter2" not in str(everything) and "swordfish" not in str(everything)


def test_what_config_get_tells_makes_the_same_server_from_a_file(server, tmp_path):
    before = settings(server, "*")
    assert server.terminate() == 0
    path = tmp_path / "sennit.conf"
    units = dict.fromkeys(("request-timeout", "replace-after", "max-clock-skew"), "ms")
    lines = [f"{flag} = '{before[flag]}{units.get(flag, '')}'  # {flag}" for flag in flags()
             if before[flag] != "" and flag != "config"]
    path.write_bytes(b"\xef\xbb\xbf" + "\r\n".join(lines).encode())
    server.command = lambda join=None: [server.binary, "server", "--config", str(path)]
    server.start()
    wait_until(lambda: settings(server, "name"), 20)
    after = settings(server, "*")
    assert after.pop("config") == str(path)
    before.pop("config")
    assert after == before


def test_numbers_without_a_unit_in_flags_and_config_set(server):
    """They mean the same, except that the time flags of 0.1.0 are in seconds."""
    numbers = {"memory": "314572800", "request-timeout": "4000", "replace-after": "3000",
               "transfer-rate": "5", "max-clock-skew": "100", "maxclients": "50"}
    with server.conn(password="hunter2") as c:
        for flag, value in numbers.items():
            assert c("CONFIG", "SET", flag, value) == "OK"
            assert settings(server, flag) == {flag: value}
        for flag, value in (("request-timeout", "5ms"), ("replace-after", "999ms"),
                            ("maxclients", "0"), ("max-clock-skew", "1s ")):
            reply = c("CONFIG", "SET", flag, value)
            assert isinstance(reply, Error)
            refused = run("server", f"--{flag}", value, "--data", os.path.join(server.data, "x"))
            assert refused.returncode == 2
            wanted = str(reply).split("argument must be ")[1].split(";")[0]
            assert f"--{flag} must be {wanted}" in refused.stderr
    assert server.terminate() == 0
    server.args += [word for flag, value in numbers.items() for word in (f"--{flag}", value)]
    server.start()
    wait_until(lambda: settings(server, "name"), 20)
    # 4000 seconds are above the maximum of request-timeout, so that stays in milliseconds.
    for flag, value in {**numbers, "replace-after": "3000000", "max-clock-skew": "100000"}.items():
        assert settings(server, flag) == {flag: value}
    assert "request-timeout has no unit and is read as 4s" in server.log_text()
    assert "replace-after has no unit and is read as 50m" in server.log_text()


def at_data(server, path, value):
    """The server with its data directory from a file's line."""
    path.write_text(f"data = {value}\n")
    command = server.command()
    at = command.index("--data")
    return [*command[:at], *command[at + 2:], "--config", str(path)]


@pytest.mark.parametrize("value", ["{}   # disk 2", '"{}"', "'{}' # disk 2"])
def test_a_data_directory_is_found_whatever_is_around_its_name(make_cluster, tmp_path, value):
    s = make_cluster(1)[0]
    assert s.ask("SET", "a", "1") == "OK"
    assert s.terminate() == 0
    command = at_data(s, tmp_path / "sennit.conf", value.format(s.data))
    s.command = lambda join=None: command
    s.start()
    wait_until(lambda: s.ask("GET", "a") == b"1", 20)


def test_data_in_a_directory_of_an_odd_name_are_not_begun_anew(make_cluster, tmp_path):
    """0.1.0 took the comment for a part of the name."""
    s = make_cluster(1)[0]
    assert s.ask("SET", "a", "1") == "OK"
    assert s.terminate() == 0
    odd = f"{s.data} # disk 2"
    os.rename(s.data, odd)
    command = at_data(s, tmp_path / "sennit.conf", odd)
    refused = run(*command[1:])
    assert refused.returncode == 2
    assert f"kept data in '{odd}'" in refused.stderr
    assert not os.path.exists(s.data)
    os.rename(odd, s.data)
    s.command = lambda join=None: command
    s.start()
    wait_until(lambda: s.ask("GET", "a") == b"1", 20)
