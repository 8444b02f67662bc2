# SPDX-License-Identifier: Apache-2.0
"""A server that cannot start says why and what to do; 1: at run time, 2: wrong use."""
import os
import signal
import shutil
import socket
import subprocess

import pytest
import redis

from cluster import IO_THREAD_FILES, SENNIT, free_port, run, wait_until


def refuses(code, words, *args):
    done = run("server", *args)
    assert done.returncode == code, (done.returncode, done.stderr)
    for word in words:
        assert word in done.stderr, done.stderr
    return done.stderr


def places(tmp_path):
    return ["--data", tmp_path / "data", "--http", "off",
            "--client", f"127.0.0.1:{free_port()}", "--peer", f"127.0.0.1:{free_port()}"]


@pytest.mark.parametrize("args,words", [
    (["--nosuch", "1"], ["--nosuch", "--help"]),
    (["--dta", "x"], ["--dta", "did you mean data?"]),
    (["data"], ["'data'"]),
    (["--client"], ["--client needs a value"]),
    (["--client", "nowhere"], ["--client must be HOST:PORT"]),
    (["--client", "127.0.0.1:0"], ["--client must be HOST:PORT"]),
    (["--client", "127.0.0.1:65536"], ["--client must be HOST:PORT"]),
    (["--client", "127.0.0.1:60000"], ["--peer"]),
    (["--name", "a b"], ["--name must be"]),
    (["--memory", "lots"], ["--memory must be a size"]),
    (["--memory", "1kb"], ["64mb"]),
    (["--maxclients", "0"], ["--maxclients must be"]),
    (["--request-timeout", "soon"], ["--request-timeout must be a time"]),
    (["--log-level", "loud"], ["log-level must be"]),
    (["--config", "/nonexistent"], ["/nonexistent"]),
    (["--password-file", "/nonexistent"], ["/nonexistent"]),
])
def test_wrong_flags_are_named(tmp_path, args, words):
    refuses(2, words, *([] if "--config" in args else ["--data", tmp_path / "d"]), *args)
    assert not (tmp_path / "d").exists() or not os.listdir(tmp_path / "d")


def test_a_new_server_cannot_join_itself(tmp_path):
    args = places(tmp_path)
    refuses(2, ["--join names this server"], *args, "--join", args[-1])


def test_listening_beyond_loopback_needs_a_password_or_insecure(tmp_path):
    port = free_port()
    refuses(2, ["--password-file", "--insecure"], "--client", f"0.0.0.0:{port}",
            "--advertise-client", f"127.0.0.1:{port}", "--data", tmp_path / "d")
    refuses(2, ["--cluster-secret-file", "--insecure"], "--peer", f"0.0.0.0:{port}",
            "--advertise-peer", f"127.0.0.1:{port}", "--data", tmp_path / "d")


def test_who_listens_everywhere_is_told_of_by_the_name_of_the_machine(make_cluster):
    cluster = make_cluster(0)
    s = cluster.new_server(args=["--insecure"])
    s.command = lambda join=None, command=s.command(): [
        w.replace("127.0.0.1:", "0.0.0.0:") for w in command]
    s.start()
    wait_until(lambda: s.ask("PING") == "PONG", 20)
    node, = cluster.nodes(s)
    host = socket.gethostname()
    assert node["address"] == f"{host}:{s.port}@{s.peer_port},{host}"


@pytest.mark.parametrize("line,words", [
    ("nosuch = 1", [":2: unknown name 'nosuch'"]),
    ("memry = 1gb", [":2: unknown name 'memry' (did you mean memory?)"]),
    ("memory", [":2: a line must be `name = value`"]),
    ("memory = lots", [":2: memory must be a size"]),
    ("config = other", [":2: a config file cannot include another config file"]),
])
def test_wrong_lines_of_a_config_file_are_named(tmp_path, line, words):
    path = tmp_path / "sennit.conf"
    path.write_text(f"# a comment\n{line}\n")
    refuses(2, words, "--config", path, "--data", tmp_path / "d")


def test_a_config_file_is_used_and_a_flag_beats_it(make_cluster, tmp_path):
    path = tmp_path / "sennit.conf"
    path.write_text("maxclients = 77\n\n# more\nrequest-timeout = 3s\n  log-level=debug  \n")
    s = make_cluster(1, args=["--config", path, "--maxclients", "88"])[0]
    assert s.ask("CONFIG", "GET", "maxclients") == [b"maxclients", b"88"]
    assert s.ask("CONFIG", "GET", "log-level") == [b"log-level", b"debug"]


def test_a_data_directory_that_cannot_be(tmp_path):
    file = tmp_path / "file"
    file.write_text("x")
    refuses(2, [str(file), "is not a directory"], "--data", file, *places(tmp_path)[2:])
    refuses(1, [str(file)], "--data", file / "below", *places(tmp_path)[2:])
    strange = tmp_path / "strange"
    strange.mkdir()
    (strange / "holiday.jpg").write_text("x")
    refuses(2, ["no FORMAT"], "--data", strange, *places(tmp_path)[2:])
    assert os.listdir(strange) in (["holiday.jpg"], ["LOCK", "holiday.jpg"],
                                   ["holiday.jpg", "LOCK"])


def test_a_read_only_data_directory(tmp_path):
    if os.geteuid() != 0:
        pytest.skip("mounting needs root")
    path = tmp_path / "ro"
    path.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "ro,size=1m", "tmpfs", path], check=True)
    try:
        refuses(1, [str(path), "Read-only file system"], "--data", path, *places(tmp_path)[2:])
    finally:
        subprocess.run(["umount", path], check=True)


def test_a_second_process_on_the_same_data(make_cluster, tmp_path):
    s = make_cluster(1)[0]
    refuses(1, [s.data], "--data", s.data, *places(tmp_path)[2:])
    assert s.ask("PING") == "PONG"
    assert str(s.pid) in refuses(1, [], "--data", s.data, *places(tmp_path)[2:])


def test_another_servers_data(make_cluster, tmp_path):
    s = make_cluster(1)[0]
    assert s.terminate() == 0
    refuses(2, ["belongs to server 's1'", "'s9'"], "--data", s.data, "--name", "s9",
            *places(tmp_path)[2:])


def test_data_of_a_newer_version(make_cluster, tmp_path):
    s = make_cluster(1)[0]
    assert s.terminate() == 0
    path = os.path.join(s.data, "FORMAT")
    with open(path, encoding="ascii") as f:
        kept = f.read()
    with open(path, "w", encoding="ascii") as f:
        f.write("sennit 999\n")
    refuses(2, ["999", "newer"], "--data", s.data, *places(tmp_path)[2:])
    with open(path, "w", encoding="ascii") as f:
        f.write("rubbish")
    refuses(2, ["FORMAT"], "--data", s.data, *places(tmp_path)[2:])
    with open(path, "w", encoding="ascii") as f:
        f.write(kept)
    s.start()
    wait_until(lambda: s.ask("PING") == "PONG")


def test_a_log_without_an_identity(make_cluster, tmp_path):
    s = make_cluster(1)[0]
    assert s.terminate() == 0
    shutil.rmtree(os.path.join(s.data, "store", "db"))
    refuses(1, ["the store cannot be read"], "--data", s.data, *places(tmp_path)[2:])
    os.remove(os.path.join(s.data, "IDENTITY"))
    refuses(1, ["a write-ahead log but no identity"], "--data", s.data, *places(tmp_path)[2:])


@pytest.mark.parametrize("which", ["--client", "--peer"])
def test_a_port_in_use(tmp_path, which):
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]
        args = places(tmp_path)
        args[args.index(which) + 1] = f"127.0.0.1:{port}"
        refuses(1, [f"127.0.0.1:{port}", "in use"], *args)


def at_localhost(cluster, before=()):
    s = cluster.new_server()
    command = [*before, *(w.replace("127.0.0.1:", "localhost:") for w in s.command())]
    s.command = lambda join=None: command
    return s.start()


def test_localhost_is_ipv4_and_ipv6_at_one_port(make_cluster):
    """Clients try either first, whatever /etc/hosts says."""
    s = at_localhost(make_cluster(0))
    wait_until(lambda: s.ask("SET", "a", "1") == "OK", 20)
    for host in ("127.0.0.1", "::1"):
        assert redis.Redis(host, s.port, socket_timeout=5).get("a") == b"1"
        socket.create_connection((host, s.peer_port), timeout=5).close()
    assert f"served on localhost:{s.port} (127.0.0.1, ::1)" in s.log_text()


def test_localhost_without_ipv6_is_ipv4(make_cluster):
    if os.geteuid() != 0:
        pytest.skip("a network namespace needs root")
    s = at_localhost(make_cluster(0), [
        "unshare", "-n", "sh", "-c",
        'echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6; ip link set lo up; exec "$@"', "-"])
    wait_until(lambda: f"served on localhost:{s.port} (127.0.0.1)" in s.log_text(), 20)
    assert s.terminate() == 0


NAME_OF_TWO = """
set -e
mount --make-rprivate /
printf '10.9.9.9 member\\n10.8.8.8 member\\n' >"$1/hosts"
mount --bind "$1/hosts" /etc/hosts
ip link set lo up
ip addr add 10.8.8.8/32 dev lo
ip addr add 10.9.9.9/32 dev lo
iptables -A INPUT -d 10.9.9.9 -j DROP
cd "$1"
"$2" server --data a --client 127.0.0.1:7001 --peer 10.8.8.8:17001 --insecure 2>a.log &
first=$!
"$2" server --data b --client 127.0.0.1:7002 --peer 10.8.8.8:17002 --insecure \\
    --join member:17001 2>b.log &
second=$!
for _ in $(seq 100); do grep -q "joined the cluster" b.log && break; sleep 0.1; done
# ThreadSanitizer can hold back a SIGTERM forever if it arrives while a name lookup starts.
kill -9 $first $second
wait
"""


def test_a_member_is_found_behind_an_address_that_leads_nowhere(tmp_path):
    """Its name has two addresses; packets to the first one vanish."""
    if os.geteuid() != 0:
        pytest.skip("namespaces need root")
    subprocess.run(["unshare", "-n", "-m", "bash", "-c", NAME_OF_TWO, "-", tmp_path, SENNIT],
                   timeout=60, check=True)
    assert "joined the cluster" in (tmp_path / "b.log").read_text()


@pytest.mark.parametrize("which", ["--client", "--peer"])
def test_a_port_that_another_has_at_one_of_the_addresses(tmp_path, which):
    """Half of the clients would reach that one."""
    with socket.socket(socket.AF_INET6) as taken:
        taken.bind(("::1", 0))
        taken.listen()
        args = places(tmp_path)
        args[args.index(which) + 1] = f"localhost:{taken.getsockname()[1]}"
        refuses(1, ["in use"], *args)


def test_few_file_descriptors_make_fewer_clients_and_are_told(tmp_path):
    log = tmp_path / "log"
    with open(log, "wb") as out:
        process = subprocess.Popen(
            ["bash", "-c", f'ulimit -n {800 + IO_THREAD_FILES}; exec "$@"', "-", SENNIT, "server",
             *map(str, places(tmp_path))], stderr=out)
    try:
        wait_until(lambda: "at most 288 clients instead of 10000" in log.read_text())
    finally:
        process.kill()
        process.wait(10)


STANDARD_FILES = {0: "<&-", 1: ">&-", 2: "2>&-"}


def without(closed, *args):
    """The binary's command, started with these standard files closed."""
    shell = 'exec "$@" ' + " ".join(STANDARD_FILES[fd] for fd in closed)
    return ["bash", "-c", shell, "-", SENNIT, *map(str, args)]


@pytest.mark.parametrize("closed", [(1,), (2,), (0, 1, 2)])
def test_closed_standard_files_are_given_to_no_other_file(make_cluster, closed):
    """Log lines would be written into the store."""
    cluster = make_cluster(0)
    s = cluster.new_server()
    command = s.command()
    s.command = lambda join=None: without(closed, *command[1:])
    s.start()
    wait_until(lambda: s.ask("SET", "a", "1") == "OK", 20)
    for fd in closed:
        assert os.readlink(f"/proc/{s.pid}/fd/{fd}") == "/dev/null"
    with open(os.path.join(s.data, "LOCK"), encoding="ascii") as f:
        assert f.read() == f"{s.pid}\n"
    assert s.terminate() == 0
    s.start()
    wait_until(lambda: s.ask("GET", "a") == b"1", 20)


def test_closed_standard_files_harm_no_command_that_writes_files(make_cluster, tmp_path):
    s = make_cluster(1)[0]
    assert s.ask("SET", "a", "1") == "OK"
    copy, at = tmp_path / "copy", ["--server", f"127.0.0.1:{s.port}"]

    def quietly(*args):
        return subprocess.run(without((0, 1, 2), *args), timeout=60, check=False).returncode
    assert quietly("backup", *at, copy) == 0
    assert run("backup", "--verify", copy).returncode == 0
    assert s.ask("DEL", "a") == 1
    assert quietly("restore", *at, copy) == 0
    assert s.ask("GET", "a") == b"1"
    assert s.terminate() == 0
    assert quietly("recover", "--data", s.data, "--yes") == 0
    s.start()
    wait_until(lambda: s.ask("GET", "a") == b"1", 20)


def test_a_new_data_directory_is_told_with_its_path(make_cluster):
    s = make_cluster(1)[0]
    told = f"warn  created a new data directory, {os.path.realpath(s.data)}:"
    assert s.log_text().count(told) == 1
    assert s.terminate() == 0
    s.start()
    wait_until(lambda: s.ask("PING") == "PONG", 20)
    assert s.log_text().count(told) == 1


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_while_it_cannot_join_yet_ends_it(make_cluster, number):
    s = make_cluster(0).new_server()
    s.start(join=f"127.0.0.1:{free_port()}")
    wait_until(lambda: "connection refused" in s.log_text(), 20)
    s.process.send_signal(number)
    assert s.process.wait(10) == 0


def test_two_starts_at_once_on_a_new_directory(tmp_path):
    """One of them has it; the other says so."""
    def args():
        return [SENNIT, "server", "--data", str(tmp_path / "data"), "--http", "off",
                "--client", f"127.0.0.1:{free_port()}", "--peer", f"127.0.0.1:{free_port()}"]
    both = [subprocess.Popen(args(), stderr=subprocess.PIPE) for _ in range(2)]
    try:
        wait_until(lambda: any(p.poll() is not None for p in both))
        (winner,) = [p for p in both if p.returncode is None]
        assert any(b"ready: " in line for line in winner.stderr)
        assert sorted((p.poll() for p in both), key=str) == [1, None]
    finally:
        for p in both:
            p.kill()
            p.communicate(timeout=10)
